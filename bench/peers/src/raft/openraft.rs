//! The group of `support.rs` with openraft. Its nodes are tasks on a runtime with one thread.
//!
//! A write returns when the leader has applied it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::{BasicNode, Config, Raft, ReadPolicy, SnapshotPolicy};
use tokio::runtime::Runtime;

use super::openraft_log::Log;
use super::openraft_machine::Machine;
use super::openraft_network::{Network, listen};
use crate::Outcome;

pub type Node = Raft<Types, Machine>;

#[derive(Clone, Debug, serde::Deserialize, serde::Serialize)]
pub struct Command(pub Bytes);

impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// Entries are bytes, and applying one has no result.
    pub Types: D = Command, R = ()
);

/// Nodes 1 to n in one process. Node 1 leads.
pub struct Group {
    runtime: Runtime,
    leader: Node,
}

impl Group {
    pub fn new(n: u64, is_eager: bool) -> Outcome<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let leader = runtime.block_on(start(n, None, is_eager))?;
        Ok(Self { runtime, leader })
    }

    /// Proposes `count` entries with one call each, and waits for the result of all.
    pub fn commit(&self, count: usize, payload: &Bytes) {
        let writes = (0..count).map(|_| self.leader.client_write(Command(payload.clone())));
        for result in self.runtime.block_on(join_all(writes)) {
            result.expect("the leader takes it");
        }
    }

    /// Requests `count` reads and waits until all are confirmed.
    pub fn read(&self, count: usize) {
        let reads = (0..count).map(|_| self.leader.ensure_linearizable(ReadPolicy::ReadIndex));
        for result in self.runtime.block_on(join_all(reads)) {
            result.expect("the followers confirm it");
        }
    }
}

/// Starts `n` nodes and returns their leader. With `dir`, they sync their logs there and replicate over TCP. `is_eager` selects the
/// settings that send entries early, in smaller batches.
pub async fn start(n: u64, dir: Option<&Path>, is_eager: bool) -> Outcome<Node> {
    let config = Config {
        // The runtime may stand still between two rounds. Timers would then start an election.
        enable_heartbeat: false,
        enable_elect: false,
        // The leader's lease and the time limits of its calls follow from these.
        heartbeat_interval: 10_000,
        election_timeout_min: 100_000,
        election_timeout_max: 200_000,
        max_payload_entries: 1024,
        purge_batch_size: 1024,
        broadcast_submitted_on_append: Some(is_eager),
        // Compacts rarely, and keeps enough for a follower that lags.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(20_000),
        max_in_snapshot_log_to_keep: if dir.is_some() { 100_000 } else { 2048 },
        ..Config::default()
    };
    let (config, network) = (Arc::new(config.validate()?), Network { nodes: Arc::default(), is_eager });
    let (mut nodes, mut members) = (Vec::new(), BTreeMap::new());
    for id in 1..=n {
        let log = dir.map_or(Ok(Log::default()), |dir| Log::durable(&dir.join(id.to_string())))?;
        let node = Raft::new(id, config.clone(), network.clone(), log, Machine::default()).await?;
        let addr = if dir.is_some() { listen(node.clone()).await? } else { String::new() };
        members.insert(id, BasicNode { addr });
        nodes.push(node);
    }
    let leader = nodes[0].clone();
    network.nodes.set(nodes).map_err(|_| "the network is new")?;
    leader.initialize(members).await?;
    leader
        .wait(Some(Duration::from_secs(10)))
        .applied_index_at_least(Some(1), "the first node leads")
        .await?;
    Ok(leader)
}
