//! Creates the problems for which `ctl doctor` prints a command, and runs these commands.

use std::os::unix::fs::{PermissionsExt, chown};

use serde_json::Value;
use stanchion_client::proto::LeaseGrantRequest;
use stanchion_client::{Client, Kv as _};
use stanchion_tls::Authority;
use tokio::task::JoinSet;

use super::*;
use crate::ctl_more::OF_THE_MACHINE;
use crate::system::process::Server;

/// Runs a line in a shell in which `stanchion` is the tested program.
fn shell(member: &Member, line: &str) -> (bool, String) {
    shell_with(&member.client, line)
}

/// Runs `stanchion ctl`. Returns whether it succeeds, and its output and errors.
pub(super) fn ctl(member: &Member, arguments: &str) -> (bool, String) {
    shell(member, &format!("stanchion ctl --command-timeout=60s {arguments} 2>&1"))
}

pub(super) fn shell_with(endpoints: &str, line: &str) -> (bool, String) {
    let program = Path::new(env!("CARGO_BIN_EXE_stanchion"));
    let path = format!("{}:{}", program.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("sh");
    command.args(["-c", line]).env("PATH", path).env("ETCDCTL_ENDPOINTS", endpoints);
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

/// Returns the checks that find a problem, with their remedies.
fn findings(member: &Member) -> Vec<(String, String)> {
    let line =
        format!("stanchion ctl --command-timeout=60s doctor -w json --data-dir={}", flag(member, "data-dir"));
    listed_in(&shell(member, &line).1)
}

async fn until_no_findings(member: &Member) {
    let is_sound = || findings(member).iter().all(|(check, _)| OF_THE_MACHINE.contains(&check.as_str()));
    eventually("a report without findings", async || is_sound().then_some(())).await;
}

fn listed_in(report: &str) -> Vec<(String, String)> {
    let report: Value = serde_json::from_str(report).unwrap();
    let text = |finding: &Value, name: &str| finding[name].as_str().unwrap().to_owned();
    let findings = report["findings"].as_array().unwrap().iter();
    findings.map(|finding| (text(finding, "check"), text(finding, "remedy"))).collect()
}

/// Waits until `doctor` reports `check`, runs the command that starts with `start` in its remedy, and waits until
/// `doctor` no longer reports it. `values` replace the placeholders of the command.
pub(super) async fn repaired(member: &Member, check: &str, start: &str, values: &[(&str, &str)]) {
    eventually(&format!("the repair of {check}"), async || {
        let found = findings(member);
        let mut remedies = found.iter().filter(|(found, _)| found == check);
        let line = remedies.find_map(|(_, remedy)| Some(&remedy[remedy.find(start)?..]))?;
        let line = values.iter().fold(line.to_owned(), |line, (from, to)| line.replace(from, to));
        // A cluster refuses changes of its members for some seconds after another one.
        shell(member, &line).0.then_some(())
    })
    .await;
    eventually(&format!("the end of {check}"), async || {
        findings(member).iter().all(|(found, _)| found != check).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_doctor_solve_the_problems_of_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let member = founders(1, dir.path(), &[("quota-backend-bytes", "125829120")]).remove(0);
    let client = Client::new([&member.client]).unwrap().with_timeout(SOON);
    client.call(&LeaseGrantRequest { ttl: 6000, id: 0x7f }).await.unwrap();
    repaired(&member, "idle-leases", "stanchion ctl lease revoke", &[]).await;

    let data = flag(&member, "data-dir");
    std::fs::set_permissions(&data, PermissionsExt::from_mode(0o755)).unwrap();
    repaired(&member, "permissions", "chmod", &[]).await;
    if rustix::process::geteuid().is_root() {
        chown(Path::new(&data).join("member/snap/db"), Some(1), None).unwrap();
        repaired(&member, "owner", "chown", &[]).await;
    }

    let mut writers = JoinSet::new();
    for _ in 0..100 {
        let client = client.clone();
        writers.spawn(async move {
            let (began, mut left) = (Instant::now(), 101);
            while left > 0 {
                match client.put("k", "").await {
                    Ok(_) => left -= 1,
                    // The client closes a connection if a busy member answers its ping late.
                    Err(error) => assert!(began.elapsed() < SOON, "{error}"),
                }
            }
        });
    }
    writers.join_all().await;
    repaired(&member, "no-compaction", "stanchion ctl compact", &[]).await;

    while client.put("k", vec![0; 1 << 20]).await.is_ok() {}
    // Most of the file is free after a compaction, but the alarm stays.
    let revision = member.status().await.unwrap().header.unwrap().revision;
    assert!(shell(&member, &format!("stanchion ctl compact {}", revision - 2)).0);
    repaired(&member, "fragmentation", "stanchion ctl defrag", &[]).await;
    repaired(&member, "alarm", "stanchion ctl compact", &[]).await;
    client.put("k", "").await.unwrap();
    until_no_findings(&member).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_doctor_replace_a_dead_member() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    members.pop().unwrap().kill();
    let mut new = joining(dir.path(), &members);
    let url = flag(&new, "initial-advertise-peer-urls");
    let values = [("NAME", "m3"), ("http://HOST:2380", url.as_str())];

    let remove = "stanchion ctl member remove";
    repaired(&members[0], "unreachable", remove, &[]).await;
    repaired(&members[0], "even-voters", "stanchion ctl member add", &values).await;
    repaired(&members[0], "not-started", remove, &[]).await;
    repaired(&members[0], "even-voters", "stanchion ctl member add", &values).await;
    new.start();
    repaired(&members[0], "learner", "stanchion ctl member promote", &[]).await;
    until_no_findings(&members[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_fix_for_the_quota_works_with_a_learner_and_a_dead_member() {
    const QUOTA: (&str, &str) = ("quota-backend-bytes", "4000000");
    let dir = tempfile::tempdir().unwrap();
    let mut members = three_with(dir.path(), &[QUOTA]);
    let mut learner = joining(dir.path(), &members);
    added(&members[0], &flag(&learner, "initial-advertise-peer-urls"), true).await;
    learner.set(QUOTA.0, QUOTA.1);
    learner.start();
    members[2].stop().await;
    agreed_leader(&members).await;
    let request = pb::PutRequest { key: "k".into(), value: vec![0; 200_000].into(), ..Default::default() };
    let write = async || answered(async || members[0].kv().put(request.clone()).await).await;
    while write().await.is_ok() {}
    let full = members[0].status().await.unwrap().raft_index;
    eventually("the learner", async || {
        learner.status().await.filter(|status| status.raft_applied_index >= full)
    })
    .await;

    repaired(&members[0], "alarm", "stanchion ctl compact", &[]).await;
    write().await.unwrap();
    // A learner that stays full would raise the alarm again.
    assert!(learner.status().await.unwrap().db_size < 2_000_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_reachable_member_tells_the_state_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three_with(dir.path(), &[("advertise-client-urls", "http://127.0.0.1:1")]);
    let verdict = async |member: &Member, words: &str| {
        let status =
            async || Some(shell(member, "stanchion ctl status")).filter(|(_, text)| text.starts_with(words));
        eventually(words, status).await.0
    };
    let unknown = "UNKNOWN: the cluster works, but it is not known whether a member may fail; 2 of 3";
    assert!(verdict(&members[0], unknown).await);
    let found = ctl(&members[0], "doctor").1;
    assert!(found.contains("[not-reached]") && !found.contains("member remove"), "{found}");
    members[2].kill();
    assert!(verdict(&members[0], "AT RISK").await);
    members[1].kill();
    assert!(!verdict(&members[0], "DOWN").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_quorum_is_named_with_and_without_access_control() {
    const REPLACE: &str = "member replace m1 --name=new --peer-urls=http://127.0.0.1:1";
    let dir = tempfile::tempdir().unwrap();
    let mut members = founders(2, dir.path(), &[("bcrypt-cost", "4")]);
    let is_named = |member: &Member, arguments: &str| {
        let (is_done, text) = shell(member, &format!("stanchion ctl {arguments} 2>&1"));
        assert!(!is_done && text.contains("see \"No quorum\""), "{arguments}: {text}");
    };
    put(&members[0], "k", "").await;
    members[1].kill();
    is_named(&members[0], REPLACE);

    members[1].start();
    put(&members[0], "k", "").await;
    assert!(ctl(&members[0], "user add root:secret").0 && ctl(&members[0], "auth enable").0);
    let (is_done, text) = ctl(&members[0], "--user=root:wrong --dial-timeout=60s status");
    assert!(!is_done && text.contains("authentication failed"), "{text}");
    members[1].kill();
    for command in ["status", "doctor", REPLACE] {
        is_named(&members[0], &format!("--user=root:secret --command-timeout=2s {command}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_leaders_after_a_forced_start_are_reported_on_both_sides() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    for member in &members {
        put(member, "k", "v").await;
    }
    members[0].stop().await;
    // The others would stop if they reached it.
    members[0].set("listen-peer-urls", &format!("http://127.0.0.1:{}", ports(1)[0]));
    members[0].set("force-new-cluster", "true");
    members[0].start();
    // The second side is reached by its advertised URL, or as an endpoint.
    for endpoints in [members[1].client.clone(), format!("{},{}", members[0].client, members[1].client)] {
        for (command, words) in [("status", "SPLIT: "), ("doctor", "[second-cluster]")] {
            let run = || shell_with(&endpoints, &format!("stanchion ctl {command}"));
            let (is_good, text) =
                eventually(words, async || Some(run()).filter(|it| it.1.contains(words))).await;
            assert!(!is_good, "{text}");
        }
    }
}

#[test]
fn a_fix_needs_no_further_flags_with_tls_and_access_control() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(&dir.path().join("the certificates")).unwrap();
    let pair = authority.issue("member", &["127.0.0.1".to_owned()]).unwrap();
    let [ca, cert, key] =
        [authority.certificate(), pair.cert_file, pair.key_file].map(|path| path.display().to_string());
    let flags = [
        "--listen-client-urls=https://127.0.0.1:0".to_owned(),
        "--bcrypt-cost=4".to_owned(),
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={ca}"),
    ];
    let server = Server::start(dir.path(), &flags.each_ref().map(String::as_str));
    let address = &server.address;
    // The variable names no server, so each command needs its own endpoint.
    let run = |line: &str| shell_with("127.0.0.1:1", line);
    let plain = run(&format!("stanchion ctl --endpoints=http://{address} doctor")).1;
    assert!(plain.contains("write https://") && !plain.contains("systemctl"), "{plain}");

    let ctl =
        format!("stanchion ctl --endpoints=https://{address} --cacert='{ca}' --cert='{cert}' --key='{key}'");
    assert!(run(&format!("{ctl} lease grant 6000 && {ctl} user add root:secret && {ctl} auth enable")).0);
    let idle = || {
        let found = listed_in(&run(&format!("{ctl} --user=root:secret doctor -w json")).1);
        found.into_iter().find(|(check, _)| check == "idle-leases").map(|(_, remedy)| remedy)
    };
    let remedy = idle().unwrap();
    assert!(!remedy.contains("secret"), "{remedy}");
    assert!(run(&format!("echo secret | {}", remedy.split_once("with: ").unwrap().1)).0, "{remedy}");
    assert_eq!(idle(), None);
}

/// The member listens on all addresses of a network namespace, which contains only the processes of this test.
#[test]
fn access_control_closes_an_open_member() {
    const SCRIPT: &str = "
        ip link set lo up
        export ETCDCTL_ENDPOINTS=http://127.0.0.1:12379
        $STANCHION --data-dir=$DIR --listen-client-urls=http://0.0.0.0:12379 \
            --advertise-client-urls=http://127.0.0.1:12379 2>$DIR.log &
        member=$!
        trap 'kill $member; wait $member' EXIT
        for attempt in $(seq 100); do $STANCHION ctl endpoint health && break; sleep 0.1; done >&2
        $STANCHION ctl doctor -w json | tr -d '\\n'; echo
        { $STANCHION ctl user add root:secret && $STANCHION ctl auth enable; } >&2
        $STANCHION ctl doctor --user=root:secret -w json | tr -d '\\n'";
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "sh", "-c", SCRIPT]).env("DIR", dir.path().join("data"));
    let output = command.env("STANCHION", env!("CARGO_BIN_EXE_stanchion")).output().unwrap();
    let reports = String::from_utf8(output.stdout.clone()).unwrap();
    let (open, closed) = reports.split_once('\n').unwrap_or_else(|| panic!("{output:?}"));
    let remedy = listed_in(open).into_iter().find(|(check, _)| check == "open-access").expect(open).1;
    assert!(remedy.contains("create the users first"), "{remedy}");
    let closed = listed_in(closed);
    assert!(closed.iter().all(|(check, _)| check != "open-access" && check != "not-checked"), "{closed:?}");
}
