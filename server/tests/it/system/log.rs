//! Tests of the log of a running member, including the startup hint for operators.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{Mode, OFlags};

use super::process::{Server, TIMEOUT, command};

#[test]
fn a_terminal_gets_one_more_line_and_each_is_json_if_chosen() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--log-level=debug", "--log-format=json"];
    let server = Server::start_on_terminal(command(dir.path(), &flags));
    assert!(server.said.contains("listening for peer traffic insecurely"), "{}", server.said);
    let line = server.line(" ctl put greeting hello");
    let data = dir.path().join("data");
    let version = stanchion_server::config::VERSION;
    assert!(line.contains(&format!("{version} serves on {}", server.address)), "{line}");
    assert!(line.contains(&format!("--enable-console: http://{}/console/", server.address)), "{line}");
    assert!(line.contains(&format!("with its data in {}", data.display())), "{line}");
    assert!(line.contains(&format!("hello --endpoints={}", server.address)), "{line}");
    let said = server.said.clone();
    let (_, lines) = server.stop(rustix::process::Signal::TERM);
    for line in said.lines().chain([line.as_str()]).chain(lines.iter().map(String::as_str)) {
        let fields: serde_json::Value =
            serde_json::from_str(line.trim()).unwrap_or_else(|e| panic!("{e}: {line:?}"));
        for key in ["level", "ts", "caller", "msg"] {
            assert!(fields[key].as_str().is_some_and(|text| !text.is_empty()), "no {key}: {line}");
        }
    }
}

#[test]
fn a_terminal_gets_readable_lines_without_warnings_about_loopback() {
    for (no_color, level) in [("", "\t\x1b[32minfo\x1b[0m\t"), ("1", "\tinfo\t")] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = command(dir.path(), &[]);
        command.env("NO_COLOR", no_color).env("TERM", "xterm");
        let server = Server::start_on_terminal(command);
        let line = server.line("ready to serve client requests");
        assert!(line.contains(level), "{line:?}");
        let (said, (_, lines)) = (server.said.clone(), server.stop(rustix::process::Signal::TERM));
        assert!(said.contains("listening for peer traffic on this machine"), "{said}");
        assert!(!format!("{said}{lines:?}").contains("insecurely"), "{said}{lines:?}");
    }
}

#[test]
fn a_service_gets_no_line_for_people() {
    let dir = tempfile::tempdir().unwrap();
    let (_, lines) = Server::start(dir.path(), &[]).stop(rustix::process::Signal::TERM);
    assert!(!lines.iter().any(|line| line.contains(" ctl put greeting hello")), "{lines:?}");
}

#[test]
fn an_unread_log_delays_no_request() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("stalled");
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, Mode::RUSR | Mode::WUSR).unwrap();
    let nonblocking = OFlags::NONBLOCK.bits() as i32;
    let mut stalled =
        OpenOptions::new().read(true).write(true).custom_flags(nonblocking).open(&path).unwrap();
    let outputs = format!("--log-outputs=stderr,{}", path.display());
    // With this threshold, every call is logged as slow.
    let server = Server::start(dir.path(), &[&outputs, "--warning-unary-request-duration=1ns"]);
    while stalled.write(&[b'\n'; 512]).is_ok() {}
    for key in ["YQ==", "Yg==", "Yw=="] {
        let put = format!(r#"{{"key":"{key}","value":"{key}"}}"#);
        assert_eq!(server.send("POST", "/v3/kv/put", &put).0, 200);
    }
    assert_eq!(server.get("/health").0, 200);
    let (_, vars) = server.get("/debug/vars");
    let vars: serde_json::Value = serde_json::from_str(&vars).unwrap();
    assert_eq!(vars["lost_log_lines"], 0, "three lines have room to wait");
    // Queued lines are written once the pipe is read again.
    let deadline = Instant::now() + TIMEOUT;
    let mut text = Vec::new();
    let mut piece = [0; 4096];
    while !String::from_utf8_lossy(&text).contains("KV/Put") {
        match stalled.read(&mut piece) {
            Ok(len) => text.extend_from_slice(&piece[..len]),
            Err(error) => {
                assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
                await_bytes(&stalled, deadline);
            }
        }
    }
}

/// Blocks until the pipe has data.
fn await_bytes(pipe: &File, deadline: Instant) {
    let left = deadline.saturating_duration_since(Instant::now());
    let left = Timespec::try_from(left).expect("it is short");
    let readable = rustix::event::poll(&mut [PollFd::new(pipe, PollFlags::IN)], Some(&left)).unwrap();
    assert!(readable > 0, "the lines that have waited do not come");
}

#[test]
fn its_level_changes_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--warning-unary-request-duration=1ns"]);
    let path = "/config/local/log";
    assert_eq!(server.send("PUT", path, r#"{"Level":"ERROR"}"#).0, 204);
    assert_eq!(server.send("POST", "/v3/kv/put", r#"{"key":"YQ=="}"#).0, 200);
    assert_eq!(server.send("PUT", path, r#"{"Level":"info"}"#).0, 204);
    assert_eq!(server.send("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#).0, 200);
    let line = server.wait_for_line("request stats");
    assert!(line.contains("KV/Range"), "{line}");
    assert_eq!(
        server.send("PUT", path, r#"{"Level":"loud"}"#),
        (400, "unrecognized level: \"loud\"\n".into())
    );
    assert_eq!(server.send("PUT", path, "loud").0, 400);
    assert_eq!(server.get(path).0, 405);
}

#[test]
fn a_full_log_file_is_rotated_and_compressed() {
    let dir = tempfile::tempdir().unwrap();
    let (logs, earlier) = (dir.path().join("logs"), "an earlier line\n".repeat(1 << 16));
    std::fs::create_dir(&logs).unwrap();
    std::fs::write(logs.join("etcd.log"), &earlier).unwrap();
    let limits = r#"--log-rotation-config-json={"maxsize": 1, "compress": true}"#;
    let server =
        Server::start(dir.path(), &["--log-outputs=stderr,logs/etcd.log", "--enable-log-rotation", limits]);
    let deadline = Instant::now() + TIMEOUT;
    let old = loop {
        let mut files: Vec<_> = std::fs::read_dir(&logs).unwrap().map(|file| file.unwrap().path()).collect();
        files.sort();
        match &files[..] {
            [old, _] if old.extension().unwrap() == "gz" => break old.clone(),
            _ => assert!(Instant::now() < deadline, "{files:?}"),
        }
        std::thread::yield_now();
    };
    server.stop(rustix::process::Signal::TERM);
    let unpacked = std::process::Command::new("gzip").arg("-dc").arg(old).output().unwrap();
    assert!(unpacked.stdout == earlier.as_bytes(), "{}", String::from_utf8_lossy(&unpacked.stderr));
    assert!(std::fs::read_to_string(logs.join("etcd.log")).unwrap().contains("starting an etcd server"));
}
