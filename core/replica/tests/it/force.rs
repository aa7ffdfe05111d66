//! Tests of `--force-new-cluster` on members in every state of the membership.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::SimDisk;
use stanchion_mvcc::StoreSettings;
use stanchion_raft::{ConfChange, ConfChangeType};
use stanchion_replica::apply::Config;
use stanchion_replica::boot::{BootError, Booted, Bootstrap, Identity, Layout, boot};
use stanchion_replica::force::{check_not_interrupted, force_new_cluster};
use stanchion_replica::membership::{Change, ChangeContext, Member};
use stanchion_wal::{EntryRef, HardState, Options};

const OWN: u64 = 9;
const WRITE: (u8, Bytes) = (0, Bytes::from_static(b"x"));

fn layout() -> Layout {
    Layout::new(Path::new("data"), None)
}

fn start(disk: &SimDisk) -> Booted {
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    let (store, wal) = (StoreSettings::default(), Options::default().segment_size(1 << 16));
    let joined = Bootstrap::Join(Identity { member_id: OWN, cluster_id: 1 });
    boot(Arc::new(disk.clone()), &layout(), config, &store, wal, &joined).unwrap()
}

fn force(disk: &SimDisk) -> Result<Vec<u64>, BootError> {
    force_new_cluster(disk, &layout(), &mut start(disk))
}

/// Adds a member. Member 1 has etcd's default URL.
fn add(id: u64, is_learner: bool) -> (u8, Bytes) {
    let peer_urls = vec![format!("http://localhost:{}", 2379 + id)];
    let member = Member { id, peer_urls, is_learner, ..Member::default() };
    let context = ChangeContext { member, is_promote: false }.to_json().into();
    let kind = if is_learner { ConfChangeType::AddLearnerNode } else { ConfChangeType::AddNode };
    (1, ConfChange { context, ..ConfChange::new(kind, id) }.encode().into())
}

fn voter(id: u64) -> (u8, Bytes) {
    add(id, false)
}

fn learner(id: u64) -> (u8, Bytes) {
    add(id, true)
}

fn remove(id: u64) -> (u8, Bytes) {
    (1, ConfChange::new(ConfChangeType::RemoveNode, id).encode().into())
}

/// Creates a member with these entries in its log.
fn member_with(committed: &[(u8, Bytes)], uncommitted: &[(u8, Bytes)]) -> SimDisk {
    let disk = SimDisk::new(1);
    let all = committed.iter().chain(uncommitted).zip(1..);
    let entries: Vec<_> = all.map(|((kind, data), index)| EntryRef::new(index, 2, *kind, data)).collect();
    start(&disk).wal.save(&HardState { term: 2, vote: 0, commit: committed.len() as u64 }, &entries).unwrap();
    disk
}

/// Applies the committed membership changes after a start. Returns the members, and whether each one is a learner.
fn members(disk: &SimDisk) -> Vec<(u64, bool)> {
    let Booted { start, mut applier, .. } = start(disk);
    for entry in
        start.entries.iter().filter(|entry| entry.kind == 1 && entry.index <= start.hard_state.commit)
    {
        applier.apply_change(entry.index, entry.term, &Change::read(entry.data.clone()).unwrap().1);
        assert!(applier.cluster().voters().count() > 0, "no voter after entry {}", entry.index);
    }
    applier.store().commit().unwrap();
    applier.cluster().members().map(|member| (member.id, member.is_learner)).collect()
}

