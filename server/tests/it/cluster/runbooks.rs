//! Follows procedures that are written for etcd. They remove, copy and replace `member/` as a whole.

use super::repairs::ctl;
use super::*;

const SHORT_LOG: &str = "the log lacks its newest writes";

/// Runs a script. `$DATA` is the member's data directory, and `restore FILE FLAG...` restores a cluster of only this member.
fn run(dir: &Path, member: &Member, script: &str) -> bool {
    let (name, url) = (&member.name, flag(member, "initial-advertise-peer-urls"));
    let program = env!("CARGO_BIN_EXE_stanchion");
    let restore = format!(
        "restore() {{ '{program}' util snapshot restore --name={name} --initial-cluster={name}={url} \
         --initial-advertise-peer-urls={url} \"$@\"; }}"
    );
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{restore}; {script}")]).env("DATA", flag(member, "data-dir"));
    shell.current_dir(dir).stderr(Stdio::null()).status().unwrap().success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_way_to_restore_a_single_member_has_the_saved_data() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut member) = (dir.path(), alone(dir.path()));
    put(&member, "key", "saved").await;
    assert!(ctl(&member, &format!("snapshot save {}/saved.db", dir.display())).0);
    member.stop().await;
    assert!(run(dir, &member, "cp -a $DATA/member cold"));
    assert!(!run(dir, &member, "restore saved.db --data-dir=$DATA"), "a member is never replaced");
    member.start();
    for script in [
        "rm -r $DATA/member; cp -a cold $DATA/member",
        // etcd's own tool needs an empty directory.
        "rm -r $DATA/member; test -z \"$(ls -A $DATA)\"; restore saved.db --data-dir=$DATA",
        // Files of an earlier release
        "mv $DATA/member/log-end $DATA/; rm -r $DATA/member; touch $DATA/disk-full $DATA/repairs.tmp; restore saved.db --data-dir=$DATA",
        "restore saved.db --data-dir=new; rm -r $DATA/member; mv new/member $DATA/",
        // Kubernetes and k3s
        "mv $DATA old; restore saved.db --data-dir=$DATA",
        // Talos
        "rm -r $DATA/*; restore cold/snap/db --skip-hash-check --data-dir=$DATA",
    ] {
        put(&member, "key", "later").await;
        member.stop().await;
        assert!(run(dir, &member, script), "{script}");
        // The second start has the files that the first one has renewed.
        member.start();
        assert_eq!(get(&member, "key").await.as_deref(), Some("saved"), "{script}");
        member.kill();
        member.start();
        assert_eq!(get(&member, "key").await.as_deref(), Some("saved"), "{script}");
    }
    member.stop().await;
    assert_eq!(member.lines(&["damage"]), 0);

    assert!(run(dir, &member, "rm -r $DATA/member; touch $DATA/foreign"));
    assert!(!run(dir, &member, "restore saved.db --data-dir=$DATA"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_go_back_to_their_copies() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    for (value, script) in [
        ("copied", "cp -a $DATA/member $DATA.copy"),
        ("later", "rm -r $DATA/member; mv $DATA.copy $DATA/member"),
    ] {
        put(&members[0], "key", value).await;
        for member in &mut members {
            member.stop().await;
            assert!(run(dir.path(), member, script));
        }
        members.iter_mut().for_each(Member::start);
    }
    for member in &members {
        assert_eq!(get(member, "key").await.as_deref(), Some("copied"));
        assert_eq!(member.lines(&["damage"]), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_lacks_the_newest_writes_starts_only_alone() {
    for count in [1, 3] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = founders(count, dir.path(), &[]);
        put(&members[0], "key", "copied").await;
        // The stop records the write as committed. `--force-new-cluster` would otherwise drop it.
        members[0].stop().await;
        assert!(run(dir.path(), &members[0], "mkdir copy; cp -a $DATA/member copy/"));
        members[0].start();
        put(&members[0], "key", "later").await;
        for member in &mut members {
            member.stop().await;
        }
        let member = &mut members[0];
        // A copy of a running member may get this file after the log.
        let script = "cp $DATA/member/log-end copy/member/; rm -r $DATA/member; mv copy/member $DATA/";
        assert!(run(dir.path(), member, script));
        if count > 1 {
            member.start();
            assert!(!member.ended().await.success() && member.said("needs a new id"));
            member.set("force-new-cluster", "true");
        }
        member.start();
        assert_eq!(get(member, "key").await.as_deref(), Some("copied"));
        member.until_said(SHORT_LOG).await;
        if count > 1 {
            member.stop().await;
            member.set("force-new-cluster", "false");
            member.start();
            assert_eq!(get(member, "key").await.as_deref(), Some("copied"));
            assert!(!member.said("repaired damage"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_starts_on_a_database_that_was_copied_after_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut member) = (dir.path(), alone(dir.path()));
    for (value, script) in [
        ("in the log", "mkdir copy; cp -a $DATA/member/wal copy/"),
        ("in the database", "cp -a $DATA/member/snap copy/"),
        ("lost", "rm -r $DATA/member/wal $DATA/member/snap; mv copy/* $DATA/member/"),
    ] {
        put(&member, "key", value).await;
        member.stop().await;
        assert!(run(dir, &member, script));
        member.start();
    }
    assert_eq!(get(&member, "key").await.as_deref(), Some("in the database"));
    put(&member, "key", "new").await;
    member.kill();
    member.start();
    assert_eq!(get(&member, "key").await.as_deref(), Some("new"));
    assert_eq!(member.lines(&[SHORT_LOG]), 1);
}

/// The procedure of Kubernetes and of clusters for Patroni.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_again_without_its_member_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    put(&members[2], "key", "kept").await;
    let id = id_of(&members[2]).await;
    members[2].stop().await;
    let is_removed = async || {
        ctl(&members[0], &format!("member remove {id:x}"));
        (listed(&members[0]).await.len() == 2).then_some(())
    };
    eventually("the removal", is_removed).await;
    added(&members[0], &flag(&members[2], "initial-advertise-peer-urls"), false).await;
    assert!(run(dir.path(), &members[2], "rm -r $DATA/member"));
    members[2].set("initial-cluster-state", "existing");
    members[2].start();
    all_have_the_same_history(&members).await;
    assert_eq!(members[2].lines(&["damage"]), 0);
}

/// Commit 0931da81 wrote `directory-1.tar.gz`. Its only member put `account`, repaired a damaged log, and put `last`. It was then
/// killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_directory_opens_with_all_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = alone(dir.path());
    member.kill();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cluster/directory-1.tar.gz");
    let unpack = format!("rm -rf $DATA; mkdir -m 700 $DATA; tar -C $DATA --no-same-owner -xzf '{fixture}'");
    assert!(run(dir.path(), &member, &unpack));
    member.start();
    for key in ["account", "last"] {
        assert_eq!(get(&member, key).await.as_deref(), Some("balance=1000"));
    }
    // `status` shows a repair only for a week.
    let assert_journal_is_read = |member: &Member| {
        let repair = r#"stanchion_damage_timestamp_seconds{part="log",repair="dropped log entries that the database has"}"#;
        assert_eq!(super::backup::metric(member, repair), Some(1_798_318_641.0));
    };
    assert_journal_is_read(&member);
    assert!(!member.said(SHORT_LOG) && !member.said("checkpoint"));
    assert!(run(dir.path(), &member, "test $(ls -A $DATA) = member"));

    // A second process takes nothing from a running member.
    assert!(run(dir.path(), &member, "touch $DATA/disk-full"));
    let second = format!(
        "'{}' --data-dir=$DATA --listen-client-urls=http://127.0.0.1:0 --listen-peer-urls=http://127.0.0.1:0 \
         --advertise-client-urls=http://127.0.0.1:1",
        env!("CARGO_BIN_EXE_stanchion")
    );
    assert!(run(dir.path(), &member, &format!("{second} 2>&1 | grep -q locked; rm $DATA/disk-full")));

    // The files cannot be renamed into another file system.
    member.kill();
    let other = tempfile::tempdir_in("/dev/shm").unwrap();
    let link = format!("mv $DATA/member {0}/; ln -s {0}/member $DATA/", other.path().display());
    assert!(run(dir.path(), &member, &format!("{unpack}; {link}")));
    member.start();
    assert_eq!(get(&member, "last").await.as_deref(), Some("balance=1000"));
    assert_journal_is_read(&member);
    assert!(!member.said("checkpoint"));
    assert!(run(dir.path(), &member, "test $(ls -A $DATA) = member"));

    // Without `log-end`, or without the checksums, this log would be refused as older than the database.
    member.kill();
    assert!(run(dir.path(), &member, &format!("{unpack}; truncate -s -8 $DATA/member/wal/*.wal")));
    member.start();
    member.until_said("repaired damage").await;
    assert_eq!(get(&member, "last").await.as_deref(), Some("balance=1000"));

    member.kill();
    assert!(run(dir.path(), &member, &format!("{unpack}; rm -r $DATA/member")));
    member.start();
    member.until_said("which has had data").await;
}
