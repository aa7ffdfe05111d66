//! Tests of `ctl member replace` with equal names, equal addresses, and mistakes.

use super::repairs::{ctl, shell_with};
use super::*;

/// Replaces `old` through `asked`, and starts the new member with the printed command.
async fn replace(asked: &Member, dir: &Path, old: &str, name: &str, url: &str) -> Member {
    let was_learner = listed(asked).await.iter().any(|member| member.name == old && member.is_learner);
    let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
    command.args(["ctl", "--endpoints", &asked.client, "--command-timeout=60s", "member", "replace", old]);
    command.args(["--name", name, "--peer-urls", url]);
    let mut command = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(command.stdout.take().unwrap()).lines().map_while(Result::ok);
    let printed: Vec<String> = lines.by_ref().take_while(|line| !line.starts_with("This command")).collect();
    let flags = printed.iter().flat_map(|line| line.split(' ')).filter(|word| word.starts_with("--"));
    let mut new = Member::new(name, flags.map(str::to_owned).collect(), String::new());
    new.client = flag(&new, "advertise-client-urls");
    new.set("data-dir", &dir.join("new").display().to_string());
    new.set("election-timeout", ELECTION);
    new.start();
    // The command would wait forever for a member that does not start.
    new.until_said("serving client traffic").await;
    let role = if was_learner { ", which is a learner too" } else { "" };
    assert_eq!(lines.last(), Some(format!("{old} was replaced by {name}{role}")));
    assert!(command.wait().unwrap().success());
    new
}

