//! `stanchion ctl undo` against a real member.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::ctl_more::{ctl, done};
use crate::system::process::{Server, TIMEOUT};

/// Runs a command whose arguments have no spaces.
fn run(server: &Server, command: &str) -> String {
    done(server, &command.split(' ').collect::<Vec<_>>(), "")
}

/// Returns the error text of a command that fails.
fn fails(server: &Server, command: &str) -> String {
    let (code, out, errors) = ctl(server, &command.split(' ').collect::<Vec<_>>(), "");
    assert_ne!(code, 0, "{command}: {out}");
    errors
}

fn undo(server: &Server, flags: &str) -> Value {
    serde_json::from_str(&run(server, format!("undo /app/ -w json {flags}").trim())).unwrap()
}

/// Waits until the archive has a state that the cluster has not compacted. The list of deletions warns before.
fn until_comparable(server: &Server, archive: &Path) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let (_, _, warning) = ctl(server, &["undo", "/app/", "--from", archive.to_str().unwrap()], "");
        if warning.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "{warning}");
        thread::sleep(Duration::from_millis(100));
    }
}

fn revision(server: &Server) -> i64 {
    let found: Value = serde_json::from_str(&run(server, "get / -w json")).unwrap();
    found["header"]["revision"].as_i64().unwrap()
}

/// Writes the keys `/app/0000` and so on.
fn fill(server: &Server, keys: usize) {
    let line = |number| format!("{{\"key\":\"/app/{number:04}\",\"value\":\"{number}\"}}\n");
    done(server, &["import"], &(0..keys).map(line).collect::<String>());
}

/// All pairs with their leases.
fn pairs(server: &Server) -> Vec<String> {
    run(server, "export --with-leases").lines().skip(1).map(str::to_owned).collect()
}

#[test]
fn a_deleted_prefix_is_listed_previewed_and_restored() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    assert_eq!(run(&server, "undo /app/"), "No key below /app/ was deleted after revision 1.\n");
    fill(&server, 1500);
    done(
        &server,
        &["import"],
        r#"{"key_base64":"L2FwcC//AA==","value_base64":"AAEC","lease":"7f","lease_ttl":600}"#,
    );
    run(&server, "put /apple outside");
    run(&server, "del /apple");
    let (before, to) = (pairs(&server), revision(&server));
    run(&server, "del --prefix /app/");

    let deletion =
        json!({"revision": to + 1, "time": null, "keys": 1501, "first_key": "/app/0000", "to": to});
    assert_eq!(undo(&server, "")["deletions"], json!([deletion]));
    for flags in ["", " --yes"] {
        let late = run(&server, &format!("undo --prefix /app/ --to {}{flags}", to + 1));
        assert!(late.contains("--to must be before the deletion"), "{late}");
    }
    assert!(
        fails(&server, &format!("undo /app/ --to {to} --seen {to} --yes")).contains("must be later than")
    );
    assert!(fails(&server, "undo /app/ --from a --since 2999-01-01").contains("is in the future"));
    let preview = run(&server, &format!("undo /app/ --to {to}"));
    assert!(preview.contains("1501 keys would be restored\n  /app/0000\n"), "{preview}");
    assert_eq!(revision(&server), to + 1, "a preview writes nothing");
    let flags = preview.trim().rsplit_once("use: ").unwrap().1;
    assert_eq!(undo(&server, flags)["restored"]["count"], 1501);
    assert_eq!(pairs(&server), before);
    let restored = revision(&server);
    assert_eq!(undo(&server, flags)["unchanged"]["count"], 1501);
    assert_eq!(revision(&server), restored);

    assert!(fails(&server, "undo /app/ --to 10m-ago").contains("the cluster records no times"));
    assert!(fails(&server, "undo /app/ --to 99999").contains(&format!("is at revision {restored}")));
    run(&server, &format!("compaction {restored}"));
    assert!(
        fails(&server, &format!("undo /app/ --to {to}"))
            .contains("is compacted; use a snapshot, or add --from")
    );
    assert!(run(&server, "undo /app/").contains(&format!("before revision {restored} is compacted")));
}