#[test]
fn the_member_becomes_the_only_voter() {
    for (case, committed, uncommitted, removed) in [
        ("a voter", vec![voter(1), voter(OWN), learner(2)], vec![WRITE], vec![1, 2]),
        ("a learner", vec![voter(1), voter(2), learner(OWN)], vec![], vec![1, 2]),
        ("before its addition", vec![voter(1)], vec![learner(OWN)], vec![1]),
        ("its addition was refused", vec![voter(1), learner(2), learner(OWN)], vec![], vec![1, 2]),
        ("a refused addition as a voter", vec![voter(1), learner(OWN), voter(OWN)], vec![], vec![1]),
        ("its removal is uncommitted", vec![voter(1), voter(OWN)], vec![remove(OWN)], vec![1]),
        ("another removal is uncommitted", vec![voter(1), voter(OWN)], vec![remove(1)], vec![1]),
        ("an addition is uncommitted", vec![voter(OWN)], vec![voter(2)], vec![]),
    ] {
        for is_applied in [false, true] {
            let disk = member_with(&committed, &uncommitted);
            if is_applied {
                members(&disk);
            }
            assert_eq!(force(&disk).unwrap(), removed, "{case}");
            assert_eq!(force(&disk).unwrap(), [0; 0], "{case}: the flag was left in place");
            assert_eq!(members(&disk), [(OWN, false)], "{case}");
        }
    }
}

#[test]
fn only_the_single_voter_keeps_entries_behind_its_commit_index() {
    for (committed, kinds) in [(vec![voter(OWN)], &[1, 0, 0][..]), (vec![voter(OWN), voter(1)], &[1, 1, 1])] {
        let disk = member_with(&committed, &[WRITE, WRITE, voter(2), WRITE]);
        let mut booted = start(&disk);
        force_new_cluster(&disk, &layout(), &mut booted).unwrap();
        assert_eq!(booted.start.entries.iter().map(|entry| entry.kind).collect::<Vec<_>>(), kinds);
        assert_eq!(booted.start.hard_state.commit, 3);
    }
}

#[test]
fn a_removed_member_and_one_without_data_are_refused_unchanged() {
    for (committed, text) in [
        (vec![voter(1), voter(OWN), remove(OWN)], "this member was removed from its cluster"),
        (vec![], "this member has no data yet"),
    ] {
        let disk = member_with(&committed, &[voter(2)]);
        let before = start(&disk).start;
        let error = force(&disk).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
        check_not_interrupted(&disk, &layout()).unwrap();
        assert_eq!(start(&disk).start, before);
    }
}

#[test]
fn a_commit_index_beyond_the_log_is_refused_unchanged() {
    let disk = member_with(&[voter(1), voter(OWN)], &[]);
    let last = EntryRef::new(3, 2, 0, b"x");
    start(&disk).wal.save(&HardState { term: 2, vote: 0, commit: 4 }, &[last]).unwrap();
    let before = start(&disk).start;
    let error = force(&disk).unwrap_err();
    assert!(matches!(error, BootError::DatabaseAhead { applied: 4, last: 3 }), "{error}");
    check_not_interrupted(&disk, &layout()).unwrap();
    assert_eq!(start(&disk).start, before);
}

#[test]
fn after_a_power_cut_the_member_is_as_before_or_alone_or_needs_the_flag_again() {
    let mut interrupted = 0;
    for (change, seed) in (0..12).flat_map(|change| (0..4).map(move |seed| (change, seed))) {
        let disk = member_with(&[voter(1), voter(2), learner(OWN)], &[WRITE, WRITE]);
        let mut booted = start(&disk);
        let before = booted.start.clone();
        disk.crash_at(disk.changes() + change);
        let is_done = force_new_cluster(&disk, &layout(), &mut booted).is_ok();
        let disk = disk.after_power_cut(seed);
        if let Err(error) = check_not_interrupted(&disk, &layout()) {
            assert!(!is_done && error.to_string().contains("start once more with this flag"), "{error}");
            interrupted += 1;
            force(&disk).unwrap();
            check_not_interrupted(&disk, &layout()).unwrap();
        } else if !is_done && start(&disk).start == before {
            continue;
        }
        assert_eq!(members(&disk), [(OWN, false)], "change {change}, seed {seed}");
    }
    assert!(interrupted > 0);
}

#[test]
fn the_end_of_the_log_is_durable_if_no_member_is_left_to_remove() {
    let disk = member_with(&[voter(OWN)], &[WRITE]);
    let mut booted = start(&disk);
    force_new_cluster(&disk, &layout(), &mut booted).unwrap();
    assert_eq!(start(&disk.after_power_cut(0)).wal.end().encode(), booted.wal.end().encode());
}
