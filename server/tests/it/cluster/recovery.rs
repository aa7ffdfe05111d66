//! Tests of the ways out if peers cannot repair a member: the printed remedies, `util recover`, and restores.

use super::damage::{BALANCE, file, first_segment, flip, has_balance, with_balance};
use super::repairs::{ctl, shell_with};
use super::*;

/// Short timeouts, because these tests start all members several times.
const QUICK: [(&str, &str); 1] = [("election-timeout", "1000")];

/// Runs a script that must succeed, and returns its output. `$DATA` is the member's data directory.
fn run(member: &Member, script: &str) -> String {
    let line = format!("set -e; exec 2>&1; DATA={}; {script}", flag(member, "data-dir"));
    let (is_done, output) = shell_with(&member.client, &line);
    assert!(is_done, "{script}: {output}");
    output
}

/// The last command of `util recover` that the member has printed.
fn advice(member: &Member) -> String {
    let log = member.log.borrow();
    let command = &log[log.rfind("`stanchion util recover").expect("it names the command") + 1..];
    assert!(!log.contains("`mv ") && !log.contains("`rm ") && !log.contains("etcdutl"));
    command[..command.find('`').unwrap()].to_owned()
}

async fn is_refused(member: &mut Member, words: &str) {
    member.start();
    assert_eq!(member.ended().await.code(), Some(1));
    assert!(member.log.borrow().lines().last().unwrap().contains(words), "{words}");
}