#[test]
fn later_changes_and_ended_leases_are_named_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    fill(&server, 6);
    done(&server, &["import"], r#"{"key":"/app/lock","value":"","lease":"7f","lease_ttl":600}"#);
    let to = revision(&server);
    for command in
        ["del --prefix /app/", "lease revoke 7f", "put /app/0001 bad", "put /app/0002 bad", "put /app/new 1"]
    {
        run(&server, command);
    }
    assert_eq!(undo(&server, &format!("--to {to}"))["different"]["keys"], json!(["/app/0001", "/app/0002"]));
    let seen = undo(&server, &format!("--to {to} --overwrite"))["seen"].clone();
    for command in ["put /app/0002 good", "put /app/0003 good", "put /app/0004 short", "del /app/0004"] {
        run(&server, command);
    }
    assert!(fails(&server, &format!("undo /app/ --to {to} --overwrite --yes")).contains("needs --seen"));
    let report = undo(&server, &format!("--to {to} --overwrite --seen {seen} --yes"));
    for (outcome, keys) in [
        ("restored", json!(["/app/0000", "/app/0005"])),
        ("overwritten", json!(["/app/0001"])),
        ("changed_again", json!(["/app/0002", "/app/0003", "/app/0004"])),
        ("lease_ended", json!(["/app/lock"])),
        ("created", json!(["/app/new"])),
    ] {
        assert_eq!(report[outcome]["keys"], keys, "{report}");
    }
    assert_eq!(run(&server, "get --prefix /app/ --print-value-only"), "0\n1\ngood\ngood\n5\n1\n");
    // Without the revision of a preview, existing keys stay.
    run(&server, &format!("undo /app/ --to {to} --yes"));
    assert_eq!(run(&server, "get --prefix /app/ --print-value-only"), "0\n1\ngood\ngood\n4\n5\n1\n");
}

#[test]
fn a_key_that_is_written_during_the_undo_stays() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    fill(&server, 1500);
    let to = revision(&server).to_string();
    run(&server, "del --prefix /app/");
    let mut undo = Command::new(env!("CARGO_BIN_EXE_stanchion"))
        .args(["ctl", "--endpoints", &server.address, "--command-timeout=120s"])
        .args(["undo", "/app/", "--to", &to, "--yes"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // After its first line, the command compares with a revision at which the key is missing.
    let mut out = BufReader::new(undo.stdout.take().unwrap());
    out.read_line(&mut String::new()).unwrap();
    kill_process(Pid::from_child(&undo), Signal::STOP).unwrap();
    let put = ctl(&server, &["put", "/app/1499", "new"], "");
    kill_process(Pid::from_child(&undo), Signal::CONT).unwrap();
    assert!(undo.wait().unwrap().success());
    assert_eq!(put.0, 0);
    let values: String = (0..1499).map(|number| format!("{number}\n")).collect();
    assert_eq!(run(&server, "get --prefix /app/ --print-value-only"), values + "new\n");
}

#[test]
fn low_limits_and_missing_permissions_lose_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--max-txn-ops=20", "--bcrypt-cost=4"]);
    fill(&server, 1100);
    done(&server, &["put", "/app/large"], &"v".repeat(100_000));
    let (before, to) = (pairs(&server), revision(&server));
    for command in [
        "del --prefix /app/",
        "user add root:root",
        "user grant-role root root",
        "user add half:half",
        "role add half",
        "role grant-permission half read /app/ --prefix",
        "role grant-permission half readwrite /app/0 --prefix",
        "user grant-role half half",
    ] {
        run(&server, command);
    }
    assert_eq!(ctl(&server, &["auth", "enable"], "").0, 0);
    let command = format!("undo /app/ --to {to} --yes");
    assert!(fails(&server, &command).contains("add --user"));
    let stopped = fails(&server, &format!("{command} --user half:half"));
    let rest = format!("keys are written. To continue, use: --to {to} --seen {} --yes", to + 1);
    assert!(stopped.contains("permission to read and write") && stopped.contains(&rest), "{stopped}");
    run(&server, "auth disable --user root:root");
    assert!(
        fails(&server, &format!("{command} --max-request-bytes 50000")).contains("some keys are too large")
    );
    assert_eq!(undo(&server, &format!("--to {to} --yes"))["restored"]["keys"], json!(["/app/large"]));
    assert_eq!(pairs(&server), before);
}

