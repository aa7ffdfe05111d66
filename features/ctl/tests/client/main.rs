//! Tests of `etcdctl` without a cluster.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

fn etcdctl(arguments: &[impl AsRef<OsStr>]) -> Output {
    etcdctl_with(arguments, &[])
}

fn etcdctl_with(arguments: &[impl AsRef<OsStr>], variables: &[(&str, &OsStr)]) -> Output {
    let mut command = command(arguments);
    command.envs(variables.iter().copied()).output().expect("the program runs")
}

fn command(arguments: &[impl AsRef<OsStr>]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("ETCDCTL_")) {
        command.env_remove(name);
    }
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn an_interrupted_snapshot_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    // The program connects after it has created its file. This server never answers.
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("--endpoints={}", server.local_addr().unwrap());
    let part = dir.path().join("backup.db.part");
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        std::fs::write(&part, "of a killed process").unwrap();
        // The shell that runs the tests may have told its background processes to ignore signals.
        let mut save = Command::new("env");
        save.args(["--default-signal", env!("CARGO_BIN_EXE_etcdctl")]).current_dir(dir.path());
        save.args(["snapshot", "save", "backup.db", "--dial-timeout=1h", &endpoint]);
        let mut save = save.stderr(Stdio::null()).spawn().unwrap();
        let connection = server.accept().unwrap();
        assert_eq!(std::fs::metadata(&part).unwrap().len(), 0);
        kill_process(Pid::from_child(&save), signal).unwrap();
        assert_eq!(save.wait().unwrap().signal(), Some(signal.as_raw()));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        drop(connection);
    }
}

#[test]
fn a_signal_at_a_password_prompt_restores_the_terminal() {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
    let name = ptsname(&master, Vec::new()).unwrap();
    let terminal =
        OpenOptions::new().read(true).write(true).open(OsStr::from_bytes(name.as_bytes())).unwrap();
    let echoes = || tcgetattr(&terminal).unwrap().local_modes.contains(LocalModes::ECHO);
    assert!(echoes());
    for signal in [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT] {
        let mut prompt = Command::new("env");
        prompt.args(["--default-signal", env!("CARGO_BIN_EXE_etcdctl"), "user", "add", "ann"]);
        let prompt = prompt.stdin(terminal.try_clone().unwrap()).stdout(Stdio::piped());
        let mut prompt = prompt.spawn().unwrap();
        while echoes() {
            std::thread::sleep(Duration::from_millis(5));
        }
        kill_process(Pid::from_child(&prompt), signal).unwrap();
        assert_eq!(prompt.wait().unwrap().signal(), Some(signal.as_raw()));
        assert!(echoes(), "{signal:?}");
    }
}

#[test]
fn empty_passwords_are_refused() {
    for (arguments, input) in [
        (&["user", "add", "ann", "--interactive=false"][..], "\n"),
        (&["user", "add", "ann", "--interactive=false"], ""),
        (&["user", "passwd", "ann", "--interactive=false"], "\r\n"),
        (&["user", "add", "ann:"], ""),
        (&["user", "add", "ann"], "\n\n"),
    ] {
        let mut child = command(arguments).stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.starts_with("Error: empty password\n"), "{arguments:?}: {errors}");
        assert_eq!(output.status.code(), Some(128));
    }
}

