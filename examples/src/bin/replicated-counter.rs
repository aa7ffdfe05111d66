//! A counter replicated by three raft nodes, each with a log and snapshots in its own directory.
//!
//!     cargo run -p stanchion-examples --bin replicated-counter -- DIR
//!
//! Each run adds 25 to the counter. The nodes live in one process and exchange their messages through a list; with a network
//! and a clock that calls `RawNode::tick`, each could be a process.

use std::path::Path;

use anyhow::{Context, Result};
use stanchion_raftlog::raft::{ConfState, Config, Entry};
use stanchion_raftlog::{Cause, DiskStorage, Node, Options, StateMachine};

const MEMBERS: [u64; 3] = [1, 2, 3];

/// The replicated state.
struct Counter(u64);

impl StateMachine for Counter {
    fn apply(&mut self, _: &Entry) -> Result<(), Cause> {
        self.0 += 1;
        Ok(())
    }

    fn snapshot(&self) -> Result<Vec<u8>, Cause> {
        Ok(self.0.to_string().into())
    }

    fn restore(&mut self, data: &[u8]) -> Result<(), Cause> {
        self.0 = str::from_utf8(data)?.parse()?;
        Ok(())
    }
}

fn open(dir: &Path, id: u64, options: Options) -> Result<Node<Counter>> {
    let members = ConfState::new(&MEMBERS, &[]);
    // A short log, so that the few entries of a run lead to snapshots.
    let storage = DiskStorage::open_with(dir.join(format!("node{id}")), &members, options.log_size(600))?;
    Ok(Node::new(&Config::new(id), storage, Counter(0))?)
}

fn main() -> Result<()> {
    let dir = std::env::args_os().nth(1).context("usage: replicated-counter DIR")?;
    let mut nodes = open_all(Path::new(&dir), &Options::default())?;
    nodes[0].raft_mut().campaign()?;
    run(&mut nodes, &MEMBERS)?;
    println!("the counter was {}", nodes[0].state().0);
    for _ in 0..25 {
        nodes[0].raft_mut().propose("+1")?;
        run(&mut nodes, &MEMBERS)?;
    }
    for node in &nodes {
        println!("node {} counts {}", node.raft().id(), node.state().0);
    }
    Ok(())
}

fn open_all(dir: &Path, options: &Options) -> Result<Vec<Node<Counter>>> {
    MEMBERS.iter().map(|&id| open(dir, id, options.clone())).collect()
}

/// The network: delivers messages until no node has work. Messages from and to nodes outside of `connected` are lost.
fn run(nodes: &mut [Node<Counter>], connected: &[u64]) -> Result<()> {
    let mut messages = Vec::new();
    while let Some(node) = nodes.iter_mut().find(|node| node.raft().has_ready()) {
        node.work(|message| messages.push(message))?;
        for message in messages.drain(..) {
            if connected.contains(&message.from) && connected.contains(&message.to) {
                nodes[message.to as usize - 1].raft_mut().step(message)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stanchion_raftlog::disk::SimDisk;

    use super::*;

    /// A power cut at every tenth change of the disk loses no increment that a quorum has applied.
    #[test]
    fn a_counter_survives_power_cuts_and_a_node_that_lags_gets_a_snapshot() {
        for cut in (1..).step_by(10) {
            let disk = SimDisk::new(cut);
            let dir = Path::new("/counter");
            let mut counted = 0;
            let finished = (|| -> Result<()> {
                let mut nodes = open_all(dir, &Options::default().disk(Arc::new(disk.clone())))?;
                disk.crash_at(disk.changes() + cut);
                nodes[0].raft_mut().campaign()?;
                run(&mut nodes, &[1, 2])?;
                for _ in 0..30 {
                    nodes[0].raft_mut().propose("+1")?;
                    run(&mut nodes, &[1, 2])?;
                    counted = nodes[0].state().0;
                }
                assert_eq!((nodes[1].state().0, nodes[2].state().0), (counted, 0));
                while nodes[2].state().0 < counted {
                    nodes[0].raft_mut().tick()?;
                    run(&mut nodes, &MEMBERS)?;
                }
                assert!(nodes[2].raft().first_index()? > 1);
                Ok(())
            })();

            let mut nodes =
                open_all(dir, &Options::default().disk(Arc::new(disk.after_power_cut(cut)))).unwrap();
            nodes[1].raft_mut().campaign().unwrap();
            run(&mut nodes, &MEMBERS).unwrap();
            // One entry may have been replicated without being counted.
            let now = nodes[1].state().0;
            assert!((counted..=counted + 1).contains(&now), "{counted} were acknowledged, {now} are there");
            if finished.is_ok() {
                return;
            }
        }
    }
}