/// Ends all members. Their logs and databases then lack a write that they have synced.
async fn cut_power(members: &mut [Member]) {
    for member in members.iter_mut() {
        member.kill();
    }
    for member in members.iter_mut() {
        run(member, "cp -a $DATA/member $DATA.earlier");
        member.start();
    }
    put(&members[0], "late", "lost").await;
    for member in members.iter() {
        get(member, "late").await;
    }
    members.iter_mut().for_each(Member::kill);
    for member in members {
        run(
            member,
            "cp $DATA/member/log-end $DATA.earlier/; rm -r $DATA/member; mv $DATA.earlier $DATA/member",
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_with_a_damaged_last_entry_keeps_its_other_writes() {
    let dir = tempfile::tempdir().unwrap();
    let member = &mut with_balance(founders(1, dir.path(), &[("backend-batch-interval", "1h")])).await[0];
    put(member, "last", "acknowledged=1000").await;
    let (is_done, refusal) = shell_with(
        "",
        &format!("stanchion util recover --timeout=1ms --data-dir={} 2>&1", flag(member, "data-dir")),
    );
    assert!(!is_done && refusal.contains("stop the member first"), "{refusal}");
    member.kill();
    flip(&first_segment(member), "acknowledged=1000").await;
    is_refused(member, "member/snap/db").await;

    let plan = run(member, &advice(member));
    assert!(plan.contains("drop the damaged end") && plan.contains("add --yes"), "{plan}");
    is_refused(member, "util recover").await;
    let lock = std::fs::File::open(flag(member, "data-dir")).unwrap();
    lock.lock().unwrap();
    is_refused(member, "start the member after its end").await;
    lock.unlock().unwrap();

    run(member, &format!("{} --yes", advice(member)));
    member.start();
    has_balance(member).await;
    assert_eq!(get(member, "last").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_starts_after_all_disks_have_lost_synced_writes_whatever_its_flags() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &QUICK)).await;
    cut_power(&mut members).await;
    members[1].set("auto-join", "true");
    members[2].set("max-repairs-per-day", "0");
    members.iter_mut().for_each(Member::start);
    for member in &mut members {
        member.until_said("stanchion util recover").await;
        member.kill();
        let plan = run(member, "stanchion util recover --data-dir $DATA --yes");
        assert!(plan.contains("accept the shorter log"), "{plan}");
    }
    members.iter_mut().for_each(Member::start);
    for member in &members {
        has_balance(member).await;
        assert_eq!(get(member, "late").await, None);
    }
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_set_its_files_aside_founds_no_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let member = &mut with_balance(founders(1, dir.path(), &[])).await[0];
    member.stop().await;
    // The remedy of earlier releases comes first.
    for script in [
        "mv $DATA/member $DATA/member.damaged",
        "stanchion util recover --data-dir $DATA --set-aside all --yes",
    ] {
        run(member, script);
        is_refused(member, "founds no cluster").await;
        run(member, &format!("{} --yes", advice(member)));
        member.start();
        has_balance(member).await;
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_log_on_its_own_disk_prevents_a_new_cluster_too() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log").display().to_string();
    let member = &mut with_balance(founders(1, dir.path(), &[("wal-dir", &log)])).await[0];
    member.stop().await;
    run(member, "rm -r $DATA/member");
    run(member, &format!("stanchion util recover --data-dir $DATA --wal-dir {log} --set-aside all --yes"));
    is_refused(member, "founds no cluster").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_has_the_write_that_a_damaged_log_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive").display().to_string();
    std::fs::create_dir(&archive).unwrap();
    let member = &mut with_balance(founders(1, dir.path(), &[("backup-to", &archive)])).await[0];
    eventually("a backup", async || {
        ctl(member, "status").1.contains("newest restorable state").then_some(())
    })
    .await;
    member.stop().await;
    run(member, "cp $DATA/member/snap/db $DATA.db");
    member.start();
    // The archive of a new process is unverified. That is not an error.
    eventually("doctor", async || member.status().await).await;
    let report = ctl(member, "doctor").1;
    assert!(!report.lines().any(|line| line.starts_with("error") && line.contains("[backup]")), "{report}");
    put(member, "last", "acknowledged=1000").await;
    eventually("a backup", async || {
        ctl(member, "status").1.contains("newest restorable state").then_some(())
    })
    .await;
    member.stop().await;
    run(member, "cp $DATA.db $DATA/member/snap/db");
    flip(&first_segment(member), "acknowledged=1000").await;

    let plan = run(member, &format!("stanchion util recover --data-dir $DATA --from {archive} --yes"));
    assert!(plan.contains("from the archive"), "{plan}");
    member.start();
    assert_eq!(get(member, "last").await.as_deref(), Some("acknowledged=1000"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_each_have_another_damaged_value_get_all_right_ones() {
    const VALUES: [&str; 3] = [BALANCE, "debt=2000", "rent=3000"];
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &QUICK)).await;
    for value in VALUES {
        put(&members[0], &value[..4], value).await;
    }
    run(&members[0], "stanchion ctl snapshot save $DATA.db");
    members.iter_mut().for_each(Member::kill);
    // The log of a restored member cannot rebuild its database.
    for member in &mut members {
        run(member, &format!("rm -r $DATA; {}", restore(member, &dir.path().join("m0.db"))));
        member.start();
    }
    for member in &members {
        has_balance(member).await;
    }
    for member in &mut members {
        let is_verified = || super::backup::metric(member, "stanchion_database_verified") == Some(1.0);
        eventually("checksums", async || is_verified().then_some(())).await;
    }
    for (member, value) in members.iter_mut().zip(VALUES) {
        member.stop().await;
        flip(&file(member, "member/snap/db"), value).await;
    }
    let other = file(&members[1], "member/snap/db");
    let plan = run(
        &members[0],
        &format!("stanchion util recover --data-dir $DATA --values-from {} --yes", other.display()),
    );
    assert!(plan.contains("lost   nothing"), "{plan}");
    members.iter_mut().for_each(Member::start);
    for (member, value) in members.iter().zip(VALUES) {
        let request = pb::RangeRequest { key: value[..4].into(), ..Default::default() };
        let found = eventually("the value", async || member.kv().range(request.clone()).await.ok()).await;
        assert_eq!(found.into_inner().kvs[0].value, value);
    }
}

/// The command that restores a member with its usual names and token.
fn restore(member: &Member, snapshot: &Path) -> String {
    let flags = ["name", "data-dir", "initial-cluster", "initial-advertise-peer-urls"];
    let flags = flags.map(|name| format!("--{name}={}", flag(member, name))).join(" ");
    format!("stanchion util snapshot restore {} {flags}", snapshot.display())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_auto_join_keep_a_restore_that_reaches_them_one_by_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &QUICK)).await;
    run(&members[0], "stanchion ctl snapshot save $DATA.db");
    put(&members[0], "account", "mistake").await;
    for (at, member) in members.iter_mut().enumerate() {
        member.kill();
        member.set("auto-join", "true");
        run(member, &format!("rm -r $DATA; {}", restore(member, &dir.path().join("m0.db"))));
        if at < 2 {
            is_refused(member, "Stop all members, restore each").await;
        }
    }
    members.iter_mut().for_each(Member::start);
    for member in &members {
        has_balance(member).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_later_disk_than_the_majority_names_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &QUICK)).await;
    members.iter_mut().for_each(Member::kill);
    for member in &mut members {
        run(member, "cp -a $DATA $DATA.earlier");
        member.start();
    }
    for _ in 0..10 {
        put(&members[2], "late", "only here").await;
    }
    members[2].stop().await;
    members.iter_mut().for_each(Member::kill);
    for member in &mut members[..2] {
        run(member, "rm -r $DATA; mv $DATA.earlier $DATA");
        member.start();
    }
    // The lost entries may have the next term of the majority, which the member could not tell from its own.
    for _ in 0..2 {
        put(&members[0], "other", "after the return").await;
        members[..2].iter_mut().for_each(Member::kill);
        members[..2].iter_mut().for_each(Member::start);
    }
    for _ in 0..20 {
        put(&members[0], "other", "after the return").await;
    }
    members[2].start();
    assert_eq!(members[2].ended().await.code(), Some(1));
    assert!(members[2].said("gone back in time"));
}
