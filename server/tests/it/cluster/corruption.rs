//! Tests that each of the three corruption checks detects a modified database.

use futures_util::FutureExt as _;
use stanchion_disk::RealDisk;
use stanchion_mvcc::{RecordEditor, Store, StoreOptions};
use stanchion_server::Embedded;
use stanchion_server::client::Kv as _;
use stanchion_server::config::{self, Command};
use stanchion_server::embedded::Error;
use std::sync::Arc;

use super::repairs::{ctl, repaired, shell_with};
use super::*;
use crate::system::process::http;

/// Starts a cluster, writes keys and stops the member that is to be corrupted. A regular stop commits
/// everything, so no log entry can overwrite the corrupted value.
async fn written(dir: &Path, more: &[(&str, &str)]) -> (Vec<Member>, usize) {
    let mut members = three_with(dir, more);
    agreed_leader(&members).await;
    for n in 0..20 {
        put(&members[n % 3], &format!("k{n}"), "true").await;
    }
    all_have_the_same_history(&members).await;
    let victim = (agreed_leader(&members).await + 1) % 3;
    members[victim].stop().await;
    (members, victim)
}

/// Commits to a database like etcd, which invalidates its checksums.
pub(super) fn void_checksums(path: &Path) {
    RecordEditor::open(Arc::new(RealDisk), path, None).unwrap().commit().unwrap();
}

/// Corrupts the database of a stopped member: changes one byte in every stored copy of a value. No checksum reveals that.
fn corrupt(member: &Member) {
    let path = Path::new(&flag(member, "data-dir")).join("member/snap/db");
    void_checksums(&path);
    let mut file = std::fs::read(&path).unwrap();
    let needle = b"true";
    let places: Vec<usize> = (0..file.len() - 4).filter(|at| file[*at..].starts_with(needle)).collect();
    assert!(!places.is_empty(), "the values are in the file");
    for place in places {
        file[place] = b'T';
    }
    std::fs::write(&path, file).unwrap();
    // Only a value has changed, so the file itself is still valid.
    let (store, _) = Store::open(Arc::new(RealDisk), &path, &StoreOptions::default()).unwrap();
    assert!(store.revision() > 20);
}

/// Waits for the `CORRUPT` alarm and checks that it names only this member. A check that reached too few
/// members to identify the corrupted one first raises the alarm for member 0.
async fn alarmed(members: &[Member], victim: u64) {
    let named = eventually("the CORRUPT alarm", async || {
        let mut client = MaintenanceClient::new(members[0].channel());
        let asked = pb::AlarmRequest { alarm: pb::AlarmType::Corrupt as i32, ..Default::default() };
        let alarms = client.alarm(asked).await.ok()?.into_inner().alarms;
        let named: Vec<u64> = alarms.iter().map(|alarm| alarm.member_id).filter(|id| *id != 0).collect();
        (!named.is_empty()).then_some(named)
    })
    .await;
    assert_eq!(named, [victim]);
}

/// Waits until a member refuses the read of `endpoint health`. Only another member may answer its other reads, also before.
pub(super) async fn refuses_keys(member: &Member) {
    let read = pb::RangeRequest { key: "k3".into(), serializable: true, ..Default::default() };
    let probe = pb::RangeRequest { key: "health".into(), ..Default::default() };
    eventually("the refusal", async || {
        if let Ok(found) = member.kv().range(read.clone()).await {
            assert_ne!(found.into_inner().header.unwrap().member_id, id_of(member).await);
        }
        let refused = member.kv().range(probe.clone()).await.unwrap_err();
        (refused.code() == Code::Unavailable && refused.message().contains("is damaged")).then_some(())
    })
    .await;
}

