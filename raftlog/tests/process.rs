//! The descriptors and the working directory belong to the whole process, so this test has its own.

use std::{env, fs};

use stanchion_raftlog::raft::{ConfState, Entry, HardState, Storage as _};
use stanchion_raftlog::{DiskStorage, Options};

#[test]
fn a_storage_needs_few_descriptors_and_stays_in_its_directory() {
    let root = tempfile::tempdir().unwrap();
    let at = |name| root.path().join(name);
    let count = |dir| fs::read_dir(at(dir)).unwrap().count();
    ["first", "other"].into_iter().for_each(|name| fs::create_dir(at(name)).unwrap());
    env::set_current_dir(at("first")).unwrap();
    let (members, most) = (ConfState::new(&[1], &[]), count("/dev/fd") + 7);
    let open = |dir| DiskStorage::open_with(dir, &members, Options::default().log_size(0).cache_size(0));
    let mut storage = open(".").unwrap();
    for index in 1..=30 {
        match index {
            5 => fs::rename(at("first"), at("renamed")).unwrap(),
            10 => fs::rename(at("renamed"), at("first")).unwrap(),
            15 => env::set_current_dir(at("other")).unwrap(),
            _ => {}
        }
        let entry = Entry { index, term: 1, ..Entry::normal(vec![7; 300]) };
        storage.write(None, &[entry], Some(HardState { term: 1, vote: 1, commit: index })).unwrap();
    }
    storage.create_snapshot(10, members.clone(), "state").unwrap();
    assert!((20..25).contains(&count("first/wal")) && count("other") == 0);
    assert!(count("/dev/fd") <= most && open("../first").is_err());
    storage.entries(11, 31, u64::MAX, &mut Vec::new()).unwrap();
    drop(storage);
    let storage = open("../first").unwrap();
    assert!(count("/dev/fd") <= most && storage.last_index() == Ok(30));
}
