//! Starts on directories with missing files, or with files of other members.

use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_disk::RealDisk;
use stanchion_mvcc::StoreSettings;
use stanchion_raft::ConfState;
use stanchion_replica::apply::{Applier, Config};
use stanchion_replica::boot::{BootError, Booted, Bootstrap, Identity, Layout, NewCluster, boot};
use stanchion_replica::force::force_new_cluster;
use stanchion_replica::membership::Change;
use stanchion_wal::{ENTRY_NORMAL, Entry, EntryRef, HardState, Options, SnapshotMark};

fn start(dir: &Path, names: &[&str]) -> Result<Booted, BootError> {
    let member = |name: &&str| ((*name).to_owned(), vec![format!("http://{name}:2380")]);
    let cluster = NewCluster {
        token: "token".into(),
        members: names.iter().map(member).collect(),
        name: names[0].to_owned(),
    };
    start_as(dir, &Bootstrap::New(cluster))
}

fn start_as(dir: &Path, bootstrap: &Bootstrap) -> Result<Booted, BootError> {
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    let (layout, store) = (Layout::new(dir, None), StoreSettings::default());
    boot(Arc::new(RealDisk), &layout, config, &store, Options::default(), bootstrap)
}

fn apply(applier: &mut Applier, entries: &[Entry]) {
    for entry in entries {
        if entry.kind == ENTRY_NORMAL {
            applier.apply(0, entry.index, entry.term, entry.data.clone()).unwrap();
        } else {
            let (_, change) = Change::read(entry.data.clone()).unwrap();
            applier.apply_change(entry.index, entry.term, &change);
        }
    }
}

/// Creates a member with ten keys, each from its own log entry, and snapshot records at these indexes.
fn member(dir: &Path, names: &[&str], marks: &[u64]) {
    let mut booted = start(dir, names).unwrap();
    let first = booted.start.entries.len() as u64 + 1;
    apply(&mut booted.applier, &booted.start.entries);
    for index in first..first + 10 {
        let put = pb::PutRequest { key: format!("k{index}").into(), value: "v".into(), ..Default::default() };
        let header = pb::RequestHeader { id: index, ..Default::default() };
        let data = wrap(&header, RequestKind::Put, &put.encode_to_vec());
        let state = HardState { term: 2, vote: booted.identity.member_id, commit: index };
        booted.wal.save(&state, &[EntryRef::new(index, 2, ENTRY_NORMAL, &data)]).unwrap();
        booted.applier.apply(0, index, 2, data).unwrap();
        if marks.contains(&index) {
            booted.wal.save_snapshot(&SnapshotMark::new(index, 2)).unwrap();
        }
    }
    booted.applier.store().commit().unwrap();
}

#[test]
fn a_missing_database_is_rebuilt_from_a_whole_log() {
    for marks in [&[][..], &[5, 8]] {
        let dir = tempfile::tempdir().unwrap();
        member(dir.path(), &["a"], marks);
        let layout = Layout::new(dir.path(), None);
        std::fs::remove_file(&layout.db).unwrap();

        let mut booted = start(dir.path(), &["a"]).unwrap();
        assert_eq!((booted.rebuilt_after, booted.start.applied, booted.start.base.index), (Some(0), 0, 0));
        // Applies only some entries, so that the database is older than the newest snapshot record.
        apply(&mut booted.applier, &booted.start.entries[..7]);
        booted.applier.store().commit().unwrap();
        drop(booted);

        let mut booted = start(dir.path(), &["a"]).unwrap();
        let base = marks.first().copied().unwrap_or(0);
        assert_eq!((booted.start.applied, booted.start.base.index), (7, base));
        apply(&mut booted.applier, &booted.start.entries);
        assert_eq!(booted.applier.store().key_count(), 10);
        booted.applier.store().commit().unwrap();
        drop(booted);
        assert_eq!(start(dir.path(), &["a"]).unwrap().rebuilt_after, None);
    }
}

/// The data of a restored backup was never in the log.
#[test]
fn a_missing_database_that_came_from_a_backup_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut booted = start(dir.path(), &["a"]).unwrap();
    booted.wal.save_snapshot(&SnapshotMark::new(1, 1)).unwrap();
    drop(booted);
    std::fs::remove_file(Layout::new(dir.path(), None).db).unwrap();
    let refused = start(dir.path(), &["a"]).unwrap_err();
    assert!(matches!(refused, BootError::MissingDatabase { .. }), "{refused}");
    assert!(refused.to_string().contains("stanchion util recover"), "{refused}");
}

#[test]
fn a_missing_log_is_named() {
    let dir = tempfile::tempdir().unwrap();
    member(dir.path(), &["a"], &[]);
    let layout = Layout::new(dir.path(), None);
    std::fs::remove_dir_all(&layout.wal).unwrap();
    for _ in 0..2 {
        let refused = start(dir.path(), &["a"]).unwrap_err();
        assert!(matches!(refused, BootError::MissingLog { .. }), "{refused}");
        assert!(!layout.wal.exists(), "nothing is made in its place");
    }
    std::fs::remove_file(&layout.db).unwrap();
    std::fs::write(layout.snap.join("0000000000000002-0000000000000005.snap"), b"x").unwrap();
    let refused = start(dir.path(), &["a"]).unwrap_err();
    assert!(matches!(refused, BootError::MissingLog { .. }), "{refused}");
}

