//! Tests the log as a journal: `open_or_create`, `push` and `discard_before`.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, Faults, OpenOptions, SimDisk};
use stanchion_wal::{
    EntryRef, Error, HardState, Options, Prepare, Record, Records, Result, SnapshotMark, Wal, purge,
};

fn data(index: u64) -> Vec<u8> {
    format!("{index:0100}").into_bytes()
}

/// Opens the journal. Returns it with the indexes of its entries.
fn open(disk: &SimDisk) -> Result<(Wal, Range<u64>)> {
    let options = Options::default().segment_size(1024).prepare(Prepare::OnDemand);
    let (wal, _, entries) = Wal::open_or_create(Arc::new(disk.clone()), "log", b"", options)?.read_all()?;
    let end = wal.last_index() + 1;
    let indexes = end - entries.len() as u64..end;
    assert!(entries.iter().map(|entry| entry.data.to_vec()).eq(indexes.clone().map(data)));
    Ok((wal, indexes))
}

fn push(wal: &mut Wal, count: u64) -> Result<()> {
    for _ in 0..count {
        let index = wal.last_index() + 1;
        assert_eq!(wal.push(&data(index))?, index);
    }
    Ok(())
}

#[test]
fn a_journal_continues_behind_its_discarded_entries() -> Result<()> {
    let disk = SimDisk::new(1);
    let segments =
        || disk.list(Path::new("log")).unwrap().iter().filter(|name| name.ends_with(".wal")).count();
    let (mut wal, _) = open(&disk)?;
    push(&mut wal, 100)?;
    assert!(segments() > 10);
    for (before, expected) in
        [(0, 1..101), (1, 1..101), (50, 50..101), (20, 50..101), (50, 50..101), (500, 101..101)]
    {
        wal.discard_before(before)?;
        drop(wal);
        let indexes;
        (wal, indexes) = open(&disk)?;
        assert_eq!(indexes, expected, "before {before}");
    }
    assert!(segments() <= 2, "{} segments", segments());
    push(&mut wal, 1)?;
    wal.close()?;
    assert_eq!(open(&disk)?.1, 101..102);
    Ok(())
}

#[test]
fn a_power_cut_keeps_all_entries_that_are_not_discarded() {
    for change in 1.. {
        let disk = SimDisk::new(change);
        disk.crash_at(change);
        // The entries that the last successful call has kept, and the first one that the running call keeps.
        let (mut durable, mut requested) = (1..1, 1);
        let mut write = || {
            let (mut wal, _) = open(&disk)?;
            for round in 1..=6 {
                push(&mut wal, 7)?;
                requested = 5 * round;
                wal.discard_before(requested)?;
                durable = requested..wal.last_index() + 1;
            }
            Result::Ok(())
        };
        if write().is_ok() {
            assert!(change > 50, "only {change} changes");
            return;
        }
        for seed in 0..4 {
            let (_, found) = open(&disk.after_power_cut(seed)).unwrap();
            let is_valid = [durable.start, requested].contains(&found.start) && found.end >= durable.end;
            assert!(is_valid, "change {change}, seed {seed}: {found:?} instead of {durable:?}");
        }
    }
}

#[test]
fn bookmarks_of_the_writer_and_of_a_replay_lead_to_their_entries() -> Result<()> {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk)?;
    let mut bookmarks = Vec::new();
    for index in 1..=30 {
        bookmarks.push((index, wal.bookmark()));
        push(&mut wal, 1)?;
    }
    wal.close()?;
    let mut opening = Wal::open(Arc::new(disk.clone()), "log", 0, 0, Options::default())?;
    for index in 1..=30 {
        bookmarks.push((index, opening.bookmark()));
        opening.next().transpose()?;
    }
    for (first, bookmark) in bookmarks {
        let (mut records, mut found) =
            (Records::open_at(Arc::new(disk.clone()), "log", bookmark)?, Vec::new());
        while let Some((_, record)) = records.next_record()? {
            if let Record::Entry(entry) = record {
                found.push(entry.data);
            }
        }
        assert!(found.into_iter().eq((first..=30).map(data)), "from {first} on");
    }
    Ok(())
}

/// A real disk would show the next start records that it has not stored.
#[test]
fn a_failed_sync_truncates_the_segment_to_its_durable_records() -> Result<()> {
    // Some of the counts end at the start of a segment.
    for count in 0..20 {
        let disk = SimDisk::new(1);
        let (mut wal, _) = open(&disk)?;
        push(&mut wal, count)?;
        wal.sync()?;
        wal.cut_if_due()?;
        let (name, end) = wal.tail();
        push(&mut wal, 1)?;
        disk.set_faults(Faults { sync_error: 1.0, ..Faults::default() });
        assert!(wal.sync().is_err());
        disk.set_faults(Faults::default());
        assert_eq!(disk.metadata(&wal.dir().join(name.to_string())).unwrap().len, end);
        drop(wal);
        assert_eq!(open(&disk)?.1, 1..count + 1);
    }
    Ok(())
}

