//! Locks, foreign, lost and damaged files, and the size of the directory.

use std::path::Path;
use std::sync::Arc;

use stanchion_raftlog::disk::{Disk as _, OpenOptions, SimDisk};
use stanchion_raftlog::raft::{ConfChange, ConfChangeType, ConfState, Entry, HardState, Storage as _};
use stanchion_raftlog::{DiskStorage, Error};

use crate::{entry, members, open};

/// Commits entries up to `last`, with the snapshots that are due.
fn fill(storage: &mut DiskStorage, last: u64) {
    for index in storage.last_index().unwrap() + 1..=last {
        storage.write(None, &[entry(index, 1)], Some(HardState { term: 1, vote: 1, commit: index })).unwrap();
        if storage.is_snapshot_due(index) {
            storage.create_snapshot(index, members(), "state").unwrap();
        }
    }
}

#[test]
fn a_real_directory_is_locked_and_keeps_its_first_members() {
    let dir = tempfile::tempdir().unwrap();
    let mut storage = DiskStorage::open(dir.path(), &members()).unwrap();
    fill(&mut storage, 3);
    let locked = DiskStorage::open(dir.path(), &members()).unwrap_err();
    assert!(locked.to_string().contains("is locked"), "{locked}");
    drop(storage);
    let storage = DiskStorage::open(dir.path(), &ConfState::new(&[9], &[])).unwrap();
    assert_eq!((storage.initial_state().unwrap().conf_state, storage.last_index()), (members(), Ok(3)));
}

#[test]
fn the_directory_does_not_grow_and_keeps_entries_for_followers() {
    let disk = SimDisk::new(1);
    let mut storage = open(&disk).unwrap();
    for last in (50..1000).step_by(50) {
        fill(&mut storage, last);
        let count = |dir: &str| disk.list(Path::new(dir)).unwrap().len();
        assert!(count("node/snap") == 1 && count("node/wal") <= 14, "{} segments", count("node/wal"));
        assert!(storage.first_index().unwrap() + 7 <= storage.snapshot_metadata().index);
    }
}

#[test]
fn a_large_snapshot_is_due_less_often() {
    let mut storage = open(&SimDisk::new(1)).unwrap();
    fill(&mut storage, 1);
    storage.create_snapshot(1, members(), vec![7; 20_000]).unwrap();
    fill(&mut storage, 100);
    assert_eq!(storage.snapshot_metadata().index, 1);
    fill(&mut storage, 140);
    assert!(storage.snapshot_metadata().index > 100);
}

#[test]
fn lost_files_are_errors() {
    for (dir, expected) in
        [("node/wal", "node has lost its log"), ("node/snap", "node/snap has lost the snapshot at index")]
    {
        let disk = SimDisk::new(1);
        fill(&mut open(&disk).unwrap(), 40);
        disk.remove_dir_all(Path::new(dir)).unwrap();
        for _ in 0..2 {
            let error = open(&disk).unwrap_err();
            assert!(error.to_string().starts_with(expected), "{error}");
        }
    }
}

#[test]
fn damage_is_found_when_it_is_read() {
    let disk = SimDisk::new(1);
    let mut storage = open(&disk).unwrap();
    fill(&mut storage, 40);
    for (dir, offset) in [("node/wal", 300), ("node/snap", 20)] {
        for name in disk.list(Path::new(dir)).unwrap() {
            disk.flip_bit(&Path::new(dir).join(name), offset, 0).unwrap();
        }
    }
    let mut entries = Vec::new();
    let error = storage.entries(storage.first_index().unwrap(), 41, u64::MAX, &mut entries).unwrap_err();
    assert!(error.to_string().contains(".wal is damaged at offset") && entries.is_empty(), "{error}");
    let error = storage.snapshot().unwrap_err();
    assert!(error.to_string().contains(".snap: CRC mismatch"), "{error}");
}

#[test]
fn the_log_of_another_program_stays_unchanged() {
    let disk = SimDisk::new(1);
    let options = stanchion_wal::Options::default().segment_size(4096);
    stanchion_wal::Wal::create(Arc::new(disk.clone()), "node/wal", b"other", options).unwrap();
    let changes = disk.changes();
    assert!(matches!(open(&disk), Err(Error::Foreign { .. })));
    assert_eq!(disk.changes(), changes);
}

#[test]
fn a_snapshot_is_due_when_it_lacks_a_member() {
    let disk = SimDisk::new(1);
    let mut storage = open(&disk).unwrap();
    fill(&mut storage, 1);
    storage.create_snapshot(1, members(), "state").unwrap();
    let change = Entry { index: 2, term: 1, ..ConfChange::new(ConfChangeType::AddNode, 4).to_entry() };
    storage.write(None, &[change], None).unwrap();
    assert!(!storage.is_snapshot_due(1) && storage.is_snapshot_due(2));
    let mut storage = open(&disk.after_power_cut(1)).unwrap();
    assert!(storage.is_snapshot_due(2));
    storage.write(None, &[entry(2, 2)], Some(HardState { term: 2, vote: 0, commit: 2 })).unwrap();
    assert!(!storage.is_snapshot_due(2), "another leader has replaced the change");
}

#[test]
fn a_committed_change_of_members_is_durable() {
    let disk = SimDisk::new(1);
    let mut storage = open(&disk).unwrap();
    let state = |commit| Some(HardState { term: 1, vote: 1, commit });
    let change = Entry { index: 2, term: 1, ..ConfChange::new(ConfChangeType::RemoveNode, 2).to_entry() };
    storage.write(None, &[entry(1, 1), change, entry(3, 1)], state(0)).unwrap();
    for (commit, durable) in [(1, 0), (2, 2), (3, 2)] {
        storage.write(None, &[], state(commit)).unwrap();
        assert_eq!(open(&disk.after_power_cut(commit)).unwrap().hard_state().commit, durable);
    }
}

