//! Tests of full disks, and of `--auto-free-space` in a cluster.

use std::path::PathBuf;

use super::repairs::ctl;
use super::*;
use crate::system::process::http;

/// Small file systems for the members m0 to m2. They exist in the mount namespace of a process that waits.
struct Disks {
    holder: Child,
    /// The parent of the file systems, as other processes reach it.
    path: PathBuf,
}

impl Disks {
    fn new(dir: &Path) -> Disks {
        const SCRIPT: &str = "for name in m0 m1 m2; do
                mkdir $name && mount -t tmpfs -o size=180m,mode=700 tmpfs $name || exit
            done; echo mounted; read end";
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", SCRIPT]).current_dir(dir);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(holder.stdout.take().unwrap()).lines().next();
        assert_eq!(said.expect("a test may mount file systems").unwrap(), "mounted");
        Disks { path: format!("/proc/{}/cwd", holder.id()).into(), holder }
    }

    fn ballast(&self, member: &Member) -> PathBuf {
        self.path.join(&member.name).join("ballast")
    }

    fn leave(&self, member: &Member, free: u64) {
        let ballast = std::fs::File::create(self.ballast(member)).unwrap();
        let space = rustix::fs::fstatvfs(&ballast).unwrap();
        let bytes = space.f_bavail * space.f_frsize - free;
        rustix::fs::fallocate(&ballast, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    }

    /// Takes all bytes that are free now. The member may take some first, and a failed allocation keeps nothing.
    fn fill(&self, member: &Member) {
        const PAGE: u64 = 4096;
        let file = std::fs::File::create(self.ballast(member)).unwrap();
        let space = rustix::fs::fstatvfs(&file).unwrap();
        let free = space.f_bavail * space.f_frsize;
        for offset in (0..free / PAGE).map(|page| page * PAGE) {
            match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), offset, PAGE) {
                Err(rustix::io::Errno::NOSPC) => break,
                allocated => allocated.unwrap(),
            }
        }
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        // The process ends with its input.
        self.holder.wait().unwrap();
    }
}

/// Waits until `ctl status` has this text in its first line. Returns whether it succeeds.
async fn verdict(member: &Member, words: &str) -> bool {
    eventually(words, async || {
        let (is_good, text) = ctl(member, "status");
        text.lines().next()?.contains(words).then_some(is_good)
    })
    .await
}

