//! Tests of each way on a simulated disk, with a power cut at every write.

use std::sync::Arc;

use stanchion_disk::{Disk, SimDisk};
use stanchion_mvcc::{
    Applied, CheckpointExtent, DamageHandler, KeyValueRef, Put, StoreOptions, StoreSettings, schema,
};
use stanchion_replica::apply::Config;
use stanchion_replica::boot::{BootError, Booted, Bootstrap, NewCluster, boot, record_snapshot};
use stanchion_replica::membership::Change;
use stanchion_replica::repair::{Event, Journal, LogEnd};
use stanchion_replica::{small_file, snapshot};
use stanchion_wal::{EntryRef, HardState, Options, Prepare};

use super::*;
use crate::util::output::Output;

const SEGMENT: &str = "/data/member/wal/0000000000000000-0000000000000000.wal";
/// The last entry of the database, and that of the log.
const APPLIED: u64 = 20;
const LAST: u64 = 23;

fn layout() -> Layout {
    Layout::new(Path::new("/data"), None)
}

/// Opens the first of three members.
fn start(disk: &SimDisk) -> Result<Booted, BootError> {
    let members = ["a", "b", "c"].map(|name| (name.to_owned(), vec![format!("http://{name}:2380")])).into();
    let bootstrap = Bootstrap::New(NewCluster { token: "t".into(), members, name: "a".into() });
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    let options = StoreOptions { checkpoint: Some(layout().checkpoint), ..StoreOptions::default() };
    let settings = StoreSettings::from(options).with_checksums(DamageHandler::new(|_| {}));
    let log = Options::default().segment_size(1 << 14).prepare(Prepare::OnDemand);
    boot(Arc::new(disk.clone()), &layout(), config, &settings, log, &bootstrap)
}

fn value(index: u64) -> String {
    format!("value-{index:03}{}", "x".repeat(1500))
}

/// A member in which entry `n` has put the key `n`. With `is_restored`, its log cannot rebuild its database.
fn member(is_restored: bool) -> SimDisk {
    let disk = SimDisk::new(1);
    let Booted { mut wal, mut applier, snapshots, start, .. } = start(&disk).unwrap();
    for entry in start.entries {
        applier.apply_change(entry.index, entry.term, &Change::read(entry.data).unwrap().1);
    }
    let store = applier.store();
    store.commit().unwrap();
    if is_restored {
        record_snapshot(&mut wal, &snapshots, &snapshot::of_image(&store.read()).unwrap()).unwrap();
    }
    for index in 4..=LAST {
        let (state, data) = (HardState { term: 2, vote: 1, commit: index - 1 }, format!("entry-{index:03}"));
        wal.save(&state, &[EntryRef::new(index, 2, 0, data.as_bytes())]).unwrap();
        if index <= APPLIED {
            let mut txn = store.write();
            txn.put(Put::new(format!("{index:03}").as_bytes(), value(index).as_bytes())).unwrap();
            schema::put_storage_version(&mut txn, Some("3.7.0"));
            txn.set_applied(Applied { index, term: 2 });
            let _ = txn.end();
        }
    }
    store.commit().unwrap();
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    LogEnd::open(&disk, &layout(), &wal).unwrap();
    disk.sync_dir(&layout().member).unwrap();
    disk
}

/// Edits a file durably. `edit` gets the position of `text`.
fn edit(disk: &SimDisk, path: impl AsRef<Path>, text: &str, edit: impl Fn(&mut [u8], usize)) {
    let mut bytes = disk.read(path.as_ref()).unwrap();
    let at = bytes.windows(text.len()).position(|it| it == text.as_bytes()).unwrap();
    edit(&mut bytes, at);
    small_file::write(disk, path.as_ref(), &bytes).unwrap();
}

fn flip(disk: &SimDisk, path: impl AsRef<Path>, text: &str) {
    edit(disk, path, text, |bytes, at| bytes[at] ^= 0x20);
}

/// Removes the records from the entry `index` on, as a disk does that loses synced writes.
fn lose_writes(disk: &SimDisk, index: u64) {
    let mut records = stanchion_wal::Records::open(Arc::new(disk.clone()), layout().wal).unwrap();
    let offset = std::iter::from_fn(|| records.next_record().unwrap())
        .find(|(_, record)| matches!(record, stanchion_wal::Record::Entry(entry) if entry.index == index));
    let offset = offset.unwrap().0.offset as usize;
    edit(disk, SEGMENT, "entry", |bytes, _| bytes[offset..].fill(0));
}

