//! Tests of replication, leader failure and restart, and snapshots for lagging followers.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};

use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::cluster_client::ClusterClient;
use stanchion_api::etcdserverpb::lease_client::LeaseClient;
use stanchion_api::etcdserverpb::watch_client::WatchClient;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_replicate_and_survive_the_loss_of_their_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;

    // Every member accepts writes, and reads return the latest write of any other member.
    for (at, writer) in members.iter().enumerate() {
        put(writer, "k", &at.to_string()).await;
        for reader in &members {
            assert_eq!(get(reader, "k").await, Some(at.to_string()));
        }
    }
    all_members_agree_on_leases(&members).await;
    assert_eq!(listed(&members[0]).await.iter().filter(|member| !member.client_ur_ls.is_empty()).count(), 3);
    let version = async |at: usize| eventually("a status", async || members[at].status().await).await.version;
    assert_eq!(version(0).await, version(1).await);

    // A watch on a follower receives all writes of other members without a gap while the leader fails.
    let follower = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let first_watched = put(&members[leader], "w", "0").await;
    let created =
        pb::WatchCreateRequest { key: "w".into(), start_revision: first_watched, ..Default::default() };
    let create = pb::watch_request::RequestUnion::CreateRequest(created);
    let requests = tokio_stream::once(pb::WatchRequest { request_union: Some(create) });
    let requests = tokio_stream::StreamExt::chain(requests, tokio_stream::pending());
    let mut watch = WatchClient::new(members[follower].channel()).watch(requests).await.unwrap().into_inner();

    members[leader].kill();
    put(&members[third], "w", "1").await;
    put(&members[follower], "w", "2").await;
    assert_eq!(get(&members[third], "w").await, Some("2".to_owned()));
    members[leader].start();
    agreed_leader(&members).await;
    put(&members[leader], "w", "3").await;
    assert_eq!(get(&members[leader], "w").await, Some("3".to_owned()));

    let mut seen = Vec::new();
    while seen.last().is_none_or(|last| last != "3") {
        let response = tokio::time::timeout(SOON, watch.message()).await.unwrap().unwrap().unwrap();
        seen.extend(
            response
                .events
                .into_iter()
                .filter_map(|event| event.kv)
                .map(|kv| String::from_utf8_lossy(&kv.value).into_owned()),
        );
    }
    // A retried write may have been executed twice.
    seen.dedup();
    assert_eq!(seen, ["0", "1", "2", "3"]);
    all_have_the_same_history(&members).await;
}

/// A transaction with a failed compare that then only reads needs no log entry. Like all others, it sees the latest write
/// of any member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_transaction_reads_the_latest_write() {
    use pb::compare::{CompareTarget, TargetUnion::ModRevision};
    use pb::request_op::Request::{RequestPut, RequestRange};

    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path());
    agreed_leader(&members).await;
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    let put_at = |revision| pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "k".into(),
            target: CompareTarget::Mod.into(),
            target_union: Some(ModRevision(revision)),
            ..Default::default()
        }],
        success: op(RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() })),
        failure: op(RequestRange(pb::RangeRequest { key: "k".into(), ..Default::default() })),
    };
    for round in 0..60 {
        let written = put(&members[round % 3], "k", &round.to_string()).await;
        let other = &members[(round + 1 + round % 2) % 3];
        let failed = answered(async || other.kv().txn(put_at(written - 1)).await).await.unwrap();
        assert!(!failed.succeeded);
        assert_eq!(failed.header.unwrap().revision, written);
        let Some(pb::response_op::Response::ResponseRange(found)) = &failed.responses[0].response else {
            panic!("{failed:?}")
        };
        assert_eq!(found.kvs[0].mod_revision, written);
        // A second attempt would fail if the first one was executed.
        if let Ok(answer) = other.kv().txn(put_at(written)).await {
            assert!(answer.into_inner().succeeded, "round {round}");
        }
    }
    let committed = async || Some(members[0].status().await?.raft_index);
    // The cluster itself writes now and then.
    eventually("a time without log entries", async || {
        let before = committed().await?;
        for member in &members {
            assert!(!member.kv().txn(put_at(1)).await.ok()?.into_inner().succeeded);
        }
        (committed().await? == before).then_some(())
    })
    .await;
}

async fn all_members_agree_on_leases(members: &[Member]) {
    let request = pb::LeaseGrantRequest { ttl: 600, id: 7 };
    match answered(async || LeaseClient::new(members[0].channel()).lease_grant(request).await).await {
        Ok(granted) => assert_eq!(granted.id, 7),
        // An earlier attempt without a response may have granted the lease.
        Err(refused) => assert_eq!(refused.message(), "etcdserver: lease already exists"),
    }
    for member in members {
        for (id, ttl) in [(7, 600), (8, 0)] {
            // The leader renews the lease. It may not have applied the grant yet.
            eventually("the renewal", async || (renewed(member, id).await? == ttl).then_some(())).await;
        }
        let left = async |id| {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            answered(async || LeaseClient::new(member.channel()).lease_time_to_live(request).await)
                .await
                .unwrap()
        };
        assert_eq!(left(7).await.granted_ttl, 600);
        assert_eq!(left(8).await.ttl, -1);
    }
}

