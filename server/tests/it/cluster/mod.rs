//! Tests of clusters whose members are separate processes.
//!
//! This module starts, stops and queries members. The submodules contain the tests by topic.

mod auto_join;
mod backup;
mod backup_histories;
mod basics;
mod changes;
mod client;
mod corruption;
mod damage;
mod discovery;
mod disk;
mod disputes;
mod failover;
mod leases;
mod logins;
mod proxy;
mod quorum;
mod recovery;
mod refusals;
mod repairs;
mod replacement;
mod runbooks;
mod space;
mod standby;
mod v2;
mod waits;
mod watch_gaps;

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::cluster_client::ClusterClient;
use stanchion_api::etcdserverpb::kv_client::KvClient;
use stanchion_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

/// Timeout for conditions that must become true. It is long because test machines may be busy, and only
/// failing tests reach it.
const SOON: Duration = Duration::from_secs(180);
/// Timeout for one request to a member that may be down. The request is then repeated.
const ANSWER: Duration = Duration::from_secs(20);

/// Heartbeat interval in milliseconds.
const HEARTBEAT: &str = "100";
/// Election timeout in milliseconds. It is long because processes can stall for 1 s on a busy machine, which
/// must not cause elections.
const ELECTION: &str = "3000";

/// Process of a member, and the thread that reads its log.
struct Process {
    child: Child,
    reader: JoinHandle<()>,
}

struct Member {
    name: String,
    args: Vec<String>,
    client: String,
    /// Log output of all processes of this member.
    log: watch::Sender<String>,
    process: Option<Process>,
}

impl Member {
    fn new(name: &str, args: Vec<String>, client: String) -> Member {
        Member { name: name.to_owned(), args, client, log: watch::Sender::default(), process: None }
    }

    fn start(&mut self) {
        let mut child = Command::new(env!("CARGO_BIN_EXE_stanchion"))
            .args(&self.args)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let log = self.log.clone();
        let reader = std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                log.send_modify(|log| {
                    log.push_str(&line);
                    log.push('\n');
                });
            }
        });
        self.process = Some(Process { child, reader });
    }

    fn runs(&self) -> bool {
        self.process.is_some()
    }

    fn pid(&self) -> u32 {
        self.process.as_ref().expect("it was started").child.id()
    }

    /// Sends SIGKILL.
    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.child.kill().unwrap();
            process.child.wait().unwrap();
            process.reader.join().unwrap();
        }
    }

    /// Sends SIGTERM.
    fn terminate(&self) {
        let pid = Pid::from_child(&self.process.as_ref().expect("it was started").child);
        kill_process(pid, Signal::TERM).unwrap();
    }

    /// Waits until the process has exited and its log is complete.
    async fn ended(&mut self) -> ExitStatus {
        let Process { mut child, reader } = self.process.take().expect("it was started");
        let pid = Pid::from_child(&child);
        let ending = tokio::task::spawn_blocking(move || {
            let status = child.wait().unwrap();
            reader.join().unwrap();
            status
        });
        let Ok(status) = tokio::time::timeout(SOON, ending).await else {
            kill_process(pid, Signal::KILL).unwrap();
            panic!("{} has not ended", self.name);
        };
        status.unwrap()
    }

    /// Sends SIGTERM and waits until the process has exited.
    async fn stop(&mut self) {
        self.terminate();
        self.ended().await;
    }

    /// Returns whether the log contains this text.
    fn said(&self, what: &str) -> bool {
        self.log.borrow().contains(what)
    }

    /// Returns the number of log lines that contain all of these texts.
    fn lines(&self, said: &[&str]) -> usize {
        self.log.borrow().lines().filter(|line| said.iter().all(|what| line.contains(what))).count()
    }

    /// Waits until the log contains this text.
    async fn until_said(&self, what: &str) {
        let mut log = self.log.subscribe();
        let saying = log.wait_for(|log| log.contains(what));
        assert!(tokio::time::timeout(SOON, saying).await.is_ok(), "{} has not said {what:?}", self.name);
    }

    /// Changes a flag for the next start.
    fn set(&mut self, name: &str, value: &str) {
        let prefix = format!("--{name}=");
        self.args.retain(|arg| !arg.starts_with(&prefix));
        self.args.push(prefix + value);
    }

    fn channel(&self) -> Channel {
        let endpoint = Endpoint::from_shared(self.client.clone()).unwrap();
        endpoint.connect_timeout(ANSWER).connect_lazy()
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel())
    }

    /// Returns the status reported by this member, or `None` if it does not respond.
    async fn status(&self) -> Option<pb::StatusResponse> {
        let mut client = MaintenanceClient::new(self.channel());
        let asked = tokio::time::timeout(ANSWER, client.status(pb::StatusRequest {}));
        Some(asked.await.ok()?.ok()?.into_inner())
    }
}