async fn nothing_is_written_any_more(members: &[Member], victim: usize) {
    refuses_keys(&members[victim]).await;
    for (at, member) in members.iter().enumerate() {
        // After this linearizable read, the member has applied all committed entries, including the alarm.
        assert!(at == victim || get(member, "k3").await.is_some(), "reads go on");
        let request = pb::PutRequest { key: "k".into(), ..Default::default() };
        let refused = answered(async || member.kv().put(request.clone()).await).await.unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (tonic::Code::DataLoss, "etcdserver: corrupt cluster")
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_member_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, victim) = written(dir.path(), &[("feature-gates", "InitialCorruptCheck=true")]).await;
    // The member starts while its data is unchanged.
    members[victim].start();
    agreed_leader(&members).await;
    members[victim].until_said("no corruption").await;
    members[victim].stop().await;
    corrupt(&members[victim]);
    members[victim].start();
    assert_eq!(members[victim].ended().await.code(), Some(1));
    assert!(members[victim].said("found data inconsistency with peers"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_periodic_check_reveals_a_changed_follower() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, victim) = written(dir.path(), &[("corrupt-check-time", "300ms")]).await;
    corrupt(&members[victim]);
    members[victim].start();
    alarmed(&members, id_of(&members[victim]).await).await;
    nothing_is_written_any_more(&members, victim).await;

    let other = &members[(victim + 1) % 3];
    repaired(other, "alarm", "stanchion ctl member remove", &[]).await;
    put(other, "k", "").await;
}

/// The member used to drop its verdict if the flag was set, and served the changed values until the leader's next check.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_member_serves_no_keys_before_the_periodic_check() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, victim) = written(dir.path(), &[("corrupt-check-time", "1h")]).await;
    corrupt(&members[victim]);
    members[victim].start();
    refuses_keys(&members[victim]).await;
    members[victim].until_said("the majority of the members has other data").await;
    let (member, sound) = (&members[victim], &members[(victim + 1) % 3]);
    let page = |path| http(member.client.trim_start_matches("http://"), "GET", path, "");
    assert_eq!(["/livez", "/readyz", "/health"].map(|path| page(path).0), [200, 503, 503]);
    let metrics = String::from_utf8(page("/metrics").2).unwrap();
    assert!(metrics.contains("stanchion_member_condition{cause=\"diverged\"} 1"), "{metrics}");
    let status = ctl(sound, "status").1;
    assert!(status.starts_with("AT RISK") && status.contains("serves none of it"), "{status}");
    put(sound, "k", "the others go on").await;

    assert_eq!(get(member, "k3").await.as_deref(), Some("true"));
    put(member, "k", "forwarded").await;
    refuses_keys(member).await;
    let saved = dir.path().join("own.db");
    let (is_saved, text) = ctl(member, &format!("snapshot save {}", saved.display()));
    assert!(is_saved && text.contains("the member is diverged"), "{text}");
    assert!(std::fs::read(&saved).unwrap().windows(4).any(|text| text == b"True"));
    let both = [member, sound].map(|it| flag(it, "advertise-client-urls")).join(",");
    assert!(shell_with(&both, &format!("stanchion ctl snapshot save {}", saved.display())).0);
    assert!(!std::fs::read(saved).unwrap().windows(4).any(|text| text == b"True"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_token_of_a_forwarded_or_direct_watch_stream_stays_valid() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, victim) = written(dir.path(), &[("auth-token-ttl", "8"), ("bcrypt-cost", "4")]).await;
    for command in ["user add root:secret", "auth enable"] {
        assert!(ctl(&members[(victim + 1) % 3], command).0, "{command}");
    }
    let member = &mut members[victim];
    corrupt(member);
    member.start();
    member.until_said("this damaged member forwards calls").await;
    let sound = &members[(victim + 1) % 3];
    tokio::join!(
        creates_a_late_watcher(&members[victim], sound, "3.7"),
        creates_a_late_watcher(sound, sound, "3.7"),
        creates_a_late_watcher(&members[(victim + 2) % 3], sound, "3.4")
    );
}

/// Adds a watcher to a Go client's stream after a newer token without a stream has expired at the member `sound`.
async fn creates_a_late_watcher(member: &Member, sound: &Member, version: &str) {
    // A forwarded stream ends if its member loses the substitute for a moment.
    let first =
        answered(async || late_confirmation(member, sound, version).await.map(Response::new)).await.unwrap();
    assert!(first.created && !first.canceled, "{first:?}");
}

async fn late_confirmation(
    member: &Member,
    sound: &Member,
    version: &str,
) -> Result<pb::WatchResponse, Status> {
    let mut auth = pb::auth_client::AuthClient::new(member.channel());
    let login = pb::AuthenticateRequest { name: "root".into(), password: "secret".into() };
    let token = answered(async || auth.authenticate(login.clone()).await).await.unwrap().token;
    let (expired, has_expired) = tokio::sync::oneshot::channel::<()>();
    let mut watch = tonic::Request::new(futures_util::stream::once(async move {
        has_expired.await.unwrap();
        let create = pb::WatchCreateRequest { key: "k3".into(), ..Default::default() };
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
    }));
    watch.metadata_mut().insert("client-api-version", version.parse().unwrap());
    watch.metadata_mut().insert("token", token.parse().unwrap());
    let expiry = async {
        logins::until_idle_tokens_expire(sound, 8).await;
        let _ = expired.send(());
    };
    let mut client = pb::watch_client::WatchClient::new(member.channel());
    let (responses, ()) = tokio::join!(client.watch(watch), expiry);
    Ok(responses?.into_inner().message().await?.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_member_without_a_substitute_lets_all_clients_repeat_their_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, victim) = written(dir.path(), &[("avoid-sick-members", "false")]).await;
    let member = &mut members[victim];
    corrupt(member);
    member.start();
    refuses_keys(member).await;
    let mut write = tonic::Request::new(pb::PutRequest { key: "k".into(), ..Default::default() });
    write.metadata_mut().insert("client-api-version", "3.7".parse().unwrap());
    assert_eq!(member.kv().put(write).await.unwrap_err().message(), "there is no connection available");
    let create = pb::watch_request::RequestUnion::CreateRequest(pb::WatchCreateRequest::default());
    let requests = futures_util::stream::iter([pb::WatchRequest { request_union: Some(create) }]);
    let mut watches = pb::watch_client::WatchClient::new(member.channel());
    let confirmation = async { watches.watch(requests).await?.into_inner().message().await };
    assert_eq!(confirmation.await.unwrap_err().code(), Code::Unavailable);
    let other_write = member.kv().put(pb::PutRequest { key: "k".into(), ..Default::default() }).await;
    assert_eq!(other_write.unwrap_err().message(), "there is no connection available");
    let mut leases = pb::lease_client::LeaseClient::new(member.channel());
    let refused = leases.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap_err();
    assert!(refused.message().contains("is damaged"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_at_a_diverged_member_has_the_right_data_and_ends_with_its_substitute() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, victim) = written(dir.path(), &[]).await;
    corrupt(&members[victim]);
    members[victim].start();
    members[victim].until_said("this damaged member forwards calls").await;
    let create = pb::WatchCreateRequest { key: "k3".into(), start_revision: 1, ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut client = pb::watch_client::WatchClient::new(members[victim].channel());
    let (first, mut responses) = eventually("an event", async || {
        let mut responses =
            client.watch(futures_util::stream::iter([create.clone()])).await.ok()?.into_inner();
        responses.message().await.ok()?;
        Some((responses.message().await.ok()??, responses))
    })
    .await;
    assert_eq!(first.events[0].kv.as_ref().unwrap().value, "true");

    let ended = eventually("the end of the stream", async || {
        let leader = agreed_leader(&members).await;
        for other in [&members[(victim + 1) % 3], &members[(victim + 2) % 3]] {
            let id = id_of(other).await;
            if id != first.header?.member_id {
                ctl(&members[leader], &format!("move-leader {id:x}"));
            }
        }
        responses.message().now_or_never()
    });
    assert_eq!(ended.await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_leader_does_not_end_a_lease_that_it_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leases = |member: &Member| pb::lease_client::LeaseClient::new(member.channel());
    let grant = pb::LeaseGrantRequest { id: 0, ttl: 600 };
    let id = answered(async || leases(&members[0]).lease_grant(grant).await).await.unwrap().id;
    members[0].stop().await;
    let db = super::damage::file(&members[0], "member/snap/db");
    let mut editor = RecordEditor::open(Arc::new(RealDisk), &db, None).unwrap();
    stanchion_mvcc::schema::delete_lease(&mut editor, id);
    editor.commit().unwrap();
    members[0].start();
    members[0].until_said("the majority of the members has other data").await;

    members[2].stop().await;
    put(&members[1], "k", "gives the diverged member the longer log").await;
    members[1].kill();
    members[2].start();
    let renewal = eventually("the renewal", async || {
        let requests = futures_util::stream::iter([pb::LeaseKeepAliveRequest { id }]);
        leases(&members[2]).lease_keep_alive(requests).await.ok()?.into_inner().message().await.ok()?
    });
    assert_eq!(renewal.await.ttl, 600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_embedded_member_that_refuses_keys_is_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let (members, victim) = written(dir.path(), &[("corrupt-check-time", "1h")]).await;
    corrupt(&members[victim]);
    let Ok(Command::Serve { config, .. }) = config::load(&members[victim].args, &[]) else {
        panic!("the member has run with these flags")
    };
    let embedded = Embedded::builder().config(*config).spawn().unwrap();
    // Its own client waits until the member has opened its ports.
    let client = embedded.client();
    eventually("the refusal of keys", async || {
        let refusal = client.get("health").await.err()?;
        refusal.to_string().contains("damaged").then_some(())
    })
    .await;
    assert_eq!(embedded.ready().now_or_never(), None);
    embedded.begin_stop();
    assert_eq!(embedded.ready().await, Err(Error::Stopped));
    embedded.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_leader_is_named_and_no_sound_member_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, victim) = written(dir.path(), &[]).await;
    corrupt(&members[victim]);
    members[victim].set("corrupt-check-time", "300ms");
    members[victim].start();
    let (id, sound) = (id_of(&members[victim]).await, &members[(victim + 1) % 3]);
    let named = format!("error    m{victim}: the data of this member differs");
    eventually("the finding without an alarm", async || {
        ctl(sound, "doctor").1.contains(&named).then_some(())
    })
    .await;
    // The refusal names no member if one has answered the comparison too late.
    eventually("the refusal with a name", async || {
        let replace = format!("member replace {} --name=new --peer-urls=http://127.0.0.1:1", sound.name);
        let (is_done, text) = ctl(sound, &replace);
        assert!(!is_done && text.contains("differs"), "{text}");
        text.contains(&format!("the data of m{victim} differs")).then_some(())
    })
    .await;

    // The changed member gives the leadership away, maybe before its next check.
    eventually("the check of the changed leader", async || {
        let leader = agreed_leader(&members).await;
        if leader != victim {
            ctl(&members[leader], &format!("move-leader {id:x}"));
        }
        ctl(sound, "alarm list").1.contains("CORRUPT").then_some(())
    })
    .await;
    alarmed(&members, id).await;
    let found = eventually("a comparison of all members", async || {
        let found = ctl(&members[victim], "doctor").1;
        assert_eq!(
            found.matches("member remove").count(),
            found.matches(&format!("member remove {id:x}")).count()
        );
        // A busy member can miss the deadline of the command.
        (found.contains("member remove") || !found.contains("run this command again")).then_some(found)
    })
    .await;
    // The commands must not depend on the member that they remove.
    let line = found.lines().find_map(|line| line.split_once("after: stanchion ctl ")).expect(&found).1;
    eventually("the repair", async || ctl(&members[victim], line).0.then_some(())).await;
    put(sound, "k", "").await;
    assert_eq!(get(sound, "k3").await.as_deref(), Some("true"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hashes_of_compactions_reveal_a_changed_member() {
    let dir = tempfile::tempdir().unwrap();
    let checks = [("feature-gates", "CompactHashCheck=true"), ("compact-hash-check-time", "300ms")];
    let (mut members, victim) = written(dir.path(), &checks).await;
    corrupt(&members[victim]);
    members[victim].start();
    agreed_leader(&members).await;
    // The changed member refuses writes as soon as it has noticed the difference.
    let sound = &members[(victim + 1) % 3];
    let revision = put(sound, "k0", "false").await;
    let compact = pb::CompactionRequest { revision, physical: true };
    match answered(async || sound.kv().compact(compact).await).await {
        Ok(_) => {}
        // An earlier attempt without a response may have succeeded.
        Err(refused) => {
            assert_eq!(refused.message(), "etcdserver: mvcc: required revision has been compacted");
        }
    }
    alarmed(&members, id_of(&members[victim]).await).await;
    nothing_is_written_any_more(&members, victim).await;
}
