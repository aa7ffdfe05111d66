//! A write that fails can end at any byte, and a power cut can keep that part.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, Faults, OpenOptions, SimDisk};
use stanchion_wal::{Options, Prepare, Result, Wal};

const SEGMENT: &str = "log/0000000000000000-0000000000000000.wal";

fn open(disk: &SimDisk) -> Result<Wal> {
    let options = Options::default().segment_size(8192).prepare(Prepare::OnDemand);
    Ok(Wal::open_or_create(Arc::new(disk.clone()), "log", b"", options)?.finish()?.0)
}

/// A closed log with these entries, and the offset behind each.
fn log(entries: &[&[u8]]) -> (SimDisk, Vec<u64>) {
    let disk = SimDisk::new(1);
    let mut wal = open(&disk).unwrap();
    let ends = entries.iter().map(|data| wal.push(data).map(|_| wal.tail().1).unwrap()).collect();
    wal.close().unwrap();
    (disk, ends)
}

/// Opens a copy of the log with other bytes at `offset`, and returns its last index.
fn open_with(disk: &SimDisk, offset: u64, bytes: &[u8]) -> Result<u64> {
    let disk = disk.after_power_cut(1);
    disk.open(Path::new(SEGMENT), OpenOptions::write()).unwrap().write_all_at(bytes, offset).unwrap();
    Ok(open(&disk)?.last_index())
}

#[test]
fn a_power_cut_between_repeated_writes_keeps_the_synced_entries() {
    for seed in 0..300 {
        let disk = SimDisk::new(seed);
        let (mut wal, mut synced) = (open(&disk).unwrap(), 0);
        disk.set_faults(Faults { write_error: 0.5, ..Faults::default() });
        disk.crash_at(disk.changes() + 1 + seed % 20);
        while !disk.is_crashed() {
            synced = wal
                .push(&vec![9; seed as usize])
                .and_then(|index| wal.sync().map(|()| index))
                .unwrap_or(synced);
        }
        let disk = disk.after_power_cut(seed);
        disk.set_faults(Faults::default());
        let last = open(&disk).unwrap_or_else(|error| panic!("seed {seed}: {error}")).last_index();
        assert!((synced..=wal.last_index()).contains(&last), "seed {seed}");
    }
}

#[test]
fn a_record_that_ends_early_is_torn_only_at_the_end_of_the_log() {
    let (disk, ends) = log(&[b"first", &[1; 150], b"last"]);
    let bytes = disk.read(Path::new(SEGMENT)).unwrap();
    let record_end = bytes[..ends[1] as usize].iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
    for stop in ends[0] + 1..record_end {
        assert_eq!(open_with(&disk, stop, &[0; 300]).unwrap(), 1, "{stop}");
        assert!(
            open_with(&disk, stop, &vec![0; (ends[1] - stop) as usize]).unwrap_err().is_damage(),
            "{stop}"
        );
    }
}

#[test]
fn zeros_at_the_end_of_the_last_entry_do_not_hide_its_damage() {
    for (zeros, damage) in [(0, &b"xyz"[..]), (1, b"xyz"), (3, b"xyz"), (20, &[3])] {
        let (disk, ends) = log(&[b"first", &[vec![1; 100], vec![0; zeros]].concat()]);
        assert!(open_with(&disk, ends[0] + 60, damage).unwrap_err().is_damage(), "{zeros}");
    }
}
