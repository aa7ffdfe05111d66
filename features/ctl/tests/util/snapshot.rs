//! Tests of `snapshot status`, `snapshot restore` and `hashkv`.

use crate::{Place, recovered};

#[test]
fn a_status_has_all_formats() {
    let place = Place::with_snapshot();
    let simple = place.succeed("snapshot status snap.db");
    let [hash, rest] = simple.trim_end().splitn(2, ", ").collect::<Vec<_>>()[..] else { panic!("{simple}") };
    assert_eq!(rest, "6, 2, 20 kB, 3.7.0");
    let hash = u32::from_str_radix(hash, 16).unwrap();
    assert_eq!(
        place.succeed("snapshot status snap.db -w json"),
        format!(
            "{{\"hash\":{hash},\"revision\":6,\"totalKey\":2,\"totalSize\":20480,\"version\":\"3.7.0\"}}\n"
        )
    );
    assert_eq!(
        place.succeed("snapshot status snap.db -w fields"),
        format!("\"Hash\" : {hash}\n\"Revision\" : 6\n\"Keys\" : 2\n\"Size\" : 20480\n\"Version\" : 3.7.0\n")
    );
    let table = place.succeed("snapshot status snap.db --write-out=table");
    assert!(table.contains("REVISION") && table.contains("20 kB"), "{table}");
    place.fail("snapshot status snap.db -w protobuf", 4, "protobuf not supported as output format");
    place.fail("snapshot status snap.db -w xml", 4, "unsupported output format");
    place.fail("snapshot status", 128, "snapshot status requires exactly one argument");
    place.fail("snapshot status none", 1, "stat none: no such file or directory");
}

#[test]
fn a_hash_leaves_the_file_as_it_is() {
    let place = Place::with_snapshot();
    let before = place.read("snap.db");
    let newest = place.succeed("hashkv snap.db");
    assert!(newest.ends_with(", 6, -1\n"), "{newest}");
    assert_eq!(place.succeed("hashkv snap.db --rev 6"), newest);
    assert!(
        place
            .succeed("hashkv snap.db --rev 3 -w json")
            .contains("\"hashRevision\":3,\"compactRevision\":-1}")
    );
    place.fail("hashkv snap.db --rev 7", 1, "mvcc: required revision is a future revision");
    place.fail("hashkv", 1, "accepts 1 arg(s), received 0");
    assert_eq!(place.read("snap.db"), before);
}

#[test]
fn a_restored_member_has_the_data_and_other_members() {
    let place = Place::with_snapshot();
    let done = place.run("snapshot restore snap.db --name m1 --initial-cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380 \
                          --initial-advertise-peer-urls http://10.0.0.1:2380");
    assert_eq!((done.code, done.out.as_str()), (Some(0), ""));
    for line in ["restoring snapshot", "added member", "restored snapshot"] {
        assert!(done.err.contains(line), "{}", done.err);
    }
    let db = "m1.etcd/member/snap/db";
    assert_eq!(recovered(&place.path(db)), (2, 6, -1));
    assert_eq!(place.succeed(&format!("bbolt keys {db} members")).lines().count(), 2);
    assert_eq!(place.names(), ["m1.etcd", "snap.db"]);
    place.fail(
        "snapshot restore snap.db --data-dir m1.etcd",
        1,
        "data-dir \"m1.etcd\" not empty or could not be read; choose a new directory",
    );
}

#[test]
fn a_repeated_restore_can_keep_the_member() {
    let place = Place::with_snapshot();
    place.succeed("snapshot restore snap.db --data-dir d --keep-existing");
    let before = place.read("d/member/snap/db");
    for source in ["snapshot restore snap.db --bump-revision 5 --mark-compacted", "restore --from gone"] {
        let done = place.run(&format!("{source} --data-dir d --keep-existing"));
        assert!(done.code == Some(0) && done.err.contains("restored nothing"), "{}", done.err);
        assert_eq!(place.read("d/member/snap/db"), before);
    }
    place.fail("snapshot restore snap.db --data-dir . --keep-existing", 1, "not empty");
}

