//! A log accepts every directory that its caller can write, and leaves other files alone.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, Faults, RealDisk, SimDisk, SnapshotId};
use stanchion_wal::{Error, HardState, Options, Prepare, Salvaged, SnapshotMark, Wal, exists};

fn options() -> Options {
    Options::default().segment_size(4096).prepare(Prepare::OnDemand)
}

/// Creates a log in `dir`, and uses every call that changes names.
fn use_log(dir: &Path) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let open = || Wal::open_or_create(disk.clone(), dir, b"", options()).unwrap().read_all().unwrap();
    let (mut wal, _, _) = open();
    for _ in 0..10 {
        wal.push(&[7; 1000]).unwrap();
    }
    wal.append(&HardState { term: 1, vote: 0, commit: 10 }, &[]).unwrap();
    wal.discard_before(8).unwrap();
    wal.close().unwrap();
    let salvaged = Salvaged::read(&*disk, dir, SnapshotId { index: 7, term: 1 }, None).unwrap().unwrap();
    salvaged.write(&disk, dir, &SnapshotMark::new(7, 1), true).unwrap();
    assert_eq!(open().2.len(), 3, "{}", dir.display());
}

#[test]
fn an_existing_directory_stays_in_place_under_any_name() {
    for name in ["volume", "volume/", "volume/.", "volume//", "link", "link/", "link/.", "volume/../link"] {
        let root = tempfile::tempdir().unwrap();
        let (volume, link) = (root.path().join("volume"), root.path().join("link"));
        fs::create_dir(&volume).unwrap();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o750)).unwrap();
        symlink(&volume, &link).unwrap();
        let identity = || volume.metadata().map(|found| (found.ino(), found.mode())).unwrap();
        let before = identity();
        // A user other than root can then neither list nor change the parent.
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o100)).unwrap();
        use_log(&root.path().join(name));
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o700)).unwrap();
        assert!(link.is_symlink() && exists(&RealDisk, &volume).unwrap(), "{name}");
        assert_eq!(identity(), before, "{name}");
        assert_eq!(RealDisk.list(root.path()).unwrap(), ["link", "volume"], "{name}");
    }
}

#[test]
fn a_missing_directory_is_created_under_any_name() {
    for name in ["log", "log/", "log/.", "a/b/../../log", "./log//"] {
        let root = tempfile::tempdir().unwrap();
        use_log(&root.path().join(name));
        assert!(exists(&RealDisk, &root.path().join("log")).unwrap(), "{name}");
    }
}

#[test]
fn a_link_to_a_missing_directory_is_an_error_and_stays() {
    let root = tempfile::tempdir().unwrap();
    let link = root.path().join("link");
    symlink(root.path().join("unmounted/wal"), &link).unwrap();
    let error = Wal::create(Arc::new(RealDisk), &link, b"", options()).unwrap_err();
    assert!(matches!(&error, Error::Io { path, .. } if path.starts_with(&link)), "{error}");
    assert!(link.is_symlink());
}

#[test]
fn other_files_stay() {
    let root = tempfile::tempdir().unwrap();
    let names = [
        "log/lost+found/1",
        "log/notes",
        "log/2024.tmp",
        "log/vase.broken",
        "log.tmp/photo",
        "log.salvage/photo",
    ];
    for path in names.map(|name| root.path().join(name)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "mine").unwrap();
    }
    use_log(&root.path().join("log"));
    for name in names {
        assert_eq!(fs::read_to_string(root.path().join(name)).unwrap(), "mine", "{name}");
    }
}

#[test]
fn of_several_creators_one_succeeds() {
    for _ in 0..20 {
        let root = tempfile::tempdir().unwrap();
        let create = |id| Wal::create(Arc::new(RealDisk), root.path(), &[id], options()).map(|_| id).ok();
        let winners: Vec<u8> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4).map(|id| scope.spawn(move || create(id))).collect();
            threads.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
        });
        assert_eq!(stanchion_wal::verify(Arc::new(RealDisk), root.path(), 0, 0).unwrap().metadata, winners);
    }
}

#[test]
fn a_log_in_a_directory_that_was_never_synced_survives_a_power_cut() {
    let disk = SimDisk::new(1);
    disk.create_dir(Path::new("log"), 0o700).unwrap();
    Wal::create(Arc::new(disk.clone()), "log", b"", options()).unwrap();
    assert!((0..20).all(|seed| exists(&disk.after_power_cut(seed), Path::new("log")).unwrap()));
}

#[test]
fn a_repeated_creation_syncs_the_directories_of_the_failed_one() {
    for seed in 0..40 {
        let disk = SimDisk::new(seed);
        disk.set_faults(Faults { sync_error: 0.3, ..Faults::default() });
        assert!(
            (0..10_000).any(|_| Wal::open_or_create(Arc::new(disk.clone()), "a/b/c", b"", options()).is_ok())
        );
        assert!(
            (0..10).all(|cut| disk.after_power_cut(cut).exists(Path::new("a/b/c")).unwrap()),
            "seed {seed}"
        );
    }
}
