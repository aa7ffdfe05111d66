//! Leases whose leader pauses, loses its quorum or ends.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::lease_client::LeaseClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

use super::failover::signal;
use super::{Member, agreed_leader, answered, eventually, founders, three_with};
use crate::grpc_proxy::metric;

/// Flags of a cluster whose leader never changes by a timeout.
const LONG_TIMEOUTS: [(&str, &str); 2] = [("election-timeout", "50000"), ("raft-read-timeout", "100s")];

pub(super) async fn grant(member: &Member, ttl: i64) -> i64 {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    answered(async || LeaseClient::new(member.channel()).lease_grant(request).await).await.unwrap().id
}

async fn time_to_live(member: &Member, id: i64) -> i64 {
    let request = pb::LeaseTimeToLiveRequest { id, keys: false };
    answered(async || LeaseClient::new(member.channel()).lease_time_to_live(request).await).await.unwrap().ttl
}

/// A stream of renewals.
struct Renewals {
    requests: mpsc::UnboundedSender<pb::LeaseKeepAliveRequest>,
    responses: Streaming<pb::LeaseKeepAliveResponse>,
}

impl Renewals {
    /// Opens the stream with a renewal of `id`, and returns its TTL.
    async fn open(member: &Member, id: i64) -> Result<(Renewals, i64), Status> {
        let (requests, stream) = mpsc::unbounded_channel();
        requests.send(pb::LeaseKeepAliveRequest { id }).unwrap();
        let opened =
            LeaseClient::new(member.channel()).lease_keep_alive(UnboundedReceiverStream::new(stream)).await;
        let mut renewals = Renewals { requests, responses: opened?.into_inner() };
        let (_, ttl) = renewals.next().await?;
        Ok((renewals, ttl))
    }

    fn send(&self, id: i64) {
        self.requests.send(pb::LeaseKeepAliveRequest { id }).unwrap();
    }

    /// Returns the id and the TTL of the next response.
    async fn next(&mut self) -> Result<(i64, i64), Status> {
        let response = self.responses.message().await?.unwrap();
        Ok((response.id, response.ttl))
    }
}

async fn pause(member: &Member) {
    signal(member, Signal::STOP);
    let stat = format!("/proc/{}/stat", member.pid());
    eventually("the pause", async || std::fs::read_to_string(&stat).unwrap().contains(") T ").then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_its_quorum_confirms_renewals_for_at_most_half_an_election_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &[("election-timeout", "4000"), ("raft-read-timeout", "100s")]);
    let id = grant(&members[0], 600).await;
    let leader = agreed_leader(&members).await;
    let (mut renewals, _) = Renewals::open(&members[leader], id).await.unwrap();

    pause(&members[1 - leader]).await;
    let paused = Instant::now();
    loop {
        let sent = paused.elapsed();
        renewals.send(id);
        let Ok(answer) = tokio::time::timeout(Duration::from_millis(300), renewals.next()).await else {
            break;
        };
        assert!(sent < Duration::from_secs(2), "{answer:?} after {sent:?}");
    }
    signal(&members[1 - leader], Signal::CONT);
    assert_eq!(renewals.next().await.unwrap(), (id, 600));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_leader_renews_without_a_round_trip_unless_the_lease_is_being_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &LONG_TIMEOUTS);
    let (held, revoked) = (grant(&members[0], 600).await, grant(&members[0], 600).await);
    let leader = agreed_leader(&members).await;
    let (leader, follower) = (&members[leader], &members[1 - leader]);
    let (mut renewals, _) = Renewals::open(leader, held).await.unwrap();
    let soon = Duration::from_millis(300);

    // A new leader is confirmed after its next tick.
    eventually("a renewal without the follower", async || {
        pause(follower).await;
        renewals.send(held);
        let answer = tokio::time::timeout(soon, renewals.next()).await.ok();
        if answer.is_none() {
            signal(follower, Signal::CONT);
            renewals.next().await.unwrap();
        }
        answer.map(|answer| assert_eq!(answer.unwrap(), (held, 600)))
    })
    .await;

    let mut client = LeaseClient::new(leader.channel());
    let revoking =
        tokio::spawn(async move { client.lease_revoke(pb::LeaseRevokeRequest { id: revoked }).await });
    eventually("a renewal that waits for the revocation", async || {
        renewals.send(revoked);
        tokio::time::timeout(soon, renewals.next()).await.is_err().then_some(())
    })
    .await;
    assert_eq!(Renewals::open(leader, held).await.unwrap().1, 600);
    signal(follower, Signal::CONT);
    revoking.await.unwrap().unwrap();
    assert_eq!(renewals.next().await.unwrap().0, revoked);
    assert_eq!(Renewals::open(follower, revoked).await.unwrap().1, 0);
}

