//! Tests of `--auto-join` and `--leader-priority`. The simulator has the faults, and the judge `mixed` the members of etcd.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::basics::relay;
use super::repairs::ctl;
use super::*;

/// Creates members that follow the list in one file, without starting them. The list names the first `listed`.
fn machines(count: usize, listed: usize, dir: &Path, scheme: &str) -> Vec<Member> {
    let ports = ports(2 * count);
    let member = |n: usize| {
        let (name, peer) = (format!("m{n}"), format!("{scheme}://127.0.0.1:{}", ports[n]));
        let client = format!("http://127.0.0.1:{}", ports[count + n]);
        let mut member = Member::new(&name, vec!["--auto-join".to_owned()], client.clone());
        for (flag, value) in [
            ("name", name.as_str()),
            ("data-dir", dir.join(&name).to_str().unwrap()),
            ("listen-peer-urls", &peer),
            ("initial-advertise-peer-urls", &peer),
            ("peer-auto-tls", if scheme == "https" { "true" } else { "false" }),
            ("listen-client-urls", &client),
            ("advertise-client-urls", &client),
            ("initial-cluster-file", dir.join("members").to_str().unwrap()),
            ("audit-log", "stderr"),
            ("election-timeout", ELECTION),
        ] {
            member.set(flag, value);
        }
        member
    };
    let members: Vec<Member> = (0..count).map(member).collect();
    write_list(&dir.join("members"), &members[..listed]);
    members
}

fn write_list(path: &Path, members: &[Member]) {
    let line = |member: &Member| format!("{}={}", member.name, flag(member, "initial-advertise-peer-urls"));
    fs::write(path.with_extension("new"), members.iter().map(line).collect::<Vec<_>>().join("\n")).unwrap();
    fs::rename(path.with_extension("new"), path).unwrap();
}

/// Returns the HTTP status of a page on the client port.
fn probe(member: &Member, path: &str) -> Option<u16> {
    let mut stream = TcpStream::connect(member.client.strip_prefix("http://")?).ok()?;
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n").as_bytes())
        .ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.split(' ').nth(1)?.parse().ok()
}

/// Waits until exactly these members vote and are ready, and returns their ids.
async fn whole(members: &[Member]) -> Vec<u64> {
    let mut ids = Vec::new();
    for member in members {
        eventually("readiness", async || (probe(member, "/readyz")? == 200).then_some(())).await;
        ids.push(id_of(member).await);
    }
    eventually("the listed voters", async || {
        let all = listed(&members[0]).await;
        (all.len() == ids.len() && all.iter().all(|it| ids.contains(&it.id) && !it.is_learner)).then_some(())
    })
    .await;
    ids
}

async fn status_says(member: &Member, words: &str) {
    eventually(words, async || ctl(member, "status").1.contains(words).then_some(())).await;
}

