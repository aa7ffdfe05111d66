//! The faults of a test cluster.

use std::time::Instant;

use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_client::prefix_end;

use super::network::Reach;
use super::{Error, MEMBERS, TestCluster, WAIT_MAX, wait_for};
use crate::member::Caller;

/// Key that is written and deleted to create revisions for a compaction.
const SCRATCH_KEY: &[u8] = b"stanchion-test-cluster/compaction";

/// Faults of members.
impl TestCluster {
    /// Ends a member like `kill -9`: its connections end, its ports refuse new ones, and it hands nothing over. A member that is
    /// killed already stays so.
    ///
    /// # Errors
    /// The position is invalid, or the member had ended by itself.
    pub async fn kill(&mut self, member: usize) -> Result<(), Error> {
        let killed = self.members.get_mut(member).ok_or(Error::NoSuchMember(member))?;
        killed.relays.iter().for_each(|relay| relay.abort());
        for relay in killed.relays.drain(..) {
            // The result says that it was aborted.
            let _ = relay.await;
        }
        let Some(running) = killed.running.take() else { return Ok(()) };
        running.begin_kill();
        running.released().await.map_err(|error| Error::Member(member, error))
    }

    /// Starts a member again with its data, after a [`kill`](Self::kill) if it runs. Waits until it serves clients, unless it is cut
    /// off or lacks a majority. [`cut_off`](Self::cut_off) and [`hang`](Self::hang) stay in effect.
    ///
    /// # Errors
    /// The position is invalid, or the member cannot start.
    pub async fn restart(&mut self, member: usize) -> Result<(), Error> {
        self.kill(member).await?;
        self.spawn(member)?;
        self.await_ready().await
    }

    /// Cuts a member off from the others, and waits until it knows no leader. That takes one or two election timeouts. Clients still
    /// reach it: serializable reads return old data, watches are silent, and other requests fail.
    ///
    /// # Errors
    /// The position is invalid.
    pub async fn cut_off(&self, member: usize) -> Result<(), Error> {
        self.set_reach(member, Reach::Clients)?;
        // Until then it could forward renewals of leases, which do not name their source.
        wait_for("loss of the leader", || match self.handle(member) {
            Ok(handle) => Ok((handle.standing().leader == 0).then_some(())),
            Err(Error::Absent(_)) => Ok(Some(())),
            Err(error) => Err(error),
        })
        .await
    }

    /// Cuts a member off from the others and from clients, like a machine that hangs. Connections stay open and get no answer.
    ///
    /// # Errors
    /// The position is invalid.
    pub fn hang(&self, member: usize) -> Result<(), Error> {
        self.set_reach(member, Reach::Nothing)
    }

