//! The group of `support.rs` with openraft. Its nodes are tasks on a runtime with one thread.
//!
//! A write returns when the leader has applied it. The followers apply it with the next message.

use std::io::Cursor;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, Config, Raft, RaftNetwork, RaftNetworkFactory, SnapshotPolicy};
use tokio::runtime::Runtime;

use super::openraft_machine::Machine;
use super::openraft_memory::Log;
use crate::Outcome;

openraft::declare_raft_types!(
    /// Entries are bytes, and applying one has no result.
    pub Types: D = Bytes, R = (), SnapshotData = Cursor<Vec<u8>>
);

/// Nodes 1 to n in one process. Node 1 leads.
pub struct Group {
    runtime: Runtime,
    leader: Raft<Types>,
}

impl Group {
    pub fn new(n: u64) -> Outcome<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let leader = runtime.block_on(start(n))?;
        Ok(Self { runtime, leader })
    }

    /// Proposes `count` entries with one call each, and waits for the result of all.
    pub fn commit(&self, count: usize, payload: &Bytes) {
        let writes = (0..count).map(|_| self.leader.client_write(payload.clone()));
        for result in self.runtime.block_on(join_all(writes)) {
            result.expect("the leader takes it");
        }
    }

    /// Requests `count` reads and waits until all are confirmed.
    pub fn read(&self, count: usize) {
        let reads = (0..count).map(|_| self.leader.ensure_linearizable());
        for result in self.runtime.block_on(join_all(reads)) {
            result.expect("the followers confirm it");
        }
    }
}

async fn start(n: u64) -> Outcome<Raft<Types>> {
    let config = Config {
        // The runtime stands still between two rounds. Timers would then start an election.
        enable_heartbeat: false,
        enable_elect: false,
        max_payload_entries: 1024,
        // Compacts rarely and completely, like `support.rs`.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(20_000),
        max_in_snapshot_log_to_keep: 0,
        ..Config::default()
    };
    let (config, network) = (Arc::new(config.validate()?), Network::default());
    let mut nodes = Vec::new();
    for id in 1..=n {
        let node = Raft::new(id, config.clone(), network.clone(), Log::default(), Machine::default());
        nodes.push(node.await?);
    }
    let leader = nodes[0].clone();
    network.0.set(nodes).map_err(|_| "the network is new")?;
    leader
        .initialize(
            (1..=n).map(|id| (id, BasicNode::default())).collect::<std::collections::BTreeMap<_, _>>(),
        )
        .await?;
    leader.wait(Some(Duration::from_secs(10))).current_leader(1, "the first node campaigns").await?;
    Ok(leader)
}

/// All nodes. A message is a call of the receiver.
#[derive(Clone, Default)]
struct Network(Arc<OnceLock<Vec<Raft<Types>>>>);

struct Connection {
    target: u64,
    node: Raft<Types>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> Connection {
        let nodes = self.0.get().expect("nodes send nothing before they are initialized");
        Connection { target, node: nodes[target as usize - 1].clone() }
    }
}

type Reply<T, E = RaftError<u64>> = Result<T, RPCError<u64, BasicNode, E>>;

impl RaftNetwork<Types> for Connection {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Reply<AppendEntriesResponse<u64>> {
        Ok(self.node.append_entries(request).await.map_err(|error| RemoteError::new(self.target, error))?)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Reply<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        Ok(self.node.install_snapshot(request).await.map_err(|error| RemoteError::new(self.target, error))?)
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _option: RPCOption) -> Reply<VoteResponse<u64>> {
        Ok(self.node.vote(request).await.map_err(|error| RemoteError::new(self.target, error))?)
    }
}