#[test]
fn refused_arguments_have_the_text_and_exit_code_of_etcds_tool() {
    let cases: &[(&[&str], i32, &str)] = &[
        (&["get"], 128, "get command needs one argument as key and an optional argument as range_end"),
        (
            &["get", "a", "--prefix", "--from-key"],
            128,
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ),
        (&["get", "a", "--order", "up"], 4, "bad sort order up"),
        (&["get", "a", "--consistency", "x"], 4, "unknown consistency flag \"x\""),
        (&["get", "a", "--count-only"], 128, "--count-only is only for `--write-out=fields`"),
        (&["get", "a", "-w", "xml"], 4, "unsupported output format"),
        (&["put", "a"], 128, "put command needs 1 argument and input from stdin or 2 arguments"),
        (
            &["put", "a", "b", "--lease=x"],
            128,
            "bad lease ID (strconv.ParseInt: parsing \"x\": invalid syntax), expecting ID in Hex",
        ),
        (
            &["del", "a", "b", "c"],
            128,
            "del command needs one argument as key and an optional argument as range_end",
        ),
        (&["txn"], 3, "EOF"),
        (&["watch"], 128, "bad number of arguments"),
        (&["watch", "a", "--"], 128, "bad number of arguments (found separator --, but no commands)"),
        (&["watch", "-i"], 3, "error reading watch request line: EOF"),
        (&["lease", "grant"], 128, "lease grant command needs TTL argument"),
        (&["member", "add", "m2"], 128, "member peer urls not provided"),
        (&["elect", "a"], 128, "no proposal argument but -l not set"),
        (&["check", "perf", "--load=huge"], 4, "unknown load option huge"),
        (&["completion"], 1, "accepts 1 arg(s), received 0"),
        (&["foo"], 1, "unknown command \"foo\" for \"etcdctl\""),
        (&["get", "--foo"], 1, "unknown flag: --foo"),
    ];
    for (arguments, code, reason) in cases {
        let output = etcdctl(arguments);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stderr.lines().next(), Some(format!("Error: {reason}").as_str()), "{arguments:?}");
        assert_eq!(output.status.code(), Some(*code), "{arguments:?}");
        assert!(output.stdout.is_empty(), "{arguments:?}");
    }
}

#[test]
fn texts_that_are_not_utf8_are_named() {
    let name = OsStr::from_bytes(b"caf\xe9");
    let refused = |output: Output, subject: &str| {
        let stderr = String::from_utf8(output.stderr).unwrap();
        let reason = format!("Error: {subject} must be UTF-8, but is \"caf\\xe9\"; convert it to UTF-8");
        assert_eq!((output.status.code(), stderr.lines().next()), (Some(1), Some(reason.as_str())));
    };
    refused(etcdctl(&[OsStr::new("role"), "add".as_ref(), name]), "NAME");
    let grant = ["role", "grant-permission"].map(OsStr::new);
    refused(etcdctl(&[grant[0], grant[1], name, "read".as_ref(), name]), "NAME");
    refused(etcdctl(&[OsStr::new("get"), name, "--user".as_ref(), name]), "--user");
    refused(etcdctl_with(&["get", "a"], &[("ETCDCTL_USER", name)]), "ETCDCTL_USER");
    // Keys, and variables of other programs, may have any bytes. The format is refused after them.
    let output = etcdctl_with(&[OsStr::new("get"), name, "--write-out=xml".as_ref()], &[("TITLE", name)]);
    assert_eq!(String::from_utf8_lossy(&output.stderr), "Error: unsupported output format\n");
    let output = etcdctl(&[OsStr::new("get"), name, "--limit".as_ref(), name]);
    assert!(
        output.stderr.starts_with("Error: invalid argument \"caf\u{fffd}\" for \"--limit\" flag".as_bytes())
    );
}

#[test]
fn help_pages_fit_80_columns() {
    let mut pages = vec![Vec::new()];
    while let Some(page) = pages.pop() {
        let help = etcdctl(&[&page[..], &["--help".to_owned()]].concat()).stdout;
        let help = String::from_utf8(help).unwrap();
        assert!(help.contains("Usage: ") && help.lines().all(|line| line.len() <= 80), "{help}");
        let commands = help.split("Commands:\n").nth(1).unwrap_or_default();
        let commands = commands.lines().take_while(|line| line.starts_with("  "));
        // Further lines of a description are indented more.
        let names = commands.filter(|line| !line.starts_with("   "));
        let names = names.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help");
        pages.extend(names.map(|name| [&page[..], &[name.to_owned()]].concat()));
    }
}

#[test]
fn commands_without_a_server_succeed() {
    for (arguments, beginning) in [
        (&["version"][..], "etcdctl version: 3.7.5\nAPI version: 3.7\n"),
        (&["options"], "The following options can be passed to any command:\n\n"),
        (&["completion", "bash"], "_etcdctl() {\n"),
        (&["--help"], "Reads and changes the data and the members of a cluster"),
    ] {
        let output = etcdctl(arguments);
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.starts_with(beginning), "{arguments:?}: {stdout}");
    }
}
