//! Reads a log up to its first damage, and changes no file.

use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use stanchion_api::etcdserverpb::Metadata;
use stanchion_disk::Disk;
use stanchion_mvcc::Applied;
use stanchion_raft::ConfState;
use stanchion_replica::boot::{Identity, Layout, is_foreign};
use stanchion_replica::membership::{Cluster, Member};
use stanchion_replica::older;
use stanchion_replica::repair::read_log_end;
use stanchion_wal::{
    Damage, ENTRY_NORMAL, Entry, Error, Position, Record, Records, SegmentName, SnapshotMark,
    newest_snapshot, verify,
};

use super::database::Database;

/// The reason why a member does not start with its log.
#[derive(Debug)]
pub(super) enum Fault {
    /// The directory has no segment.
    Missing,
    /// The records are sound, but later ones were durable.
    Short(Error),
    /// `end` follows the last sound record, if the records up to there are a log.
    Damaged { cause: Error, end: Option<Position> },
}

/// The sound beginning of a log.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) identity: Option<Identity>,
    pub(super) fault: Option<Fault>,
    /// The entry before `entries`. Its term is 0 if the log does not have it.
    base: Applied,
    /// The last entries without a gap.
    entries: Vec<Entry>,
    /// The committed snapshot records.
    marks: Vec<SnapshotMark>,
}

impl Log {
    /// # Errors
    /// Those that are no damage.
    pub(super) fn read(disk: &Arc<dyn Disk>, layout: &Layout) -> Result<Log, Error> {
        if !stanchion_wal::exists(&**disk, &layout.wal)? {
            return Ok(Log { fault: Some(Fault::Missing), ..Log::default() });
        }
        let (mut log, mut commit, mut last) = (Log::default(), 0, None);
        let read = Records::open(disk.clone(), &layout.wal).and_then(|mut records| {
            while let Some((position, record)) = records.next_record()? {
                match record {
                    Record::Entry(entry) => log.append(entry),
                    Record::State(state) => commit = state.commit,
                    Record::Snapshot(mark) => log.marks.push(mark),
                    // A segment cannot end within its head.
                    Record::Metadata(metadata) => {
                        log.identity = Metadata::decode(metadata)
                            .ok()
                            .map(|ids| Identity { member_id: ids.node_id(), cluster_id: ids.cluster_id() });
                        continue;
                    }
                    _ => continue,
                }
                last = Some(position.segment);
            }
            Ok(())
        });
        log.follow_snapshots(commit);
        log.fault = match read.and_then(|()| check(disk, layout).inspect_err(|_| last = None)) {
            Ok(()) => None,
            Err(cause @ Error::Damaged { damage: Damage::Lost { .. }, .. }) => Some(Fault::Short(cause)),
            Err(cause) if cause.is_damage() => {
                let end = last.and_then(|segment| sound_end(&**disk, &layout.wal, segment, &cause));
                Some(Fault::Damaged { cause, end })
            }
            Err(cause) => return Err(cause),
        };
        Ok(log)
    }

    /// An entry replaces those from its index on, and cancels the snapshots that would cover it.
    fn append(&mut self, entry: Entry) {
        self.marks.retain(|mark| mark.index < entry.index);
        while self.entries.pop_if(|earlier| earlier.index >= entry.index).is_some() {}
        if entry.index != self.last_index() + 1 {
            self.entries.clear();
            self.base = Applied { index: entry.index.saturating_sub(1), term: 0 };
        }
        self.entries.push(entry);
    }

    /// A committed snapshot of a leader replaces the entries that do not lead to it.
    fn follow_snapshots(&mut self, commit: u64) {
        self.marks.retain(|mark| mark.index <= commit);
        self.marks.sort_by_key(|mark| mark.index);
        for &SnapshotMark { index, term, .. } in &self.marks {
            if index >= self.base.index && self.term_at(index) != Some(term) {
                self.entries.retain(|entry| entry.index > index && entry.term >= term);
                self.base = Applied { index, term };
            }
        }
    }