#[test]
fn a_journal_opens_after_any_snapshot_release_and_purge() -> Result<()> {
    for discarded in [0, 10] {
        for snapshot in [None, Some(11), Some(30), Some(60), Some(90)] {
            for (release, is_open) in
                [0, 25, 31, 61, u64::MAX].into_iter().flat_map(|to| [(to, true), (to, false)])
            {
                let case = format!("{discarded} {snapshot:?} {release} {is_open}");
                let disk = SimDisk::new(1);
                let (mut wal, _) = open(&disk)?;
                push(&mut wal, 60)?;
                wal.discard_before(discarded + 1)?;
                snapshot.map_or(Ok(()), |index| wal.save_snapshot(&SnapshotMark::new(index, 1)))?;
                push(&mut wal, 20)?;
                wal.sync()?;
                wal.release_to(release)?;
                let (end, _wal) = (wal.last_index() + 1, is_open.then_some(wal));
                let removed = purge(&disk, Path::new("log"), 1)?;
                let frees = snapshot >= Some(30) && if is_open { release > 0 } else { discarded == 0 };
                assert!(!frees || !removed.is_empty(), "{case}");
                let (_, found) = open(&disk.after_power_cut(1)).expect(&case);
                assert!(
                    [Some(discarded), snapshot].contains(&Some(found.start - 1)) && found.end == end,
                    "{case}"
                );
            }
        }
    }
    Ok(())
}

#[test]
fn a_journal_opens_after_a_partial_purge_of_segments_with_one_index() -> Result<()> {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk)?;
    (0..2).try_for_each(|_| wal.cut())?;
    wal.save_snapshot(&SnapshotMark::new(0, 0))?;
    push(&mut wal, 2)?;
    wal.save_snapshot(&SnapshotMark::new(1, 1))?;
    wal.release_to(2)?;
    assert_eq!(purge(&disk, wal.dir(), 2)?.len(), 1);
    assert_eq!(open(&disk.after_power_cut(1))?.1, 2..3);
    Ok(())
}

#[test]
fn a_snapshot_with_a_wrong_term_drops_no_entries() -> Result<()> {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk)?;
    push(&mut wal, 10)?;
    for state in [HardState::default(), HardState { term: 3, vote: 1, commit: 5 }] {
        wal.append(&state, &[])?;
        for (index, term) in [(5, 0), (5, 2), (7, 0), (u64::MAX, 1)] {
            let saved = wal.save_snapshot(&SnapshotMark::new(index, term));
            assert!(matches!(saved, Err(Error::InvalidRecord { .. })), "{index} {term}");
        }
    }
    wal.close()?;
    assert_eq!(open(&disk)?.1, 1..11);
    Ok(())
}

fn fill(disk: &SimDisk) {
    disk.set_faults(Faults { space_bytes: Some(disk.used_bytes()), ..Faults::default() });
}

#[test]
fn a_journal_frees_a_disk_without_any_space() -> Result<()> {
    for len in (1..5000).step_by(97) {
        let disk = SimDisk::new(1);
        let options = Options::default().segment_size(8192).prepare(Prepare::OnDemand);
        let mut wal = Wal::create(Arc::new(disk.clone()), "log", b"", options)?;
        push(&mut wal, 200)?;
        wal.sync()?;
        fill(&disk);
        while wal.push(&vec![7; len]).and_then(|_| wal.sync()).is_ok() {}
        if len % 2 == 0 {
            // These calls free nothing.
            (2..30).for_each(|index| _ = wal.discard_before(index));
            wal.discard_before(200)?;
        } else {
            wal.save_snapshot(&SnapshotMark::new(199, 1))?;
            wal.release_to(200)?;
            purge(&disk, wal.dir(), 1)?;
        }
        wal.push(&vec![7; len])?;
        wal.sync()?;
    }
    Ok(())
}

#[test]
fn a_torn_journal_opens_on_a_full_disk() -> Result<()> {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk)?;
    push(&mut wal, 30)?;
    let (name, end) = wal.tail();
    wal.close()?;
    disk.open(&Path::new("log").join(name.to_string()), OpenOptions::write())
        .unwrap()
        .set_len(end - 8)
        .unwrap();
    fill(&disk);
    let (mut wal, found) = open(&disk)?;
    assert_eq!(found, 1..30);
    assert!(disk.list(wal.dir()).unwrap().iter().all(|name| name.ends_with(".wal")));
    wal.discard_before(25)
}

#[test]
fn the_rest_of_a_replay_has_no_replaced_entries() -> Result<()> {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk)?;
    push(&mut wal, 4)?;
    wal.append(&HardState::default(), &[EntryRef::new(3, 2, 0, b"new")])?;
    wal.close()?;
    let mut opening = Wal::open(Arc::new(disk), "log", 0, 0, Options::default())?;
    opening.next().transpose()?;
    assert!(opening.read_all()?.2.iter().map(|entry| (entry.index, entry.term)).eq([(2, 1), (3, 2)]));
    Ok(())
}

#[test]
fn a_reader_continues_in_a_segment_that_the_writer_finishes() -> Result<()> {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk)?;
    push(&mut wal, 2)?;
    let replay = stanchion_wal::Replay::open(Arc::new(disk), "log", 0, 0)?;
    wal.cut()?;
    assert_eq!(replay.finish()?.last_index, 2);
    Ok(())
}
