//! Damaged logs with a known durable end. A salvage returns exactly the entries after the snapshot and the last hard state,
//! or nothing.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, OpenOptions, SimDisk, SnapshotId};
use stanchion_wal::{
    DurableEnd, EntryRef, HardState, Options, Prepare, Salvaged, SnapshotMark, Wal, newest_snapshot,
};

const DIR: &str = "/wal";
const LAST: u64 = 60;
const STATE: HardState = HardState { term: 2, vote: 0x1234_5678_9abc_def0, commit: 58 };

fn options() -> Options {
    Options::default().segment_size(4096).prepare(Prepare::OnDemand)
}

/// Writes a log of three segments in which term 2 replaces the entries from 40 on.
fn sample() -> (SimDisk, DurableEnd) {
    let disk = SimDisk::new(1);
    let mut wal = Wal::create(Arc::new(disk.clone()), DIR, b"member", options()).unwrap();
    for (index, term) in (1..=55).map(|index| (index, 1)).chain((40..=LAST).map(|index| (index, 2))) {
        let state = HardState { term, commit: if term == 1 { index.min(39) } else { index - 2 }, ..STATE };
        wal.save(&state, &[EntryRef::new(index, term, 0, &[index as u8; 50])]).unwrap();
    }
    let end = DurableEnd::decode(&wal.end().encode()).unwrap();
    (disk, end)
}

/// The entries after `index` and the hard state, as a start reads them.
fn reopen(
    disk: &Arc<dyn Disk>,
    index: u64,
    end: &DurableEnd,
) -> stanchion_wal::Result<(Vec<(u64, u64)>, HardState)> {
    let mark = newest_snapshot(disk, DIR)?;
    let (_, recovery, entries) =
        Wal::open_at(disk.clone(), DIR, mark.id(), options())?.reaching(end.clone()).read_all()?;
    assert!(entries.iter().all(|entry| entry.data == [entry.index as u8; 50][..]));
    let entries = entries.iter().filter(|entry| entry.index > index).map(|entry| (entry.index, entry.term));
    Ok((entries.collect(), recovery.hard_state))
}

#[test]
fn damage_is_noticed_and_a_salvage_loses_nothing() {
    let (sample, end) = sample();
    for (index, share) in [(50, 70), (LAST, 100)] {
        let expected: Vec<_> = (index + 1..=LAST).map(|index| (index, 2)).collect();
        let (mut damaged, mut salvaged) = (0, 0);
        for name in sample.list(DIR.as_ref()).unwrap().iter().filter(|name| name.ends_with(".wal")) {
            let path = Path::new(DIR).join(name);
            for at in (0..4096).step_by(13) {
                let copy = sample.fork(1).unwrap();
                match at % 4 {
                    0 => copy
                        .open(&path, OpenOptions::write())
                        .unwrap()
                        .write_all_at(&[0; 512], at / 512 * 512)
                        .unwrap(),
                    _ => copy.flip_bit(&path, at, (at % 3) as u32).unwrap(),
                }
                let disk: Arc<dyn Disk> = Arc::new(copy);
                let checked = end.check(disk.clone(), DIR, &mut || true);
                match reopen(&disk, index, &end) {
                    Ok(found) => assert_eq!(found, (expected.clone(), STATE), "{name} at {at}"),
                    Err(error) => assert!(error.is_damage(), "{name} at {at}: {error}"),
                }
                let Err(error) = checked else { continue };
                assert!(error.is_damage(), "{error}");
                damaged += 1;
                let snapshot = SnapshotId { index, term: 2 };
                let Some(rest) = Salvaged::read(&*disk, DIR.as_ref(), snapshot, Some(&end)).unwrap() else {
                    continue;
                };
                salvaged += 1;
                rest.write(&disk, DIR.as_ref(), &SnapshotMark::new(index, 2), true).unwrap();
                let state = HardState { commit: STATE.commit.max(index), ..STATE };
                assert_eq!(reopen(&disk, index, &end).unwrap(), (expected.clone(), state), "{name} at {at}");
            }
        }
        assert!(damaged > 500 && salvaged * 100 >= damaged * share, "{salvaged} of {damaged}");
    }
}

#[test]
fn a_log_opens_after_the_salvage_of_a_lost_last_segment() {
    let (disk, end) = sample();
    let last = disk.list(DIR.as_ref()).unwrap().into_iter().rfind(|name| name.ends_with(".wal")).unwrap();
    disk.remove_file(&Path::new(DIR).join(last)).unwrap();
    let (disk, mark): (Arc<dyn Disk>, _) = (Arc::new(disk), SnapshotMark::new(LAST, 2));
    let rest = Salvaged::read(&*disk, DIR.as_ref(), mark.id(), Some(&end)).unwrap().unwrap();
    rest.write(&disk, DIR.as_ref(), &mark, false).unwrap();
    assert_eq!(reopen(&disk, LAST, &end).unwrap(), (Vec::new(), HardState { commit: LAST, ..STATE }));
}

#[test]
fn a_later_record_of_the_empty_snapshot_drops_no_entry() {
    let disk = SimDisk::new(1);
    let mut wal = Wal::create(Arc::new(disk.clone()), DIR, b"member", options()).unwrap();
    let state = HardState { commit: 2, ..STATE };
    wal.save(&state, &[1, 2, 3].map(|index| EntryRef::new(index, 2, 0, &[3; 50]))).unwrap();
    let mark = SnapshotMark::new(2, 2);
    wal.save_snapshot(&SnapshotMark::default()).unwrap();
    wal.save_snapshot(&mark).unwrap();
    let end = wal.end();
    drop(wal);

    let disk: Arc<dyn Disk> = Arc::new(disk);
    let rest = Salvaged::read(&*disk, DIR.as_ref(), mark.id(), Some(&end)).unwrap().unwrap();
    rest.write(&disk, DIR.as_ref(), &mark, false).unwrap();
    assert_eq!(reopen(&disk, 2, &end).unwrap(), (vec![(3, 2)], state));
}

#[cfg(feature = "mutants")]
#[test]
#[should_panic(expected = "assertion `left == right` failed")]
fn a_salvage_that_drops_entries_is_noticed() {
    stanchion_wal::mutant::set(Some(stanchion_wal::mutant::Mutant::SalvageDropsEntries));
    damage_is_noticed_and_a_salvage_loses_nothing();
}

#[test]
fn a_salvage_continues_after_a_power_cut_at_any_change() {
    let (sample, end) = sample();
    let first = Path::new(DIR).join(&sample.list(DIR.as_ref()).unwrap()[0]);
    sample.flip_bit(&first, 300, 0).unwrap();
    let salvage = |disk: &SimDisk| {
        let rest =
            Salvaged::read(disk, DIR.as_ref(), SnapshotId { index: 50, term: 2 }, Some(&end))?.unwrap();
        rest.write(&(Arc::new(disk.clone()) as _), DIR.as_ref(), &SnapshotMark::new(50, 2), false)
    };
    for change in 1.. {
        let disk = sample.fork(1).unwrap();
        disk.crash_at(change);
        let is_done = salvage(&disk).is_ok();
        let disk = disk.after_power_cut(change);
        salvage(&disk).unwrap();
        let (entries, state) = reopen(&(Arc::new(disk) as _), 50, &end).unwrap();
        assert_eq!((entries.len(), state), (10, STATE));
        if is_done {
            break;
        }
    }
}
