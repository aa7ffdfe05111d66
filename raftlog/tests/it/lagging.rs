//! The reads of a leader for a follower that lags: their size, and their failures.

use std::path::Path;
use std::sync::Arc;

use stanchion_raftlog::disk::{Disk as _, Faults, Latency, SimDisk};
use stanchion_raftlog::raft::{ConfState, Config, Entry, HardState, Storage as _};
use stanchion_raftlog::{Cause, DiskStorage, Error, Node, Options, Result, StateMachine};

use crate::{entry, members, open};

/// The number of proposals.
struct Count(u64);

impl StateMachine for Count {
    fn apply(&mut self, _: &Entry) -> Result<(), Cause> {
        self.0 += 1;
        Ok(())
    }

    fn snapshot(&self) -> Result<Vec<u8>, Cause> {
        Ok(format!("xxxx{}", self.0).into())
    }

    fn restore(&mut self, data: &[u8]) -> Result<(), Cause> {
        self.0 = str::from_utf8(&data[4..])?.parse()?;
        Ok(())
    }
}

/// Starts the leader 1 or the learner 2.
fn start(id: u64, disk: &SimDisk, log_size: u64) -> Node<Count> {
    let options = Options::default().disk(Arc::new(disk.clone())).log_size(log_size).cache_size(300);
    let storage = DiskStorage::open_with("node", &ConfState::new(&[1], &[2]), options).unwrap();
    let mut node = Node::new(&Config::new(id), storage, Count(0)).unwrap();
    node.raft_mut().campaign().unwrap();
    node.work(drop).unwrap();
    node
}

/// Commits an entry that the learner misses.
fn propose(leader: &mut Node<Count>, len: usize) {
    leader.raft_mut().propose(vec![b'x'; len]).unwrap();
    leader.work(drop).unwrap();
}

/// Runs some heartbeat intervals, and ignores the errors of `step`. Returns the most bytes of entries that were in transit.
fn connect(leader: &mut Node<Count>, learner: &mut Node<Count>) -> Result<usize> {
    let mut most = 0;
    for _ in 0..10 {
        leader.raft_mut().tick()?;
        let mut sent = Vec::new();
        leader.work(|message| sent.push(message))?;
        most = most.max(sent.iter().flat_map(|message| &message.entries).map(|entry| entry.data.len()).sum());
        sent.into_iter().for_each(|message| _ = learner.raft_mut().step(message));
        learner.work(|message| _ = leader.raft_mut().step(message))?;
    }
    Ok(most)
}

/// Flips a bit in the first data of the oldest file in `dir`.
fn damage(disk: &SimDisk, dir: &str) {
    let path = Path::new(dir).join(disk.list(Path::new(dir)).unwrap().into_iter().min().unwrap());
    let offset = disk.read(&path).unwrap().windows(4).position(|bytes| bytes == b"xxxx").unwrap();
    disk.flip_bit(&path, offset as u64, 0).unwrap();
}

/// Checks that the leader stops when the learner returns, and serves it after a new start.
fn stops_and_recovers(mut leader: Node<Count>, disk: &SimDisk) {
    let mut learner = start(2, &SimDisk::new(2), 2000);
    let result = connect(&mut leader, &mut learner);
    assert!(matches!(result, Err(Error::Read(_))), "{result:?}");
    assert!(matches!(leader.work(drop), Err(Error::Stopped)));
    disk.set_faults(Faults::default());
    connect(&mut start(1, &disk.after_power_cut(1), 2000), &mut learner).unwrap();
    assert_eq!(learner.state().0, leader.state().0);
}

#[test]
fn an_unreadable_entry_stops_the_leader_and_loses_nothing() {
    for is_damaged in [false, true] {
        let disk = SimDisk::new(1);
        let mut leader = start(1, &disk, 2000);
        (0..10).for_each(|_| propose(&mut leader, 100));
        match is_damaged {
            true => damage(&disk, "node/wal"),
            false => disk.set_faults(Faults { read_error: 1.0, ..Faults::default() }),
        }
        stops_and_recovers(leader, &disk);
    }
}

#[test]
fn a_damaged_snapshot_stops_the_leader_and_loses_nothing() {
    for later_entries in [0, 1] {
        let disk = SimDisk::new(1);
        let mut leader = start(1, &disk, 2000);
        while leader.raft().first_index() == Ok(1) {
            propose(&mut leader, 100);
        }
        (0..later_entries).for_each(|_| propose(&mut leader, 100));
        damage(&disk, "node/snap");
        stops_and_recovers(leader, &disk);
    }
}

#[test]
fn a_follower_that_lags_gets_8_mib_at_a_time() {
    let [mut leader, mut learner] = [1, 2].map(|id| start(id, &SimDisk::new(id), 16 << 20));
    (0..12).for_each(|_| propose(&mut leader, 1 << 20));
    assert_eq!((connect(&mut leader, &mut learner).unwrap(), learner.state().0), (8 << 20, 12));
}

#[test]
fn followers_at_different_places_do_not_cause_further_reads() {
    let disk = SimDisk::new(1);
    let options = Options::default().disk(Arc::new(disk.clone())).log_size(40_000).cache_size(0);
    let mut storage = DiskStorage::open_with("node", &members(), options).unwrap();
    let entries: Vec<_> = (1..=400).map(|index| entry(index, 1)).collect();
    storage.write(None, &entries, Some(HardState { term: 1, vote: 1, commit: 0 })).unwrap();
    disk.set_faults(Faults { latency: Latency { read_nanos: 1, ..Latency::default() }, ..Faults::default() });
    let reads = |indexes: Vec<u64>| {
        let before = disk.elapsed_nanos();
        for index in indexes {
            let mut found = Vec::new();
            storage.entries(index, index + 1, 0, &mut found).unwrap();
            assert_eq!(found, [entry(index, 1)]);
        }
        disk.elapsed_nanos() - before
    };
    let in_order = reads((1..=400).collect());
    let in_turns = reads((1..=200).flat_map(|index| [index, index + 200]).collect());
    assert!(in_order > 0 && in_turns <= 2 * in_order, "{in_turns} reads instead of {in_order}");
}

#[test]
fn messages_share_the_data_of_the_newest_snapshot() {
    let mut storage = open(&SimDisk::new(1)).unwrap();
    storage
        .write(None, &[entry(1, 1), entry(2, 1)], Some(HardState { term: 1, vote: 1, commit: 2 }))
        .unwrap();
    storage.create_snapshot(1, members(), "first").unwrap();
    let in_transit = storage.snapshot().unwrap();
    assert_eq!(storage.snapshot().unwrap().data.as_ptr(), in_transit.data.as_ptr());
    storage.create_snapshot(2, members(), "second").unwrap();
    assert_eq!([in_transit.data, storage.snapshot().unwrap().data], ["first", "second"]);
}