fn request() -> Recover {
    Recover { data_dir: "/data".into(), yes: true, ..Recover::default() }
}

/// Returns the printed plan.
fn recover(disk: &SimDisk, request: &Recover) -> Result<String, Failure> {
    let (disk, out) = (Arc::new(disk.clone()), Output::new());
    let mut context = Context { program: "etcdutl", disk, lock_timeout: None, write_out: String::new(), out };
    recover_files(&mut context, request, |_, _| {}).map(|plan| plan.to_string())
}

/// The contents of all files below a directory.
fn files(disk: &SimDisk, path: &Path) -> Vec<Vec<u8>> {
    match disk.metadata(path).unwrap().is_dir {
        true => disk.list(path).unwrap().iter().flat_map(|name| files(disk, &path.join(name))).collect(),
        false => vec![disk.read(path).unwrap()],
    }
}

/// Checks the plan, and runs it with a power cut at each write. `check` gets the member after a complete run, and `kept` must
/// stay in some file.
fn cut_everywhere(
    disk: &SimDisk,
    request: impl Fn() -> Recover,
    words: &[&str],
    kept: &Path,
    check: impl Fn(&Booted),
) {
    let (before, kept) = (files(disk, Path::new("/data")), disk.read(kept).unwrap());
    let plan = recover(disk, &Recover { yes: false, ..request() }).unwrap();
    assert!(words.iter().all(|word| plan.contains(word)), "{plan}");
    assert!(files(disk, Path::new("/data")) == before, "a plan changes nothing");
    for change in 1.. {
        let cut = disk.fork(change).unwrap();
        cut.crash_at(cut.changes() + change);
        let is_done = recover(&cut, &request()).is_ok() && !cut.is_crashed();
        cut.cut_power();
        let after = cut.after_power_cut(change);
        if !is_done {
            recover(&after, &request()).unwrap_or_else(|failure| panic!("cut at {change}: {failure}"));
        }
        assert!(files(&after, Path::new("/data")).contains(&kept), "cut at {change}");
        assert_eq!(Journal::open(Arc::new(after.clone()), &layout()).pending(), None);
        check(&start(&after).unwrap_or_else(|cause| panic!("cut at {change}: {cause}")));
        if is_done {
            assert!(change > 5);
            return assert!(recover(&after, &request()).unwrap().ends_with("need no recovery.\n"));
        }
    }
}

fn get(booted: &Booted, index: u64) -> Option<String> {
    let found = booted.applier.store().get(format!("{index:03}").as_bytes(), 0).unwrap();
    found.map(|row| String::from_utf8_lossy(KeyValueRef::decode(&row).unwrap().value).into_owned())
}

/// Checks that the member has kept its cluster, its database and the entries up to `last`.
fn has_entries(last: u64) -> impl Fn(&Booted) {
    move |booted| {
        assert_eq!((booted.wal.last_index(), booted.start.voters.len()), (last, 3));
        assert_eq!(get(booted, APPLIED), Some(value(APPLIED)));
    }
}

#[test]
fn a_shorter_log_is_accepted() {
    for (lost, last) in [(LAST, LAST - 1), (APPLIED - 2, APPLIED)] {
        let disk = member(true);
        lose_writes(&disk, lost);
        assert!(start(&disk).is_err());
        let words = ["accept the shorter log", &format!("last certain entry is {last}"), "--set-aside all"];
        cut_everywhere(&disk, request, &words, &layout().log_end, has_entries(last));
    }
}

#[test]
fn a_damaged_end_is_dropped() {
    let disk = member(true);
    flip(&disk, SEGMENT, "entry-022");
    cut_everywhere(&disk, request, &["drop the damaged end"], SEGMENT.as_ref(), has_entries(21));
}

#[test]
fn damage_in_applied_entries_loses_nothing() {
    let disk = member(true);
    flip(&disk, SEGMENT, "entry-010");
    cut_everywhere(&disk, request, &["lost   nothing"], SEGMENT.as_ref(), has_entries(LAST));
}

