//! Tests of the histories in an archive: their writers, their selection by a restore, and archives of format 1.

use std::time::SystemTime;

use serde_json::Value;

use super::backup::{archived_until, done, keys_of, metric, util};
use super::standby::{ctl, standby, text};
use super::*;

fn periods(dir: &Path) -> Vec<Value> {
    serde_json::from_str(&done(dir, &["backup", "list", "--from", "archive", "-w", "json"])).unwrap()
}

/// Starts a member that has a restorable archive in `archive`.
async fn archiving(dir: &Path) -> Member {
    std::fs::create_dir_all(dir.join("archive")).unwrap();
    let member = founders(1, dir, &[("backup-to", &dir.join("archive").display().to_string())]).remove(0);
    until_green(&member).await;
    member
}

async fn until_green(member: &Member) {
    let recently = SystemTime::now() - SOON;
    eventually("a restorable state", async || archived_until(member).filter(|until| *until > recently)).await;
}

/// Restores a state, and returns the fields of all log lines together.
fn restore(dir: &Path, data_dir: &str, flags: &str) -> Result<Value, String> {
    let args =
        ["restore", "--from", "archive", "--data-dir", data_dir].into_iter().chain(flags.split_whitespace());
    let output = util(dir, &args.collect::<Vec<_>>());
    let log = text(&output);
    let fields = log.lines().filter_map(|line| serde_json::from_str::<Value>(&line[line.find('{')?..]).ok());
    let fields = fields.flat_map(|fields| fields.as_object().unwrap().clone()).collect();
    if output.status.success() { Ok(Value::Object(fields)) } else { Err(log) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_starts_empty_archives_nothing_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = archiving(dir.path()).await;
    put(&member, "key", "value").await;
    assert!(text(&ctl(&member, &["status"]).await).contains("backup  the newest restorable state is "));
    member.stop().await;
    let before = periods(dir.path());
    std::fs::remove_dir_all(Path::new(&flag(&member, "data-dir")).join("member")).unwrap();
    member.start();
    put(&member, "other", "value").await;
    let refused = "stanchion_backup_refused{reason=\"foreign\"}";
    eventually("the refusal", async || metric(&member, refused).filter(|value| *value == 1.0)).await;
    assert_eq!(metric(&member, "stanchion_backup_archived_timestamp_seconds"), Some(1.0));
    for command in ["status", "doctor"] {
        let report = async || Some(text(&ctl(&member, &[command]).await));
        let said =
            eventually(command, async || report().await.filter(|it| it.contains("nothing is archived")))
                .await;
        assert!(said.contains("util restore"), "{said}");
    }
    member.stop().await;
    assert_eq!(member.lines(&["the backup archives nothing", "empty folder"]), 1);
    assert_eq!(periods(dir.path()), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_selects_one_state_and_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut member) = (dir.path(), archiving(dir.path()).await);
    let first = put(&member, "key", "first").await;
    let last = put(&member, "key", "last").await;
    assert!(ctl(&member, &["lease", "grant", "600"]).await.status.success());
    let has_hash =
        async || util(dir, &["backup", "verify", "--from", "archive", "--restore"]).status.success();
    eventually("a trial restore", async || has_hash().await.then_some(())).await;
    member.stop().await;
    let period = periods(dir).remove(0);
    let at = |end: &str| format!("--at {}", period[end].as_str().unwrap());
    assert_eq!(restore(dir, "from", &at("from")).unwrap()["revision"], period["first_revision"]);
    let by_time = restore(dir, "to", &at("to")).unwrap();
    assert_eq!((&by_time["revision"], &by_time["at"]), (&last.into(), &period["to"]));
    for late in ["--at 2099-01-01", "--at 0s-ago"] {
        assert!(
            restore(dir, "late", late).unwrap_err().contains(&format!("the archive ends at revision {last}"))
        );
    }
    let refused = util(dir, &["backup", "prune", "--from", "archive", "--retention", "-1h"]);
    assert!(!refused.status.success() && text(&refused).contains("negative"));
    done(dir, &["backup", "prune", "--from", "archive", "--retention", "7d"]);

    // Members of other states have other cluster ids. The revision alone lacks the lease.
    let flags = by_time["flags-for-other-members"].as_str().unwrap();
    assert_eq!(restore(dir, "same", flags).unwrap()["cluster-id"], by_time["cluster-id"]);
    for revision in [first, last] {
        let other = restore(dir, &format!("at{revision}"), &format!("--at {revision}")).unwrap();
        assert_ne!(other["cluster-id"], by_time["cluster-id"]);
    }

    assert!(
        restore(dir, "odd", &format!("--at {last} --entry 1")).unwrap_err().contains("does not belong to")
    );

    // Each restored cluster continues the archive, above all revisions in it.
    let mut seen = last;
    for (data_dir, revision) in [("second", last), ("third", first)] {
        restore(dir, data_dir, &format!("--at {revision}")).unwrap();
        member.set("data-dir", &dir.join(data_dir).display().to_string());
        member.start();
        let next = put(&member, "key", data_dir).await;
        assert!(next > seen + 1000, "{next} after {seen}");
        seen = next;
        until_green(&member).await;
        member.stop().await;
    }
    let listed = periods(dir);
    assert_eq!(
        listed.iter().map(|period| &period["origin"]).collect::<Vec<_>>(),
        ["first", "restore", "restore"]
    );
    restore(dir, "selected", &format!("--history {}", listed[1]["history"].as_str().unwrap())).unwrap();
    assert_eq!(keys_of(dir, "selected").await["key"], "second");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_different_states_refuse_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut source) = (dir.path(), archiving(dir.path()).await);
    let (first, last) = (put(&source, "key", "first").await, put(&source, "key", "last").await);
    source.stop().await;
    let mut members = three_with(&dir.join("new"), &[]);
    members.iter_mut().for_each(Member::kill);
    for (member, revision) in members.iter_mut().zip([first, first, last]) {
        let own = ["name", "initial-cluster", "initial-advertise-peer-urls"];
        let own = own.map(|name| format!("--{name}={}", flag(member, name))).join(" ");
        let data_dir = format!("restored-{}", member.name);
        restore(dir, &data_dir, &format!("--at {revision} {own}")).unwrap();
        member.set("data-dir", &dir.join(data_dir).display().to_string());
    }
    members.iter_mut().for_each(Member::start);
    members[2].until_said("cluster ID mismatch").await;
    for member in &members[..2] {
        assert_eq!(get(member, "key").await.as_deref(), Some("first"));
    }
    assert!(members[2].status().await.is_none_or(|status| status.leader == 0));
}