async fn doctor_says(member: &Member, words: &str) {
    eventually(words, async || ctl(member, "doctor").1.contains(words).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_founded_by_all_and_replaces_a_lost_disk_and_a_lost_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = machines(3, 3, dir.path(), "https");
    members[..2].iter_mut().for_each(Member::start);
    members[0].until_said("a new cluster needs all initial members").await;
    assert_eq!((probe(&members[0], "/livez"), probe(&members[0], "/readyz")), (Some(200), Some(503)));
    assert!(members[0].status().await.is_none());
    status_says(&members[0], "waits   for m2: it does not answer").await;
    members[1].stop().await;
    members[1..].iter_mut().for_each(Member::start);
    let mut ids = whole(&members).await;
    put(&members[0], "k", "v").await;

    for (n, lost) in [(0, "m0"), (1, "m1/member/wal")] {
        members[n].kill();
        fs::remove_dir_all(dir.path().join(lost)).unwrap();
        members[n].start();
        let former = std::mem::replace(&mut ids, whole(&members).await);
        assert!((0..3).all(|other| (ids[other] != former[other]) == (other == n)), "{former:x?} {ids:x?}");
        assert_eq!(get(&members[n], "k").await.as_deref(), Some("v"));
        for (call, id) in [("MemberRemove", former[n]), ("MemberAdd", ids[n]), ("MemberPromote", ids[n])] {
            let line = format!(r#"Cluster/{call}","member":"{id:x}","name":"m{n}""#);
            eventually(call, async || members.iter().any(|member| member.said(&line)).then_some(())).await;
        }
    }
    assert!(dir.path().join("m1/member.former/snap/db").exists());
    assert!(!dir.path().join("m1/join-ticket").exists());
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_starts_without_a_majority_shows_its_condition() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = machines(2, 2, dir.path(), "http");
    members.iter_mut().for_each(Member::start);
    whole(&members).await;
    for member in &mut members {
        member.kill();
    }
    members[0].start();
    doctor_says(&members[0], "the member runs, and waits for a leader").await;
    assert_eq!((probe(&members[0], "/livez"), probe(&members[0], "/readyz")), (Some(200), Some(503)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_follows_its_list_and_meets_the_directories_of_removed_members() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, list) = (machines(5, 3, dir.path(), "http"), dir.path().join("members"));
    members[..3].iter_mut().for_each(Member::start);
    let first = whole(&members[..3]).await;
    put(&members[0], "k", "v").await;
    write_list(&list, &members);
    status_says(&members[0], "waits   for m4: it is no member yet").await;
    members[3..].iter_mut().for_each(Member::start);
    let before = whole(&members).await;

    // A stop removes no member. The list then removes a member that is down, and one that runs.
    members[4].stop().await;
    assert_eq!(listed(&members[0]).await.len(), 5);
    write_list(&list, &members[..3]);
    assert_eq!(whole(&members[..3]).await, first);
    assert!(members[3].ended().await.success());

    write_list(&list, &members);
    members[3..].iter_mut().for_each(Member::start);
    let after = whole(&members).await;
    assert!(
        after[..3] == first && after[3..].iter().all(|id| !before.contains(id)),
        "{before:x?} {after:x?}"
    );
    assert_eq!(get(&members[4], "k").await.as_deref(), Some("v"));
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_namesakes_and_a_wrong_list_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = machines(6, 3, dir.path(), "http");
    members[..3].iter_mut().for_each(Member::start);
    let ids = whole(&members[..3]).await;
    let own_list = |members: &mut [Member], n: usize, text: String| {
        let path = dir.path().join(format!("list-{n}"));
        fs::write(&path, text).unwrap();
        members[n].set("initial-cluster-file", path.to_str().unwrap());
        members[n].start();
    };
    let url = |members: &[Member], n: usize| flag(&members[n], "initial-advertise-peer-urls");
    let [first, second, third, stranger, namesake] = [0, 1, 2, 3, 4].map(|n| url(&members, n));
    own_list(&mut members, 3, format!("m0={first},m1={second},m2={third},m3={stranger}"));
    members[4].set("name", "m2");
    own_list(&mut members, 4, format!("m0={first},m1={second},m2={namesake}"));
    members[5].set("name", "m2");
    members[5].set("initial-advertise-peer-urls", &third);
    members[5].start();
    members[3].until_said("its list of members lacks m3").await;
    members[4].until_said(&format!("it is refused, because the member at {third} has this name")).await;
    members[5].until_said("it is refused, because another process answers at its peer URL").await;

    // A machine is set up again with the list of a cluster of one.
    members[0].kill();
    fs::remove_dir_all(dir.path().join("m0")).unwrap();
    own_list(&mut members, 0, format!("m0={first}"));
    members[0].until_said("a member of a cluster calls it").await;
    assert_eq!(probe(&members[0], "/readyz"), Some(503));
    let all = listed(&members[1]).await;
    assert!(ids[1..].iter().all(|id| all.iter().any(|member| member.id == *id && !member.is_learner)));
    assert!(all.iter().all(|member| [&first, &second, &third].contains(&&member.peer_ur_ls[0])), "{all:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_names_voters_that_differ_from_their_entries() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, list) = (machines(4, 3, dir.path(), "http"), dir.path().join("members"));
    members[..3].iter_mut().for_each(Member::start);
    let ids = whole(&members[..3]).await;
    let right = fs::read_to_string(&list).unwrap();
    let [old, new] = [2, 3].map(|n| flag(&members[n], "initial-advertise-peer-urls"));
    fs::write(&list, right.replace("m2=", "typo=")).unwrap();
    status_says(&members[0], "for typo: it calls itself m2").await;
    fs::write(&list, right.replace(&old, &new)).unwrap();
    status_says(&members[0], &format!("for m2: it runs at {old}, but is listed at {new}")).await;

    members[2].stop().await;
    members[2].set("listen-peer-urls", &new);
    members[2].set("initial-advertise-peer-urls", &new);
    members[2].start();
    let remedy = format!("member update {:x} --peer-urls={new}", ids[2]);
    status_says(&members[0], &remedy).await;
    ctl(&members[0], &remedy);
    eventually("the end of the wait", async || {
        (!ctl(&members[0], "status").1.contains("waits")).then_some(())
    })
    .await;
    assert_eq!(whole(&members[..3]).await, ids);

    members[1].stop().await;
    members[2].stop().await;
    let other = flag(&members[2], "data-dir");
    members[1].set("data-dir", &other);
    members[1].start();
    members[0].until_said(&format!("it runs with the id {:x} of another member", ids[2])).await;
}

/// Replaces the directory of a stopped member with `from`.
fn put_back(member: &Member, from: &Path) {
    let to = flag(member, "data-dir");
    fs::remove_dir_all(&to).unwrap();
    fs::rename(from, to).unwrap();
}

fn copy(member: &Member, to: &Path) {
    assert!(Command::new("cp").arg("-r").arg(flag(member, "data-dir")).arg(to).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_goes_back_in_time_needs_a_new_id_only_after_a_fork() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, earlier) = (machines(3, 1, dir.path(), "http"), dir.path().join("earlier"));
    members[0].start();
    whole(&members[..1]).await;
    members[0].stop().await;
    copy(&members[0], &earlier);
    write_list(&dir.path().join("members"), &members);
    members.iter_mut().for_each(Member::start);
    let first = whole(&members).await;
    put(&members[0], "k", "v").await;

    // The first member goes back to its time alone.
    members[0].stop().await;
    put_back(&members[0], &earlier);
    members[0].start();
    let second = whole(&members).await;
    assert!(second[0] != first[0] && second[1..] == first[1..], "{first:x?} {second:x?}");
    assert_eq!(get(&members[0], "k").await.as_deref(), Some("v"));
    assert!(dir.path().join("m0/member.former/snap/db").exists());

    // A follower forgets entries that it has acknowledged.
    let n = (agreed_leader(&members).await + 1) % 3;
    members[n].kill();
    copy(&members[n], &earlier);
    members[n].start();
    whole(&members).await;
    put(&members[n], "k", "w").await;
    members[n].kill();
    put_back(&members[n], &earlier);
    members[n].start();
    assert_eq!(whole(&members).await, second);
    assert_eq!(get(&members[n], "k").await.as_deref(), Some("w"));
    all_have_the_same_history(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_second_cluster_yields_and_the_operator_keeps_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, volume) = (machines(3, 1, dir.path(), "http"), dir.path().join("volume"));
    members[0].start();
    whole(&members[..1]).await;
    put(&members[0], "k", "v").await;
    members[0].stop().await;
    fs::rename(dir.path().join("m0"), &volume).unwrap();
    write_list(&dir.path().join("members"), &members);
    members.iter_mut().for_each(Member::start);
    whole(&members).await;
    members[0].stop().await;
    put_back(&members[0], &volume);
    members[0].start();

    for member in &members[1..] {
        eventually("the refusal", async || (probe(member, "/readyz")? == 503).then_some(())).await;
        assert_eq!(probe(member, "/livez"), Some(200));
        let (_, text) = ctl(member, "put k other");
        assert!(text.contains("a second cluster has the same list"), "{text}");
        let (_, text) = ctl(member, "doctor");
        assert!(text.contains("[second-cluster]") && !text.contains("member remove"), "{text}");
    }
    let save = format!("snapshot save {}", dir.path().join("empty.db").display());
    for command in ["lease keep-alive --once 1", "lease timetolive 1", "lease list", save.as_str()] {
        let (is_done, text) = ctl(&members[1], &format!("--command-timeout=2s {command}"));
        assert!(!is_done && !text.contains("not found"), "{command}: {text}");
    }
    for command in ["lease revoke 1", "compaction 1"] {
        // On a busy machine, the time limit can pass before the first refusal.
        eventually(command, async || {
            let (is_done, text) = ctl(&members[1], &format!("--command-timeout=2s {command}"));
            assert!(!is_done, "{command}: {text}");
            text.contains("a second cluster has the same list").then_some(())
        })
        .await;
    }
    let describes = |status: &String| status.contains("that of m0, m1, m2 has never had a key");
    let status =
        eventually("both sides", async || Some(ctl(&members[0], "status").1).filter(describes)).await;
    doctor_says(&members[0], "[second-cluster]").await;
    let command = &status[status.find("member remove ").unwrap()..];
    ctl(&members[0], command.split('\'').next().unwrap());
    whole(&members).await;
    assert_eq!(get(&members[2], "k").await.as_deref(), Some("v"));
    assert!(dir.path().join("m2/member.former/snap/db").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_moves_to_a_new_machine_and_survives_a_late_volume_and_an_empty_list() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, list) = (machines(3, 1, dir.path(), "http"), dir.path().join("members"));
    members[0].start();
    whole(&members[..1]).await;
    put(&members[0], "k", "v").await;
    write_list(&list, &members[1..2]);
    members[0].until_said("it is no member yet").await;
    members[1].start();
    let ids = whole(&members[1..2]).await;
    assert!(members[0].ended().await.success());

    // The absent third machine prevents a founding.
    let (data, volume) = (dir.path().join("m1"), dir.path().join("volume"));
    members[1].stop().await;
    fs::rename(&data, &volume).unwrap();
    write_list(&list, &members[1..]);
    members[1].start();
    status_says(&members[1], "a new cluster needs all initial members").await;
    fs::rename(volume.join("member"), data.join("member")).unwrap();
    assert_eq!(whole(&members[1..2]).await, ids);

    members[1].stop().await;
    fs::write(&list, "").unwrap();
    members[1].start();
    assert_eq!(whole(&members[1..2]).await, ids);
    status_says(&members[1], "it names no member").await;
    assert_eq!(get(&members[1], "k").await.as_deref(), Some("v"));
}

/// Lets a path lead to the directory `name` next to it, as a mount does.
fn mount(path: &Path, name: &str) {
    fs::create_dir_all(path.with_file_name(name)).unwrap();
    std::os::unix::fs::symlink(name, path.with_extension("new")).unwrap();
    fs::rename(path.with_extension("new"), path).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn earlier_volumes_over_all_running_members_lose_no_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = machines(3, 3, dir.path(), "http");
    let mount = |n: usize, name: &str| mount(&dir.path().join(format!("m{n}")), &format!("{name}{n}"));
    (0..3).for_each(|n| mount(n, "volume"));
    members.iter_mut().for_each(Member::start);
    whole(&members).await;
    for n in 0..3 {
        members[n].stop().await;
        mount(n, "mount-point");
        members[n].start();
        whole(&members).await;
    }
    let covered = whole(&members).await;
    put(&members[0], "k", "v").await;
    (0..3).for_each(|n| mount(n, "volume"));
    for member in &members {
        member.until_said("it joins again with a new id").await;
    }
    assert!(whole(&members).await.iter().all(|id| !covered.contains(id)));
    assert_eq!(get(&members[0], "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_removal_of_a_covered_id_keeps_the_voter_on_the_volume() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, data) = (machines(3, 3, dir.path(), "http"), dir.path().join("m2"));
    mount(&data, "mount-point");
    members.iter_mut().for_each(Member::start);
    whole(&members).await;
    members[2].stop().await;
    mount(&data, "volume");
    members[2].start();
    let ids = whole(&members).await;
    members.iter_mut().for_each(Member::kill);

    mount(&data, "mount-point");
    let starts = |member: &Member| member.lines(&["starting etcd server"]);
    let before = starts(&members[2]);
    members[2].start();
    eventually("the start from the mount point", async || (starts(&members[2]) > before).then_some(())).await;
    mount(&data, "volume");
    members[..2].iter_mut().for_each(Member::start);
    assert_eq!(whole(&members).await, ids);
    assert!(!data.join("member.former").exists());
}

/// Starts the members, writes a key, and mounts an empty volume over the directory of each.
async fn cover_with_empty_volumes(members: &mut [Member]) -> Vec<u64> {
    let mount_all = |members: &[Member], name: &str| {
        for (n, member) in members.iter().enumerate() {
            mount(Path::new(&flag(member, "data-dir")), &format!("{name}{n}"));
        }
    };
    mount_all(members, "mount-point");
    members.iter_mut().for_each(Member::start);
    let ids = whole(members).await;
    put(&members[0], "k", "v").await;
    for member in &*members {
        // This step of a start writes a snapshot file, which needs the directory.
        member.until_said("updated storage version").await;
    }
    mount_all(members, "volume");
    for member in &*members {
        member.until_said("a volume covers files of this member").await;
    }
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_move_to_empty_volumes_one_after_the_other() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = machines(3, 3, dir.path(), "http");
    let covered = cover_with_empty_volumes(&mut members).await;
    for member in &members {
        member.until_said("the member starts again").await;
    }
    assert!(whole(&members).await.iter().all(|id| !covered.contains(id)));
    assert_eq!(get(&members[0], "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_auto_join_covered_members_say_so_and_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = machines(3, 3, dir.path(), "http");
    let list = fs::read_to_string(dir.path().join("members")).unwrap().replace('\n', ",");
    for member in &mut members {
        member
            .args
            .retain(|arg| !arg.starts_with("--auto-join") && !arg.starts_with("--initial-cluster-file"));
        member.set("initial-cluster", &list);
        member.set("snapshot-count", "50");
    }
    cover_with_empty_volumes(&mut members).await;
    for n in 0..60 {
        put(&members[0], "k", &n.to_string()).await;
    }
    status_says(&members[0], "AT RISK: a volume covers the files of m").await;
    doctor_says(&members[0], "unmount the volume").await;
    assert!(members.iter().all(|member| !member.said("has been deleted") && !member.said("starts again")));

    for (n, member) in members.iter_mut().enumerate() {
        mount(&dir.path().join(format!("m{n}")), &format!("mount-point{n}"));
        member.kill();
    }
    members.iter_mut().for_each(Member::start);
    assert_eq!(get(&members[0], "k").await.as_deref(), Some("59"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_covered_member_adds_no_segment_to_the_log_of_the_volume() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = alone(dir.path());
    let data = flag(&member, "data-dir");
    let mount = |name: &str| mount(Path::new(&data), name);
    put(&member, "k", "v").await;
    member.stop().await;
    fs::rename(&data, dir.path().join("volume")).unwrap();
    mount("mount-point");
    member.start();
    put(&member, "k", "covered").await;
    mount("volume");
    member.until_said("a volume covers files of this member").await;
    // A deletion fills the log, but not the database.
    let request = pb::DeleteRangeRequest { key: vec![b'x'; 1_000_000].into(), ..Default::default() };
    for _ in 0..80 {
        // The member ends at 64 MB.
        let _ = member.kv().delete_range(request.clone()).await;
    }
    member.until_said("unmount it before the next start").await;
    assert!(!member.ended().await.success());
    member.start();
    assert_eq!(get(&member, "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_ends_without_its_directory_and_catches_up_after_a_restart() {
    for is_covered in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let members = founders(1, dir.path(), &[("snapshot-count", "20"), ("snapshot-catchup-entries", "5")]);
        for n in 0..50 {
            put(&members[0], "k", &n.to_string()).await;
        }
        members[0].until_said("saved snapshot to disk").await;
        let mut new = joining(dir.path(), &members);
        let (url, data) = (flag(&new, "initial-advertise-peer-urls"), flag(&new, "data-dir"));
        let address = format!("127.0.0.1:{}", ports(1)[0]);
        // No snapshot arrives before the relay runs.
        new.set("listen-peer-urls", &format!("http://{address}"));
        mount(Path::new(&data), "mount-point");
        let id = added(&members[0], &url, true).await;
        new.start();
        new.until_said("elected leader").await;
        match is_covered {
            true => mount(Path::new(&data), "volume"),
            false => fs::rename(Path::new(&data).join("member"), dir.path().join("deleted")).unwrap(),
        }
        relay(&url, address, u64::MAX);
        new.until_said("member/snap has been deleted, or a volume covers it").await;
        assert!(!new.ended().await.success());
        new.start();
        promoted(&members[0], id).await;
        eventually("the vote", async || new.status().await.filter(|status| !status.is_learner)).await;
        assert_eq!(get(&new, "k").await.as_deref(), Some("49"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_member_without_its_directory_keeps_its_open_database() {
    stays_without_its_directory(|_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_only_votes_stays_without_its_directory() {
    stays_without_its_directory(|members| {
        members[1].kill();
        fs::write(super::damage::file(&members[2], "member/snap/db"), vec![7; 1 << 16]).unwrap();
    })
    .await;
}

/// The third member needs a snapshot, and loses its directory. `harm` runs before its start.
async fn stays_without_its_directory(harm: impl FnOnce(&mut [Member])) {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three_with(dir.path(), &[("snapshot-count", "20"), ("snapshot-catchup-entries", "5")]);
    put(&members[2], "k", "v").await;
    members[2].stop().await;
    for n in 0..200 {
        put(&members[0], "k", &n.to_string()).await;
    }
    harm(&mut members);
    let (lagging, address) = (&mut members[2], format!("127.0.0.1:{}", ports(1)[0]));
    lagging.set("listen-peer-urls", &format!("http://{address}"));
    let leaders = lagging.lines(&["elected leader"]);
    lagging.start();
    eventually("a leader", async || (lagging.lines(&["elected leader"]) > leaders).then_some(())).await;
    fs::rename(flag(lagging, "data-dir"), dir.path().join("deleted")).unwrap();
    relay(&flag(lagging, "initial-advertise-peer-urls"), address, u64::MAX);
    let refusals = || lagging.lines(&["failed to save incoming database snapshot"]);
    eventually("two refusals", async || (refusals() > 1).then_some(())).await;
    assert!(!lagging.said("fatal"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_its_log_notices_the_late_volume_of_its_database() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, data) = (machines(1, 1, dir.path(), "http"), dir.path().join("m0"));
    members[0].set("wal-dir", dir.path().join("log").to_str().unwrap());
    mount(&data, "volume");
    members[0].start();
    let ids = whole(&members).await;
    members[0].stop().await;
    mount(&data, "mount-point");
    members[0].start();
    whole(&members).await;
    put(&members[0], "k", "v").await;
    mount(&data, "volume");
    members[0].until_said("the member starts again").await;
    assert_eq!(whole(&members).await, ids);
    assert_eq!(get(&members[0], "k").await.as_deref(), Some("v"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_that_comes_after_the_founding_replaces_the_empty_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, data) = (machines(1, 1, dir.path(), "http"), dir.path().join("m0"));
    let mount = |name: &str| mount(&data, name);
    mount("volume");
    members[0].start();
    let ids = whole(&members).await;
    put(&members[0], "k", "v").await;
    members[0].stop().await;
    mount("mount-point");
    members[0].start();
    assert_ne!(whole(&members).await, ids);
    put(&members[0], "k", "covered").await;
    mount("volume");
    let serves_volume = async || (members[0].status().await?.header?.member_id == ids[0]).then_some(());
    eventually("the start from the volume", serves_volume).await;
    assert_eq!(whole(&members).await, ids);
    assert_eq!(get(&members[0], "k").await.as_deref(), Some("v"));
    assert!(dir.path().join("mount-point/member/snap/db").exists());

    // The volume leaves its place, as with a lazy unmount. The covered log must not replace it.
    if cfg!(target_os = "linux") {
        fs::rename(dir.path().join("volume"), dir.path().join("detached")).unwrap();
        mount("mount-point");
        // The member counts these files each time that it looks for a volume.
        for look in 1..=3_u8 {
            fs::write(data.join(format!("member/snap/db.disputed.{look}")), "").unwrap();
            eventually("a look at the files", async || {
                let counted = super::backup::metric(&members[0], "stanchion_disputed_databases")?;
                (counted >= f64::from(look)).then_some(())
            })
            .await;
        }
        assert_eq!(id_of(&members[0]).await, ids[0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_prevents_a_new_cluster_until_it_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, archive) = (machines(2, 1, dir.path(), "http"), dir.path().join("archive"));
    let keys = dir.path().join("keys");
    fs::write(&keys, "5a".repeat(32)).unwrap();
    for member in &mut members {
        member.set("backup-to", archive.to_str().unwrap());
        member.set("backup-key-file", keys.to_str().unwrap());
    }
    members[0].start();
    members[0].until_said("may have the archive of an earlier cluster, and cannot be read").await;
    fs::create_dir(&archive).unwrap();
    whole(&members[..1]).await;
    put(&members[0], "k", "v").await;
    status_says(&members[0], "restorable").await;
    members[0].stop().await;

    fs::remove_dir_all(dir.path().join("m0")).unwrap();
    write_list(&dir.path().join("members"), &members);
    members.iter_mut().for_each(Member::start);
    members[1].until_said("has the archive of an earlier cluster").await;
    doctor_says(&members[1], "no endpoint answers: the process runs, and waits for").await;
    members[0].stop().await;
    let url = flag(&members[0], "initial-advertise-peer-urls");
    let advice = members[1].log.borrow().split("Restore it on one member, ").nth(1).unwrap().to_owned();
    let advice = advice.split_once("stanchion ").unwrap().1.split(". ").next().unwrap();
    let command =
        advice.replace("DIR", &flag(&members[0], "data-dir")).replace("NAME", "m0").replace("URL", &url);
    fs::remove_dir_all(dir.path().join("m0")).unwrap();
    let restored = Command::new(env!("CARGO_BIN_EXE_stanchion")).args(command.split(' ')).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    members[0].start();
    whole(&members).await;
    assert_eq!(get(&members[1], "k").await.as_deref(), Some("v"));
    doctor_says(&members[1], "fix: the cluster follows its list of members").await;

    // The remaining member lists a process that cannot join without a majority.
    members[1].stop().await;
    fs::remove_dir_all(dir.path().join("m1")).unwrap();
    members[1].start();
    doctor_says(&members[0], "m1: the member does not answer: the process runs, and waits for").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_yields_leaves_the_archive_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, earlier) = (machines(3, 1, dir.path(), "http"), dir.path().join("earlier"));
    let archive = dir.path().join("archive");
    fs::create_dir(&archive).unwrap();
    members.iter_mut().for_each(|member| member.set("backup-to", archive.to_str().unwrap()));
    members[0].start();
    whole(&members[..1]).await;
    status_says(&members[0], "restorable").await;
    members[0].stop().await;
    copy(&members[0], &earlier);
    write_list(&dir.path().join("members"), &members);
    members.iter_mut().for_each(Member::start);
    whole(&members).await;
    put(&members[0], "k", "v").await;
    for member in &mut members {
        member.stop().await;
    }

    // Without a quorum, the others write nothing. A leader would wait for that silence, and report the wait at its stop.
    put_back(&members[0], &earlier);
    members[1].start();
    eventually("the probes", async || probe(&members[1], "/livez")).await;
    let unfinished = members[0].lines(&["the backup lacks the last writes"]);
    members[0].start();
    members[0].until_said("refuses all keys").await;
    members[0].stop().await;
    assert_eq!(members[0].lines(&["the backup lacks the last writes"]), unfinished);
    assert!(!members[0].said("the backup begins with a new base"));
    members[0].start();
    members[2].start();
    whole(&members).await;
    status_says(&members[1], "restorable").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_follows_the_priorities() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    // The leader has neither flag at first.
    for (n, priority) in [((leader + 1) % 3, "1"), ((leader + 2) % 3, "2")] {
        members[n].stop().await;
        members[n].set("leader-priority", priority);
        members[n].start();
        eventually("the transfer", async || (agreed_leader(&members).await == n).then_some(())).await;
    }
    members[(leader + 2) % 3].kill();
    let second = (leader + 1) % 3;
    eventually("the second priority", async || (agreed_leader(&members).await == second).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_priority_applies_while_a_voter_is_down_under_a_leader_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path());
    let leader = agreed_leader(&members).await;
    let (preferred, lost) = ((leader + 1) % 3, (leader + 2) % 3);
    members[preferred].stop().await;
    members[preferred].set("leader-priority", "1");
    members[preferred].start();
    put(&members[preferred], "k", "v").await;
    members[lost].kill();
    eventually("the transfer", async || (agreed_leader(&members).await == preferred).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_disk_does_not_end_the_cluster_that_has_replaced_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, forced) = (machines(3, 3, dir.path(), "http"), dir.path().join("forced"));
    members.iter_mut().for_each(Member::start);
    whole(&members).await;
    members.iter_mut().for_each(Member::kill);
    members[2].set("auto-join", "false");
    members[2].set("force-new-cluster", "true");
    members[2].start();
    put(&members[2], "k", "forced").await;
    members[2].stop().await;
    members[2].set("auto-join", "true");
    members[2].set("force-new-cluster", "false");
    fs::rename(flag(&members[2], "data-dir"), &forced).unwrap();
    members.iter_mut().for_each(Member::start);
    whole(&members).await;
    put(&members[0], "k", "right").await;

    members[2].stop().await;
    put_back(&members[2], &forced);
    members[2].start();
    status_says(&members[2], "and refuses all keys").await;
    status_says(&members[0], "To keep the data of m0").await;
    assert_eq!(get(&members[0], "k").await.as_deref(), Some("right"));
    assert!((0..3).all(|n| !dir.path().join(format!("m{n}/member.former")).exists()));
}