#[allow(clippy::print_stderr, reason = "the log of a failed test is what one wants to see")]
impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log.borrow();
            let tail: Vec<&str> = log.lines().rev().take(25).collect();
            eprintln!("--- {}", self.name);
            tail.iter().rev().for_each(|line| eprintln!("{line}"));
        }
    }
}

/// Reserves free ports until this process ends. Members bind them later, and leave them free while they are
/// killed.
///
/// An abstract socket per port reserves it against other tests and processes. The ports are below the range
/// that the system assigns automatically (`ip_local_port_range`), unless hardly any ports are left there.
pub(crate) fn ports(count: usize) -> Vec<u16> {
    static KEPT: Mutex<Vec<UnixListener>> = Mutex::new(Vec::new());
    const LOWEST: u16 = 10_000;
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
    let own: u16 = range.split_whitespace().next().unwrap().parse().unwrap();
    let end = if own < LOWEST + 1000 { u16::MAX } else { own };
    let mut kept = KEPT.lock().unwrap();
    let free = |port: &u16| {
        let name = SocketAddr::from_abstract_name(format!("stanchion-conformance-{port}")).unwrap();
        let Ok(name) = UnixListener::bind_addr(&name) else { return false };
        let free = TcpListener::bind(("127.0.0.1", *port)).is_ok();
        if free {
            kept.push(name);
        }
        free
    };
    // Different processes start the search at different ports.
    let first = LOWEST + (std::process::id() % u32::from(end - LOWEST)) as u16;
    let found: Vec<u16> = (first..end).chain(LOWEST..first).filter(free).take(count).collect();
    assert_eq!(found.len(), count, "no port is free");
    found
}

fn alone(dir: &Path) -> Member {
    founders(1, dir, &[]).remove(0)
}

fn three(dir: &Path) -> Vec<Member> {
    three_with(dir, &[])
}

fn three_with(dir: &Path, more: &[(&str, &str)]) -> Vec<Member> {
    founders(3, dir, more)
}

/// Starts the members of a new cluster.
fn founders(count: usize, dir: &Path, more: &[(&str, &str)]) -> Vec<Member> {
    let ports = ports(2 * count);
    let name = |i: usize| format!("m{i}");
    let peer = |i: usize| format!("http://127.0.0.1:{}", ports[i]);
    let initial: Vec<String> = (0..count).map(|i| format!("{}={}", name(i), peer(i))).collect();
    let member = |i: usize| {
        let client = format!("http://127.0.0.1:{}", ports[count + i]);
        let args = [
            ("name", name(i)),
            ("data-dir", dir.join(name(i)).display().to_string()),
            ("listen-peer-urls", peer(i)),
            ("initial-advertise-peer-urls", peer(i)),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client.clone()),
            ("initial-cluster", initial.join(",")),
            ("heartbeat-interval", HEARTBEAT.to_owned()),
            ("election-timeout", ELECTION.to_owned()),
        ];
        let mut args: Vec<String> = args.iter().map(|(flag, value)| format!("--{flag}={value}")).collect();
        args.extend(more.iter().map(|(flag, value)| format!("--{flag}={value}")));
        let mut member = Member::new(&name(i), args, client);
        member.start();
        member
    };
    (0..count).map(member).collect()
}

/// Repeats `check` until it returns a value. Use it for the state of other processes, and for requests that a
/// cluster rejects temporarily, such as writes without a leader. To wait for an exit or a log line, use
/// [`Member::ended`] or [`Member::until_said`].
pub(crate) async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + SOON;
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(Instant::now() < deadline, "{what} has not come");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until all running members report the same leader, and returns its index.
async fn agreed_leader(members: &[Member]) -> usize {
    eventually("one leader", async || {
        let mut leaders = Vec::new();
        let mut ids = Vec::new();
        for (at, member) in members.iter().enumerate().filter(|(_, member)| member.runs()) {
            let status = member.status().await?;
            ids.push((at, status.header?.member_id));
            leaders.push(status.leader);
        }
        let first = leaders[0];
        let (at, _) = *ids.iter().find(|(_, id)| *id == first)?;
        leaders.iter().all(|leader| *leader == first).then_some(at)
    })
    .await
}

