//! Event log of a run: a hash of all events, the last events of each member, and optionally all events.
//!
//! The hash covers every event in order. Equal hashes mean equal runs.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use stanchion_raft::MessageType;

/// Number of events kept per member for failure reports.
const KEPT: usize = 24;

/// Event of a member, a client or the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum What {
    /// The member received a message: type and sender.
    Received(MessageType, u64),
    /// The member wrote entries to the log without a sync: count and last index.
    Appended(u64, u64),
    /// The member synced its log.
    Synced,
    /// The member applied entries: last index and store revision.
    Applied(u64, u64),
    /// The store committed its buffer to the database file.
    Committed,
    /// The member became leader of this term.
    Leads(u64),
    /// The member became a follower: leader ID (0 if unknown) and term.
    Follows(u64, u64),
    /// The member started: applied index and store revision.
    Started(u64, u64),
    /// The member lost power. Its disk keeps all synced data and a random part of the rest.
    PowerCut,
    /// The process was killed. The disk keeps all written data.
    Killed,
    /// The member stopped because its disk failed.
    DiskFailed,
    /// The process is paused until this time, in microseconds.
    Paused(u64),
    /// The disk was lost permanently, and with it the member.
    DiskLost,
    /// The disk has returned to an earlier state of this kind.
    RolledBack(&'static str),
    /// The member detected damaged files and refused to start. It needs a new disk.
    Damaged,
    /// A bit flipped: kind of file (0 for the log, 1 for snapshots) and byte offset.
    BitFlipped(u64, u64),
    /// The member was removed from the cluster and stopped.
    Removed,
    /// The log was truncated up to this index.
    Released(u64),
    /// The leader sends a database: receiver and index.
    SnapshotSent(u64, u64),
    /// The member installed a received database with this index.
    Installed(u64),
    /// A client sent a request: client number and operation number.
    Asked(u64, u64),
    /// A client received a response: operation number and revision.
    Answered(u64, u64),
    /// A client's operation was rejected without effect.
    Refused(u64),
    /// A client's operation timed out. Its outcome is unknown.
    TimedOut(u64),
    /// A watcher received events: watcher number and last revision.
    Watched(u64, u64),
    /// A client won the election: client number and create revision of its key.
    Elected(u64, u64),
    /// A fault or other intervention: its number and kind.
    Intervened(u64, &'static str),
    /// All faults have ended.
    Healed,
    /// A step of `--auto-join`: its kind or reason, and the member that it concerns.
    Decided(&'static str, u64),
    /// A file is damaged: the kind of damage, and the file.
    Spoiled(&'static str, &'static str),
    /// A step of a repair.
    Repair(&'static str),
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            What::Received(kind, from) => write!(f, "{kind:?} from {from:x}"),
            What::Appended(entries, last) => write!(f, "appends {entries} entries up to {last}"),
            What::Synced => f.write_str("log synced"),
            What::Applied(index, revision) => write!(f, "applied up to {index}, revision {revision}"),
            What::Committed => f.write_str("store committed"),
            What::Leads(term) => write!(f, "LEADS term {term}"),
            What::Follows(0, term) => write!(f, "knows no leader in term {term}"),
            What::Follows(leader, term) => write!(f, "follows {leader:x} in term {term}"),
            What::Started(applied, revision) => write!(f, "STARTED, applied {applied}, revision {revision}"),
            What::PowerCut => f.write_str("POWER CUT"),
            What::Killed => f.write_str("KILLED"),
            What::DiskFailed => f.write_str("STOPPED: disk failed"),
            What::Paused(until) => write!(f, "PAUSED until {}", Seconds(*until)),
            What::DiskLost => f.write_str("DISK LOST"),
            What::RolledBack(state) => write!(f, "DISK ROLLED BACK to {state}"),
            What::Damaged => f.write_str("DAMAGE FOUND, not started"),
            What::BitFlipped(0, offset) => write!(f, "BIT FLIPPED in the log at {offset}"),
            What::BitFlipped(_, offset) => write!(f, "BIT FLIPPED in a snapshot at {offset}"),
            What::Removed => f.write_str("REMOVED"),
            What::Released(index) => write!(f, "log truncated at {index}"),
            What::SnapshotSent(to, index) => write!(f, "sends database at {index} to {to:x}"),
            What::Installed(index) => write!(f, "database at {index} installed"),
            What::Asked(client, op) => write!(f, "client {client} asks #{op}"),
            What::Answered(op, revision) => write!(f, "#{op} answered at revision {revision}"),
            What::Refused(op) => write!(f, "#{op} refused"),
            What::TimedOut(op) => write!(f, "#{op} timed out"),
            What::Watched(watcher, revision) => write!(f, "watcher {watcher} told up to {revision}"),
            What::Elected(elector, created) => write!(f, "elector {elector} ELECTED by the key of {created}"),
            What::Intervened(n, kind) => write!(f, "intervention {n}: {kind}"),
            What::Decided(what, member) => write!(f, "DECIDES for {member:x}: {what}"),
            What::Spoiled(kind, file) => write!(f, "DAMAGE: {kind} in {file}"),
            What::Repair(step) => write!(f, "REPAIR: {step}"),
            What::Healed => f.write_str("all faults are over"),
        }
    }
}

/// Simulated time in microseconds, displayed in seconds.
pub(crate) struct Seconds(pub(crate) u64);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// Event with its time and member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    /// Simulated time since the start, in microseconds.
    pub at: u64,
    /// Slot of the member; `None` for an event of the whole cluster.
    pub slot: Option<usize>,
    /// Event.
    pub what: What,
}

/// Recorder of the events of a run.
#[derive(Debug)]
pub struct Trace {
    hasher: DefaultHasher,
    last: Vec<VecDeque<Record>>,
    whole: Option<Vec<Record>>,
}

impl Trace {
    /// Creates an empty trace. `whole` keeps all events instead of the last few of each member.
    #[must_use]
    pub fn new(whole: bool) -> Trace {
        Trace { hasher: DefaultHasher::new(), last: Vec::new(), whole: whole.then(Vec::new) }
    }

    /// Adds an event.
    pub fn add(&mut self, at: u64, slot: Option<usize>, what: What) {
        let record = Record { at, slot, what };
        record.hash(&mut self.hasher);
        let row = slot.map_or(0, |slot| slot + 1);
        if self.last.len() <= row {
            self.last.resize_with(row + 1, VecDeque::new);
        }
        if self.last[row].len() == KEPT {
            self.last[row].pop_front();
        }
        self.last[row].push_back(record);
        if let Some(whole) = &mut self.whole {
            whole.push(record);
        }
    }

    /// Returns the hash of all events so far.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hasher.finish()
    }

    /// Returns the last events of each member and of the cluster, ordered by time.
    #[must_use]
    pub fn last(&self) -> Vec<Record> {
        let mut records: Vec<Record> = self.last.iter().flatten().copied().collect();
        records.sort_by_key(|record| record.at);
        records
    }

    /// Returns all events, or an empty slice if they were not kept.
    #[must_use]
    pub fn whole(&self) -> &[Record] {
        self.whole.as_deref().unwrap_or_default()
    }
}