#[test]
fn compacted_keys_come_back_from_the_archive() {
    let dir = tempfile::tempdir().unwrap();
    let [archive, other] = ["archive", "other"].map(|name| dir.path().join(name));
    [&archive, &other].into_iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
    let from = format!("--from {}", archive.display());
    let server = Server::start(dir.path(), &["--backup-to=archive"]);
    server.line("the backup has a new base");
    fill(&server, 1100);
    let (before, to) = (pairs(&server), revision(&server));
    run(&server, "del --prefix /app/");
    run(&server, "put /other 1");
    run(&server, "del /other");
    run(&server, &format!("compaction {}", to + 3));

    let deadline = Instant::now() + TIMEOUT;
    until_comparable(&server, &archive);
    let time = loop {
        let listed = undo(&server, &from);
        if let [deletion] = &listed["deletions"].as_array().unwrap()[..] {
            assert_eq!((&deletion["keys"], &deletion["to"]), (&json!(1100), &json!(to)));
            break deletion["time"].as_str().unwrap().to_owned();
        }
        assert!(Instant::now() < deadline, "{listed}");
        std::thread::sleep(Duration::from_millis(500));
    };
    let time_ms = stanchion_backup::when::parse_time(&time, 0).unwrap();
    let earlier = stanchion_backup::when::time_text(time_ms - 1);
    let preview = undo(&server, &format!("{from} --to {earlier}"));
    assert_eq!((&preview["revision"], &preview["restored"]["count"]), (&json!(to), &json!(1100)));
    undo(&server, &format!("{from} --to {to} --yes"));
    assert_eq!(pairs(&server), before);

    let stranger = Server::start(&other, &["--initial-cluster-token=other"]);
    assert!(fails(&stranger, &format!("undo /app/ {from}")).contains("has no state of the cluster"));
}

#[test]
fn a_list_says_what_it_cannot_search() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let [right, wrong] = ["0a", "0b"].map(|key| {
        std::fs::write(dir.path().join(key), key.repeat(32)).unwrap();
        format!("--from {} --key-file {}", archive.display(), dir.path().join(key).display())
    });
    let server = Server::start(dir.path(), &["--backup-to=archive", "--backup-key-file=0a"]);
    server.line("the backup has a new base");
    assert_eq!(undo(&server, &right)["not_searched"], json!([]));
    assert!(fails(&server, &format!("undo /app/ {wrong}")).contains("which the key file lacks"));
    drop(server);

    // The backup stands still.
    let server = Server::start(dir.path(), &[]);
    for command in ["put /app/a 1", "del /app/a", "put /other 1", "compaction 4"] {
        run(&server, command);
    }
    for flags in [right.clone(), format!("{right} --since 0s-ago")] {
        let text = run(&server, &format!("undo /app/ {flags}"));
        assert!(text.contains("Revisions 2 to 4 are not searched") && !text.contains("No key"), "{text}");
    }
}

#[test]
fn undo_and_rebuild_refuse_the_archive_from_before_an_empty_start() {
    let dir = tempfile::tempdir().unwrap();
    let (archive, data) = (dir.path().join("archive"), dir.path().join("data"));
    std::fs::create_dir(&archive).unwrap();
    let start = |flags: &[&str], value: &str, keys| {
        let server = Server::start(dir.path(), flags);
        (0..keys).for_each(|key| _ = run(&server, &format!("put /app/{key} {value}")));
        server
    };
    let server = start(&["--backup-to=archive"], "old", 3);
    server.line("the backup has a new base");
    server.stop(Signal::TERM);
    std::fs::remove_dir_all(&data).unwrap();
    let server = start(&[], "new", 6);
    for command in ["get /", "compaction 7"] {
        run(&server, command);
        let refused = fails(&server, &format!("undo /app/ --from {}", archive.display()));
        assert!(refused.contains("has other data than this cluster at revision 4"), "{refused}");
    }
    // No key is left that could contradict the archive.
    for command in ["del --prefix /app/", "compaction 8"] {
        run(&server, command);
    }
    let refused = fails(&server, &format!("undo /app/ --from {} --to 4 --yes", archive.display()));
    assert!(refused.contains("nothing shows that"), "{refused}");
    assert_eq!(run(&server, "get --prefix /app/"), "");
    server.stop(Signal::TERM);
    let refused = util(dir.path(), "rebuild --data-dir data --from archive").unwrap_err();
    assert!(refused.contains("the member's log lacks its last entries"), "{refused}");
}