/// Repeats a request until a member responds. A busy machine can cause an election at any time, during which
/// requests fail. The request may be executed twice.
async fn answered<T>(mut ask: impl AsyncFnMut() -> Result<Response<T>, Status>) -> Result<T, Status> {
    eventually("an answer", async || match ask().await {
        Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => None,
        answer => Some(answer.map(Response::into_inner)),
    })
    .await
}

async fn put(member: &Member, key: &str, value: &str) -> i64 {
    let request =
        pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
    let put = answered(async || member.kv().put(request.clone()).await).await.unwrap();
    put.header.unwrap().revision
}

/// Reads one key linearizably.
async fn get(member: &Member, key: &str) -> Option<String> {
    let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
    let found = answered(async || member.kv().range(request.clone()).await).await.unwrap();
    found.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
}

async fn all_have_the_same_history(members: &[Member]) {
    let revision = put(&members[0], "end", "").await;
    let mut hashes = Vec::new();
    for member in members {
        get(member, "end").await;
        let ask =
            async || MaintenanceClient::new(member.channel()).hash_kv(pb::HashKvRequest { revision }).await;
        let hash = answered(ask).await.unwrap();
        hashes.push((hash.hash, hash.compact_revision));
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

async fn listed(asked: &Member) -> Vec<pb::Member> {
    let request = pb::MemberListRequest { linearizable: true };
    let ask = async || ClusterClient::new(asked.channel()).member_list(request).await;
    answered(ask).await.unwrap().members
}

/// Adds a member and returns its ID. The cluster rejects the request until all members have been connected
/// for some time.
async fn added(asked: &Member, url: &str, is_learner: bool) -> u64 {
    eventually("the addition", async || {
        // An earlier attempt without a response may have succeeded.
        let known = listed(asked).await.into_iter().find(|member| member.peer_ur_ls == [url]);
        if let Some(known) = known {
            return Some(known.id);
        }
        let request = pb::MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner };
        let added = ClusterClient::new(asked.channel()).member_add(request).await.ok()?;
        Some(added.into_inner().member?.id)
    })
    .await
}

/// Promotes a learner to voter. The cluster rejects the request until the learner has caught up.
async fn promoted(asked: &Member, id: u64) {
    eventually("the promotion", async || {
        let learner = listed(asked).await.into_iter().find(|member| member.id == id)?;
        if !learner.is_learner {
            return Some(());
        }
        let request = pb::MemberPromoteRequest { id };
        ClusterClient::new(asked.channel()).member_promote(request).await.ok().map(drop)
    })
    .await;
}

/// Returns the ID of a member.
async fn id_of(member: &Member) -> u64 {
    eventually("a status", async || member.status().await).await.header.unwrap().member_id
}

fn flag(member: &Member, name: &str) -> String {
    let prefix = format!("--{name}=");
    member.args.iter().find_map(|arg| arg.strip_prefix(&prefix)).unwrap().to_owned()
}

/// Creates an additional member that knows the others, without starting it.
fn joining(dir: &Path, others: &[Member]) -> Member {
    let ports = ports(2);
    let (peer, client) = (format!("http://127.0.0.1:{}", ports[0]), format!("http://127.0.0.1:{}", ports[1]));
    let mut initial: Vec<String> = others
        .iter()
        .map(|other| format!("{}={}", other.name, flag(other, "initial-advertise-peer-urls")))
        .collect();
    initial.push(format!("m3={peer}"));
    let args = [
        ("name", "m3".to_owned()),
        ("data-dir", dir.join("m3").display().to_string()),
        ("listen-peer-urls", peer.clone()),
        ("initial-advertise-peer-urls", peer),
        ("listen-client-urls", client.clone()),
        ("advertise-client-urls", client.clone()),
        ("initial-cluster", initial.join(",")),
        ("initial-cluster-state", "existing".to_owned()),
        ("heartbeat-interval", HEARTBEAT.to_owned()),
        ("election-timeout", ELECTION.to_owned()),
    ];
    let args = args.iter().map(|(flag, value)| format!("--{flag}={value}")).collect();
    Member::new("m3", args, client)
}
