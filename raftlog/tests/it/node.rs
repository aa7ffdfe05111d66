//! Groups of [`Node`]s that change their members, lose messages and power, and have state machines that fail.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use proptest::prelude::*;
use stanchion_raftlog::disk::SimDisk;
use stanchion_raftlog::raft::ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
use stanchion_raftlog::raft::{
    self, ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
    Config, Entry, Message, MessageType,
};
use stanchion_raftlog::{Cause, DiskStorage, Error, Node, Options, StateMachine};

use crate::cases;

/// All proposals, with a `#` for each change of the members.
#[derive(Debug, Default)]
struct Text(String);

impl StateMachine for Text {
    fn apply(&mut self, entry: &Entry) -> Result<(), Cause> {
        assert_ne!(entry.data, "panic");
        self.0 += str::from_utf8(&entry.data)?;
        Ok(())
    }

    fn snapshot(&self) -> Result<Vec<u8>, Cause> {
        Ok(self.0.clone().into())
    }

    fn restore(&mut self, data: &[u8]) -> Result<(), Cause> {
        self.0 = str::from_utf8(data)?.to_owned();
        Ok(())
    }

    fn change_members(&mut self, _: &ConfChangeV2) -> Result<(), Cause> {
        self.0.push('#');
        Ok(())
    }
}

/// Opens the storage of a group that began with node 1 alone.
fn storage(disk: &SimDisk) -> DiskStorage {
    let options = Options::default().disk(Arc::new(disk.clone())).log_size(1000).cache_size(300);
    DiskStorage::open_with("node", &ConfState::new(&[1], &[]), options).unwrap()
}

fn start(id: u64, disk: &SimDisk) -> Node<Text> {
    Node::new(&Config::new(id), storage(disk), Text::default()).unwrap()
}

struct Group {
    disks: Vec<SimDisk>,
    nodes: Vec<Node<Text>>,
    /// The longest state so far.
    text: String,
}

impl Group {
    fn new(size: u64) -> Self {
        let disks: Vec<_> = (1..=size).map(SimDisk::new).collect();
        let nodes = (1..).zip(&disks).map(|(id, disk)| start(id, disk)).collect();
        let mut group = Self { disks, nodes, text: String::new() };
        group.nodes[0].raft_mut().campaign().unwrap();
        group.deliver(|_| true);
        group
    }

    fn cut_power(&mut self, at: usize) {
        self.disks[at] = self.disks[at].after_power_cut(self.text.len() as u64);
        self.nodes[at] = start(at as u64 + 1, &self.disks[at]);
    }

    /// Delivers the messages that `arrives` selects, until no node has work.
    fn deliver(&mut self, mut arrives: impl FnMut(&Message) -> bool) {
        while let Some(at) = self.nodes.iter().position(|node| node.raft().has_ready()) {
            let mut sent = Vec::new();
            let worked = self.nodes[at].work(|message| sent.push(message));
            let text = &self.nodes[at].state().0;
            self.text += text.get(self.text.len()..).unwrap_or_default();
            assert!(self.text.starts_with(text), "node {} has applied other entries", at + 1);
            match self.disks[at].is_crashed() {
                true => self.cut_power(at),
                false => worked.unwrap(),
            }
            for message in sent.into_iter().filter(&mut arrives) {
                if let Err(error) = self.nodes[message.to as usize - 1].raft_mut().step(message) {
                    assert!(matches!(error, raft::Error::UnknownPeer { .. }), "{error}");
                }
            }
        }
    }

    fn tick(&mut self, arrives: impl FnMut(&Message) -> bool) {
        self.nodes.iter_mut().for_each(|node| node.raft_mut().tick().unwrap());
        self.deliver(arrives);
    }

    /// Proposes an entry and a change in each round, until a leader has the members `goal`.
    fn change(
        &mut self,
        changes: &[(ConfChangeType, u64)],
        goal: &ConfState,
        mut arrives: impl FnMut(&Message) -> bool,
    ) {
        let changes = changes.iter().map(|&(change_type, node_id)| ConfChangeSingle { change_type, node_id });
        let change = ConfChangeV2::new(ConfChangeTransition::Auto, changes.collect());
        for round in 0..1000 {
            for raft in self.nodes.iter_mut().map(Node::raft_mut).filter(|raft| raft.is_leader()) {
                if raft.conf_state() == *goal {
                    return;
                }
                (0..5).for_each(|n| raft.propose(format!("{round}.{n} ")).unwrap());
                raft.propose_conf_change_v2(&change).unwrap();
            }
            self.tick(&mut arrives);
        }
        panic!("the members do not become {goal:?}");
    }
}

