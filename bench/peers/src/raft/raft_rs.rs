//! The group of `support.rs` with TiKV's `raft`.

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode, Storage};

/// Nodes 1 to n in one process. Node 1 leads.
pub struct Group {
    nodes: Vec<RawNode<MemStorage>>,
    wire: Vec<Message>,
}

impl Group {
    pub fn new(n: u64) -> Self {
        let ids: Vec<u64> = (1..=n).collect();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = |id: &u64| {
            let config = config(*id, 10);
            let storage = MemStorage::new_with_conf_state((ids.clone(), vec![]));
            RawNode::new(&config, storage, &logger).expect("settings are valid")
        };
        let mut group = Self { nodes: ids.iter().map(node).collect(), wire: Vec::new() };
        group.nodes[0].campaign().expect("memory does not fail");
        group.settle();
        assert_eq!(group.nodes[0].raft.leader_id, 1);
        group
    }

    pub fn commit(&mut self, count: usize, payload: &Bytes) {
        for _ in 0..count {
            // This is the message of `propose`, which would need a copy of the payload.
            let mut proposal = Message { from: 1, ..Message::default() };
            proposal.set_msg_type(MessageType::MsgPropose);
            proposal.set_entries(vec![Entry { data: payload.clone(), ..Entry::default() }].into());
            self.nodes[0].raft.step(proposal).expect("the leader takes it");
        }
        self.settle();
        self.compact();
    }

    pub fn read(&mut self, count: usize) -> usize {
        for i in 0..count {
            // A second request with the same context would be refused.
            self.nodes[0].read_index((i as u64).to_le_bytes().to_vec());
        }
        self.settle()
    }

    pub fn applied(&self) -> u64 {
        self.nodes[0].raft.raft_log.applied
    }

    fn settle(&mut self) -> usize {
        let mut reads = 0;
        loop {
            for node in &mut self.nodes {
                while node.has_ready() {
                    let mut ready = node.ready();
                    self.wire.append(&mut ready.take_messages());
                    {
                        let mut store = node.store().wl();
                        store.append(ready.entries()).expect("no gap");
                        if let Some(hs) = ready.hs() {
                            store.set_hardstate(hs.clone());
                        }
                    }
                    self.wire.append(&mut ready.take_persisted_messages());
                    reads += ready.read_states().len();
                    drop(ready.take_committed_entries());
                    let mut light = node.advance(ready);
                    if let Some(commit) = light.commit_index() {
                        node.raft.raft_log.store.wl().mut_hard_state().set_commit(commit);
                    }
                    self.wire.append(&mut light.take_messages());
                    drop(light.take_committed_entries());
                    node.advance_apply();
                }
            }
            if self.wire.is_empty() {
                return reads;
            }
            for m in self.wire.drain(..) {
                self.nodes[m.to as usize - 1].step(m).expect("honest peers");
            }
        }
    }

    /// Compacts rarely and completely, like `support.rs`.
    fn compact(&mut self) {
        for node in &mut self.nodes {
            let applied = node.raft.raft_log.applied;
            let store = &node.raft.raft_log.store;
            if applied - store.first_index().expect("memory") > 20_000 {
                store.wl().compact(applied).expect("it is held");
            }
        }
    }
}

/// The defaults of stanchion-raft, which are those of etcd. It always adds entries to an append that has not left yet.
fn config(id: u64, election_tick: usize) -> Config {
    Config {
        id,
        election_tick,
        heartbeat_tick: 1,
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 512,
        check_quorum: true,
        pre_vote: true,
        batch_append: true,
        ..Config::default()
    }
}

/// A follower that never campaigns.
pub fn idle() -> RawNode<MemStorage> {
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let config = config(1, 1 << 30);
    let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
    RawNode::new(&config, storage, &logger).expect("settings are valid")
}