    pub(super) fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.base.index, |entry| entry.index)
    }

    pub(super) fn newest_snapshot(&self) -> u64 {
        self.marks.last().map_or(0, |mark| mark.index)
    }

    pub(super) fn entries_after(&self, index: u64) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.index <= index)..]
    }

    pub(super) fn at(&self, index: u64) -> Option<&Entry> {
        self.entries_after(index.checked_sub(1)?).first().filter(|entry| entry.index == index)
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.index { Some(self.base.term) } else { self.at(index).map(|entry| entry.term) }
    }

    /// Whether a start can apply all later entries to a database with the entries up to `applied`.
    pub(super) fn has_entries_after(&self, applied: Applied) -> bool {
        // A restored log has only changes of the members before its first snapshot. Its data was never in the log.
        let first = self.marks.iter().find(|mark| mark.index > 0);
        let is_restored = first.is_some_and(|mark| {
            !self.entries.iter().any(|entry| entry.index <= mark.index && entry.kind == ENTRY_NORMAL)
        });
        let may_begin_at = |mark: &SnapshotMark| {
            (self.base.index..=applied.index).contains(&mark.index) && !(mark.index == 0 && is_restored)
        };
        self.term_at(applied.index) == Some(applied.term) && self.marks.iter().any(may_begin_at)
    }

    /// Whether a start would refuse this database as that of another member.
    pub(super) fn is_foreign(&self, database: &Database) -> bool {
        let stored = (&database.cluster, database.applied().index);
        let covered = self.marks.iter().rfind(|mark| mark.index <= stored.1);
        let mark = covered.or(self.marks.first()).cloned().unwrap_or_default();
        // The files lack the limit of learners. With its default, a refused addition does not count.
        let check =
            |own: Identity| is_foreign(stored, own.member_id, &mark, self.entries_after(mark.index), 1);
        // The start reports an unreadable entry.
        self.identity.is_some_and(|own| matches!(check(own), Ok(true)))
    }

    /// The ids and roles of the members at the end of the log, as far as it has them.
    pub(super) fn members(&self) -> Cluster {
        let bytes = self.marks.last().and_then(|mark| mark.conf_state.clone());
        let ids = bytes.and_then(|bytes| ConfState::decode(bytes).ok()).unwrap_or_default();
        let member =
            |id: &u64| Member { id: *id, is_learner: ids.learners.contains(id), ..Member::default() };
        self.with_changes(
            Cluster::new(ids.voters.iter().chain(&ids.learners).map(member), []),
            self.newest_snapshot(),
        )
    }

    /// Adds the changes after the entry `index` to the members of that time.
    pub(super) fn with_changes(&self, mut cluster: Cluster, index: u64) -> Cluster {
        // The start reports an unreadable entry.
        let _ = older::follow(&mut cluster, self.entries_after(index), u64::MAX, usize::MAX);
        cluster
    }

    /// Whether a database has entries that follow the last ones of this log, or that have replaced them.
    pub(super) fn is_behind(&self, applied: Applied) -> bool {
        applied.index > self.last_index() || self.at(applied.index).is_some_and(|own| own.term < applied.term)
    }
}

/// The position after the last sound record, which is in `segment`.
fn sound_end(disk: &dyn Disk, wal: &Path, segment: SegmentName, cause: &Error) -> Option<Position> {
    let own = wal.join(segment.to_string());
    let offset = match cause {
        Error::Damaged { path, offset, .. } | Error::UnknownRecordType { path, offset, .. }
            if *path == own =>
        {
            *offset
        }
        Error::Io { path, .. } if *path == own => return None,
        _ => disk.metadata(&own).ok()?.len,
    };
    Some(Position { segment, offset })
}

/// Makes the checks of a start that single records do not show.
fn check(disk: &Arc<dyn Disk>, layout: &Layout) -> Result<(), Error> {
    let mark = newest_snapshot(disk, &layout.wal)?;
    verify(disk.clone(), &layout.wal, mark.index, mark.term)?;
    read_log_end(&**disk, layout)
        .map_or(Ok(()), |end| end.check(disk.clone(), &layout.wal, &mut || true).map(drop))
}