    /// Ends [`cut_off`](Self::cut_off) or [`hang`](Self::hang), and waits until the member follows the leader, if there is a majority.
    ///
    /// # Errors
    /// The position is invalid.
    pub async fn reconnect(&self, member: usize) -> Result<(), Error> {
        self.set_reach(member, Reach::All)?;
        self.await_ready().await?;
        match self.leader().await {
            Ok(_) | Err(Error::NoMajority) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Makes a member the leader.
    ///
    /// # Errors
    /// The member is killed or cut off, or the cluster has no majority.
    pub async fn move_leader(&self, member: usize) -> Result<(), Error> {
        let limit = self.running(member)?.config().election_timeout;
        if !self.connected().contains(&member) {
            return Err(Error::Absent(member));
        }
        let (id, began) = (self.handle(member)?.standing().member_id, Instant::now());
        while began.elapsed() < WAIT_MAX {
            let leader = self.leader().await?;
            if leader == member {
                return Ok(());
            }
            // A leader gives a transfer up after an election timeout. The next round shows the result.
            let _ = tokio::time::timeout(limit, self.handle(leader)?.move_leader(id)).await;
        }
        Err(Error::TimedOut("transfer of the leadership"))
    }

    fn set_reach(&self, member: usize, reach: Reach) -> Result<(), Error> {
        if member >= MEMBERS {
            return Err(Error::NoSuchMember(member));
        }
        self.network.faults.send_modify(|faults| faults.reach[member] = reach);
        Ok(())
    }
}

/// Faults of clients.
impl TestCluster {
    /// Ends all connections of clients. They can connect again at once.
    pub fn cut_connections(&self) {
        self.network.faults.send_modify(|faults| faults.cuts += 1);
    }

    /// Lets the next put, delete or writing transaction of any client take effect without an answer: all connections of clients end
    /// between its commit and its response.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub async fn drop_next_answer(&self) -> Result<(), Error> {
        let leader = self.handle(self.leader().await?)?;
        leader.read_barrier().await.map_err(Error::Refused)?;
        let applied = leader.raft_status().applied;
        self.network.faults.send_modify(|faults| faults.cut_at_write_after = Some(applied));
        Ok(())
    }

    /// Ends a lease as its expiry would. Its keys are deleted, and its holder learns of that with the next renewal.
    ///
    /// # Errors
    /// The lease does not exist, or the cluster has no majority.
    pub async fn end_lease(&self, id: i64) -> Result<(), Error> {
        self.propose(RequestKind::LeaseRevoke, &pb::LeaseRevokeRequest { id }).await.map(|_| ())
    }

    /// Ends the lease of the oldest key that begins with `prefix` and has one. For the name of a lock or an election, that is the
    /// lease of its holder. Returns the id of the lease.
    ///
    /// # Errors
    /// No key with the prefix has a lease, or the cluster has no majority.
    pub async fn end_lease_of(&self, prefix: impl AsRef<[u8]>) -> Result<i64, Error> {
        let prefix = prefix.as_ref();
        let key = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        let request =
            pb::RangeRequest { key: key.into(), range_end: prefix_end(prefix), ..Default::default() };
        let found = self.handle(self.leader().await?)?.range(Caller::Server, request).await;
        let keys = found.and_then(|found| found.decode()).map_err(Error::Refused)?.kvs;
        let oldest = keys.iter().filter(|kv| kv.lease != 0).min_by_key(|kv| kv.create_revision);
        let id = oldest.ok_or_else(|| Error::NoLease(String::from_utf8_lossy(prefix).into_owned()))?.lease;
        self.end_lease(id).await.map(|()| id)
    }

    /// Disconnects all clients, executes the operations `missed` as one transaction, and compacts the history before the clients
    /// can return. Each watcher then gets the error for a compacted revision instead of these changes. Returns that revision.
    /// The operations have no user, so `missed` must be empty with authentication.
    ///
    /// # Errors
    /// An operation is refused, or the cluster has no majority.
    pub async fn compact_under_watchers(&self, missed: Vec<pb::RequestOp>) -> Result<i64, Error> {
        self.leader().await?;
        let _held = HeldClients::new(self);
        // `drop_next_answer` means a write of a client, and these writes would use it up.
        let mut dropped_answer = None;
        self.network.faults.send_modify(|faults| dropped_answer = faults.cut_at_write_after.take());
        let compacted = self.write_and_compact(missed).await;
        if dropped_answer.is_some() {
            self.drop_next_answer().await?;
        }
        compacted
    }

    async fn write_and_compact(&self, missed: Vec<pb::RequestOp>) -> Result<i64, Error> {
        if !missed.is_empty() {
            let client = self.running(self.leader().await?)?.client().with_timeout(WAIT_MAX);
            client.call(&pb::TxnRequest { success: missed, ..Default::default() }).await?;
        }
        // A watch can still begin at the compacted revision, so the watchers must miss two.
        self.propose(RequestKind::Put, &pb::PutRequest { key: SCRATCH_KEY.into(), ..Default::default() })
            .await?;
        let delete = pb::DeleteRangeRequest { key: SCRATCH_KEY.into(), ..Default::default() };
        let revision = self.propose(RequestKind::DeleteRange, &delete).await?;
        self.propose(RequestKind::Compaction, &pb::CompactionRequest { revision, physical: false }).await?;
        Ok(revision)
    }

    /// Executes a request with all permissions, and waits until all connected members have applied it. Returns the revision then.
    async fn propose(&self, kind: RequestKind, request: &impl Message) -> Result<i64, Error> {
        let leader = self.handle(self.leader().await?)?;
        leader.propose(Caller::Server, kind, request.encode_to_vec().into()).await.map_err(Error::Refused)?;
        let applied = leader.raft_status().applied;
        for member in self.connected() {
            wait_for("replication", || {
                Ok((self.handle(member)?.raft_status().applied >= applied).then_some(()))
            })
            .await?;
        }
        Ok(leader.standing().revision)
    }
}

/// Keeps clients from the members until it is dropped.
struct HeldClients<'a>(&'a TestCluster);

impl HeldClients<'_> {
    fn new(cluster: &TestCluster) -> HeldClients<'_> {
        cluster.network.faults.send_modify(|faults| faults.holds_clients = true);
        cluster.cut_connections();
        HeldClients(cluster)
    }
}

impl Drop for HeldClients<'_> {
    fn drop(&mut self) {
        self.0.network.faults.send_modify(|faults| faults.holds_clients = false);
    }
}