#[test]
fn a_missing_part_of_the_log_is_named() {
    let dir = tempfile::tempdir().unwrap();
    member(dir.path(), &["a"], &[]);
    let layout = Layout::new(dir.path(), None);
    let only = std::fs::read_dir(&layout.wal).unwrap().find_map(|entry| {
        let path = entry.unwrap().path();
        path.extension().is_some_and(|extension| extension == "wal").then_some(path)
    });
    std::fs::write(only.unwrap(), [0; 4096]).unwrap();
    let refused = start(dir.path(), &["a"]).unwrap_err();
    assert!(matches!(refused, BootError::IncompleteLog { .. }), "{refused}");
}

#[test]
fn a_database_of_another_cluster_is_refused() {
    let (own, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    member(own.path(), &["a"], &[]);
    member(other.path(), &["b"], &[]);
    let (own_db, other_db) = (Layout::new(own.path(), None).db, Layout::new(other.path(), None).db);
    std::fs::copy(other_db, own_db).unwrap();
    let refused = start(own.path(), &["a"]).unwrap_err();
    assert!(matches!(refused, BootError::ForeignDatabase { .. }), "{refused}");
}

/// A new member applies the entries before its own addition, and may write a snapshot there.
#[test]
fn a_snapshot_from_before_a_members_own_addition_is_no_other_cluster() {
    for (knows_itself, starts) in [(false, true), (true, false)] {
        let (founder, joined) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        member(founder.path(), &["a"], &[]);
        let founder = start(founder.path(), &["a"]).unwrap();
        let (cluster_id, first) = (founder.identity.cluster_id, founder.identity.member_id);
        let own = Bootstrap::Join(Identity { member_id: 7, cluster_id });
        let mut booted = start_as(joined.path(), &own).unwrap();
        let entries = &founder.start.entries;
        let logged: Vec<_> =
            entries.iter().map(|e| EntryRef::new(e.index, e.term, e.kind, &e.data)).collect();
        let last = entries.last().unwrap();
        booted.wal.save(&HardState { term: 2, vote: 0, commit: last.index }, &logged).unwrap();
        apply(&mut booted.applier, entries);
        booted.applier.store().commit().unwrap();
        let members = if knows_itself { vec![first, 7] } else { vec![first] };
        let conf_state = Some(ConfState::new(&members, &[]).encode().into());
        booted.wal.save_snapshot(&SnapshotMark { index: last.index, term: last.term, conf_state }).unwrap();
        drop(booted);
        let again = start_as(joined.path(), &own);
        assert_eq!(again.is_ok(), starts, "{again:?}");
        assert!(starts || matches!(again, Err(BootError::ForeignDatabase { .. })), "{again:?}");
    }
}

#[test]
fn a_database_that_is_newer_than_the_log_needs_other_members() {
    for (names, starts) in [(&["a"][..], false), (&["a", "b", "c"], true)] {
        let dir = tempfile::tempdir().unwrap();
        let mut booted = start(dir.path(), names).unwrap();
        apply(&mut booted.applier, &booted.start.entries);
        booted.applier.apply(0, 50, 1, bytes::Bytes::new()).unwrap();
        booted.applier.store().commit().unwrap();
        drop(booted);
        let refused = match start(dir.path(), names) {
            Ok(mut booted) => {
                assert!(starts);
                force_new_cluster(&RealDisk, &Layout::new(dir.path(), None), &mut booted).unwrap_err()
            }
            Err(refused) => {
                assert!(!starts);
                refused
            }
        };
        assert!(matches!(refused, BootError::DatabaseAhead { applied: 50, .. }), "{refused}");
        let text = "adjusted commit index is ahead of the last WAL entry";
        assert!(refused.to_string().contains(text), "{refused}");
    }
}

#[test]
fn an_unfit_copy_never_replaces_the_database() {
    use stanchion_replica::repair::{Event, Journal, Now, Opened, Part, Recipient, Remedy, Start};
    use stanchion_replica::supervisor::Outcome;
    let dir = tempfile::tempdir().unwrap();
    member(dir.path(), &["a", "b", "c"], &[]);
    let layout = Layout::new(dir.path(), None);
    let start = Start {
        disk: Arc::new(RealDisk),
        layout: layout.clone(),
        config: Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() },
        options: StoreSettings::default(),
        wal_options: Options::default(),
        bootstrap: Bootstrap::New(NewCluster {
            token: "token".into(),
            members: Default::default(),
            name: "a".into(),
        }),
        repairs_per_day: 1,
        is_forced: false,
    };
    let files = || std::fs::read_dir(&layout.snap).unwrap().count();
    let (mut journal, before) = (Journal::default(), files());
    journal.record(Event::new(0, Part::Database, "a row")).unwrap();
    std::fs::write(layout.fetched(), "damaged after its check").unwrap();
    let Opened { booted, stall } = start.open(&mut journal, Now { seconds: 0, free: 0 }).unwrap();
    assert_eq!((stall, journal.events()[0].remedy, files()), (None, Some(Remedy::None), before));

    let recipient = Recipient::new(start, &booted);
    let mut receiver = recipient.receive().unwrap();
    receiver.write(b"junk").unwrap();
    assert!(matches!(recipient.check(receiver, 4, booted.applier.store()), Outcome::Failed(_)));
    assert_eq!(files(), before);
}
