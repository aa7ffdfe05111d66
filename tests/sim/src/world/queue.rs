//! Event queue ordered by time. Events at the same time keep the order in which they were scheduled.

use std::collections::BTreeMap;

use stanchion_raft::Message;
use stanchion_replica::member::OwnRequest;
use stanchion_replica::supervisor::{Duty, Outcome, PeerReport};

use super::repair::{Download, Request};
use super::rounds::Phase;

/// Scheduled event. Events of a member carry the number of its process start and are ignored after a restart.
#[derive(Debug)]
pub(crate) enum Event {
    /// Work of a member: slot, process start and kind of work.
    Member(usize, u64, Work),
    /// A raft message arrives.
    Deliver(Message),
    /// A database arrives with the raft message that announces it.
    Database(Message, Vec<u8>),
    /// The request of a damaged member arrives at its donor.
    Donate(Request),
    /// A stopped member starts.
    Start(usize),
    /// A client starts its next operation.
    Client(usize),
    /// An operation arrives at its member.
    Arrive(u64),
    /// An operation times out.
    Timeout(u64),
    /// An election candidate starts its next operation.
    Elector(usize),
    /// A user or the administrator starts the next operation.
    User(usize),
    /// A watching client polls its stream.
    Watcher(usize),
    /// The member in `slot` gets evidence that the process that led `term` has ended. If it `lives`, the
    /// evidence is wrong.
    LeaderEnded { slot: usize, leader: u64, term: u64, lives: bool },
    /// A part of a round of `--auto-join`: slot, number of the round, and the part.
    Round(usize, u64, Phase),
    /// A fault hits a machine while the cluster is founded.
    DisturbFounding,
    /// The next damage of a file is due.
    Damage,
    /// The next intervention is due.
    Intervene,
    /// The faults of a disk end.
    DiskWell(usize),
    /// A partition ends, unless a newer one has replaced it.
    NetworkWell(u64),
    /// The periodic inspection is due.
    Inspect,
}

impl Event {
    /// Identifies the thread of a member that handles the event. After a pause, threads continue in any order.
    pub(crate) fn thread(&self) -> u64 {
        match self {
            Event::Deliver(_) | Event::Database(..) => 1,
            Event::Arrive(_) => 2,
            Event::Member(_, _, Work::Leases) => 3,
            _ => 0,
        }
    }
}

/// Kind of work of a member.
#[derive(Debug)]
pub(crate) enum Work {
    Tick,
    /// A tick between the regular ones, after evidence that the leader has ended.
    EarlyTick,
    /// The log writer writes all queued work.
    Write,
    /// The sync after a write completes.
    Sync,
    /// The applier processes the next batch.
    Apply,
    /// Raft and the waiting clients are notified of the applied batch.
    Notify,
    /// The store commits its buffer.
    Commit,
    /// The store commits so that the log can be truncated.
    Truncate,
    /// The primary lessor looks for expired leases.
    Leases,
    /// Raft gets the requests that the lessor has decided.
    Propose(Vec<OwnRequest>),
    /// A scan of the history for lagging watchers starts.
    CatchUp,
    /// That scan ends.
    CaughtUp,
    /// A barrier of the supervisor is confirmed, or its time is up.
    Barrier {
        read: u64,
        is_confirmed: bool,
    },
    /// A job of the supervisor ends.
    Ended(Duty, Outcome),
    /// The download of a donor's database ends.
    Downloaded(Box<Download>),
    /// The answer to a probe of this URL arrives.
    Probed(String, Option<Box<PeerReport>>),
    /// The transfer of a database to this member ended; the flag tells whether it was delivered.
    SnapshotSent(u64, bool),
}

/// Queue of all scheduled events.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Events by time and number.
    events: BTreeMap<(u64, u64), Event>,
    planned: u64,
}

impl Queue {
    /// Schedules an event at a time in microseconds.
    pub(crate) fn plan(&mut self, at: u64, event: Event) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// Removes and returns the earliest event.
    pub(crate) fn next(&mut self) -> Option<(u64, Event)> {
        self.events.pop_first().map(|((at, _), event)| (at, event))
    }
}
