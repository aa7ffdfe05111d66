//! The commands of etcd's `etcdctl` in `stanchion ctl`, against a real member.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use stanchion_client::proto::v3lockpb;
use stanchion_client::sync::Mutex;
use stanchion_client::{Client, Kv as _};

use crate::ctl_more::done;
use crate::system::process::{Server, terminal};

#[test]
fn flags_may_precede_their_command() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    assert_eq!(done(&server, &["--prev-kv=true", "put", "a", "1"], ""), "OK\n");
    assert_eq!(done(&server, &["--consistency", "s", "get", "a"], ""), "a\n1\n");
}

#[test]
fn timeouts_of_zero_do_not_end_a_connection() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    assert_eq!(done(&server, &["--dial-timeout=0s", "put", "a", "1"], ""), "OK\n");
    assert_eq!(done(&server, &["--keepalive-timeout=0s", "get", "a"], ""), "a\n1\n");
}

#[test]
fn a_terminal_shows_that_the_connection_is_refused() {
    // A socket that does not listen keeps its port closed.
    let closed = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    closed.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let endpoint = format!("--endpoints={}", closed.local_addr().unwrap().as_socket().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let ctl = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
        command
            .args(["ctl", &endpoint, "--command-timeout=2s"])
            .args(line.split(' '))
            .current_dir(dir.path());
        command
    };
    let lines =
        ["get a", "endpoint health", "endpoint status --cluster", "defrag", "snapshot save x", "watch a"];
    for line in lines {
        let (master, terminal) = terminal();
        let mut child = ctl(line).stderr(terminal).spawn().unwrap();
        let mut said = BufReader::new(master).lines().map_while(Result::ok);
        let cause = said.find(|said| said.contains("Connection refused"));
        assert!(cause.as_ref().is_some_and(|cause| !cause.contains('{')), "{line}: {cause:?}");
        assert!(line != "get a" || cause.unwrap().contains("Error: context deadline exceeded"));
        child.kill().unwrap();
        child.wait().unwrap();
    }
    assert!(ctl("get a").output().unwrap().stderr.ends_with(b"\nError: context deadline exceeded\n"));
}

#[test]
fn help_is_a_command() {
    for (line, words) in [
        ("help", "stanchion init"),
        ("help init", "--backup-to"),
        ("help ctl get", "--prefix"),
        ("help util", "hashkv"),
        ("help standby", "--from"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_stanchion")).args(line.split(' ')).output().unwrap();
        assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains(words), "{line}");
    }
}

/// Enables access control. The user `root` must exist.
fn enable_auth(server: &Server) {
    for command in ["role add root", "user grant-role root root", "auth enable"] {
        done(server, &command.split(' ').collect::<Vec<_>>(), "");
    }
}

#[test]
fn a_password_of_several_words_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--bcrypt-cost=4"]);
    let root = ["user", "add", "root", "--interactive=false"];
    assert_eq!(done(&server, &root, " two  words \r\nnext line\n"), "User root created\n");
    enable_auth(&server);
    assert_eq!(done(&server, &["--user=root", "--password= two  words ", "user", "list"], ""), "root\n");
}

#[test]
fn a_lease_is_renewed_with_new_tokens() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, "a secret").unwrap();
    // A change of users ends all signed tokens.
    let tokens = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let server = Server::start(dir.path(), &["--bcrypt-cost=4", &tokens]);
    done(&server, &["user", "add", "root:secret"], "");
    enable_auth(&server);
    let granted = done(&server, &["--user=root:secret", "lease", "grant", "5"], "");
    let id = granted.split(' ').nth(1).unwrap();
    let mut renewing = Command::new(env!("CARGO_BIN_EXE_stanchion"))
        .args(["ctl", "--endpoints", &server.address, "--user=root:secret", "lease", "keep-alive", id])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(renewing.stdout.take().unwrap()).lines();
    let mut next = || lines.next().unwrap().unwrap();
    let renewed = format!("lease {id} keepalived with TTL(5)");
    assert_eq!(next(), renewed);
    done(&server, &["--user=root:secret", "user", "add", "ann:a"], "");
    assert_eq!([next(), next()], [renewed.as_str(), &renewed]);
    renewing.kill().unwrap();
    renewing.wait().unwrap();
}

/// Waits until this number of sessions holds the lock `l` or waits for it.
async fn sessions(client: &Client, count: i64) {
    while client.get("l/").prefix().count_only().await.unwrap().count != count {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn fencing_tokens_grow_between_all_kinds_of_holders() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let client = Client::new([&server.address]).unwrap().with_timeout(Duration::from_secs(600));
    let first = client.lease(Duration::from_secs(600)).await.unwrap();
    let last = client.lease(Duration::from_secs(600)).await.unwrap();
    let write = async || client.put("other", "").await.unwrap().header.unwrap().revision;

    let guard = Mutex::new(&first, "l").lock().await.unwrap();
    assert_eq!(guard.fencing_token(), client.get("l/").prefix().await.unwrap().header.unwrap().revision);
    let by_ctl = Command::new(env!("CARGO_BIN_EXE_stanchion"))
        .args(["ctl", "--endpoints", &server.address, "lock", "l", "printenv", "ETCD_LOCK_REV"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    sessions(&client, 2).await;
    let request = v3lockpb::LockRequest { name: "l".into(), lease: 0 };
    let by_service = async {
        let locked = client.call(&request).await.unwrap();
        let before = write().await;
        client.call(&v3lockpb::UnlockRequest { key: locked.key }).await.unwrap();
        (locked.header.unwrap().revision, before)
    };
    let queued = async {
        sessions(&client, 3).await;
        let mutex = Mutex::new(&last, "l");
        let (locked, before) = tokio::join!(mutex.lock(), async {
            sessions(&client, 4).await;
            let before = write().await;
            guard.unlock().await.unwrap();
            before
        });
        (locked.unwrap().fencing_token(), before)
    };
    let ((by_service, then), (by_client, before)) = tokio::join!(by_service, queued);
    let by_ctl = String::from_utf8(by_ctl.wait_with_output().unwrap().stdout).unwrap();
    let by_ctl: i64 = by_ctl.trim().parse().unwrap();
    // Each holder gets the revision at which it acquired the lock, not that of its request.
    let order = [before, by_ctl, by_service, then, by_client];
    assert!(order.is_sorted_by(|earlier, later| earlier < later), "{order:?}");
}