/// A renewal that waits must not limit the rate of its stream to a few renewals per round trip.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_renewals_pass_one_that_waits() {
    const COUNT: usize = 3000;
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &LONG_TIMEOUTS);
    let id = grant(&members[0], 600).await;
    let leader = agreed_leader(&members).await;
    let (leader, follower) = (&members[leader], &members[1 - leader]);
    let (mut renewals, _) = Renewals::open(leader, id).await.unwrap();
    let renewed = || {
        metric(leader.client.trim_start_matches("http://"), "/metrics", "etcd_debugging_lease_renewed_total")
    };
    eventually("the renewals behind an unknown lease", async || {
        pause(follower).await;
        let before = renewed();
        renewals.send(7);
        (0..COUNT).for_each(|_| renewals.send(id));
        let mut passed = 0;
        // The leader renews for half an election timeout after its last contact with the follower.
        for _ in 0..25 {
            let waiting = tokio::time::timeout(Duration::from_secs(1), renewals.next()).await;
            assert!(waiting.is_err(), "only a quorum knows that a lease does not exist: {waiting:?}");
            passed = renewed() - before;
            if passed as usize == COUNT {
                break;
            }
        }
        signal(follower, Signal::CONT);
        assert_eq!(renewals.next().await.unwrap(), (7, 0));
        for _ in 0..COUNT {
            assert_eq!(renewals.next().await.unwrap(), (id, 600));
        }
        (passed as usize == COUNT).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_renewals_of_a_stream_are_answered_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &LONG_TIMEOUTS);
    let expected =
        [(grant(&members[0], 600).await, 600), (7, 0), (grant(&members[0], 700).await, 700)].repeat(100);
    // More than a stream has in progress.
    let expected = [&expected[..], &[expected[0]].repeat(10_000)].concat();
    for member in &members {
        let (mut renewals, _) = Renewals::open(member, 7).await.unwrap();
        expected.iter().for_each(|(id, _)| renewals.send(*id));
        for expected in &expected {
            assert_eq!(renewals.next().await.unwrap(), *expected);
        }
    }
}

/// A predecessor that runs etcd confirms renewals for up to two election timeouts, however soon its successor leads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_extends_leases_by_two_election_timeouts() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three_with(dir.path(), &LONG_TIMEOUTS);
    let leader = agreed_leader(&members).await;
    let id = grant(&members[leader], 600).await;
    members[leader].stop().await;
    let left = time_to_live(&members[(leader + 1) % 3], id).await;
    assert!((651..=700).contains(&left), "{left}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_neither_renews_nor_revokes_for_its_successor() {
    const TTL: i64 = 3;
    let dir = tempfile::tempdir().unwrap();
    let members = three_with(dir.path(), &[("election-timeout", "1000")]);
    let revoked = grant(&members[0], 600).await;
    let leader = agreed_leader(&members).await;
    let (old, other) = (&members[leader], &members[(leader + 1) % 3]);
    let (mut renewals, _) = eventually("a renewal", async || Renewals::open(old, revoked).await.ok()).await;
    let mut confirmed = Instant::now();
    let held = grant(old, TTL).await;

    signal(old, Signal::STOP);
    let paused = Instant::now();
    // The holder renews through another member until its lease has expired by the clock of the paused leader.
    let mut renew = async || {
        let sent = Instant::now();
        match Renewals::open(other, held).await.ok()? {
            (_, TTL) => confirmed = sent,
            _ => assert!(confirmed.elapsed().as_secs() >= TTL as u64, "lost after {:?}", confirmed.elapsed()),
        }
        Some(())
    };
    eventually("the old deadline", async || {
        renew().await.filter(|()| paused.elapsed().as_secs() > TTL as u64)
    })
    .await;
    eventually("the revocation", async || {
        let _ = LeaseClient::new(other.channel()).lease_revoke(pb::LeaseRevokeRequest { id: revoked }).await;
        (time_to_live(other, revoked).await == -1).then_some(())
    })
    .await;
    renewals.send(revoked);
    signal(old, Signal::CONT);

    let late = renewals.next().await;
    assert!(!matches!(late, Ok((_, 1..))), "{late:?}");
    assert_eq!(time_to_live(old, revoked).await, -1);
    // This write follows all earlier proposals of the former leader.
    grant(old, 600).await;
    eventually("a renewal", renew).await;
}
