//! Invalid input and failures: checks the error messages that users see.

use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, Faults, Latency, OpenOptions, SimDisk};
use stanchion_snap::Snapshotter;

use crate::{DIR, open, payload};

#[test]
fn a_missing_database_is_named() {
    let snapshots = open(&SimDisk::new(1));
    let text = "no database for the snapshot at index 74: /member/snap/000000000000004a.snap.db is missing; restore the \
                member from a backup or let it join anew";
    assert_eq!(snapshots.database(74).unwrap_err().to_string(), text);
    assert_eq!(snapshots.install_database(74, "db").unwrap_err().to_string(), text);
}

#[test]
fn a_full_disk_loses_nothing_and_works_again_with_space() {
    let disk = SimDisk::new(1);
    let snapshots = open(&disk);
    snapshots.save(1, 1, &payload(1, 1, b"x")).unwrap();
    disk.set_faults(Faults { space_bytes: Some(8192), ..Faults::default() });
    let large = payload(1, 2, &[7; 10_000]);
    let err = snapshots.save(1, 2, &large).unwrap_err().to_string();
    assert!(
        err.starts_with("cannot write /member/snap/tmp-0000000000000001-0000000000000002.snap: "),
        "{err}"
    );
    let mut incoming = snapshots.receive_database(2).unwrap();
    assert!(
        incoming.write(&large).unwrap_err().to_string().starts_with("cannot write /member/snap/tmp000000: ")
    );
    drop(incoming);
    assert_eq!(disk.list(Path::new(DIR)).unwrap(), ["0000000000000001-0000000000000001.snap"]);
    assert_eq!(snapshots.load_newest().unwrap().0.unwrap().index, 1);
    disk.set_faults(Faults::default());
    snapshots.save(1, 2, &large).unwrap();
    assert_eq!(snapshots.load_newest().unwrap().0.unwrap().index, 2);
}

#[test]
fn a_read_only_file_system_says_so() {
    let disk = SimDisk::new(1);
    let snapshots = open(&disk);
    disk.set_faults(Faults { read_only: true, ..Faults::default() });
    let err = snapshots.save(1, 1, &payload(1, 1, b"x")).unwrap_err().to_string();
    assert!(
        err.contains("cannot create /member/snap/tmp-") && err.contains("Read-only file system"),
        "{err}"
    );
}

#[test]
fn a_file_in_the_place_of_the_directory_is_refused() {
    let disk = SimDisk::new(1);
    disk.open(Path::new("/snap"), OpenOptions::create()).unwrap();
    let err = Snapshotter::open(Arc::new(disk), "/snap").unwrap_err().to_string();
    assert_eq!(err, "cannot create /snap: entity already exists");
}

#[test]
fn snapshots_without_data_and_short_databases_are_refused() {
    let snapshots = open(&SimDisk::new(1));
    assert_eq!(
        snapshots.save(3, 4, b"").unwrap_err().to_string(),
        "a snapshot of term 3 and index 4 without data cannot be saved; it needs at least one byte"
    );
    let mut incoming = snapshots.receive_database(9).unwrap();
    incoming.write(b"abc").unwrap();
    assert_eq!(
        incoming.finish(4).unwrap_err().to_string(),
        "the database received for index 9 has 3 bytes, 4 were announced; it is discarded"
    );
    assert!(snapshots.database(9).is_err());
}

#[test]
fn every_payload_that_is_saved_is_loaded() {
    // The CRC-32C of the last payload is 0, which is a valid CRC.
    for (index, data) in (1..).zip([&b"\xff"[..], b"{}", b"\x12\x05\x10", b"\0", b"\xab\x9b\xe0\x9b"]) {
        let snapshots = open(&SimDisk::new(1));
        snapshots.save(3, index, data).unwrap();
        let saved = stanchion_snap::Snapshot { term: 3, index, data: data.into() };
        assert_eq!(snapshots.load_newest().unwrap(), (Some(saved.clone()), vec![]), "{data:?}");
        assert_eq!(snapshots.load_newest_of(&[(3, index)]).unwrap(), (Some(saved), vec![]));
    }
}

#[test]
fn a_sync_that_fails_during_the_reception_is_reported() {
    let part = vec![7; 8 << 20];
    for is_last in [true, false] {
        let disk = SimDisk::new(1);
        let mut incoming = open(&disk).receive_database(2).unwrap();
        let latency = Latency { sync_nanos: 1, ..Latency::default() };
        disk.set_faults(Faults { sync_error: 1.0, latency, ..Faults::default() });
        incoming.write(&part).unwrap();
        while disk.elapsed_nanos() == 0 {
            std::thread::yield_now();
        }
        // Only that one sync fails.
        disk.set_faults(Faults::default());
        let error = if is_last {
            incoming.finish(8 << 20).unwrap_err()
        } else {
            let error = incoming.write(&part).unwrap_err();
            drop(incoming);
            error
        };
        assert!(error.to_string().starts_with("cannot sync /member/snap/tmp000000: "), "{error}");
        assert_eq!(disk.list(Path::new(DIR)).unwrap(), [""; 0]);
    }
}