#[test]
fn a_random_token_gives_new_ids() {
    let place = Place::with_snapshot();
    let [first, second] = ["a", "b"].map(|dir| {
        place.succeed(&format!("snapshot restore snap.db --data-dir {dir} --random-token"));
        place.succeed(&format!("bbolt keys {dir}/member/snap/db members"))
    });
    assert_ne!(first, second);
    place.fail(
        "snapshot restore snap.db --random-token --initial-cluster default=http://localhost:2380,b=http://b:2380",
        1,
        "use --initial-cluster-token",
    );
}

#[test]
fn skipped_revisions_are_compacted() {
    let place = Place::with_snapshot();
    for flags in ["--bump-revision 5", "--mark-compacted"] {
        let line = format!("snapshot restore snap.db --data-dir data {flags}");
        place.fail(&line, 128, "--mark-compacted required if --revision-bump > 0");
    }
    place.succeed("snapshot restore snap.db --data-dir data --bump-revision 1000 --mark-compacted");
    // The restore writes an empty key at the last skipped revision.
    assert_eq!(recovered(&place.path("data/member/snap/db")), (3, 1006, 1006));
}

#[test]
fn a_bare_database_needs_a_flag() {
    let place = Place::with_directory();
    std::fs::copy(place.path("data/member/snap/db"), place.path("bare")).unwrap();
    place.fail(
        "snapshot restore bare --data-dir new",
        1,
        "snapshot missing hash but --skip-hash-check=false",
    );
    assert_eq!(place.names(), ["bare", "data", "snap.db"]);
    place.succeed("snapshot restore bare --data-dir new --skip-hash-check --wal-dir log");
    assert_eq!(place.names(), ["bare", "data", "log", "new", "snap.db"]);
    place.fail(
        "snapshot restore bare --data-dir other --skip-hash-check --wal-dir log",
        1,
        "wal-dir \"log\" exists; choose a new directory",
    );
}

#[test]
fn a_restore_writes_its_log_into_a_linked_directory() {
    let place = Place::with_snapshot();
    std::fs::create_dir_all(place.path("volume/lost+found")).unwrap();
    std::os::unix::fs::symlink("volume", place.path("log")).unwrap();
    place.succeed("snapshot restore snap.db --data-dir new --wal-dir log");
    assert!(place.path("log").is_symlink());
    let names = stanchion_disk::Disk::list(&stanchion_disk::RealDisk, &place.path("volume")).unwrap();
    assert_eq!(names, ["0000000000000000-0000000000000000.wal", "lost+found"]);
}

#[test]
fn a_restore_accepts_a_volume_with_a_linked_log_when_that_is_mounted() {
    let place = Place::with_snapshot();
    std::fs::create_dir_all(place.path("new/lost+found")).unwrap();
    std::os::unix::fs::symlink("../volume", place.path("new/log")).unwrap();
    let restore = "snapshot restore snap.db --data-dir new --wal-dir new/log";
    place.fail(restore, 1, "\"new/log\" leads to ../volume, which does not exist; mount or create it");
    for below in ["--data-dir new/log/data", "--data-dir other --wal-dir new/log/wal"] {
        place.fail(&format!("snapshot restore snap.db {below}"), 1, "\"new/log\" leads to ../volume");
    }
    std::fs::create_dir(place.path("volume")).unwrap();
    place.succeed(restore);
    assert!(place.path("volume/0000000000000000-0000000000000000.wal").exists());
    assert!(place.path("new/member/snap/db").exists());

    std::fs::create_dir_all(place.path("other/ssd")).unwrap();
    place.succeed("snapshot restore snap.db --data-dir other --wal-dir other/ssd/wal");
    assert!(place.path("other/ssd/wal/0000000000000000-0000000000000000.wal").exists());
}