proptest! {
    #![proptest_config(cases(40))]
    #[test]
    fn a_group_replaces_its_first_member_during_power_cuts(
        cuts in prop::array::uniform4(prop::array::uniform4(1..80_u64)),
        losses in prop::collection::vec(prop::bool::weighted(0.1), 300),
    ) {
        let (mut group, mut losses) = (Group::new(4), losses.into_iter());
        let steps: [(&[_], _); 4] = [
            (&[(AddLearnerNode, 2)], ConfState::new(&[1], &[2])),
            (&[(AddNode, 2)], ConfState::new(&[1, 2], &[])),
            (&[(AddNode, 3)], ConfState::new(&[1, 2, 3], &[])),
            (&[(AddNode, 4), (RemoveNode, 1)], ConfState::new(&[2, 3, 4], &[])),
        ];
        for ((changes, goal), cuts) in steps.iter().zip(cuts) {
            group.disks.iter().zip(cuts).for_each(|(disk, after)| disk.crash_at(disk.changes() + after));
            group.change(changes, goal, |_| losses.next() != Some(true));
        }
        (0..4).for_each(|at| group.cut_power(at));
        (0..200).for_each(|_| group.tick(|message| message.from != 1 && message.to != 1));
        for node in &group.nodes[1..] {
            prop_assert_eq!((&node.state().0, &node.raft().conf_state()), (&group.text, &steps[3].1));
        }
    }
}

#[test]
fn a_snapshot_that_is_lost_is_sent_again() {
    let mut group = Group::new(2);
    for _ in 0..100 {
        group.nodes[0].raft_mut().propose("entry ").unwrap();
        group.deliver(|_| true);
    }
    group.nodes[0].raft_mut().propose_conf_change(&ConfChange::new(AddLearnerNode, 2)).unwrap();
    let mut snapshots = 0;
    for _ in 0..20 {
        group.tick(|message| {
            snapshots += u32::from(message.snapshot.is_some());
            message.snapshot.is_none() || snapshots > 2
        });
    }
    assert_eq!((snapshots, &group.nodes[1].state().0), (3, &("entry ".repeat(100) + "#")));
}

#[test]
fn a_read_waits_for_the_entries_before_it() {
    let mut group = Group::new(2);
    group.change(&[(AddLearnerNode, 2)], &ConfState::new(&[1], &[2]), |_| true);
    group.change(&[(AddNode, 2)], &ConfState::new(&[1, 2], &[]), |_| true);
    group.nodes[0].raft_mut().propose("new").unwrap();
    // Node 2 stores the entry, but does not learn that it is committed.
    let commit = group.nodes[0].raft().storage().hard_state().commit;
    let hides_commit = |message: &Message| message.msg_type != MessageType::App || message.commit <= commit;
    group.deliver(hides_commit);
    group.nodes[1].raft_mut().read_index("read").unwrap();
    group.deliver(|message| matches!(message.msg_type, MessageType::ReadIndex | MessageType::ReadIndexResp));
    assert!(group.text.ends_with("new") && group.nodes[1].state().0 != group.text);
    assert_eq!(group.nodes[1].next_read(), None);
    (0..3).for_each(|_| group.tick(|_| true));
    assert_eq!([group.nodes[1].next_read(), group.nodes[1].next_read()], [Some("read".into()), None]);
    assert_eq!(group.nodes[1].state().0, group.text);
}

#[test]
fn a_group_accepts_writes_while_its_removed_leader_still_runs() {
    let mut group = Group::new(2);
    group.change(&[(AddNode, 2)], &ConfState::new(&[1, 2], &[]), |_| true);
    group.nodes[0].raft_mut().propose_conf_change(&ConfChange::new(RemoveNode, 1)).unwrap();
    (0..100).for_each(|_| group.tick(|_| true));
    group.nodes[1].raft_mut().propose("after the removal").unwrap();
    group.deliver(|_| true);
    assert!(group.nodes[1].state().0.ends_with("#after the removal"));
}

#[test]
fn an_invalid_change_has_no_effect_also_after_a_restart() {
    let mut group = Group::new(1);
    group.nodes[0].raft_mut().propose_conf_change(&ConfChange::new(RemoveNode, 1)).unwrap();
    group.nodes[0].raft_mut().propose("next").unwrap();
    group.deliver(|_| true);
    group.cut_power(0);
    (0..30).for_each(|_| group.tick(|_| true));
    assert!(group.nodes[0].raft().is_leader());
    assert_eq!(group.nodes[0].state().0, "next");
}

#[test]
fn an_error_or_a_panic_of_the_state_stops_the_node() {
    for proposal in [&b"\xff"[..], b"panic"] {
        let mut node = Group::new(1).nodes.remove(0);
        node.raft_mut().propose(proposal).unwrap();
        let worked = catch_unwind(AssertUnwindSafe(|| node.work(drop)));
        assert!(matches!(worked, Ok(Err(Error::State { index: 2, .. })) | Err(_)), "{worked:?}");
        assert!(matches!(node.work(drop), Err(Error::Stopped)));
    }
}

#[test]
fn settings_that_would_skip_entries_are_refused() {
    let group = Group::new(1);
    for config in
        [Config { applied: 1, ..Config::new(1) }, Config { async_storage_writes: true, ..Config::new(1) }]
    {
        let node = Node::new(&config, storage(&group.disks[0].after_power_cut(1)), Text::default());
        assert!(matches!(node, Err(Error::Raft(_))));
    }
}