/// During an election, a follower holds lease requests until there is a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_keeps_questions_about_leases_until_there_is_a_leader() {
    // Maximum duration of a request: 5 s plus two election timeouts.
    const WAIT: Duration = Duration::from_secs(5 + 2 * 3);
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    let request = pb::LeaseGrantRequest { ttl: 600, id: 7 };
    // The request may fail if an earlier attempt without a response granted the lease.
    let _ = answered(async || LeaseClient::new(members[0].channel()).lease_grant(request).await).await;
    members[1].kill();
    members[2].kill();
    let leaderless = async || (members[0].status().await?.leader == 0).then_some(());
    eventually("the loss of the leader", leaderless).await;

    let client = LeaseClient::new(members[0].channel());
    let renewal = held(WAIT, async || {
        let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
        let mut answers = client.clone().lease_keep_alive(request).await?.into_inner();
        answers.message().await.map(|answer| answer.expect("an answer").ttl)
    });
    let left = held(WAIT, async || {
        let request = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
        client.clone().lease_time_to_live(request).await.map(|answer| answer.into_inner().granted_ttl)
    });
    let others = async {
        members[1].start();
        members[2].start();
    };
    // `join!` polls in this order, so the requests are sent before the other members start.
    let (renewed, left, ()) = tokio::join!(renewal, left, others);
    assert_eq!((renewed, left), (600, 600));
}

/// Repeats `ask` until it succeeds. An error is accepted only after the request timeout `wait`.
async fn held<T>(wait: Duration, mut ask: impl AsyncFnMut() -> Result<T, tonic::Status>) -> T {
    loop {
        let began = Instant::now();
        match ask().await {
            Ok(answer) => return answer,
            Err(status) => assert!(began.elapsed() >= wait, "refused after {:?}: {status}", began.elapsed()),
        }
    }
}

