//! Decides whether the log can bring a missing or old database up to date, and from which snapshot record.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_wal::{ENTRY_NORMAL, Replay, SnapshotMark};

/// Snapshot record with the highest index. The last one in the log may be older. etcd writes the record
/// of its own snapshot even after a newer one from the leader.
pub(super) fn newest(marks: &[SnapshotMark]) -> SnapshotMark {
    marks.iter().max_by_key(|mark| mark.index).cloned().unwrap_or_default()
}

/// Newest snapshot record that a database with entries up to `applied` covers. `None` if the log lacks
/// entries after it, or if the data was never in the log.
pub(super) fn for_replay(
    disk: Arc<dyn Disk>,
    wal: &Path,
    marks: &[SnapshotMark],
    applied: u64,
) -> Option<SnapshotMark> {
    let reached: Vec<SnapshotMark> = marks.iter().filter(|mark| mark.index <= applied).cloned().collect();
    let base = newest(&reached);
    let first = marks.iter().map(|mark| mark.index).filter(|index| *index > 0).min();
    // A directory restored from a backup begins with a snapshot of the backup. Only membership changes
    // precede its snapshot record. Every running member has written other entries before its first snapshot.
    let mut began_empty = base.index > 0 || first.is_none();
    let (end, mut last) = (newest(marks), base.index);
    // A leader's snapshot replaces entries of another term, but they stay in the files. Later entries may follow them without a gap.
    let later = || marks.iter().filter(|mark| mark.index > base.index);
    let mut terms: BTreeMap<u64, Option<u64>> = later().map(|mark| (mark.index, None)).collect();
    for entry in Replay::open(disk, wal, base.index, base.term).ok()? {
        let entry = entry.ok()?;
        last = entry.index;
        terms.entry(entry.index).and_modify(|term| *term = Some(entry.term));
        began_empty |= entry.kind == ENTRY_NORMAL && first.is_some_and(|first| entry.index <= first);
    }
    let leads_to_end = later().all(|mark| terms[&mark.index] == Some(mark.term));
    (began_empty && leads_to_end && last >= end.index).then_some(base)
}

#[cfg(test)]
mod tests {
    use stanchion_disk::SimDisk;
    use stanchion_raft::Entry;
    use stanchion_wal::{EntryRef, HardState, Options, Wal};

    use super::*;

    #[test]
    fn entries_that_a_snapshot_has_replaced_are_not_replayed() {
        for (term, is_replayed) in [(1, true), (2, false)] {
            let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new(1)), Path::new("/wal"));
            let mut wal = Wal::create(disk.clone(), path, b"", Options::default()).unwrap();
            let entries: Vec<_> = (1..=5).map(|index| Entry { term: 1, index, ..Entry::default() }).collect();
            let entries: Vec<_> = entries.iter().map(EntryRef::from).collect();
            wal.append(&HardState { term: 1, vote: 1, commit: 2 }, &entries).unwrap();
            let marks = [SnapshotMark::default(), SnapshotMark { index: 4, term, ..SnapshotMark::default() }];
            wal.save_snapshot(&marks[1]).unwrap();
            wal.append(&HardState { term, vote: 1, commit: 4 }, &[]).unwrap();
            wal.sync().unwrap();
            assert_eq!(for_replay(disk.clone(), path, &marks, 2).is_some(), is_replayed, "term {term}");

            let own = SnapshotMark::new(5, term);
            wal.append(&HardState { term, vote: 1, commit: 5 }, &[EntryRef::new(5, term, 0, b"")]).unwrap();
            wal.save_snapshot(&own).unwrap();
            wal.close().unwrap();
            let marks = [&marks[..], &[own]].concat();
            assert_eq!(
                for_replay(disk, path, &marks, 2).is_some(),
                is_replayed,
                "term {term}, later snapshot"
            );
        }
    }
}