/// Returns the names and peer URLs of the voters.
async fn voters(asked: &Member) -> Vec<(String, String)> {
    let voters = listed(asked).await.into_iter().filter(|member| !member.is_learner);
    let mut voters: Vec<_> = voters.map(|member| (member.name, member.peer_ur_ls.concat())).collect();
    voters.sort();
    voters
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_disk_is_replaced_on_the_same_machine_of_a_cluster_with_a_learner() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let mut learner = joining(dir.path(), &members);
    added(&members[0], &flag(&learner, "initial-advertise-peer-urls"), true).await;
    learner.start();
    put(&members[0], "k", "v").await;
    let before = eventually("all names", async || {
        let is_complete = listed(&members[0]).await.iter().all(|member| !member.name.is_empty());
        is_complete.then_some(voters(&members[0]).await)
    })
    .await;
    let url = |at: usize| before[at].1.as_str();
    for (name, url, words) in [
        ("new", url(1), "the member m1 has one of these peer URLs"),
        ("m1", url(1), "m1 is already a voting member"),
        ("m2", url(2), "m2 runs at these peer URLs"),
        ("new", members[2].client.as_str(), "m2 has this address as its client URL"),
        (
            "new",
            "http://127.0.0.1:1",
            &format!("{} is a learner", flag(&learner, "initial-advertise-peer-urls")),
        ),
    ] {
        let (is_done, text) = ctl(&members[0], &format!("member replace m2 --name={name} --peer-urls={url}"));
        assert!(!is_done && text.contains(words), "{text}");
    }
    assert_eq!(voters(&members[0]).await, before);

    members[2].kill();
    agreed_leader(&members).await;
    let new = replace(&members[0], dir.path(), "m2", "m2", url(2)).await;
    assert_eq!(new.client, members[2].client);
    assert_eq!(voters(&members[0]).await, before);
    assert_eq!(get(&new, "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_successor_of_a_learner_never_votes() {
    let dir = tempfile::tempdir().unwrap();
    let voter = alone(dir.path());
    put(&voter, "k", "v").await;
    let mut learner = joining(dir.path(), std::slice::from_ref(&voter));
    let url = flag(&learner, "initial-advertise-peer-urls");
    added(&voter, &url, true).await;
    learner.start();
    learner.until_said("serving client traffic").await;
    learner.kill();
    eventually("the end of its connection", async || {
        ctl(&voter, "doctor --skip-data").1.contains("[unreachable]").then_some(())
    })
    .await;
    let before = voters(&voter).await;

    let mut new = replace(&voter, dir.path(), "m3", "m3", &url).await;
    assert_eq!(voters(&voter).await, before);
    let (is_done, text) = ctl(&voter, &format!("member replace m3 --name=m3 --peer-urls={url}"));
    assert!(is_done && text.contains("m3 stays a learner"), "{text}");
    new.kill();
    put(&voter, "k", "w").await;
    assert_eq!(voters(&voter).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_replacement_names_a_remaining_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let member = alone(dir.path());
    put(&member, "k", "v").await;
    let finish = format!("member replace gone --name=m0 --peer-urls={}", flag(&member, "listen-peer-urls"));
    let (is_done, text) = ctl(&member, &finish);
    assert!(is_done && !text.contains("alarm"), "{text}");
    let action = pb::alarm_request::AlarmAction::Activate as i32;
    let alarm = pb::AlarmRequest { action, member_id: 7, alarm: pb::AlarmType::Corrupt as i32 };
    answered(async || MaintenanceClient::new(member.channel()).alarm(alarm).await).await.unwrap();
    let (is_done, text) = ctl(&member, &finish);
    assert!(is_done && text.contains("An alarm is still active"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_endpoint_is_replaced_under_its_own_name() {
    let dir = tempfile::tempdir().unwrap();
    // The new member takes the port after the client port of the old one.
    let ports = ports(20);
    let port = ports.windows(2).find(|pair| pair[0] + 1 == pair[1]).expect("two adjacent ports")[0];
    let mut old = alone(dir.path());
    old.kill();
    old.client = format!("http://127.0.0.1:{port}");
    for name in ["listen-client-urls", "advertise-client-urls"] {
        old.set(name, &old.client.clone());
    }
    old.start();
    put(&old, "k", "v").await;
    let url = format!("http://127.0.0.1:{}", ports[19]);
    let new = replace(&old, dir.path(), "m0", "m0", &url).await;
    old.ended().await;
    assert_eq!(voters(&new).await, [("m0".to_owned(), url)]);
    assert_eq!(get(&new, "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_user_of_a_certificate_replaces_a_member_through_a_follower() {
    let dir = tempfile::tempdir().unwrap();
    let authority = stanchion_tls::Authority::new(&dir.path().join("certificates")).unwrap();
    let root = authority.issue("root", &["127.0.0.1".to_owned()]).unwrap();
    let [cert, key, ca] =
        [root.cert_file, root.key_file, authority.certificate()].map(|it| it.display().to_string());
    let mut members = three(dir.path());
    let mut new = joining(dir.path(), &members);
    // The plain URL stays for the test's own calls.
    for (member, port) in members.iter_mut().zip(ports(3)) {
        member.kill();
        let url = format!("https://127.0.0.1:{port}");
        member.set("listen-client-urls", &format!("{},{url}", member.client));
        for (name, value) in [
            ("advertise-client-urls", &url),
            ("cert-file", &cert),
            ("key-file", &key),
            ("trusted-ca-file", &ca),
        ] {
            member.set(name, value);
        }
        member.set("client-cert-auth", "true");
        member.start();
    }
    put(&members[0], "k", "v").await;
    let url = flag(&new, "initial-advertise-peer-urls");
    added(&members[0], &url, true).await;
    new.start();
    new.until_said("serving client traffic").await;
    let first = agreed_leader(&members).await;
    members.rotate_left(first);
    for command in ["user add root --no-password", "user grant-role root root", "auth enable"] {
        assert!(ctl(&members[0], command).0, "{command}");
    }
    members[2].kill();

    let line = format!(
        "timeout {} stanchion ctl --command-timeout=60s --cert={cert} --key={key} --cacert={ca} member replace {} --name=m3 --peer-urls={url} 2>&1",
        SOON.as_secs(),
        members[2].name
    );
    let (is_done, text) = shell_with(&flag(&members[1], "advertise-client-urls"), &line);
    assert!(is_done && text.contains("was replaced by m3"), "{text}");
}