#[test]
fn a_log_that_has_lost_its_end_is_refused_until_the_storage_is_removed() {
    for len in [None, Some(0), Some(120)] {
        let disk = SimDisk::new(1);
        let mut storage = open(&disk).unwrap();
        fill(&mut storage, 9);
        storage.write(None, &[], Some(HardState { term: 2, vote: 3, commit: 9 })).unwrap();
        storage.write(None, &[entry(10, 2)], None).unwrap();
        drop(storage);
        let last = Path::new("node/wal").join(disk.list(Path::new("node/wal")).unwrap().pop().unwrap());
        match len {
            Some(len) => disk.open(&last, OpenOptions::write()).unwrap().set_len(len).unwrap(),
            None => disk.remove_file(&last).unwrap(),
        }
        assert!(matches!(open(&disk), Err(Error::Log(error)) if error.is_damage()), "{len:?}");
        // A copy of the files alone lacks the empty directory.
        disk.remove_dir_all(Path::new("node/snap")).unwrap();
        assert!(matches!(open(&disk), Err(Error::Log(error)) if error.is_damage()), "{len:?}");
        disk.remove_dir_all(Path::new("node/wal")).unwrap();
        assert!((0..2).all(|_| open(&disk).unwrap().last_index() == Ok(0)));
    }
}

#[test]
fn a_torn_write_leaves_no_copy() {
    for seed in 0..40 {
        let disk = SimDisk::new(seed);
        let mut storage = open(&disk).unwrap();
        fill(&mut storage, 1);
        disk.crash_at(disk.changes() + 2);
        storage
            .write(None, &[Entry { index: 2, term: 1, ..Entry::normal(vec![7; 3000]) }], None)
            .unwrap_err();
        let disk = disk.after_power_cut(seed);
        open(&disk).unwrap();
        assert!(disk.list(Path::new("node/wal")).unwrap().iter().all(|name| name.ends_with(".wal")));
    }
}

#[test]
fn members_that_raft_refuses_are_not_stored() {
    let dir = tempfile::tempdir().unwrap();
    let invalid = [(&[][..], &[1][..]), (&[0, 1], &[]), (&[1, 2, 1], &[]), (&[1], &[1])];
    let mut storage = open(&SimDisk::new(1)).unwrap();
    fill(&mut storage, 1);
    for members in invalid.map(|(voters, learners)| ConfState::new(voters, learners)) {
        assert!(matches!(DiskStorage::open(dir.path(), &members), Err(Error::Refused(_))));
        assert!(matches!(storage.create_snapshot(1, members, "state"), Err(Error::Refused(_))));
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[test]
fn directories_that_were_never_synced_survive_a_power_cut() {
    for has_log in [false, true] {
        let disk = SimDisk::new(1);
        disk.create_dir(Path::new("node"), 0o700).unwrap();
        if has_log {
            drop(open(&disk).unwrap());
            disk.remove_dir_all(Path::new("node/snap")).unwrap();
            disk.sync_dir(Path::new("node")).unwrap();
            disk.create_dir(Path::new("node/snap"), 0o700).unwrap();
        }
        fill(&mut open(&disk).unwrap(), 40);
        assert!((0..20).all(|seed| open(&disk.after_power_cut(seed)).unwrap().last_index() == Ok(40)));
    }
}

#[test]
fn ancestors_that_were_never_synced_survive_a_power_cut() {
    let disk = SimDisk::new(1);
    ["a", "a/b", "a/b/node"].iter().for_each(|dir| disk.create_dir(Path::new(dir), 0o700).unwrap());
    let open = |disk: &SimDisk| {
        let options =
            stanchion_raftlog::Options::default().disk(std::sync::Arc::new(disk.clone())).log_size(2000);
        DiskStorage::open_with("a/b/node", &crate::members(), options).unwrap()
    };
    open(&disk).write(None, &[entry(1, 1)], Some(HardState { term: 1, vote: 1, commit: 0 })).unwrap();
    assert!((0..20).all(|seed| open(&disk.after_power_cut(seed)).last_index() == Ok(1)));
}

#[test]
fn a_commit_index_is_durable_with_its_entries_also_in_a_new_segment() {
    let mut disk = SimDisk::new(1);
    for index in 1..20 {
        let mut storage = open(&disk).unwrap();
        assert_eq!(storage.hard_state().commit, index - 1);
        storage.write(None, &[entry(index, 1)], Some(HardState { term: 1, vote: 1, commit: index })).unwrap();
        disk = disk.after_power_cut(index);
    }
}

/// Commit 4e9891c4 has written these files.
#[test]
fn a_directory_of_format_1_opens_and_continues() {
    let disk = SimDisk::new(1);
    for folder in ["", "wal", "snap"] {
        let target = Path::new("node").join(folder);
        disk.create_dir_all(&target, 0o700).unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/raftlog-1").join(folder);
        for path in source.read_dir().unwrap().map(|it| it.unwrap().path()).filter(|it| it.is_file()) {
            let file = disk.open(&target.join(path.file_name().unwrap()), OpenOptions::create()).unwrap();
            file.write_all_at(&std::fs::read(path).unwrap(), 0).unwrap();
        }
    }
    let mut storage = open(&disk).unwrap();
    assert_eq!((storage.hard_state().commit, storage.snapshot().unwrap().data), (4, "state".into()));
    assert_eq!(crate::all_entries(&storage), [entry(4, 1), entry(5, 1)]);
    fill(&mut storage, 40);
    drop(storage);
    assert_eq!(open(&disk).unwrap().last_index(), Ok(40));
}
