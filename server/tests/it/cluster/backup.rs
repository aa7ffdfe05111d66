//! Tests of the continuous backup: loss of all members under load, and states of the past.

use std::collections::BTreeMap;
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use super::*;
use crate::system::process::http;

/// Runs `stanchion util` and returns its output.
pub(super) fn util(dir: &Path, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_stanchion")).current_dir(dir).arg("util").args(args).output().unwrap()
}

/// Runs `stanchion util`, which must succeed, and returns standard output.
pub(super) fn done(dir: &Path, args: &[&str]) -> String {
    let Output { status, stdout, stderr } = util(dir, args);
    assert!(status.success(), "{args:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

/// The value of a metric with its labels, if the member answers.
pub(super) fn metric(member: &Member, name: &str) -> Option<f64> {
    let address = member.client.trim_start_matches("http://");
    std::net::TcpStream::connect(address).ok()?;
    let page = String::from_utf8(http(address, "GET", "/metrics", "").2).unwrap();
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// The time of the newest state that a member reports as restorable.
pub(super) fn archived_until(member: &Member) -> Option<SystemTime> {
    Some(UNIX_EPOCH + Duration::from_secs_f64(metric(member, "stanchion_backup_archived_timestamp_seconds")?))
}

/// Starts a member on a restored directory and reads all keys.
pub(super) async fn keys_of(dir: &Path, data_dir: &str) -> BTreeMap<String, String> {
    let ports = ports(2);
    let client = format!("http://127.0.0.1:{}", ports[0]);
    let args = vec![
        format!("--data-dir={}", dir.join(data_dir).display()),
        format!("--listen-peer-urls=http://127.0.0.1:{}", ports[1]),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
    ];
    let mut member = Member::new("restored", args, client);
    member.start();
    let all = pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
    let found = answered(async || member.kv().max_decoding_message_size(64 << 20).range(all.clone()).await)
        .await
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    found.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_all_members_loses_no_write_before_the_reported_time() {
    const WRITERS: usize = 4;
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("archive")).unwrap();
    let archive = dir.path().join("archive").display().to_string();
    let mut members = three_with(dir.path(), &[("backup-to", &archive)]);
    let leader = agreed_leader(&members).await;

    // Each writer counts up in its key. The log has the time of each response.
    let acknowledged: Arc<Mutex<Vec<(SystemTime, usize, u64)>>> = Arc::default();
    let is_over = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let (acknowledged, is_over) = (acknowledged.clone(), is_over.clone());
            let mut clients: Vec<_> = members.iter().map(Member::kv).collect();
            tokio::spawn(async move {
                let mut number = 0;
                while !is_over.load(Ordering::Relaxed) {
                    let (key, value) = (format!("writer{writer}"), number.to_string());
                    let request =
                        pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
                    let client = &mut clients[(writer + number as usize) % 3];
                    if let Ok(Ok(_)) = tokio::time::timeout(ANSWER, client.put(request)).await {
                        acknowledged.lock().unwrap().push((SystemTime::now(), writer, number));
                    }
                    number += 1;
                }
            })
        })
        .collect();
    members[leader].until_said("the backup has a new base").await;
    let has_more_than = async |count: usize| {
        eventually("further writes", async || (acknowledged.lock().unwrap().len() > count).then_some(()))
            .await;
    };
    has_more_than(50).await;
    members[leader].kill();
    members[leader].start();
    let next = agreed_leader(&members).await;
    members[next].until_said("the backup continues").await;
    let count = acknowledged.lock().unwrap().len();
    has_more_than(count + 50).await;
    // The metric has whole seconds.
    let written = SystemTime::now();
    let reported = eventually("the archive has these writes", async || {
        members.iter().filter_map(archived_until).max().filter(|until| *until > written)
    })
    .await;
    members.iter_mut().for_each(Member::kill);
    is_over.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }

    let listed = done(dir.path(), &["backup", "list", "--from", &archive, "-w", "json"]);
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed.as_array().unwrap().len(), 1, "no gap and no second base: {listed}");
    assert!(done(dir.path(), &["backup", "verify", "--from", &archive]).contains("are valid"));
    done(dir.path(), &["restore", "--from", &archive, "--data-dir", "restored"]);
    let keys = keys_of(dir.path(), "restored").await;
    let acknowledged = acknowledged.lock().unwrap();
    assert!(acknowledged.len() > 100, "{} writes", acknowledged.len());
    for (time, writer, number) in acknowledged.iter() {
        let restored: u64 = keys[&format!("writer{writer}")].parse().unwrap();
        assert!(restored >= *number || *time >= reported, "writer {writer} lost {number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_past_revision_can_be_restored() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("archive")).unwrap();
    std::fs::write(dir.path().join("keys"), "0a".repeat(32)).unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (archive, keys) = (path("archive"), path("keys"));
    let flags = [("backup-to", archive.as_str()), ("backup-key-file", &keys)];
    let mut members = founders(1, dir.path(), &flags);
    members[0].until_said("the backup has a new base").await;
    let mut revisions = Vec::new();
    for value in ["first", "second", "third"] {
        revisions.push(put(&members[0], "key", value).await);
    }
    // The last entries are written when the member stops.
    members[0].stop().await;
    let from = ["--from", archive.as_str(), "--key-file", &keys];
    for (revision, value) in revisions.iter().zip(["first", "second", "third"]) {
        let (at, data_dir) = (revision.to_string(), format!("at{revision}"));
        done(dir.path(), &[&["restore", "--at", &at, "--data-dir", &data_dir], &from[..]].concat());
        assert_eq!(keys_of(dir.path(), &data_dir).await["key"], value);
    }
    let refused = util(dir.path(), &["restore", "--from", &archive, "--data-dir", "x"]);
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && errors.contains("no key file is given"), "{errors}");
    let refused = util(dir.path(), &[&["restore", "--at", "1000", "--data-dir", "x"], &from[..]].concat());
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(errors.contains("the archive ends at revision") && !dir.path().join("x").exists(), "{errors}");
    // The archive continues after a restart.
    members[0].start();
    members[0].until_said("the backup continues").await;
}

