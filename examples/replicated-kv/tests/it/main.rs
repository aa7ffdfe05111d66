//! Runs the service as processes, with snapshots, a replaced member and kills.
#![cfg(target_os = "linux")]

mod history;

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use history::Call;

/// Ends a test that hangs.
const PATIENCE: Duration = Duration::from_secs(600);
const VALUE_LEN: usize = 512 << 10;

/// An address that only this test uses, so that its port stays free during a restart.
fn address(port: u64) -> String {
    let [_, a, b, c] = std::process::id().to_be_bytes();
    format!("127.{}.{b}.{c}:{port}", a + 100)
}

struct Process(Child);

impl Process {
    fn start(dir: &Path, id: u64, election_ticks: &str) -> Self {
        let first = [1, 2, 3].map(|id| format!("{id}={}", address(17100 + id))).join(",");
        let mut command = Command::new(env!("CARGO_BIN_EXE_replicated-kv"));
        command.args([id.to_string(), id.to_string(), address(17100 + id), address(17200 + id), first]);
        command.current_dir(dir).env("ELECTION_TICKS", election_ticks).stdout(Stdio::piped());
        command.env("MAY_CREATE", if dir.join(id.to_string()).exists() { "0" } else { "1" });
        let mut process = Self(command.spawn().unwrap());
        let line = BufReader::new(process.0.stdout.as_mut().unwrap()).lines().next();
        assert!(line.is_some(), "node {id} does not start");
        process
    }

    /// Checks the peak of the resident memory.
    fn check_memory(&self, state_mib: u64) {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).unwrap();
        let extra = (number_after(&status, "VmHWM:") >> 10).saturating_sub(state_mib);
        println!("{extra} MiB beyond the state");
        assert!(extra <= 64);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn number_after(text: &str, name: &str) -> u64 {
    let rest = text.split_once(name).unwrap_or_else(|| panic!("{text} lacks {name}")).1.trim_start();
    rest.split(|it: char| !it.is_ascii_digit()).next().unwrap().parse().unwrap()
}

/// Returns the answer, or an error if the request was not sent.
fn ask(id: u64, request: &str) -> io::Result<String> {
    let (mut socket, mut line) = (TcpStream::connect(address(17200 + id))?, String::new());
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.write_all(format!("{request}\n").as_bytes())?;
    let _ = BufReader::new(socket).read_line(&mut line);
    Ok(line.strip_suffix('\n').unwrap_or("unknown").to_owned())
}

/// Repeats a request until it succeeds. The node waits before each failure.
fn insist(id: u64, request: &str) -> String {
    let began = Instant::now();
    loop {
        let answer = ask(id, request).unwrap();
        match answer.strip_prefix("ok ") {
            Some(text) => return text.to_owned(),
            None => assert!(began.elapsed() < PATIENCE, "node {id}: {answer}"),
        }
    }
}

/// A number from the status of a node that has a leader.
fn status(id: u64, name: &str) -> u64 {
    let statuses = std::iter::repeat_with(|| ["get key", "status"].map(|request| insist(id, request)));
    number_after(&statuses.map(|[_, status]| status).find(|it| it.contains("leader: Some")).unwrap(), name)
}

/// Reads and writes one key on all nodes, until the receiver of `progress` is dropped.
fn client(clock: &AtomicU64, progress: &mpsc::Sender<bool>) -> Vec<Call> {
    let mut calls = Vec::new();
    for turn in 0.. {
        let (is_put, began) = (turn % 3 == 0, clock.fetch_add(1, SeqCst));
        let request = if is_put { format!("put key {began}") } else { "get key".to_owned() };
        let answer = ask(1 + turn % 4, &request).unwrap_or("refused".to_owned());
        let ended =
            answer.starts_with("ok").then(|| (clock.fetch_add(1, SeqCst), number_after(&answer, "ok")));
        if ended.is_some() || (is_put && !answer.starts_with("refused")) {
            let value = if is_put { &request } else { &answer }.rsplit(' ').next().unwrap().to_owned();
            calls.push(Call { is_put, value, began, ended });
        }
        if progress.send(ended.is_some()).is_err() {
            break;
        }
    }
    calls
}

fn value(key: u64) -> String {
    format!("{key:08}").repeat(VALUE_LEN / 8)
}

fn scenario(dir: &Path, progress: mpsc::Receiver<bool>) {
    let size = std::env::var("STATE_MIB").map(|text| text.parse().unwrap());
    let (state_mib, ticks) = size.map_or((80, "50"), |size: u64| (size, "10"));
    let keys = 0..(state_mib << 20) / VALUE_LEN as u64;
    let serve_clients = || {
        progress.try_iter().for_each(drop);
        let began = Instant::now();
        let calls = progress.iter().take_while(|_| began.elapsed() < PATIENCE);
        assert!(calls.filter(|has_succeeded| *has_succeeded).nth(100).is_some());
    };
    let mut nodes = [0, 1, 2, 3, 4].map(|id| (1..=3).contains(&id).then(|| Process::start(dir, id, ticks)));
    let (leader, term) = (status(1, "leader: Some("), status(1, "term:"));
    keys.clone().for_each(|key| drop(insist(leader, &format!("put {key} {}", value(key)))));

    let (filled, replaced) = (status(leader, "applied:"), leader % 3 + 1);
    nodes[replaced as usize] = None;
    insist(leader, &format!("add 4 {}", address(17104)));
    nodes[4] = Some(Process::start(dir, 4, ticks));
    insist(leader, "promote 4");
    insist(4, &format!("remove {replaced}"));
    serve_clients();
    assert!(status(4, "snapshot:") > filled, "the snapshot has the whole state");
    assert_eq!(status(4, "term:"), term, "there was an election");
    nodes.iter().flatten().for_each(|node| node.check_memory(state_mib));

    let members: Vec<u64> = (1..=4).filter(|id| *id != replaced).collect();
    nodes.fill_with(|| None);
    members.iter().for_each(|&id| nodes[id as usize] = Some(Process::start(dir, id, "10")));
    for _ in 0..2 {
        serve_clients();
        let leader = status(4, "leader: Some(");
        nodes[leader as usize] = None;
        serve_clients();
        nodes[leader as usize] = Some(Process::start(dir, leader, "10"));
    }
    for id in members {
        keys.clone().for_each(|key| assert!(insist(id, &format!("get {key}")).ends_with(&value(key))));
    }
    nodes.iter().flatten().for_each(|node| node.check_memory(state_mib));
}

#[test]
fn the_history_is_linearizable_during_snapshots_a_replacement_and_kills() {
    let (dir, clock, (sender, progress)) = (tempfile::tempdir().unwrap(), AtomicU64::new(1), mpsc::channel());
    let calls = thread::scope(|scope| {
        let clients = [(); 3].map(|()| scope.spawn(|| client(&clock, &sender)));
        scenario(dir.path(), progress);
        clients.map(|client| client.join().unwrap()).concat()
    });
    println!("{} calls, {} unknown", calls.len(), calls.iter().filter(|it| it.ended.is_none()).count());
    history::check(&calls).unwrap();
}

#[test]
fn the_service_has_at_most_40_lines_besides_its_state_machine() {
    assert!(include_str!("../../src/main.rs").lines().count() <= 40);
}
