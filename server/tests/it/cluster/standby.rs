//! Tests of the standby: it follows a cluster through its archive only, and replaces it.

use std::process::Output;

use stanchion_api::etcdserverpb::lease_client::LeaseClient;
use stanchion_api::etcdserverpb::watch_client::WatchClient;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use tokio_stream::StreamExt as _;

use super::*;
use crate::system::process::http;

/// Time within which a write reaches the standby.
const LAG_MAX: Duration = Duration::from_secs(10);

pub(super) fn standby(dir: &Path, archive: &str) -> Member {
    let ports = ports(2);
    let client = format!("http://127.0.0.1:{}", ports[0]);
    let args = vec![
        "standby".to_owned(),
        format!("--from={archive}"),
        format!("--data-dir={}", dir.join("standby").display()),
        format!("--listen-peer-urls=http://127.0.0.1:{}", ports[1]),
        format!("--initial-advertise-peer-urls=http://127.0.0.1:{}", ports[1]),
        format!("--initial-cluster=default=http://127.0.0.1:{}", ports[1]),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
    ];
    Member::new("standby", args, client)
}

/// Runs `stanchion ctl` with this member as the endpoint.
pub(super) async fn ctl(member: &Member, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
    command
        .args(["ctl", "--command-timeout=60s", "--dial-timeout=60s", "--endpoints", &member.client])
        .args(args);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

pub(super) fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

async fn done(member: &Member, args: &[&str]) -> String {
    let output = ctl(member, args).await;
    assert!(output.status.success(), "{args:?}: {}", text(&output));
    text(&output)
}

/// Revision and hash of the whole history.
async fn history(member: &Member, user: &str) -> (i64, String) {
    let hash = done(member, &["endpoint", "hashkv", user]).await;
    let status = done(member, &["endpoint", "status", "-w", "json", user]).await;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let revision = status[0]["Status"]["header"]["revision"].as_i64().unwrap();
    (revision, hash.split_once(", ").unwrap().1.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_follows_and_replaces_a_lost_cluster() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("archive")).unwrap();
    let archive = dir.path().join("archive").display().to_string();
    let mut members = founders(1, dir.path(), &[("backup-to", &archive)]);
    put(&members[0], "first", "1").await;
    let granted = pb::LeaseGrantRequest { id: 77, ttl: 6000 };
    answered(async || LeaseClient::new(members[0].channel()).lease_grant(granted).await).await.unwrap();

    let mut standby = standby(dir.path(), &archive);
    let audit_log = dir.path().join("audit.log");
    standby.set("audit-log", &audit_log.display().to_string());
    standby.set("audit-log-events", "writes");
    standby.start();
    standby.until_said("serving reads of the standby").await;
    let read = ["get", "--consistency=s", "--print-value-only"];
    for round in 0..3 {
        // The standby continues from its own files.
        if round == 2 {
            standby.kill();
            standby.start();
        }
        let value = format!("round{round}");
        put(&members[0], "key", &value).await;
        let began = Instant::now();
        eventually("the standby has the write", async || {
            text(&ctl(&standby, &[&read[..], &["key"]].concat()).await).contains(&value).then_some(())
        })
        .await;
        assert!(began.elapsed() < LAG_MAX, "{:?}", began.elapsed());
    }
    assert_eq!(standby.lines(&["the standby reads a base"]), 1);
    for page in ["/health", "/readyz", "/livez"] {
        assert_eq!(http(standby.client.trim_start_matches("http://"), "GET", page, "").0, 200, "{page}");
    }

    let create = pb::WatchCreateRequest { key: "key".into(), start_revision: 1, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request = tonic::Request::new(tokio_stream::iter([create]).chain(tokio_stream::pending()));
    // As etcdctl does it.
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut watch = WatchClient::new(standby.channel()).watch(request).await.unwrap().into_inner();
    put(&members[0], "key", "live").await;
    let mut values = Vec::new();
    while values.last().is_none_or(|value| value != "live") {
        let answer = tokio::time::timeout(SOON, watch.message()).await.unwrap().unwrap().unwrap();
        values.extend(answer.events.into_iter().map(|event| event.kv.unwrap().value));
    }
    assert_eq!(values, ["round0", "round1", "round2", "live"]);

    // Access control holds also here.
    for args in [
        &["user", "add", "root:secret"][..],
        &["user", "grant-role", "root", "root"],
        &["user", "add", "ann:word"],
        &["auth", "enable"],
    ] {
        done(&members[0], args).await;
    }
    let (root, ann) = ("--user=root:secret", "--user=ann:word");
    done(&members[0], &["put", "last", "x", root]).await;
    eventually("the standby has the users", async || {
        ctl(&standby, &["get", "last", "--consistency=s", root])
            .await
            .stdout
            .starts_with(b"last")
            .then_some(())
    })
    .await;
    for (args, reason) in [
        (&["get", "last", "--consistency=s"][..], "user name is empty"),
        (&["get", "last", "--consistency=s", ann], "permission denied"),
        (&["get", "last", root], "--consistency=s"),
        (&["put", "last", "y", root], "ctl promote"),
        (&["lease", "list", root], "ctl promote"),
        (&["promote"], "user name is empty"),
        (&["promote", ann], "permission denied"),
    ] {
        let refused = ctl(&standby, args).await;
        assert!(!refused.status.success() && text(&refused).contains(reason), "{args:?}: {}", text(&refused));
    }

    // The archive has all writes after a regular stop.
    let before = history(&members[0], root).await;
    members[0].stop().await;
    let promoted = done(&standby, &["promote", "-w", "json", root]).await;
    let promoted: serde_json::Value = serde_json::from_str(&promoted).unwrap();
    assert_eq!(promoted["revision"], before.0);
    assert!(promoted["warning"].is_null(), "the old cluster has said that it stops: {promoted}");
    assert_eq!(history(&standby, root).await, before);
    let lines = std::fs::read_to_string(&audit_log).unwrap();
    for parts in [
        [r#""user":"root""#, "KV/Put", "FailedPrecondition"],
        [r#""user":"ann""#, "/standby/promote", "PermissionDenied"],
        [r#""user":"root""#, "/standby/promote", r#""OK""#],
    ] {
        assert!(lines.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?}: {lines}");
    }
    assert!(done(&standby, &["lease", "timetolive", "4d", root]).await.contains("granted with TTL(6000s)"));
    assert!(done(&standby, &["user", "list", root]).await.contains("ann"));
    assert!(text(&ctl(&standby, &["put", "last", "y", ann]).await).contains("permission denied"));
    done(&standby, &["put", "last", "y", root]).await;
    assert!(text(&ctl(&standby, &["promote", root]).await).contains("this is no standby"));

    // The same command starts the new cluster again.
    standby.kill();
    standby.start();
    assert!(done(&standby, &["get", "last", root]).await.contains('y'));
    assert!(done(&standby, &["auth", "status", root]).await.contains("Status: true"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_names_an_inherited_alarm() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("archive")).unwrap();
    let archive = dir.path().join("archive").display().to_string();
    let mut members = founders(1, dir.path(), &[("backup-to", &archive), ("quota-backend-bytes", "100000")]);
    members[0].until_said("the backup has a new base").await;
    let large = ["put", "key", &"v".repeat(50_000)];
    let is_full = async || text(&ctl(&members[0], &large).await).contains("space exceeded").then_some(());
    eventually("the alarm", is_full).await;
    members[0].stop().await;
    let mut standby = standby(dir.path(), &archive);
    standby.start();
    standby.until_said("serving reads of the standby").await;
    let promoted = done(&standby, &["promote", "-w", "json"]).await;
    assert!(
        promoted.contains(r#""alarms":["NOSPACE"]"#) && promoted.contains("ctl alarm disarm"),
        "{promoted}"
    );
    done(&standby, &["alarm", "disarm"]).await;
    put(&standby, "key", "value").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_archive_needs_a_decision() {
    let dir = tempfile::tempdir().unwrap();
    let (archive, moved) = (dir.path().join("archive"), dir.path().join("moved"));
    std::fs::create_dir(&archive).unwrap();
    let place = archive.display().to_string();
    let members = founders(1, dir.path(), &[("backup-to", &place)]);
    let revision = put(&members[0], "key", "value").await;
    let mut standby = standby(dir.path(), &place);
    standby.start();
    eventually("the standby has the write", async || {
        text(&ctl(&standby, &["get", "key", "--consistency=s"]).await).contains("value").then_some(())
    })
    .await;
    std::fs::rename(&archive, &moved).unwrap();
    standby.until_said("the directory does not exist").await;
    assert!(done(&standby, &["get", "key", "--consistency=s"]).await.contains("value"));
    let refused = ctl(&standby, &["promote"]).await;
    assert!(!refused.status.success() && text(&refused).contains("--force"), "{}", text(&refused));
    assert_eq!(standby.lines(&["the standby cannot follow the archive", "the directory does not exist"]), 1);
    let bump = done(&standby, &["promote", "--force", "--bump-revision=1000"]).await;
    assert!(bump.contains(&format!("revision {revision}")), "{bump}");
    assert_eq!(put(&standby, "key", "other").await, revision + 1001);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_without_data_says_why_and_starts_with_the_first_backup() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let place = archive.display().to_string();
    let mut standby = standby(dir.path(), &place);
    standby.start();
    refuses_with(&standby, &[&place, "check that --from is", "the directory does not exist"]).await;
    standby.stop().await;
    assert!(!standby.said("serving reads of the standby"));

    std::fs::create_dir(&archive).unwrap();
    standby.start();
    refuses_with(&standby, &[&place, "wait for the cluster's first backup", "no complete base"]).await;

    let members = founders(1, dir.path(), &[("backup-to", &place)]);
    put(&members[0], "key", "value").await;
    eventually("the standby has the write", async || {
        text(&ctl(&standby, &["get", "key", "--consistency=s"]).await).contains("key\nvalue").then_some(())
    })
    .await;
}

/// Checks that the log, the probes and the commands have all these texts.
async fn refuses_with(standby: &Member, texts: &[&str]) {
    let has_all = |found: &str| texts.iter().all(|text| found.contains(text));
    let page = |path| {
        let (status, _, body) = http(standby.client.trim_start_matches("http://"), "GET", path, "");
        (status, String::from_utf8(body).unwrap())
    };
    eventually("the log line", async || (standby.lines(texts) > 0).then_some(())).await;
    for path in ["/health", "/readyz"] {
        eventually(path, async || Some(page(path)).filter(|(status, body)| *status == 503 && has_all(body)))
            .await;
    }
    assert_eq!(page("/livez").0, 200);
    eventually("a lag", async || {
        (!page("/metrics").1.contains("\nstanchion_standby_lag_seconds 0\n")).then_some(())
    })
    .await;
    for args in
        [&["get", "key", "--consistency=s"][..], &["watch", "key"], &["status"], &["doctor"], &["promote"]]
    {
        let refused = ctl(standby, args).await;
        let said = text(&refused);
        assert!(
            !refused.status.success() && has_all(&said) && !said.contains("systemctl"),
            "{args:?}: {said}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_places_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().display().to_string();
    let mut same = standby(dir.path(), &archive);
    same.set("backup-to", &format!("{archive}/"));
    same.start();
    assert!(!same.ended().await.success());
    assert!(same.said("each cluster needs an archive of its own"));
    // The data directory of a member.
    let mut members = founders(1, dir.path(), &[]);
    put(&members[0], "key", "value").await;
    members[0].stop().await;
    let mut other = standby(dir.path(), &archive);
    let data_dir = flag(&members[0], "data-dir");
    other.set("data-dir", &data_dir);
    other.start();
    assert!(!other.ended().await.success());
    assert!(other.said("belongs to a member"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_doctor_name_the_damage_of_a_standby() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive").display().to_string();
    std::fs::create_dir(&archive).unwrap();
    let mut members = founders(1, dir.path(), &[("backup-to", &archive)]);
    let mut standby = standby(dir.path(), &archive);
    standby.start();
    standby.until_said("serving reads of the standby").await;
    members[0].stop().await;
    std::fs::rename(&archive, dir.path().join("unmounted")).unwrap();
    std::fs::remove_file(dir.path().join("standby/member/snap/db")).unwrap();
    for command in ["status", "doctor"] {
        eventually(command, async || {
            let output = ctl(&standby, &[command]).await;
            (!output.status.success() && text(&output).contains("has a damaged database")).then_some(())
        })
        .await;
    }
}