#[test]
fn an_equal_old_key_does_not_prove_an_archive() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let server = Server::start(dir.path(), &["--backup-to=archive"]);
    for command in ["put /app/a twin", "put /version 1"] {
        run(&server, command);
    }
    server.line("the backup has a new base");
    server.stop(Signal::TERM);
    std::fs::remove_dir_all(dir.path().join("data")).unwrap();
    let server = Server::start(dir.path(), &[]);
    for command in ["put /app/a own", "put /version 1", "del /app/a", "compaction 4"] {
        run(&server, command);
    }
    let refused = fails(&server, &format!("undo /app/ --from {} --to 3 --yes", archive.display()));
    assert!(refused.contains("nothing shows that"), "{refused}");
}

/// Runs `stanchion util`, and returns its errors if it fails.
fn util(dir: &Path, command: &str) -> Result<(), String> {
    let mut util = Command::new(env!("CARGO_BIN_EXE_stanchion"));
    let output = util.current_dir(dir).arg("util").args(command.split(' ')).output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn a_rebuild_adds_no_refused_learner() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("archive")).unwrap();
    let flags = ["--backup-to=archive", "--max-learners=2"];
    let server = Server::start(dir.path(), &flags);
    server.line("the backup has a new base");
    let add = |port| format!("member add m{port} --learner --peer-urls http://127.0.0.1:{port}");
    (1..3).for_each(|port| _ = run(&server, &add(port)));
    assert!(fails(&server, &add(3)).contains("too many learner"));
    let learners = |server: &Server| run(server, "member list").matches("true").count();
    server.stop(Signal::TERM);
    util(dir.path(), "rebuild --data-dir data --from archive").unwrap();
    assert_eq!(learners(&Server::start(dir.path(), &flags)), 2);
}

#[test]
fn a_rebuild_refuses_the_longer_archive_of_a_copy_that_has_added_a_learner() {
    let (original, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let archive = original.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let start = || Server::start(original.path(), &["--backup-to=archive"]);
    let server = start();
    server.line("the backup has a new base");
    server.stop(Signal::TERM);
    assert!(
        Command::new("cp")
            .arg("-a")
            .arg(original.path().join("data"))
            .arg(copy.path())
            .status()
            .unwrap()
            .success()
    );
    for (server, side) in [(start(), "original"), (Server::start(copy.path(), &[]), "copy")] {
        run(&server, &format!("put side {side}"));
        server.stop(Signal::TERM);
    }
    let server = start();
    run(&server, "member add m --learner --peer-urls http://127.0.0.1:1");
    server.stop(Signal::TERM);
    let refused =
        util(copy.path(), &format!("rebuild --data-dir data --from {}", archive.display())).unwrap_err();
    assert!(refused.contains("the log does not continue"), "{refused}");
    assert_eq!(run(&Server::start(copy.path(), &[]), "get side"), "side\ncopy\n");
}

#[test]
fn the_list_omits_deletions_whose_revisions_the_cluster_has_used_again() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let server = Server::start(dir.path(), &["--backup-to=archive"]);
    server.line("the backup has a new base");
    run(&server, "put /lasting 1");
    for command in ["put /app/early 1", "del /app/early", "put /app/abandoned 1", "del /app/abandoned"] {
        run(&server, command);
    }
    server.stop(Signal::TERM);
    std::fs::remove_dir_all(dir.path().join("data")).unwrap();
    util(dir.path(), "restore --from archive --at 4 --bump-revision 0 --data-dir data").unwrap();
    let server = Server::start(dir.path(), &["--backup-to=archive"]);
    server.line("the backup has a new base");
    for command in ["put /app/new 1", "put /app/new 2", "compaction 6"] {
        run(&server, command);
        until_comparable(&server, &archive);
        let listed = undo(&server, &format!("--from {}", archive.display()));
        let [deletion] = &listed["deletions"].as_array().unwrap()[..] else { panic!("{listed}") };
        assert_eq!(deletion["first_key"], "/app/early");
    }
}