/// Restores the newest state and reads its keys. The archive must have no gap.
async fn newest_keys(dir: &Path, archive: &str) -> BTreeMap<String, String> {
    let listed = done(dir, &["backup", "list", "--from", archive, "-w", "json"]);
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed.as_array().unwrap().len(), 1, "no gap and no second base: {listed}");
    done(dir, &["restore", "--from", archive, "--data-dir", "restored"]);
    keys_of(dir, "restored").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_during_an_outage_come_from_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let to = archive.display().to_string();
    let mut members = founders(1, dir.path(), &[("backup-to", &to)]);
    members[0].until_said("the backup has a new base").await;
    std::fs::rename(&archive, dir.path().join("unmounted")).unwrap();
    // The member has truncated its log in memory several times after these writes.
    let large = "x".repeat(1 << 20);
    for n in 0..40 {
        put(&members[0], &format!("key{n}"), &large).await;
    }
    members[0].stop().await;
    members[0].start();
    let last = put(&members[0], "last", "value").await;
    std::fs::rename(dir.path().join("unmounted"), &archive).unwrap();
    members[0].until_said("the backup continues").await;
    eventually("the archive has all writes", async || {
        let listed = done(dir.path(), &["backup", "list", "--from", &to, "-w", "json"]);
        let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
        (listed[0]["last_revision"] == last).then_some(())
    })
    .await;
    members[0].stop().await;
    let keys = newest_keys(dir.path(), &to).await;
    assert_eq!((keys.len(), keys["last"].as_str(), keys["key39"].len()), (41, "value", large.len()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_hangs_delays_neither_writes_nor_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let to = archive.display().to_string();
    let mut members = founders(1, dir.path(), &[("backup-to", &to)]);
    members[0].until_said("the backup has a new base").await;
    put(&members[0], "key", "first").await;
    members[0].stop().await;
    // Opening a pipe blocks until another process writes to it.
    let folder = std::fs::read_dir(archive.join("segments")).unwrap().next().unwrap().unwrap().path();
    let segment = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
    let moved = dir.path().join("segment");
    std::fs::rename(&segment, &moved).unwrap();
    assert!(Command::new("mkfifo").arg(&segment).status().unwrap().success());
    members[0].start();
    members[0].until_said("the target of the backup does not answer").await;
    put(&members[0], "key", "second").await;
    members[0].stop().await;
    assert_eq!(members[0].lines(&["the target of the backup does not answer"]), 1);
    assert!(members[0].said("the backup lacks the last writes"));

    std::fs::rename(&moved, &segment).unwrap();
    members[0].start();
    members[0].until_said("the backup continues").await;
    members[0].stop().await;
    assert_eq!(newest_keys(dir.path(), &to).await["key"], "second");
}
