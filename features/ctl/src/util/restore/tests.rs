//! Tests of `snapshot restore` on a simulated disk, with a power failure at every write operation.

use stanchion_disk::{OpenOptions, SimDisk};
use stanchion_mvcc::{Put, Store, StoreOptions};
use stanchion_replica::apply::Config;
use stanchion_replica::boot::{Bootstrap, boot};

use super::*;

const SNAPSHOT: &str = "backup.db";

/// Creates a disk with a snapshot of two keys in the format that a server sends.
fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let (store, _) = Store::open(shared, Path::new("source"), &StoreOptions::default()).unwrap();
    for key in ["a", "b"] {
        let mut txn = store.write();
        txn.put(Put::new(key.as_bytes(), b"value")).unwrap();
        let _ = txn.end();
    }
    store.commit().unwrap();
    let mut bytes = Vec::new();
    store.read().write_file_to(&mut bytes).unwrap();
    bytes.extend_from_slice(ring::digest::digest(&ring::digest::SHA256, &bytes).as_ref());
    let file = disk.open(Path::new(SNAPSHOT), OpenOptions::create()).unwrap();
    file.write_all_at(&bytes, 0).unwrap();
    file.sync_all().unwrap();
    disk.sync_dir(Path::new(".")).unwrap();
    disk
}

fn plan(data_dir: &str, wal_dir: Option<&str>) -> Plan {
    Plan {
        damaged: None,
        source: Source::Snapshot { file: SNAPSHOT.into(), check_hash: true },
        data_dir: data_dir.into(),
        wal_dir: wal_dir.map(PathBuf::from),
        cluster: cluster::founders("a", "a=http://127.0.0.1:1", "t", "http://127.0.0.1:1").unwrap(),
        skip_revisions: Some(1000),
    }
}

fn options() -> Options {
    Options::default().segment_size(1 << 16).prepare(Prepare::OnDemand)
}

/// Opens the member's log and database, and checks the data.
fn check(disk: &SimDisk, plan: &Plan) {
    let layout = Layout::new(&plan.data_dir, plan.wal_dir.as_deref());
    let config = Config { quota_bytes: None, max_learners: 1, lease: stanchion_lease::Config::default() };
    let bootstrap = Bootstrap::New(plan.cluster.clone());
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let booted = boot(disk, &layout, config, &StoreOptions::default().into(), options(), &bootstrap).unwrap();
    assert!(booted.recovery.is_some(), "the log was there");
    assert_eq!(booted.start.voters, [booted.identity.member_id]);
    let store = booted.applier.store();
    // The restore writes an empty key at the last skipped revision.
    assert_eq!((store.key_count(), store.revision(), store.compact_revision()), (3, 1003, 1003));
}

/// Restores repeatedly, with a power failure at a different write operation each time.
fn cut_everywhere(plan: &Plan, prepare: impl Fn(&SimDisk), is_absent: impl Fn(&SimDisk) -> bool) {
    let run = |disk: &SimDisk| make(&(Arc::new(disk.clone()) as Arc<dyn Disk>), plan, options());
    let whole = disk();
    prepare(&whole);
    let begin = whole.changes();
    run(&whole).unwrap();
    check(&whole, plan);
    let (mut absent, mut complete) = (0, 0);
    for change in begin + 1..=whole.changes() {
        let disk = disk();
        prepare(&disk);
        disk.crash_at(change);
        let result = run(&disk);
        let after = disk.after_power_cut(change);
        if is_absent(&after) {
            assert!(result.is_err());
            absent += 1;
            // The remains of the interrupted restore must not prevent another one.
            check_places(&after, plan).unwrap();
            run(&after).unwrap();
        } else {
            complete += 1;
        }
        check(&after, plan);
    }
    assert!(absent > 20 && complete > 0, "{absent} absent, {complete} complete");
}

#[test]
fn a_cut_restore_leaves_no_directory_or_a_whole_one() {
    let plan = plan("new/data", None);
    cut_everywhere(&plan, |_| {}, |disk| !disk.exists(&plan.data_dir).unwrap());
}

#[test]
fn an_empty_directory_stays_empty_but_for_a_draft_or_gets_everything() {
    let plan = plan("data", None);
    let prepare = |disk: &SimDisk| {
        disk.create_dir(&plan.data_dir, 0o700).unwrap();
        disk.sync_dir(Path::new(".")).unwrap();
    };
    cut_everywhere(&plan, prepare, |disk| !disk.exists(&plan.data_dir.join("member")).unwrap());
}

#[test]
fn a_log_elsewhere_is_found_there() {
    let disk = disk();
    let plan = plan("data", Some("log"));
    make(&(Arc::new(disk.clone()) as Arc<dyn Disk>), &plan, options()).unwrap();
    assert!(!disk.exists(Path::new("data/member/wal")).unwrap());
    check(&disk, &plan);
    assert!(check_places(&disk, &plan).is_err());
}

#[test]
fn a_log_inside_the_data_directory_appears_with_it() {
    for wal in ["new/data/wal", "new/data/a/b", "new/data/member/log"] {
        let plan = plan("new/data", Some(wal));
        cut_everywhere(&plan, |_| {}, |disk| !disk.exists(&plan.data_dir).unwrap());
    }
    let plan = plan("data", Some("data/member/log"));
    let prepare = |disk: &SimDisk| {
        disk.create_dir(&plan.data_dir, 0o700).unwrap();
        disk.sync_dir(Path::new(".")).unwrap();
    };
    cut_everywhere(&plan, prepare, |disk| !disk.exists(&plan.data_dir.join("member")).unwrap());
}

#[test]
fn a_log_in_an_existing_data_directory_is_found_there() {
    let disk = disk();
    disk.create_dir(Path::new("data"), 0o700).unwrap();
    let plan = plan("data", Some("data/wal"));
    make(&(Arc::new(disk.clone()) as Arc<dyn Disk>), &plan, options()).unwrap();
    check(&disk, &plan);
}

#[test]
fn a_log_directory_with_the_database_inside_is_refused() {
    for wal in ["data", "data/member", "data/member/snap", ".", "other/../data"] {
        let refused = check_places(&disk(), &plan("data", Some(wal))).unwrap_err().to_string();
        assert!(refused.contains("would also contain the database"), "{refused}");
    }
}

#[test]
fn a_damaged_snapshot_is_refused_and_leaves_nothing() {
    let disk = disk();
    disk.flip_bit(Path::new(SNAPSHOT), 9000, 3).unwrap();
    let plan = plan("data", None);
    let refused = make(&(Arc::new(disk.clone()) as Arc<dyn Disk>), &plan, options()).unwrap_err().to_string();
    assert!(
        refused.starts_with("Error: expected sha256 ") && refused.contains(": checksum mismatch\n"),
        "{refused}"
    );
    assert_eq!(disk.list(Path::new(".")).unwrap(), [SNAPSHOT, "source"]);
}