#[test]
fn the_archive_works_before_the_first_write_after_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    std::fs::create_dir(&archive).unwrap();
    let server = Server::start(dir.path(), &["--backup-to=archive"]);
    server.line("the backup has a new base");
    for command in ["put /app/a 1", "del /app/a"] {
        run(&server, command);
    }
    server.stop(Signal::TERM);
    std::fs::remove_dir_all(dir.path().join("data")).unwrap();
    util(dir.path(), "restore --from archive --data-dir data").unwrap();
    let server = Server::start(dir.path(), &["--backup-to=archive"]);
    server.line("the backup has a new base");
    let report = undo(&server, &format!("--from {} --to 2 --yes", archive.display()));
    assert_eq!(report["restored"]["keys"], json!(["/app/a"]));
}

#[test]
fn keys_with_a_ttl_of_v2_stay_missing() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2"]);
    for request in
        ["config?value=1", "lock?value=1&ttl=600", "session?dir=true&ttl=600", "session/key?value=1"]
    {
        assert_eq!(server.send("PUT", &format!("/v2/keys/app/{request}"), "").0, 201, "{request}");
    }
    let to = revision(&server);
    assert_eq!(server.send("DELETE", "/v2/keys/app?recursive=true", "").0, 200);
    let report = undo(&server, &format!("--to {to} --yes"));
    assert_eq!(report["had_ttl"]["keys"], json!(["/app/lock", "/app/session/key"]));
    assert_eq!(run(&server, "get --prefix /app/"), "/app/config\n1\n");
}

/// Puts a relay in front of the server that changes its version to 3.3. The client then ignores its progress reports.
fn disguise_as_old(server: &mut Server) {
    let versions: Value = serde_json::from_str(&server.get("/version").1).unwrap();
    let version = versions["etcdserver"].as_str().unwrap().as_bytes().to_vec();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = std::mem::replace(&mut server.address, listener.local_addr().unwrap().to_string());
    thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let mut member = TcpStream::connect(&address).unwrap();
            let (mut from, mut to) = (client.try_clone().unwrap(), member.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both)));
            let version = version.clone();
            thread::spawn(move || {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = member.read(&mut buffer) {
                    if let Some(at) = buffer[..length].windows(version.len()).position(|text| text == version)
                    {
                        buffer[at..at + 3].copy_from_slice(b"3.3");
                    }
                    client.write_all(&buffer[..length])?;
                }
                io::Result::Ok(())
            });
        }
    });
}

#[test]
fn a_server_without_progress_reports_is_searched_to_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::start(dir.path(), &["--bcrypt-cost=4"]);
    disguise_as_old(&mut server);
    assert!(run(&server, "endpoint status").contains(", 3.3."));
    assert_eq!(undo(&server, "")["deletions"], json!([]));
    fill(&server, 2);
    for command in ["del /app/0000", "del /app/0001", "put /app/new 1", "put /other 1", "del /other"] {
        run(&server, command);
    }
    let deletion = |revision: i64, key| json!({"revision": revision, "time": null, "keys": 1, "first_key": key, "to": revision - 1});
    assert_eq!(undo(&server, "")["deletions"], json!([deletion(3, "/app/0000"), deletion(4, "/app/0001")]));
    assert_eq!(undo(&server, "--to 2 --seen 3 --yes")["restored"]["keys"], json!(["/app/0000"]));

    for command in [
        "user add root:root",
        "user grant-role root root",
        "user add app:app",
        "role add app",
        "role grant-permission app readwrite /app/ --prefix",
        "user grant-role app app",
        "auth enable",
    ] {
        assert_eq!(ctl(&server, &command.split(' ').collect::<Vec<_>>(), "").0, 0, "{command}");
    }
    let refused = fails(&server, "undo /app/ --user app:app");
    assert!(refused.contains("older than etcd 3.4.25") && refused.contains("--user"), "{refused}");
    run(&server, "del /app/new --user root:root");
    run(&server, "compaction 9 --user root:root");
    assert_eq!(undo(&server, "--user root:root")["after_revision"], 9);
}
