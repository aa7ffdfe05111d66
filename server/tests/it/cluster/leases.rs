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

/// Flags of a cluster whose leader never changes by a timeout.
const PATIENT: [(&str, &str); 2] = [("election-timeout", "50000"), ("raft-read-timeout", "100s")];

async fn grant(member: &Member, ttl: i64) -> i64 {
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_confirms_a_renewal_only_with_its_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &PATIENT);
    let leader = agreed_leader(&members).await;
    let id = grant(&members[leader], 600).await;
    let (mut renewals, _) = Renewals::open(&members[leader], id).await.unwrap();

    signal(&members[1 - leader], Signal::STOP);
    let stat = format!("/proc/{}/stat", members[1 - leader].pid());
    eventually("the pause", async || std::fs::read_to_string(&stat).unwrap().contains(") T ").then_some(()))
        .await;
    renewals.send(id);
    let early = tokio::time::timeout(Duration::from_millis(300), renewals.next()).await;
    assert!(early.is_err(), "{early:?}");
    signal(&members[1 - leader], Signal::CONT);
    assert_eq!(renewals.next().await.unwrap(), (id, 600));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_renewals_of_a_stream_are_answered_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &PATIENT);
    let expected =
        [(grant(&members[0], 600).await, 600), (7, 0), (grant(&members[0], 700).await, 700)].repeat(100);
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
    let mut members = three_with(dir.path(), &PATIENT);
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
