//! Tests that a member finds damage in its files, and repairs it or names the remedy.

use std::path::PathBuf;

use super::repairs::ctl;
use super::*;

pub(super) const BALANCE: &str = "balance=1000";

pub(super) fn file(member: &Member, name: &str) -> PathBuf {
    Path::new(&flag(member, "data-dir")).join(name)
}

/// Changes one byte in each copy of `text`, in place. Waits until there is a copy.
pub(super) async fn flip(path: &Path, text: &str) {
    use std::os::unix::fs::FileExt as _;
    // A repair replaces the file, and the new one must stay sound.
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let flip_all = || {
        let mut bytes = vec![0; 1 << 20];
        let len = file.read_at(&mut bytes, 0).unwrap();
        let copies =
            bytes[..len].windows(text.len()).enumerate().filter(|(_, window)| *window == text.as_bytes());
        let places: Vec<usize> = copies.map(|(at, _)| at + text.len() - 4).collect();
        for place in &places {
            file.write_all_at(b"9", *place as u64).unwrap();
        }
        !places.is_empty()
    };
    eventually("the text in the file", async || flip_all().then_some(())).await;
    // Each commit copies a small bucket to another page, perhaps just before the change.
    while flip_all() {}
}

pub(super) fn first_segment(member: &Member) -> PathBuf {
    file(member, "member/wal/0000000000000000-0000000000000000.wal")
}

/// Waits until the member itself serves the balance. Connections break while it starts again, but no answer may be wrong.
pub(super) async fn has_balance(member: &Member) {
    let request = pb::RangeRequest { key: "account".into(), ..Default::default() };
    eventually("the balance", async || {
        let found = member.kv().range(request.clone()).await.ok()?.into_inner();
        assert_eq!(found.kvs[0].value, BALANCE);
        (found.header?.member_id == member.status().await?.header?.member_id).then_some(())
    })
    .await;
}