/// `format-1.tar.gz` has the files that the last program of format 1 wrote: the directories `m0` of a member, `archive` of its backup
/// and `standby`. The member put `one` and `two`, restarted, and put `three` after the standby had stopped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_and_a_standby_of_format_1_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, fixture) =
        (dir.path(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cluster/format-1.tar.gz"));
    assert!(Command::new("tar").args(["-xzf", fixture]).current_dir(dir).status().unwrap().success());
    let [old] = &periods(dir)[..] else { panic!("one period") };
    assert!(done(dir, &["backup", "verify", "--from", "archive"]).contains("are valid"));
    for (data_dir, flags, keys) in
        [("early", "--at 2", &["one"][..]), ("newest", "", &["one", "three", "two"])]
    {
        restore(dir, data_dir, flags).unwrap();
        assert_eq!(keys_of(dir, data_dir).await.into_keys().collect::<Vec<_>>(), keys);
    }

    let mut standby = standby(dir, &dir.join("archive").display().to_string());
    standby.start();
    let has = async |key| {
        text(&ctl(&standby, &["get", key, "--consistency=s"]).await).starts_with(key).then_some(())
    };
    eventually("the standby has the old write", async || has("three").await).await;
    let status = ctl(&standby, &["status"]).await;
    assert!(!status.status.success() && text(&status).starts_with("LATE: "), "{}", text(&status));
    let doctor = ctl(&standby, &["doctor"]).await;
    assert!(!doctor.status.success() && text(&doctor).contains("[standby]"), "{}", text(&doctor));
    let member = archiving(dir).await;
    assert!(member.said("the backup continues"));
    put(&member, "four", "4").await;
    eventually("the standby has the new write", async || has("four").await).await;
    assert!(!standby.said("the standby reads a base"));
    assert!(periods(dir).iter().all(|period| period["history"] == old["history"]));
    assert!(text(&ctl(&standby, &["status"]).await).starts_with("STANDBY: "));
    let promoted = ctl(&standby, &["promote"]).await;
    assert!(promoted.status.success(), "{}", text(&promoted));
    for words in
        ["Warning: the old cluster wrote to the archive a moment ago", "if it still runs, stop it now"]
    {
        assert!(text(&promoted).contains(words), "{}", text(&promoted));
    }
    assert_eq!(get(&standby, "one").await.as_deref(), Some("1"));
}

/// `format-2.tar.gz` has an encrypted archive of the commit 0931da8. A member put `one` and `two`, was restored to the revision
/// of `one`, and put `three`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_histories_of_a_released_archive_of_format_2_are_restored() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, fixture) =
        (dir.path(), concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cluster/format-2.tar.gz"));
    assert!(Command::new("tar").args(["-xzf", fixture]).current_dir(dir).status().unwrap().success());
    std::fs::write(dir.join("keys"), "ab".repeat(32)).unwrap();
    let verified = done(dir, &["backup", "verify", "--from", "archive", "--key-file", "keys", "--restore"]);
    assert!(verified.contains("has the cluster's hash"), "{verified}");
    for (data_dir, flags, keys) in [("early", "--at 3", ["one", "two"]), ("newest", "", ["one", "three"])] {
        restore(dir, data_dir, &format!("--key-file keys {flags}")).unwrap();
        assert_eq!(keys_of(dir, data_dir).await.into_keys().collect::<Vec<_>>(), keys);
    }
}