/// Renews a lease and returns its TTL, or 0 if the lease does not exist.
pub(super) async fn renewed(member: &Member, id: i64) -> Option<i64> {
    let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
    let answers = LeaseClient::new(member.channel()).lease_keep_alive(request).await.ok()?;
    Some(answers.into_inner().message().await.ok()??.ttl)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_can_be_removed_just_after_it_has_connected() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    members.swap(leader, 0);
    let id = id_of(&members[2]).await;
    // A member looks at the URL of an addition only if all its connections are steady.
    let taken = vec![flag(&members[1], "initial-advertise-peer-urls")];
    eventually("steady connections", async || {
        let request = pb::MemberAddRequest { peer_ur_ls: taken.clone(), is_learner: true };
        let refusal = ClusterClient::new(members[0].channel()).member_add(request).await.unwrap_err();
        (refusal.message() == "etcdserver: Peer URLs already exists").then_some(())
    })
    .await;
    members[2].kill();
    put(&members[1], "k", "1").await;
    members[2].start();
    agreed_leader(&members).await;
    ClusterClient::new(members[0].channel()).member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    assert_eq!(listed(&members[0]).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_replaced_and_the_removed_one_stops() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    members.swap(leader, 2);
    put(&members[0], "before", "1").await;

    // Remove the leader through itself. It must transfer leadership, answer, and then stop by itself with exit code 0.
    let gone = id_of(&members[2]).await;
    eventually("the removal", async || {
        let mut cluster = ClusterClient::new(members[2].channel());
        match cluster.member_remove(pb::MemberRemoveRequest { id: gone }).await {
            Ok(_) => Some(()),
            // The members must have been connected for a while.
            Err(refused) if refused.message() == "etcdserver: unhealthy cluster" => None,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    assert!(listed(&members[0]).await.iter().all(|member| member.id != gone));
    let mut removed = members.pop().unwrap();
    assert_eq!(removed.ended().await.code(), Some(0));
    assert!(removed.said("leadership transfer starting"));
    assert!(!removed.said("without a transfer"));

    // When restarted on its old directory, it is notified of the removal and stops again.
    removed.start();
    assert_eq!(removed.ended().await.code(), Some(0));
    // Each of its two processes logs the removal at most once, although several members report it.
    assert!(removed.lines(&["has been permanently removed from the cluster"]) <= 2);

    // An initial cluster that does not match is rejected before anything is written.
    let mut fresh = joining(dir.path(), &members);
    fresh.start();
    assert_eq!(fresh.ended().await.code(), Some(1));
    assert_eq!(fresh.lines(&["member count is unequal"]), 1);

    let url = flag(&fresh, "initial-advertise-peer-urls");
    added(&members[0], &url, false).await;
    fresh.start();
    members.push(fresh);
    agreed_leader(&members).await;
    assert_eq!(get(&members[2], "before").await, Some("1".to_owned()));
    put(&members[2], "after", "2").await;
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_and_new_members_get_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three_with(dir.path(), &[("snapshot-count", "20"), ("snapshot-catchup-entries", "5")]);
    let leader = agreed_leader(&members).await;
    let lagging = (leader + 1) % 3;
    put(&members[lagging], "w", "before").await;
    members[lagging].kill();
    for n in 0..200 {
        put(&members[leader], &format!("k{}", n % 7), &n.to_string()).await;
    }
    members[lagging].start();
    agreed_leader(&members).await;
    assert_eq!(get(&members[lagging], "k3").await, Some("199".to_owned()));
    members[lagging].until_said("applySnapshot: opened snapshot backend").await;
    members[lagging].until_said("applied snapshot").await;
    // The leader may have changed meanwhile, but the first one must have truncated its log.
    members[leader].until_said("triggering snapshot").await;
    members[leader].until_said("saved snapshot to disk").await;
    let sent = members.iter().map(|member| member.lines(&["sent database snapshot"])).sum::<usize>();
    assert!(sent > 0);
    all_have_the_same_history(&members).await;

    // Add an empty learner after the start of the log was truncated.
    let mut learner = joining(dir.path(), &members);
    let url = flag(&learner, "initial-advertise-peer-urls");
    let id = added(&members[leader], &url, true).await;
    learner.start();
    promoted(&members[leader], id).await;
    learner.until_said("applied snapshot").await;
    members.push(learner);
    agreed_leader(&members).await;
    assert_eq!(get(&members[3], "w").await, Some("before".to_owned()));
    all_have_the_same_history(&members).await;
}

/// Passes the connections at the peer URL `url` on to `address`. Of a snapshot, only the first `snapshot_bytes` arrive.
pub(super) fn relay(url: &str, address: String, snapshot_bytes: u64) {
    let relay = TcpListener::bind(url.trim_start_matches("http://")).unwrap();
    std::thread::spawn(move || {
        for peer in relay.incoming().map_while(Result::ok) {
            let address = address.clone();
            std::thread::spawn(move || relay_connection(peer, &address, snapshot_bytes));
        }
    });
}

fn relay_connection(mut peer: TcpStream, address: &str, snapshot_bytes: u64) -> io::Result<()> {
    const SNAPSHOT: &[u8] = b"POST /raft/snapshot";
    let mut member = TcpStream::connect(address)?;
    let (mut from, mut to) = (member.try_clone()?, peer.try_clone()?);
    std::thread::spawn(move || io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both)));
    let mut start = [0; SNAPSHOT.len()];
    peer.read_exact(&mut start)?;
    member.write_all(&start)?;
    let passed =
        io::copy(&mut (&peer).take(if start == SNAPSHOT { snapshot_bytes } else { u64::MAX }), &mut member);
    let dropped = io::copy(&mut peer, &mut io::sink());
    member.shutdown(Shutdown::Both).and(passed).and(dropped).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_warns_only_if_no_snapshot_arrives() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = founders(1, dir.path(), &[("snapshot-count", "20"), ("snapshot-catchup-entries", "5")]);
    for n in 0..50 {
        put(&members[0], "key", &n.to_string()).await;
    }
    members[0].until_said("saved snapshot to disk").await;
    let mut learner = joining(dir.path(), &members);
    let url = flag(&learner, "initial-advertise-peer-urls");
    let address = format!("127.0.0.1:{}", ports(1)[0]);
    learner.set("listen-peer-urls", &format!("http://{address}"));
    // This shortens the timeout of requests. A learner begins no elections.
    learner.set("election-timeout", "500");
    relay(&url, address, 4096);
    added(&members[0], &url, true).await;
    learner.start();
    learner.until_said("waiting for the leader's database snapshot").await;

    let warnings = || learner.lines(&["failed to publish local member"]);
    let before = warnings();
    members[0].kill();
    eventually("the warning", async || (warnings() > before).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_asked_to_end_hands_leadership_over() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    let other = (leader + 1) % 3;
    put(&members[other], "k", "0").await;
    let before = term(&members[other]).await;
    members[leader].terminate();
    // The old leader may accept writes until it exits.
    members[leader].ended().await;
    put(&members[other], "k", "1").await;
    // The old leader started a single election, so there was no election timeout.
    assert_eq!(term(&members[other]).await, before + 1);
    assert!(members[leader].said("leadership transfer starting"));
    assert!(!members[leader].said("leadership could not be handed over"));
}

async fn term(member: &Member) -> u64 {
    eventually("a status", async || member.status().await).await.raft_term
}