#[test]
fn a_whole_log_replaces_a_damaged_database() {
    let disk = member(false);
    flip(&disk, layout().db, "value-010");
    cut_everywhere(
        &disk,
        request,
        &["applies all entries again", "lost   nothing"],
        &layout().db,
        |booted| {
            assert_eq!((booted.applier.applied().index, booted.start.entries.len() as u64), (0, LAST));
        },
    );
}

#[test]
fn a_short_log_is_the_last_source_and_a_damaged_one_is_none() {
    let (disk, db) = (member(false), layout().db);
    lose_writes(&disk, 8);
    let (plan, bytes) = (|| recover(&disk, &Recover { yes: false, ..request() }), disk.read(&db).unwrap());
    let last_page = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 4096 * 4096;
    small_file::write(&disk, &db, &bytes[..last_page]).unwrap();
    let salvage = plan().unwrap();
    assert!(!salvage.contains("applies all entries"), "{salvage}");

    disk.remove_file(&db).unwrap();
    let replay = plan().unwrap();
    assert!(
        replay.contains("last certain entry is 7") && replay.contains("may have added members"),
        "{replay}"
    );

    flip(&disk, SEGMENT, "entry-006");
    assert!(plan().unwrap_err().to_string().contains("restore a snapshot"));
}

#[test]
fn damaged_values_are_named_and_accepted() {
    let disk = member(true);
    ["value-010", "value-012"].into_iter().for_each(|text| flip(&disk, layout().db, text));
    cut_everywhere(
        &disk,
        request,
        &["2 in all", r#""010" "012""#, "--values-from", "--set-aside database"],
        &layout().db,
        |booted| {
            has_entries(LAST)(booted);
            assert!(get(booted, 10).unwrap().starts_with("Value") && !booted.applier.store().is_verified());
        },
    );
}

#[test]
fn a_copy_with_other_damage_has_the_right_values() {
    let (disk, other) = (member(true), Path::new("/other.db"));
    small_file::write(&disk, other, &disk.read(&layout().db).unwrap()).unwrap();
    flip(&disk, layout().db, "value-010");
    flip(&disk, other, "value-012");
    let request = || Recover { values_from: Some(other.into()), ..request() };
    cut_everywhere(&disk, request, &["revisions [8]", "lost   nothing"], &layout().db, |booted| {
        has_entries(LAST)(booted);
        assert_eq!([10, 12].map(|index| get(booted, index)), [10, 12].map(|index| Some(value(index))));
        assert!(booted.applier.store().is_verified());
    });

    edit(&disk, other, "value-010", |bytes, at| bytes[at] = b'?');
    let plan = recover(&disk, &Recover { yes: false, ..request() }).unwrap();
    assert!(plan.contains("does not help") && plan.contains("\"010\""), "{plan}");
}

#[test]
fn another_file_never_replaces_the_database() {
    // Equal ids, indexes and terms do not show that it has the same history.
    let (disk, other) = (member(true), Path::new("/other.db"));
    small_file::write(&disk, other, &disk.read(&layout().db).unwrap()).unwrap();
    disk.remove_file(&layout().db).unwrap();
    let refusal = recover(&disk, &Recover { values_from: Some(other.into()), ..request() }).unwrap_err();
    assert!(refusal.to_string().contains("restore a snapshot"), "{refusal}");
}

/// A member with a database that a restore has given to another cluster.
fn with_foreign_database(is_restored: bool) -> SimDisk {
    let (disk, layout) = (member(is_restored), layout());
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let restored = Layout { wal: "/data/restored".into(), ..layout.clone() };
    let cluster = NewCluster {
        token: "new".into(),
        members: vec![("x".into(), vec!["http://x:2380".into()])],
        name: "x".into(),
    };
    stanchion_replica::boot::restore_member(
        shared,
        &restored,
        &cluster,
        None,
        Options::default().segment_size(1 << 14),
    )
    .unwrap();
    disk
}

#[test]
fn a_foreign_database_founds_no_cluster_and_names_no_members() {
    let disk = with_foreign_database(true);
    assert!(start(&disk).is_err());
    let refusal = recover(&disk, &request()).unwrap_err().to_string();
    assert!(
        refusal.contains("belongs to another log") && refusal.contains("--set-aside database"),
        "{refusal}"
    );
    let plan = recover(&disk, &Recover { set_aside: Some(Part::All), yes: false, ..request() }).unwrap();
    assert!(!plan.contains("no other member"), "{plan}");
    recover(&disk, &Recover { set_aside: Some(Part::Database), ..request() }).unwrap();
    assert!(!disk.exists(&layout().db).unwrap());
}

#[test]
fn a_whole_log_replaces_a_foreign_database() {
    let disk = with_foreign_database(false);
    assert!(matches!(start(&disk), Err(BootError::ForeignDatabase { .. })));
    let plan = recover(&disk, &request()).unwrap();
    assert!(plan.contains("belongs to another log") && plan.contains("repeat the restore"), "{plan}");
    let booted = start(&disk).unwrap();
    assert_eq!((booted.rebuilt_after, booted.start.entries.len() as u64), (Some(0), LAST));
}

#[test]
fn the_findings_leave_with_the_files() {
    let (disk, layout) = (member(true), layout());
    let mut journal = Journal::open(Arc::new(disk.clone()), &layout);
    journal.record(Event::new(0, stanchion_replica::repair::Part::Database, "a row")).unwrap();
    recover(&disk, &Recover { set_aside: Some(Part::All), ..request() }).unwrap();
    assert_eq!(disk.list(&layout.data_dir).unwrap(), ["member.former"]);
    assert!(disk.exists(&layout.former.join("repairs.1")).unwrap());
}

#[test]
fn an_unreadable_page_leads_to_a_new_cluster_with_the_other_keys() {
    let disk = member(true);
    edit(&disk, layout().db, "value-010", |bytes, at| bytes[at - at % 4096..][..4096].fill(0));
    cut_everywhere(&disk, request, &["found a new cluster", "lost   the history"], &layout().db, |booted| {
        assert_eq!(booted.start.voters, [booted.identity.member_id]);
        assert_eq!((get(booted, 10), get(booted, APPLIED)), (None, Some(value(APPLIED))));
    });
}

#[test]
fn files_that_were_set_aside_outlast_further_ones_and_can_return() {
    let (disk, layout) = (member(true), layout());
    let leave = Recover { set_aside: Some(Part::All), ..request() };
    for is_alone in [false, true] {
        let database = disk.read(&layout.db).unwrap();
        assert_eq!(recover(&disk, &leave).unwrap().contains("no other member"), is_alone);
        assert!(
            !disk.exists(&layout.db).unwrap()
                && disk.read(&layout.former_snap().join("db")).unwrap() == database
        );
        assert!(recover(&disk, &request()).unwrap().contains("found a new cluster"));
        assert_eq!(get(&start(&disk).unwrap(), APPLIED), Some(value(APPLIED)));
    }
    assert!(disk.exists(Path::new("/data/member.former.1/snap/db")).unwrap());
    flip(&disk, &layout.db, "value-010");
    let refusal = recover(&disk, &Recover { set_aside: Some(Part::Database), ..request() }).unwrap_err();
    assert!(refusal.to_string().contains("fewer than three voters"), "{refusal}");
}

#[test]
fn a_request_that_cannot_help_is_refused() {
    let refusal = |disk: &SimDisk, request| recover(disk, &request).unwrap_err().to_string();
    let disk = member(true);
    lose_writes(&disk, LAST);
    assert!(
        refusal(&disk, Recover { set_aside: Some(Part::Database), ..request() }).contains("--set-aside all")
    );
    assert!(refusal(&disk, Recover { data_dir: "/other".into(), ..request() }).contains("check --data-dir"));
    assert!(refusal(&disk, Recover { wal_dir: Some("/log".into()), ..request() }).contains("omit --wal-dir"));
    disk.rename(&layout().wal, Path::new("/log")).unwrap();
    assert!(refusal(&disk, request()).contains("pass the member's --wal-dir"));
    assert!(refusal(&disk, Recover { from: Some("/archive".into()), ..request() }).contains("util restore"));
    disk.remove_file(&layout().db).unwrap();
    assert!(refusal(&disk, Recover { wal_dir: Some("/log".into()), ..request() }).contains("Add --from"));
}
