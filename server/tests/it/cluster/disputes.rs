//! Tests that members with different data show the difference, and keep both versions.

use super::damage::{BALANCE, file, flip, has_balance, with_balance};
use super::repairs::ctl;
use super::*;

/// The member keeps its changed database. It gets another one when the operator has moved that away.
async fn is_outvoted_until_its_database_is_moved(member: &mut Member) {
    member.until_said("the majority of the members has other data").await;
    super::corruption::refuses_keys(member).await;
    member.stop().await;
    let db = file(member, "member/snap/db");
    assert!(std::fs::read(&db).unwrap().windows(BALANCE.len()).any(|text| text == b"balance=9000"));
    std::fs::rename(&db, file(member, "db.outvoted")).unwrap();
    member.start();
    has_balance(member).await;
}

/// Restarts the first member with another balance, and without checksums.
async fn diverge_first(members: &mut [Member]) {
    members[0].stop().await;
    let db = file(&members[0], "member/snap/db");
    super::corruption::void_checksums(&db);
    flip(&db, BALANCE).await;
    agreed_leader(members).await;
    members[0].start();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_without_checksums_is_compared_before_it_is_served() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    diverge_first(&mut members).await;
    is_outvoted_until_its_database_is_moved(&mut members[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_minority_begins_a_history_with_its_own_data() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let mut members = with_balance(three_with(dir.path(), &[("backup-to", archive.to_str().unwrap())])).await;
    eventually("a backup", async || {
        ctl(&members[0], "status").1.contains("newest restorable state").then_some(())
    })
    .await;
    diverge_first(&mut members).await;
    members[0].until_said("the majority of the members has other data").await;
    let (journal, lineage) = (file(&members[0], "member/repairs"), file(&members[0], "member/lineage"));
    eventually("its files", async || (journal.exists() && lineage.exists()).then_some(())).await;
    members[1..].iter_mut().for_each(Member::kill);
    members[0].stop().await;

    let bases = |member: &Member| member.lines(&["the backup has a new base"]);
    let before = bases(&members[0]);
    members[0].set("force-new-cluster", "true");
    members[0].start();
    eventually("the new history", async || (bases(&members[0]) > before).then_some(())).await;
    super::backup::done(dir.path(), &["restore", "--from", "archive", "--data-dir", "restored"]);
    assert_eq!(super::backup::keys_of(dir.path(), "restored").await["account"], "balance=9000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_is_compared_if_no_write_has_followed_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    let revision = put(&members[0], "last", "write").await;
    members[0].kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    for member in &members {
        eventually("the compaction", async || {
            let hash =
                MaintenanceClient::new(member.channel()).hash_kv(pb::HashKvRequest { revision: 0 }).await;
            hash.ok().filter(|hash| hash.get_ref().compact_revision == revision)
        })
        .await;
    }
    diverge_first(&mut members).await;
    is_outvoted_until_its_database_is_moved(&mut members[0]).await;
}

fn destroy_meta_pages(member: &Member) {
    let db = file(member, "member/snap/db");
    let mut bytes = std::fs::read(&db).unwrap();
    bytes[..8192].fill(0xff);
    std::fs::write(db, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outvoted_database_is_kept_if_it_does_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_balance(three(dir.path())).await;
    diverge_first(&mut members).await;
    let member = &mut members[0];
    eventually("the record", async || {
        std::fs::read_to_string(file(member, "member/repairs"))
            .ok()
            .filter(|it| it.contains("has other data"))
    })
    .await;
    member.stop().await;
    destroy_meta_pages(member);
    member.start();
    has_balance(member).await;
    assert!(file(member, "member/snap/db.disputed").exists());
}

/// Three members that know of their dispute. Only the first one is right.
async fn in_dispute(dir: &Path, flags: &[(&str, &str)]) -> Vec<Member> {
    let mut members = with_balance(three_with(dir, &[&[("scrub-interval", "100ms")], flags].concat())).await;
    for member in &mut members[1..] {
        member.stop().await;
        let db = file(member, "member/snap/db");
        super::corruption::void_checksums(&db);
        flip(&db, BALANCE).await;
    }
    members[1..].iter_mut().for_each(Member::start);
    for member in &members {
        member.until_said("the members have different data").await;
        eventually("the record", async || file(member, "member/repairs").exists().then_some(())).await;
    }
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disputed_database_is_kept_and_named_if_its_member_cannot_start_with_it() {
    for (has_log, kept) in [(true, "member/snap/db.disputed"), (false, "member.former/snap/db.disputed")] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = in_dispute(dir.path(), &[]).await;
        members[0].stop().await;
        let advice = eventually("the dispute", async || {
            Some(ctl(&members[1], "doctor").1).filter(|it| it.contains("different data"))
        })
        .await;
        assert!(!advice.contains("member remove"), "{advice}");
        if has_log {
            destroy_meta_pages(&members[0]);
            // Only its peers know of the dispute.
            std::fs::remove_file(file(&members[0], "member/repairs")).unwrap();
            members[0].start();
        } else {
            std::fs::remove_dir_all(file(&members[0], "member/wal")).unwrap();
            members.iter_mut().for_each(|member| member.set("auto-join", "true"));
            for member in &mut members[1..] {
                member.stop().await;
                member.start();
            }
            members[0].start();
            let id = eventually("the wait", async || {
                let status = ctl(&members[1], "status").1;
                let (_, rest) = status.split_once("To give them up, run 'stanchion ctl member remove ")?;
                u64::from_str_radix(rest.split_once('\'')?.0, 16).ok()
            })
            .await;
            assert!(file(&members[0], "member/snap/db").exists());
            let mut cluster = pb::cluster_client::ClusterClient::new(members[1].channel());
            eventually("the removal", async || {
                cluster.member_remove(pb::MemberRemoveRequest { id }).await.ok()
            })
            .await;
        }
        eventually(kept, async || ctl(&members[1], "doctor").1.contains("db.disputed").then_some(())).await;
        let kept = std::fs::read(file(&members[0], kept)).unwrap();
        assert!(kept.windows(BALANCE.len()).any(|text| text == BALANCE.as_bytes()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_equal_copies_do_not_overrule_a_member_with_checksums() {
    let dir = tempfile::tempdir().unwrap();
    let members = in_dispute(dir.path(), &[]).await;
    members[1].until_said("the checksums of the database are void").await;
    put(&members[1], "other", "the cluster goes on").await;
    has_balance(&members[0]).await;
    assert!(ctl(&members[0], "status").1.starts_with("AT RISK"));
    let (is_sound, advice) = ctl(&members[0], "doctor");
    assert!(
        !is_sound && advice.contains("remove no member") && !advice.contains("member remove"),
        "{advice}"
    );

    flip(&file(&members[0], "member/snap/db"), "the cluster goes on").await;
    members[0].until_said("may be the last right one").await;
    let advice = ctl(&members[1], "doctor").1;
    assert!(advice.contains("remove no member"), "{advice}");
}

/// Stops the first member, which is right. The others agree on a wrong version of `text`.
async fn with_wrong_majority(members: Vec<Member>, text: &str) -> Vec<Member> {
    let mut members = with_balance(members).await;
    for command in ["role add app", "role grant-permission app read tenant-number-1"] {
        let words: Vec<&str> = command.split(' ').collect();
        assert!(super::standby::ctl(&members[0], &words).await.status.success());
    }
    put(&members[0], "other", "this row gets damage").await;
    for member in &mut members {
        member.stop().await;
    }
    for member in &mut members[1..] {
        super::corruption::void_checksums(&file(member, "member/snap/db"));
        flip(&file(member, "member/snap/db"), text).await;
        member.start();
    }
    for member in &members[1..] {
        put(member, "later", "v").await;
    }
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_a_wrong_majority_does_not_destroy_checked_rows() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("snapshot-count", "5"), ("snapshot-catchup-entries", "1")];
    let mut members = with_wrong_majority(three_with(dir.path(), &flags), BALANCE).await;
    for n in 0..40 {
        put(&members[1], &format!("k{n}"), "v").await;
    }
    members[0].start();
    let path = file(&members[0], "member/snap/db.disputed");
    let kept = eventually("the former database", async || std::fs::read(&path).ok()).await;
    assert!(kept.windows(BALANCE.len()).any(|text| text == BALANCE.as_bytes()));
    eventually("the advice", async || ctl(&members[1], "doctor").1.contains("db.disputed").then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_does_not_replace_checked_data_by_that_of_a_wrong_majority() {
    for (text, part) in [(BALANCE, "the write of revision"), ("tenant-number-1", "users and roles")] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = with_wrong_majority(three(dir.path()), text).await;
        let member = &mut members[0];
        flip(&file(member, "member/snap/db"), "this row gets damage").await;
        member.set("scrub-interval", "100ms");
        member.start();
        member.until_said(&format!("the database of the donor differs from this one in {part}")).await;
        member.until_said("may be the last right one").await;
        has_balance(member).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_member_that_knows_of_a_dispute_keeps_its_former_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut members =
        in_dispute(dir.path(), &[("snapshot-count", "20"), ("snapshot-catchup-entries", "5")]).await;
    members[1].stop().await;
    for n in 0..60 {
        put(&members[0], &format!("k{n}"), "v").await;
    }
    members[1].start();
    let path = file(&members[1], "member/snap/db.disputed");
    let kept = eventually("the former database", async || std::fs::read(&path).ok()).await;
    assert!(kept.windows(BALANCE.len()).any(|text| text == b"balance=9000"));
    let kept = std::fs::File::open(path).unwrap();
    eventually("the end of its lock", async || kept.try_lock().ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_another_role_or_revision_refuses_keys() {
    use stanchion_mvcc::{RecordEditor, schema};
    type Change = fn(&mut RecordEditor);
    let role: Change =
        |editor| schema::put_role(editor, &schema::RoleRecord { name: "app".into(), permissions: vec![] });
    let revision: Change = |editor| editor.skip_to_revision(100).unwrap();
    for (change, subject) in [(role, "in users and roles"), (revision, "in the revision")] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = with_balance(three(dir.path())).await;
        members[0].stop().await;
        let db = file(&members[0], "member/snap/db");
        let mut editor =
            RecordEditor::open(std::sync::Arc::new(stanchion_disk::RealDisk), &db, None).unwrap();
        change(&mut editor);
        editor.commit().unwrap();
        agreed_leader(&members).await;
        members[0].start();
        members[0].until_said(subject).await;
        super::corruption::refuses_keys(&members[0]).await;
        put(&members[1], "other", "the others go on").await;
    }
}
