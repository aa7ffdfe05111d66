//! Compares stanchion-raft with TiKV's raft and openraft, on one core without disk and network.
//!
//! All nodes are in this process, keep their logs in memory and compact them equally. Payloads are shared `Bytes`.

pub mod openraft;
mod openraft_log;
mod openraft_machine;
mod openraft_network;
mod raft_rs;
#[expect(dead_code, reason = "the benchmarks of stanchion-raft use the rest")]
#[path = "../../../../raft/benches/support.rs"]
mod support;

use bytes::Bytes;

use self::openraft::Types;
use crate::figures::{Contender, Row, compare, micros};
use crate::{Outcome, Settings};

const ROUNDS: usize = 9;
const ROUND_MILLIS: u64 = 100;
/// Names of the measured commits, number of nodes, size of a proposal, and number of concurrent proposals.
const COMMITS: [(&str, u64, usize, usize); 3] = [
    ("commit of 1 proposal of 128 B on three nodes, µs", 3, 128, 1),
    ("commit of 64 proposals of 128 B on three nodes, µs", 3, 128, 64),
    ("commit of 1,024 proposals of 4 KiB on five nodes, µs", 5, 4096, 1024),
];
const IDLE_GROUPS: u64 = 10_000;

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let (rounds, length) = (settings.rounds(ROUNDS), settings.length(ROUND_MILLIS));
    let mut rows = Vec::new();
    for (name, nodes, size, count) in COMMITS {
        let payload = Bytes::from(vec![7; size]);
        let mut ours = support::Group::new(nodes);
        let mut raft_rs = raft_rs::Group::new(nodes);
        let (openraft, eager) = (openraft::Group::new(nodes, false)?, openraft::Group::new(nodes, true)?);
        let contenders: Vec<Contender<'_, 1>> = vec![
            ("raft", Box::new(|| Ok([micros(length, || ours.commit(count, &payload))]))),
            ("raft-rs", Box::new(|| Ok([micros(length, || raft_rs.commit(count, &payload))]))),
            ("openraft", Box::new(|| Ok([micros(length, || openraft.commit(count, &payload))]))),
            ("openraft", Box::new(|| Ok([micros(length, || eager.commit(count, &payload))]))),
        ];
        rows.extend(compare([name], rounds, contenders)?);
        assert!(ours.applied() > count as u64 && raft_rs.applied() > count as u64);
    }

    let mut ours = support::Group::new(3);
    let mut raft_rs = raft_rs::Group::new(3);
    let openraft = openraft::Group::new(3, false)?;
    // One read at a time: only stanchion-raft combines concurrent reads, but a program can do that for the others.
    let contenders: Vec<Contender<'_, 1>> = vec![
        ("raft", Box::new(|| Ok([micros(length, || assert_eq!(ours.read(1), 1))]))),
        ("raft-rs", Box::new(|| Ok([micros(length, || assert_eq!(raft_rs.read(1), 1))]))),
        ("openraft", Box::new(|| Ok([micros(length, || openraft.read(1))]))),
    ];
    rows.extend(compare(["linearizable read on three nodes, µs"], rounds, contenders)?);

    // A group of openraft has tasks with timers of their own, and no call for a tick.
    let mut ours: Vec<_> = (0..IDLE_GROUPS).map(|_| support::idle()).collect();
    let mut raft_rs: Vec<_> = (0..IDLE_GROUPS).map(|_| raft_rs::idle()).collect();
    let mut tick_ours = || ours.iter_mut().for_each(|node| node.tick().expect("memory does not fail"));
    let mut tick_raft_rs = || raft_rs.iter_mut().for_each(|node| assert!(!node.tick()));
    let contenders: Vec<Contender<'_, 1>> = vec![
        ("raft", Box::new(|| Ok([micros(length, &mut tick_ours)]))),
        ("raft-rs", Box::new(|| Ok([micros(length, &mut tick_raft_rs)]))),
        ("openraft", Box::new(|| Ok([f64::NAN]))),
    ];
    rows.extend(compare(["tick of 10,000 idle groups, µs"], rounds, contenders)?);
    Ok(rows)
}
