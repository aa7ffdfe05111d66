//! Tests of membership changes that need the leader, and of members that change their address.

use stanchion_api::etcdserverpb::cluster_client::ClusterClient;
use stanchion_api::etcdserverpb::downgrade_request::DowngradeAction;
use stanchion_peer::Asker;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_member_promotes_a_learner() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    let mut learner = joining(dir.path(), &members);
    let url = flag(&learner, "initial-advertise-peer-urls");
    let asked = (leader + 1) % 3;
    let id = added(&members[asked], &url, true).await;
    let refusal = async |id| {
        let request = pb::MemberPromoteRequest { id };
        let ask = async || ClusterClient::new(members[asked].channel()).member_promote(request).await;
        answered(ask).await.unwrap_err().message().to_owned()
    };

    // A follower returns the leader's errors unchanged.
    assert_eq!(
        refusal(id).await,
        "etcdserver: can only promote a learner member which is in sync with leader"
    );
    assert_eq!(refusal(7).await, "etcdserver: member not found");
    let voter = id_of(&members[0]).await;
    assert_eq!(refusal(voter).await, "etcdserver: can only promote a learner member");

    learner.start();
    promoted(&members[asked], id).await;
    let list = listed(&members[asked]).await;
    assert_eq!(list.len(), 4);
    assert!(list.iter().all(|member| !member.is_learner));
    members.push(learner);
    agreed_leader(&members).await;
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_keeps_the_data_of_the_last_member() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    put(&members[leader], "k", "kept").await;
    // Like etcd, the survivor drops entries that its log does not mark as committed. The log marks the first
    // write as committed when the second one is written.
    put(&members[leader], "later", "").await;
    for member in &mut members {
        member.kill();
    }
    let survivor = &mut members[leader];
    let flags = survivor.args.len();
    survivor.args.push("--force-new-cluster".to_owned());
    survivor.start();
    agreed_leader(std::slice::from_ref(survivor)).await;
    assert_eq!(get(survivor, "k").await, Some("kept".to_owned()));
    put(survivor, "k", "alone").await;
    survivor.stop().await;

    // Without the flag, the membership stays the same, and new members can join.
    survivor.args.truncate(flags);
    survivor.start();
    agreed_leader(std::slice::from_ref(survivor)).await;
    assert_eq!(get(survivor, "k").await, Some("alone".to_owned()));
    let list = listed(survivor).await;
    assert_eq!(list.iter().map(|member| &member.name).collect::<Vec<_>>(), [&survivor.name]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_makes_a_learner_the_only_voter() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = [alone(dir.path())];
    put(&members[0], "k", "kept").await;
    let mut learner = joining(dir.path(), &members);
    added(&members[0], &flag(&learner, "initial-advertise-peer-urls"), true).await;
    // A new directory has nothing to force, so the member joins.
    learner.set("force-new-cluster", "true");
    learner.start();
    learner.until_said("ready to serve client requests").await;
    assert!(learner.said("--force-new-cluster has no effect on a new data directory"));
    assert!(learner.status().await.unwrap().is_learner);
    members[0].kill();
    learner.stop().await;

    for flag in ["true", "false"] {
        learner.set("force-new-cluster", flag);
        learner.start();
        agreed_leader(std::slice::from_ref(&learner)).await;
        assert_eq!(get(&learner, "k").await, Some("kept".to_owned()));
        put(&learner, "flag", flag).await;
        assert_eq!(
            listed(&learner).await.iter().map(|member| member.is_learner).collect::<Vec<_>>(),
            [false]
        );
        learner.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_comes_back_at_another_peer_url() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    let moving = (leader + 1) % 3;
    let id = id_of(&members[moving]).await;
    put(&members[leader], "k", "before").await;

    let url = format!("http://127.0.0.1:{}", ports(1)[0]);
    let request = pb::MemberUpdateRequest { id, peer_ur_ls: vec![url.clone()] };
    let update = async || ClusterClient::new(members[leader].channel()).member_update(request.clone()).await;
    answered(update).await.unwrap();
    members[moving].stop().await;
    put(&members[leader], "k", "meanwhile").await;
    members[moving].set("listen-peer-urls", &url);
    members[moving].set("initial-advertise-peer-urls", &url);
    // `--initial-cluster` still has the old URL. A member with a log ignores the list.
    members[moving].start();
    agreed_leader(&members).await;
    assert_eq!(get(&members[moving], "k").await.as_deref(), Some("meanwhile"));
    let list = listed(&members[leader]).await;
    let moved = list.iter().find(|member| member.id == id).unwrap();
    assert_eq!(moved.peer_ur_ls, [url]);

    // The moved member is a full voter: without the third member, every write needs it.
    let third = (leader + 2) % 3;
    members[third].kill();
    put(&members[moving], "k", "after").await;
    assert_eq!(get(&members[leader], "k").await.as_deref(), Some("after"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_reports_a_downgrade() {
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path());
    agreed_leader(&members).await;
    let asker = Asker::new(SOON);
    for (action, expected, done) in [
        (DowngradeAction::Enable, true, "has a downgrade job in progress"),
        (DowngradeAction::Cancel, false, "no inflight downgrade"),
    ] {
        // The request fails until the cluster version is set.
        eventually("the answer to a downgrade", async || {
            let request = pb::DowngradeRequest { action: action as i32, version: "3.6.0".to_owned() };
            match MaintenanceClient::new(members[0].channel()).downgrade(request).await {
                Ok(_) => Some(()),
                // An earlier attempt without a response may have succeeded.
                Err(refused) => refused.message().contains(done).then_some(()),
            }
        })
        .await;
        for member in &members {
            // The response is linearizable, so every member knows the result of the first request.
            let url = flag(member, "listen-peer-urls");
            assert_eq!(asker.downgrade_enabled(&url).await.unwrap(), expected, "{}", member.name);
        }
    }
}

/// Reasons to replace a member.
#[derive(PartialEq)]
enum Problem {
    None,
    Dead,
    WrongData,
}

/// Replaces one of three members with `ctl member replace`, which is interrupted once.
async fn replaced(problem: Problem) {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    agreed_leader(&members).await;
    put(&members[0], "k", "v").await;
    let mut new = joining(dir.path(), &members);
    if problem == Problem::Dead {
        members[1].kill();
    }
    if problem == Problem::WrongData {
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: id_of(&members[1]).await,
            alarm: pb::AlarmType::Corrupt as i32,
        };
        answered(async || MaintenanceClient::new(members[0].channel()).alarm(alarm).await).await.unwrap();
    }
    let peer = flag(&new, "initial-advertise-peer-urls");
    let replace = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
        command.args(["ctl", "--endpoints", &members[0].client, "--command-timeout=60s"]);
        command.args(["member", "replace", "m1", "--name=m3", &format!("--peer-urls={peer}")]);
        command.stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut interrupted = replace();
    let mut lines = BufReader::new(interrupted.stdout.take().unwrap()).lines().map_while(Result::ok);
    let initial =
        lines.find(|line| line.contains("--initial-cluster=")).expect("the command says how to start");
    let has_old = listed(&members[0]).await.iter().any(|member| member.name == "m1");
    assert_eq!(has_old, problem == Problem::None, "only a member with correct data may help the new one");
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    let initial = initial.trim().trim_end_matches(" \\").trim_start_matches("--initial-cluster=");
    new.set("initial-cluster", initial);
    new.start();
    let output = replace().wait_with_output().unwrap();
    assert!(output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).ends_with("m1 was replaced by m3\n"));
    let listed = listed(&members[0]).await;
    let mut names: Vec<_> = listed.iter().map(|member| (member.name.as_str(), member.is_learner)).collect();
    names.sort_unstable();
    assert_eq!(names, [("m0", false), ("m2", false), ("m3", false)]);
    assert_eq!(get(&new, "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_replaces_a_running_member() {
    replaced(Problem::None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_replaces_a_dead_member() {
    replaced(Problem::Dead).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_removes_a_member_with_wrong_data_first() {
    replaced(Problem::WrongData).await;
}