async fn refusal(member: &Member, value: Vec<u8>) -> Option<String> {
    let request = pb::PutRequest { key: "large".into(), value: value.into(), ..Default::default() };
    let put = answered(async || member.kv().put(request.clone()).await).await;
    put.err().map(|refusal| refusal.message().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_stop_writes_only_if_no_majority_has_space() {
    let dir = tempfile::tempdir().unwrap();
    let disks = Disks::new(dir.path());
    let mut members = three(&disks.path);
    agreed_leader(&members).await;
    let health = |member: &Member, query: &str| {
        let body = http(member.client.trim_start_matches("http://"), "GET", &format!("/health{query}"), "").2;
        String::from_utf8(body).unwrap()
    };
    assert!(verdict(&members[2], "the disk of m0 has little space left").await);

    disks.fill(&members[0]);
    assert!(
        verdict(&members[2], "no other member may fail; all 3 voting members answer; the disk of m0 is full")
            .await
    );
    assert!(health(&members[0], "").contains("DISK FULL"));
    assert!(health(&members[0], "?exclude=NOSPACE").contains("true"));
    assert_eq!(refusal(&members[0], vec![0; 1 << 20]).await, None);

    disks.fill(&members[1]);
    assert!(!verdict(&members[2], "READ-ONLY: the cluster refuses writes because of an alarm").await);
    let (is_good, found) = ctl(&members[2], "doctor");
    assert!(!is_good && found.contains("error    m1: the disk is full"), "{found}");
    assert!(!found.contains("stanchion ctl compact"), "{found}");
    let revision = put_refusals_take_no_space(&members).await;
    let snapshot = dir.path().join("snapshot.db");
    for command in [
        "del large".to_owned(),
        format!("compact {}", revision + 1),
        "defrag --cluster".to_owned(),
        format!("snapshot save {}", snapshot.display()),
    ] {
        let (is_done, text) = ctl(&members[0], &command);
        assert!(is_done && !text.contains("lacks"), "{command}: {text}");
    }

    // The members remember the cause of their alarms.
    for member in &mut members[..2] {
        member.stop().await;
        std::fs::remove_file(disks.ballast(member)).unwrap();
    }
    members[..2].iter_mut().for_each(Member::start);
    assert!(verdict(&members[2], "SAFE").await);
    assert_eq!(refusal(&members[0], Vec::new()).await, None);
}

/// Checks the errors of a member with a full disk and of one with space. Returns the revision.
async fn put_refusals_take_no_space(members: &[Member]) -> i64 {
    get(&members[0], "large").await;
    let before = members[0].status().await.unwrap();
    for (at, words) in [(0, "the disk is full, only reads and deletes"), (2, "database space exceeded")] {
        get(&members[at], "other").await;
        for _ in 0..20 {
            assert!(refusal(&members[at], vec![0; 100]).await.unwrap().contains(words));
        }
    }
    let after = members[0].status().await.unwrap();
    assert!(after.raft_index < before.raft_index + 20, "refused writes are not in the log");
    after.header.unwrap().revision
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn free_space_ends_the_alarms_of_absent_members_and_keeps_history() {
    let dir = tempfile::tempdir().unwrap();
    let mut members =
        three_with(dir.path(), &[("auto-free-space", "true"), ("quota-backend-bytes", "1000000")]);
    let first = put(&members[0], "k", "1").await;
    put(&members[0], "k", "2").await;
    assert!(refusal(&members[0], vec![0; 1 << 20]).await.unwrap().contains("database space exceeded"));
    let stopped = id_of(&members[2]).await;
    members[2].stop().await;
    // The second id is that of no member, as after a removal.
    for member_id in [stopped, 7] {
        let action = pb::alarm_request::AlarmAction::Activate as i32;
        let alarm = pb::AlarmRequest { action, member_id, alarm: pb::AlarmType::Nospace as i32 };
        answered(async || MaintenanceClient::new(members[0].channel()).alarm(alarm).await).await.unwrap();
    }
    eventually("a write", async || refusal(&members[0], Vec::new()).await.is_none().then_some(())).await;
    let (is_kept, text) = ctl(&members[0], &format!("get k --rev={first}"));
    assert!(is_kept, "{text}");
}

#[tokio::test]
async fn the_replay_of_a_long_log_stays_within_the_quota() {
    const QUOTA: i64 = 16 << 20;
    let dir = tempfile::tempdir().unwrap();
    let mut members = founders(1, dir.path(), &[("quota-backend-bytes", &QUOTA.to_string())]);
    agreed_leader(&members).await;
    let (member, value) = (&mut members[0], "x".repeat(1 << 20));
    for _ in 0..40 {
        let revision = put(member, "k", &value).await;
        member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    }
    member.stop().await;
    std::fs::remove_file(Path::new(&flag(member, "data-dir")).join("member/snap/db")).unwrap();
    member.start();
    agreed_leader(&members).await;
    let revision = put(&members[0], "k", "").await;
    members[0].kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    let status = members[0].status().await.unwrap();
    assert!(revision == 42 && status.db_size < QUOTA && status.errors.is_empty(), "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_compact_raises_no_alarm() {
    use super::damage::{file, flip, with_balance};
    const QUOTA: i64 = 8 << 20;
    let dir = tempfile::tempdir().unwrap();
    let members = founders(2, dir.path(), &[("quota-backend-bytes", &QUOTA.to_string())]);
    let leader = agreed_leader(&members).await;
    let members = with_balance(members).await;
    let (sound, damaged, value) = (&members[leader], &members[1 - leader], "x".repeat(512 << 10));
    for _ in 0..4 {
        put(sound, "k", &value[..8000]).await;
    }
    // The key of the row with revision 2 loses its separator.
    flip(&file(damaged, "member/snap/db"), "\0\0\0\0\0\0\0\x02_\0\0\0").await;
    for _ in 0..24 {
        let revision = put(sound, "k", &value).await;
        sound.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    }
    eventually("a large database", async || damaged.status().await.filter(|it| it.db_size > QUOTA)).await;
    assert_eq!([refusal(damaged, vec![1]).await, refusal(sound, vec![1]).await], [None, None]);
    let (_, findings) = ctl(sound, "doctor");
    assert!(findings.contains("writes go on, but the disk can fill"), "{findings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_compactions_raise_no_alarm_and_the_file_shrinks_afterwards() {
    const QUOTA: i64 = 8 << 20;
    let dir = tempfile::tempdir().unwrap();
    let flags = [("quota-backend-bytes", &*QUOTA.to_string()), ("compaction-sleep-interval", "1h")];
    let mut members = founders(1, dir.path(), &flags);
    agreed_leader(&members).await;
    let (member, value) = (&mut members[0], "x".repeat(512 << 10));
    for _ in 0..32 {
        let revision = put(member, "k", &value).await;
        member.kv().compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    }
    eventually("a large file", async || member.status().await.filter(|it| it.db_size > QUOTA)).await;
    assert_eq!(refusal(member, vec![1]).await, None);
    member.stop().await;
    member.set("compaction-sleep-interval", "1ms");
    member.start();
    agreed_leader(&members).await;
    assert_eq!(refusal(&members[0], vec![1]).await, None);
    eventually("a small file", async || members[0].status().await.filter(|it| it.db_size < QUOTA)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_quota_holds_during_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [("quota-backend-bytes", "4000000"), ("compaction-sleep-interval", "1h")];
    let members = founders(1, dir.path(), &flags);
    agreed_leader(&members).await;
    let revision = put(&members[0], "k", "").await;
    members[0].kv().compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    let refused = eventually("a refusal", async || refusal(&members[0], vec![1; 512 << 10]).await).await;
    assert!(refused.contains("database space exceeded"), "{refused}");
}

#[tokio::test]
async fn a_replay_repeats_the_defragmentations_and_doctor_shows_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = founders(1, dir.path(), &[("quota-backend-bytes", "4000000")]);
    agreed_leader(&members).await;
    let member = &mut members[0];
    for round in 0..135 {
        let put = |n| {
            let key = if n % 3 == 0 { format!("kept/{round}/{n}") } else { format!("hot/{n}") };
            let put = pb::PutRequest { key: key.into(), value: vec![1; 400].into(), ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };
        let txn = pb::TxnRequest { success: (0..120).map(put).collect(), ..Default::default() };
        let revision = member.kv().txn(txn).await.unwrap().into_inner().header.unwrap().revision;
        if round % 9 == 8 {
            member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
            assert!(ctl(member, "defrag").0);
        }
    }
    member.stop().await;
    std::fs::remove_file(Path::new(&flag(member, "data-dir")).join("member/snap/db")).unwrap();
    member.start();
    agreed_leader(&members).await;
    assert_eq!(refusal(&members[0], vec![1]).await, None);
    let (_, findings) = ctl(&members[0], "doctor");
    assert!(findings.contains("rebuilt the database from the log"), "{findings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_donor_refuses_a_download_that_could_fill_its_disk() {
    use super::damage::{file, flip};
    let dir = tempfile::tempdir().unwrap();
    let disks = Disks::new(dir.path());
    let members = three_with(&disks.path, &[("scrub-interval", "1s")]);
    agreed_leader(&members).await;
    put(&members[0], "account", "balance=1000000").await;
    for n in 0..128 {
        put(&members[0], &format!("k{n}"), &"x".repeat(64 << 10)).await;
    }
    for donor in &members[..2] {
        eventually("the commit", async || donor.status().await.filter(|it| it.db_size > 8 << 20)).await;
        disks.leave(donor, 66_000_000);
    }
    flip(&file(&members[2], "member/snap/db"), "balance=1000000").await;
    eventually("the refusals of both donors", async || {
        (members[2].lines(&["could fill the donor's disk"]) >= 2).then_some(())
    })
    .await;
    assert_eq!(members[2].lines(&["fetching the database"]), 0);
    assert!(!members[2].said("starts again"));
    assert_eq!(refusal(&members[0], vec![1]).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_compactions_on_a_quick_disk_cause_commits_and_stop_no_client() {
    for after_leader in [0, 1] {
        let dir = tempfile::tempdir().unwrap();
        let disks = Disks::new(dir.path());
        let members =
            three_with(&disks.path, &[("compaction-sleep-interval", "1h"), ("backend-batch-interval", "1h")]);
        let (member, value) =
            (&members[(agreed_leader(&members).await + after_leader) % 3], "x".repeat(256 << 10));
        disks.leave(member, 66_000_000);
        for _ in 0..16 {
            let revision = put(member, "k", &value).await;
            member.kv().compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
            assert!(get(member, "k").await.is_some());
        }
        member.until_said("writes wait for commits").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_member_raises_and_disarms_the_alarm_for_its_disk() {
    use super::damage::{file, flip};
    let dir = tempfile::tempdir().unwrap();
    let disks = Disks::new(dir.path());
    let members = founders(2, &disks.path, &[("scrub-interval", "1s")]);
    let leader = agreed_leader(&members).await;
    let (sound, stalled) = (&members[leader], &members[1 - leader]);
    put(sound, "account", "balance=1000000").await;
    flip(&file(stalled, "member/snap/db"), "balance=1000000").await;
    stalled.until_said("found damage").await;
    let touch = pb::PutRequest { key: "account".into(), ignore_value: true, ..Default::default() };
    answered(async || sound.kv().put(touch.clone()).await).await.unwrap();
    stalled.until_said("a committed entry cannot be applied").await;

    disks.fill(stalled);
    let refused = eventually("the alarm", async || refusal(sound, Vec::new()).await).await;
    assert!(refused.contains("space exceeded"), "{refused}");
    std::fs::remove_file(disks.ballast(stalled)).unwrap();
    eventually("a write", async || refusal(sound, Vec::new()).await.is_none().then_some(())).await;
}