pub(super) async fn with_balance(members: Vec<Member>) -> Vec<Member> {
    put(&members[0], "account", BALANCE).await;
    put(&members[0], "other", "sound").await;
    for member in &members {
        get(member, "other").await;
    }
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_leader_fetches_a_database_until_its_disk_counts_as_bad() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("max-repairs-per-day", "2")])).await;
    let victim = agreed_leader(&members).await;
    let (id, db) = (id_of(&members[victim]).await, file(&members[victim], "member/snap/db"));
    let is_repaired = async |member: &Member, times| {
        eventually("the repair", async || {
            has_balance(member).await;
            (member.lines(&["repaired damage", "fetched the database"]) == times).then_some(())
        })
        .await;
    };
    flip(&db, BALANCE).await;
    is_repaired(&members[victim], 1).await;
    assert_eq!(id_of(&members[victim]).await, id);
    assert!(db.with_extension("broken").exists());
    for command in ["status", "doctor"] {
        // The member logs the repair before it serves again.
        eventually(&format!("the repair in {command}"), async || {
            let text = ctl(&members[victim], command).1;
            (text.contains("its database damaged") && text.contains("fetched the database")).then_some(())
        })
        .await;
    }

    // Reads of the map now raise SIGBUS.
    std::fs::OpenOptions::new().write(true).open(&db).unwrap().set_len(8192).unwrap();
    is_repaired(&members[victim], 2).await;
    all_have_the_same_history(&members).await;

    members[victim].stop().await;
    std::fs::write(&db, vec![7; 1 << 16]).unwrap();
    members[victim].start();
    assert_eq!(members[victim].ended().await.code(), Some(1));
    assert!(members[victim].said("its disk is bad"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_files_are_damage_except_for_the_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let members = with_balance(three_with(dir.path(), &[("scrub-interval", "100ms")])).await;
    let checkpoint = file(&members[0], "member/index-checkpoint");
    eventually("a checkpoint", async || std::fs::remove_file(&checkpoint).ok()).await;
    eventually("the next checkpoint", async || checkpoint.exists().then_some(())).await;

    std::fs::remove_file(file(&members[1], "member/snap/db")).unwrap();
    members[1].until_said("fetched the database of a peer").await;
    has_balance(&members[1]).await;
    assert_eq!(members[0].lines(&["repaired damage"]), 0);

    // A restart would end this member, so it goes on.
    std::fs::remove_file(first_segment(&members[2])).unwrap();
    members[2].until_said("has been deleted").await;
    put(&members[2], "other", "without a log").await;
    assert!(ctl(&members[0], "status").1.starts_with("AT RISK: the log of m2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_in_the_place_of_an_open_file_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let members = with_balance(three(dir.path())).await;
    let replace = async |member: &Member, path: std::path::PathBuf| {
        // The member has looked at its files before its first checkpoint.
        eventually("a checkpoint", async || file(member, "member/index-checkpoint").exists().then_some(()))
            .await;
        std::fs::copy(&path, dir.path().join("copy")).unwrap();
        std::fs::rename(dir.path().join("copy"), path).unwrap();
        member.until_said("another file has its name").await;
    };
    replace(&members[1], file(&members[1], "member/snap/db")).await;
    members[1].until_said("fetched the database of a peer").await;
    has_balance(&members[1]).await;
    replace(&members[2], first_segment(&members[2])).await;
    assert!(ctl(&members[0], "status").1.starts_with("AT RISK: the log of m2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_log_is_deleted_keeps_the_quorum_through_its_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("snapshot-count", "5")])).await;
    members[0].stop().await;
    std::fs::remove_file(first_segment(&members[2])).unwrap();
    let snapshots = || members[2].lines(&["saved snapshot to disk"]);
    let before = snapshots();
    eventually("two more snapshots", async || {
        put(&members[1], "other", "without a log").await;
        (snapshots() >= before + 2).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_start_rebuilds_a_damaged_database_from_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    members[0].stop().await;
    members[1..].iter_mut().for_each(Member::kill);
    std::fs::write(file(&members[0], "member/snap/db"), vec![7; 1 << 16]).unwrap();
    members[0].set("force-new-cluster", "true");
    members[0].start();
    has_balance(&members[0]).await;
    assert!(members[0].said("rebuilt the database from the log"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_start_of_a_stalled_member_names_the_rebuild_that_keeps_all_writes() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("backup-to", archive.to_str().unwrap())])).await;
    eventually("a backup", async || {
        ctl(&members[0], "status").1.contains("newest restorable state").then_some(())
    })
    .await;
    members[1].stop().await;
    members[0].stop().await;
    flip(&file(&members[0], "member/snap/db"), BALANCE).await;
    members[0].start();
    let same = pb::PutRequest { key: "account".into(), ignore_value: true, ..Default::default() };
    answered(async || members[2].kv().put(same.clone()).await).await.unwrap();
    members[0].until_said("a committed entry cannot be applied").await;
    put(&members[2], "late", "kept").await;
    put(&members[2], "other", "brings the commit index").await;
    members[2].kill();

    let member = &mut members[0];
    member.stop().await;
    member.set("force-new-cluster", "true");
    member.start();
    assert_eq!(member.ended().await.code(), Some(1));
    assert!(member.said("stanchion util recover"));
    super::backup::done(
        dir.path(),
        &["rebuild", "--from", "archive", "--data-dir", &flag(member, "data-dir")],
    );
    member.start();
    has_balance(member).await;
    assert_eq!(get(member, "late").await.as_deref(), Some("kept"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_ends_the_repair_that_waits() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("scrub-interval", "100ms")])).await;
    members[1].stop().await;
    members[2].kill();
    members[0].kill();
    std::fs::write(file(&members[0], "member/snap/db"), vec![7; 1 << 16]).unwrap();
    members[0].start();
    members[0].until_said("the repair of the database waits").await;
    members[0].kill();

    // The journal stays, because only the log and the database are replaced.
    let (restored, peer) = (dir.path().join("restored"), flag(&members[0], "initial-advertise-peer-urls"));
    let restore = Command::new(env!("CARGO_BIN_EXE_stanchion"))
        .args(["util", "snapshot", "restore", "--skip-hash-check", "--name", "m0"])
        .args(["--initial-cluster", &format!("m0={peer}"), "--initial-advertise-peer-urls", &peer])
        .arg("--data-dir")
        .args([&restored, &file(&members[1], "member/snap/db")])
        .output()
        .unwrap();
    assert!(restore.status.success(), "{}", String::from_utf8_lossy(&restore.stderr));
    for folder in ["member/snap", "member/wal"] {
        std::fs::remove_dir_all(file(&members[0], folder)).unwrap();
        std::fs::rename(restored.join(folder), file(&members[0], folder)).unwrap();
    }
    std::fs::create_dir_all(file(&members[0], "member.former/snap")).unwrap();
    std::fs::write(file(&members[0], "member.former/snap/db.disputed"), "kept").unwrap();
    members[0].start();
    has_balance(&members[0]).await;
    assert!(!members[0].said("repaired damage"));
    let status = ctl(&members[0], "status").1;
    assert!(status.contains("m0") && !status.contains("damage") && !status.contains("disputed"), "{status}");
    assert_eq!(std::fs::read(file(&members[0], "member.former/snap/former.1.db.disputed")).unwrap(), b"kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_directory_is_deleted_says_so_without_a_scrub_and_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let members = with_balance(three(dir.path())).await;
    // This step of a start writes a snapshot file, which needs the directory.
    members[0].until_said("updated storage version").await;
    std::fs::rename(file(&members[0], "member"), dir.path().join("gone")).unwrap();
    eventually("the status", async || {
        ctl(&members[1], "status").1.starts_with("AT RISK: the database").then_some(())
    })
    .await;
    put(&members[0], "other", "without files").await;
    assert!(!members[0].said("starts again"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_database_does_not_open_votes_until_it_can_be_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("snapshot-count", "5")];
    let mut members = with_balance(three_with(dir.path(), &flags)).await;
    members[0].stop().await;
    members[1].kill();
    let (db, garbage) = (file(&members[0], "member/snap/db"), vec![7; 1 << 16]);
    std::fs::write(&db, &garbage).unwrap();
    members[0].start();
    members[0].until_said("votes without its database").await;
    for _ in 0..10 {
        put(&members[2], "other", "with a voter without a database").await;
    }
    assert_eq!(std::fs::read(&db).unwrap(), garbage);
    let stalled = r#"stanchion_member_condition{cause="stalled"}"#;
    eventually("the condition", async || super::backup::metric(&members[0], stalled)).await;
    let page =
        |path| crate::system::process::http(members[0].client.trim_start_matches("http://"), "GET", path, "");
    assert_eq!(["/health?serializable=true", "/health"].map(|path| page(path).0), [200, 503]);
    for command in ["status", "doctor"] {
        eventually(command, async || {
            ctl(&members[2], command).1.contains("found its database damaged").then_some(())
        })
        .await;
        let own = ctl(&members[0], command).1;
        assert!(own.contains("only votes"), "{own}");
    }

    members[1].start();
    members[0].until_said("repaired damage").await;
    has_balance(&members[0]).await;
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_lost_its_database_and_its_snapshot_files_is_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("snapshot-count", "5")])).await;
    members[0].until_said("saved snapshot to disk").await;
    members[0].stop().await;
    std::fs::remove_dir_all(file(&members[0], "member/snap")).unwrap();
    std::fs::create_dir(file(&members[0], "member/snap")).unwrap();
    std::fs::write(file(&members[0], "member/snap/db"), vec![7; 1 << 16]).unwrap();
    members[0].start();
    members[0].until_said("fetched the database of a peer").await;
    has_balance(&members[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_only_votes_is_named_at_a_port_for_grpc() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    members[0].stop().await;
    members[1].kill();
    std::fs::write(file(&members[0], "member/snap/db"), vec![7; 1 << 16]).unwrap();
    members[0].args.push(format!("--listen-client-http-urls=http://127.0.0.1:{}", ports(1)[0]));
    members[0].start();
    for (asked, words) in [(0, "only votes"), (2, "found its database damaged")] {
        eventually(words, async || ctl(&members[asked], "status").1.contains(words).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_repairs_votes_while_the_others_need_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("max-repairs-per-day", "0")])).await;
    members[0].stop().await;
    members[1].kill();
    std::fs::write(file(&members[0], "member/snap/db"), vec![7; 1 << 16]).unwrap();
    members[0].start();
    members[0].until_said("votes without its database").await;
    put(&members[2], "other", "with a voter without repairs").await;

    members[1].start();
    assert_eq!(members[0].ended().await.code(), Some(1));
    assert!(members[0].said("repairs are off"));
}

/// The donors find their damage only while they send their databases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_keeps_its_database_if_all_donors_are_damaged() {
    const DEBT: &str = "debt=2000";
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    put(&members[0], "loan", DEBT).await;
    // A stop writes the checkpoint, without which a damaged database does not open.
    members[0].stop().await;
    members[0].start();
    for member in &members {
        get(member, "loan").await;
    }
    for (member, text) in members.iter().zip([DEBT, BALANCE, BALANCE]).rev() {
        flip(&file(member, "member/snap/db"), text).await;
    }
    let read = pb::RangeRequest { key: "loan".into(), ..Default::default() };
    eventually("the finding", async || {
        members[0].kv().range(read.clone()).await.unwrap_err();
        members[0].said("found damage").then_some(())
    })
    .await;
    for member in &members[1..] {
        member.until_said("found damage").await;
    }
    has_balance(&members[0]).await;
    put(&members[0], "other", "with three damaged members").await;
    assert!(members.iter().all(|member| !member.said("starts again")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_follower_adds_the_successor_of_a_lost_member() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("scrub-interval", "100ms"), ("strict-reconfig-check", "false")];
    let mut members = with_balance(three_with(dir.path(), &flags)).await;
    let leader = agreed_leader(&members).await;
    members[(leader + 1) % 3].kill();
    let follower = &members[(leader + 2) % 3];
    flip(&file(follower, "member/snap/db"), BALANCE).await;
    follower.until_said("the repair of the database waits").await;
    eventually("the new member", async || {
        ctl(follower, "member add new --learner --peer-urls=http://127.0.0.1:1");
        ctl(&members[leader], "member list").1.contains("unstarted").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_member_votes_until_the_others_can_serve_without_it() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("scrub-interval", "100ms"), ("avoid-sick-members", "false")];
    let mut members = with_balance(three_with(dir.path(), &flags)).await;
    members[1].stop().await;
    flip(&file(&members[0], "member/snap/db"), BALANCE).await;
    members[0].until_said("the repair of the database waits").await;
    put(&members[2], "other", "with a damaged voter").await;
    assert_eq!(get(&members[0], "other").await.as_deref(), Some("with a damaged voter"));
    let read = pb::RangeRequest { key: "account".into(), ..Default::default() };
    let refused = members[0].kv().range(read).await.unwrap_err();
    assert!(
        refused.code() == Code::Unavailable && refused.message().contains("key \"account\""),
        "{refused}"
    );

    // The member cannot apply this entry. It still stores it and the later ones.
    let same = pb::PutRequest { key: "account".into(), ignore_value: true, ..Default::default() };
    answered(async || members[2].kv().put(same.clone()).await).await.unwrap();
    members[0].until_said("a committed entry cannot be applied").await;
    put(&members[2], "other", "with a stalled voter").await;
    assert!(!members[0].said("starts again"));

    let mut cluster = ClusterClient::new(members[0].channel());
    let (id, peer_ur_ls) = (id_of(&members[2]).await, vec!["http://127.0.0.1:1".to_owned()]);
    for refused in [
        cluster
            .member_add(pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner: true })
            .await
            .unwrap_err(),
        cluster.member_update(pb::MemberUpdateRequest { id, peer_ur_ls }).await.unwrap_err(),
        cluster.member_remove(pb::MemberRemoveRequest { id }).await.unwrap_err(),
    ] {
        assert_eq!(refused.message(), "there is no connection available");
    }

    members[1].start();
    members[0].until_said("repaired damage").await;
    has_balance(&members[0]).await;
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_member_forwards_its_failed_reads_and_a_stalled_one_all_calls() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("scrub-interval", "100ms")])).await;
    members[1].stop().await;
    flip(&file(&members[0], "member/snap/db"), BALANCE).await;
    members[0].until_said("this damaged member forwards calls").await;
    let read = pb::RangeRequest { key: "account".into(), ..Default::default() };
    let part = eventually("the range", async || {
        members[0].kv().range_stream(read.clone()).await.ok()?.into_inner().message().await.ok()?
    })
    .await;
    assert_eq!(part.range_response.unwrap().kvs[0].value, BALANCE);
    assert_eq!(get(&members[0], "account").await.as_deref(), Some(BALANCE));
    let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(read)) }];
    let txn = pb::TxnRequest { success, ..Default::default() };
    let response = answered(async || members[0].kv().txn(txn.clone()).await).await.unwrap();
    assert!(format!("{response:?}").contains(BALANCE), "{response:?}");

    let same = pb::PutRequest { key: "account".into(), ignore_value: true, ..Default::default() };
    answered(async || members[2].kv().put(same.clone()).await).await.unwrap();
    members[0].until_said("a committed entry cannot be applied").await;
    assert_eq!(get(&members[0], "account").await.as_deref(), Some(BALANCE));
    put(&members[0], "other", "forwarded").await;
    super::corruption::refuses_keys(&members[0]).await;

    members[1].start();
    has_balance(&members[0]).await;
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_needs_the_database_of_a_damaged_leader_completes_the_majority() {
    a_laggard_completes_the_majority(BALANCE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_damaged_records_lets_a_lagging_voter_complete_the_majority() {
    a_laggard_completes_the_majority("confState").await;
}

async fn a_laggard_completes_the_majority(damaged: &str) {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("scrub-interval", "100ms"), ("snapshot-count", "5"), ("snapshot-catchup-entries", "1")];
    let mut members = with_balance(three_with(dir.path(), &flags)).await;
    members[1].stop().await;
    for _ in 0..30 {
        put(&members[0], "other", "without the laggard").await;
    }
    members[0].until_said("updated storage version").await;
    // A start drops the entries before the newest snapshot record.
    members[0].stop().await;
    members[2].stop().await;
    let losses = members[0].lines(&["no quorum"]);
    members[0].start();
    eventually("the start", async || (members[0].lines(&["no quorum"]) > losses).then_some(())).await;
    flip(&file(&members[0], "member/snap/db"), damaged).await;
    members[0].until_said("found damage").await;

    members[1].start();
    members[1].until_said("db.broken has a copy").await;
    for _ in 0..30 {
        put(&members[0], "other", "with the laggard").await;
    }
    let has = |name, text: &str| {
        let bytes = std::fs::read(file(&members[1], name)).unwrap();
        bytes.windows(text.len()).any(|window| window == text.as_bytes())
    };
    assert!(has("member/snap/db", BALANCE) && has("member/snap/db.broken", "without the laggard"));

    members[2].start();
    for member in &members[..2] {
        member.until_said("fetched the database of a peer").await;
        has_balance(member).await;
    }
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrubber_repairs_the_log_and_the_files_of_a_single_member() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("scrub-interval", "100ms"), ("snapshot-count", "2")];
    let mut members = with_balance(founders(1, dir.path(), &flags)).await;
    let member = &mut members[0];
    flip(&first_segment(member), BALANCE).await;
    member.until_said("dropped log entries that the database has").await;
    has_balance(member).await;

    eventually("new files", async || {
        let files =
            std::fs::read_dir(file(member, "member/snap")).unwrap().map(|entry| entry.unwrap().path());
        let newest = files.filter(|path| path.extension().is_some_and(|ending| ending == "snap")).max();
        let mut missing = 0;
        for (part, path) in
            [("\"snapshot\"", newest), ("\"checkpoint\"", Some(file(member, "member/index-checkpoint")))]
        {
            if member.lines(&["repaired damage", part]) == 0 {
                missing += 1;
                path.into_iter().for_each(|path| std::fs::write(path, [7; 100]).unwrap());
            }
        }
        (missing == 0).then_some(())
    })
    .await;
    member.stop().await;
    member.start();
    assert_eq!(get(member, "account").await.as_deref(), Some(BALANCE));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_does_not_force_a_new_cluster_again() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("scrub-interval", "100ms"), ("force-new-cluster", "true")];
    let mut members = with_balance(founders(1, dir.path(), &flags)).await;
    let member = &mut members[0];
    added(member, &format!("http://127.0.0.1:{}", ports(1)[0]), true).await;
    flip(&first_segment(member), BALANCE).await;
    member.until_said("dropped log entries that the database has").await;
    has_balance(member).await;
    assert_eq!(listed(member).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_lost_log_takes_a_new_id_or_names_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("backend-batch-interval", "1h")])).await;
    let id = id_of(&members[0]).await;
    put(&members[0], "late", "acknowledged=1000").await;
    members[0].kill();
    flip(&first_segment(&members[0]), "acknowledged=1000").await;
    std::fs::remove_file(file(&members[0], "member/snap/db")).unwrap();
    members[0].start();
    assert_eq!(members[0].ended().await.code(), Some(1));
    let peer = flag(&members[0], "initial-advertise-peer-urls");
    assert!(members[0].said(&format!("stanchion ctl member replace m0 --name=m0 --peer-urls={peer}")));

    for member in &mut members {
        member.kill();
        member.set("auto-join", "true");
        member.start();
    }
    has_balance(&members[0]).await;
    assert_ne!(id_of(&members[0]).await, id);
    assert_eq!(get(&members[0], "late").await.as_deref(), Some("acknowledged=1000"));
    assert!(ctl(&members[0], "status").1.contains("began again with a new id"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_survives_a_damaged_row_in_its_next_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let members = founders(1, dir.path(), &[("scrub-interval", "0")]);
    let member = &members[0];
    eventually("a checkpoint", async || file(member, "member/index-checkpoint").exists().then_some(())).await;
    put(member, "account", BALANCE).await;
    flip(&file(member, "member/snap/db"), BALANCE).await;
    // Without the scrubber, only the next checkpoint reads the row.
    eventually("the finding", async || member.said("found damage").then_some(())).await;
    put(member, "other", "sound").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_names_damaged_keys_and_is_rebuilt_from_its_archive() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let archive = archive.to_str().unwrap();
    let mut members = with_balance(founders(1, dir.path(), &[("backup-to", archive)])).await;
    let member = &mut members[0];
    eventually("a backup", async || {
        ctl(member, "status").1.contains("newest restorable state").then_some(())
    })
    .await;
    flip(&file(member, "member/snap/db"), BALANCE).await;

    let read = pb::RangeRequest { key: "account".into(), ..Default::default() };
    let refused = eventually("the refusal", async || member.kv().range(read.clone()).await.err()).await;
    assert!(refused.code() == Code::DataLoss && refused.message().contains("key \"account\""), "{refused}");
    let swap =
        pb::PutRequest { key: "account".into(), value: "0".into(), prev_kv: true, ..Default::default() };
    assert_eq!(member.kv().put(swap).await.unwrap_err().code(), Code::DataLoss);
    assert_eq!(get(member, "other").await.as_deref(), Some("sound"));
    assert!(ctl(member, "doctor").1.contains("stanchion util recover"));
    let revision = put(member, "last", "write").await;
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();

    let data_dir = flag(member, "data-dir");
    let rebuild = || {
        let arguments = ["util", "rebuild", "--data-dir", &data_dir, "--from", archive];
        Command::new(env!("CARGO_BIN_EXE_stanchion")).args(arguments).output().unwrap()
    };
    assert!(!rebuild().status.success(), "the member runs");
    member.kill();
    let restore = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
        command.args(["util", "snapshot", "restore", "--skip-hash-check"]).args(flags).arg("--data-dir");
        command.args([dir.path().join("restored"), file(member, "member/snap/db")]).output().unwrap()
    };
    let refused = restore(&[]);
    assert!(
        !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("--accept-damage")
    );
    assert!(restore(&["--accept-damage"]).status.success());
    let damaged = std::fs::read(file(member, "member/snap/db")).unwrap();
    let rebuilt = rebuild();
    assert!(rebuilt.status.success(), "{}", String::from_utf8_lossy(&rebuilt.stderr));
    assert!(std::fs::read(file(member, "member/snap/db.former.1")).unwrap() == damaged);
    assert!(!file(member, "member/snap/rebuild.part").exists());
    member.start();
    assert_eq!(get(member, "account").await.as_deref(), Some(BALANCE));
    assert_eq!(get(member, "last").await.as_deref(), Some("write"));
    assert_eq!(put(member, "next", "").await, revision + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_rebuilt_member_repairs_a_cluster_in_which_all_have_stalled() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let archive = archive.to_str().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("backup-to", archive)])).await;
    eventually("a backup", async || {
        ctl(&members[0], "status").1.contains("newest restorable state").then_some(())
    })
    .await;
    for member in &mut members {
        member.stop().await;
        flip(&file(member, "member/snap/db"), BALANCE).await;
    }
    members.iter_mut().for_each(Member::start);
    let same = pb::PutRequest { key: "account".into(), ignore_value: true, ..Default::default() };
    eventually("the stall", async || {
        members[0].kv().put(same.clone()).await.unwrap_err();
        members.iter().all(|member| member.said("a committed entry cannot be applied")).then_some(())
    })
    .await;
    eventually("the advice", async || {
        ctl(&members[0], "doctor --command-timeout=5s").1.contains("No sound majority").then_some(())
    })
    .await;

    members[0].kill();
    members[0].start();
    eventually("the cause after a start", async || {
        ctl(&members[0], "doctor --command-timeout=5s").1.contains("No sound majority").then_some(())
    })
    .await;

    members[0].kill();
    let arguments = ["util", "rebuild", "--data-dir", &flag(&members[0], "data-dir"), "--from", archive];
    let rebuilt = Command::new(env!("CARGO_BIN_EXE_stanchion")).args(arguments).output().unwrap();
    assert!(rebuilt.status.success(), "{}", String::from_utf8_lossy(&rebuilt.stderr));
    members[0].start();
    for member in &members {
        has_balance(member).await;
    }
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_pending_repair_and_no_copy_serves_from_its_database() {
    use stanchion_replica::boot::Layout;
    use stanchion_replica::repair::{Event, Journal, Part};
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    members[0].stop().await;
    members[1].kill();
    flip(&file(&members[0], "member/snap/db"), BALANCE).await;
    let layout = Layout::new(&file(&members[0], ""), None);
    let mut journal = Journal::open(std::sync::Arc::new(stanchion_disk::RealDisk), &layout);
    journal.record(Event::new(0, Part::Database, "a row")).unwrap();
    members[0].start();
    let write = pb::PutRequest { key: "other".into(), ..Default::default() };
    eventually("a write", async || members[0].kv().put(write.clone()).await.ok()).await;
    members[1].start();
    has_balance(&members[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_repairs_its_log_beyond_the_daily_limit() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("scrub-interval", "100ms"), ("max-repairs-per-day", "1")];
    let member = &with_balance(founders(1, dir.path(), &flags)).await[0];
    for repairs in 1..=2 {
        put(member, "account", BALANCE).await;
        put(member, "other", "sound").await;
        let mut files =
            std::fs::read_dir(file(member, "member/wal")).unwrap().map(|entry| entry.unwrap().path());
        flip(&files.find(|path| path.extension().is_some_and(|it| it == "wal")).unwrap(), BALANCE).await;
        let is_done = || member.lines(&["repaired damage", "dropped log entries"]) == repairs;
        eventually("the repair", async || is_done().then_some(())).await;
        has_balance(member).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_needs_no_file_of_the_start_and_leaves_access_control_off() {
    let dir = tempfile::tempdir().unwrap();
    let inputs = dir.path().join("inputs");
    let pair = stanchion_tls::Authority::new(&inputs).unwrap().issue("m", &["127.0.0.1".to_owned()]).unwrap();
    let [cert, key, password] =
        [pair.cert_file, pair.key_file, inputs.join("password")].map(|it| it.display().to_string());
    std::fs::write(&password, "secret").unwrap();
    let flags = [
        ("scrub-interval", "100ms"),
        ("bcrypt-cost", "4"),
        ("peer-cert-file", &cert),
        ("peer-key-file", &key),
        ("root-password-file", &password),
    ];
    let members = founders(1, dir.path(), &flags);
    members[0].until_said("ready to serve client requests").await;
    assert!(ctl(&members[0], "--user=root:secret auth disable").0);
    let member = &mut with_balance(members).await[0];
    std::fs::remove_dir_all(inputs).unwrap();
    flip(&first_segment(member), BALANCE).await;
    member.until_said("dropped log entries that the database has").await;
    has_balance(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_keeps_the_writes_behind_a_zeroed_page_of_its_log() {
    use std::os::unix::fs::FileExt as _;
    let dir = tempfile::tempdir().unwrap();
    let member = &mut founders(1, dir.path(), &[("backend-batch-interval", "1h")])[0];
    put(member, "old", &"x".repeat(20_000)).await;
    for value in ["1", "2", "3"] {
        put(member, "other", value).await;
    }
    member.stop().await;
    member.start();
    put(member, "account", BALANCE).await;
    member.kill();
    let segment = std::fs::OpenOptions::new().write(true).open(first_segment(member)).unwrap();
    segment.write_all_at(&[0; 4096], 8192).unwrap();
    member.start();
    has_balance(member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_stays_while_its_peers_refuse_new_connections() {
    let dir = tempfile::tempdir().unwrap();
    let [trusted, foreign] =
        ["trusted", "foreign"].map(|it| stanchion_tls::Authority::new(&dir.path().join(it)).unwrap());
    let hosts = ["127.0.0.1".to_owned()];
    let mut members = three_with(dir.path(), &[("scrub-interval", "100ms")]);
    members.iter_mut().for_each(Member::kill);
    for (index, member) in members.iter_mut().enumerate() {
        let pair = trusted.issue(&format!("m{index}"), &hosts).unwrap();
        for name in ["listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"] {
            member.set(name, &flag(member, name).replace("http:", "https:"));
        }
        member.set("data-dir", &(flag(member, "data-dir") + "-tls"));
        member.set("log-level", "debug");
        member.set("peer-cert-file", &pair.cert_file.display().to_string());
        member.set("peer-key-file", &pair.key_file.display().to_string());
        member.set("peer-trusted-ca-file", &trusted.certificate().display().to_string());
        member.start();
    }
    let members = with_balance(members).await;
    let member = &members[0];
    let renew = |authority: &stanchion_tls::Authority| {
        let pair = authority.issue("renewed", &hosts).unwrap();
        std::fs::copy(pair.cert_file, flag(member, "peer-cert-file")).unwrap();
        std::fs::copy(pair.key_file, flag(member, "peer-key-file")).unwrap();
    };
    flip(&file(member, "member/snap/db"), BALANCE).await;
    member.until_said("this damaged member forwards calls").await;
    renew(&foreign);
    member.until_said("the repair cannot be prepared").await;
    eventually("further attempts", async || (member.lines(&["the repair still cannot"]) >= 4).then_some(()))
        .await;
    assert!(!member.said("starts again for its repair"));
    put(member, "other", "it still serves").await;
    renew(&trusted);
    member.until_said("repaired damage").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_reads_its_log_before_it_leaves_for_its_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("scrub-interval", "0")])).await;
    flip(&first_segment(&members[0]), BALANCE).await;
    std::fs::remove_file(file(&members[0], "member/snap/db")).unwrap();
    members[0].until_said("the log is damaged too").await;
    members[1].stop().await;
    agreed_leader(&members).await;
    put(&members[2], "other", "the quorum holds").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_clients_may_repeat_a_transaction_that_has_met_a_damaged_row() {
    use pb::request_op::Request::RequestRange;
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("avoid-sick-members", "false")])).await;
    members[1].stop().await;
    flip(&file(&members[0], "member/snap/db"), BALANCE).await;
    let holder = pb::RangeRequest { key: "a".into(), range_end: "b".into(), limit: 1, ..Default::default() };
    eventually("the damage", async || {
        members[0].kv().range(holder.clone()).await.err().filter(|it| it.message().contains("damaged"))
    })
    .await;
    let success = [RequestRange(holder)].map(|it| pb::RequestOp { request: Some(it) });
    for header in ["other", "client-api-version"] {
        let mut txn = tonic::Request::new(pb::TxnRequest { success: success.to_vec(), ..Default::default() });
        txn.metadata_mut().insert(header, "3.7".parse().unwrap());
        let refusal = members[0].kv().txn(txn).await.unwrap_err();
        assert_eq!(refusal.message(), "there is no connection available");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_recipient_of_an_uncompared_database_keeps_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("snapshot-count", "5")])).await;
    for member in &mut members {
        member.stop().await;
    }
    super::corruption::void_checksums(&file(&members[0], "member/snap/db"));
    let garbage = vec![7; 1 << 16];
    for member in &members[1..] {
        std::fs::write(file(member, "member/snap/db"), &garbage).unwrap();
    }
    members.iter_mut().for_each(Member::start);
    let kept = |member| std::fs::read(file(member, "member/snap/db.disputed")).ok();
    assert_eq!(eventually("the former file", async || members.iter().find_map(kept)).await, garbage);
}
