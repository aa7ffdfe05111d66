//! Starts and stops the measured servers: processes on loopback with free ports.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process};
use stanchion_api::etcdserverpb::{
    AuthEnableRequest, AuthEnableResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberRemoveRequest, MemberRemoveResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};

use super::certificates::Certificates;
use super::setting::Delay;
use crate::address::{Address, TlsFiles};
use crate::connection::{Connection, Method};
use crate::engine::runtime;
use crate::error::Failure;
use crate::workloads::maintenance::revision;

/// Time limit for the start of a cluster.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for a start with a large database, or for its transfer.
const LONG_PATIENCE: Duration = Duration::from_secs(3600);
/// Pause between two checks whether a cluster serves.
const LOOK: Duration = Duration::from_millis(2);
/// Time limit for a server's stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Quota of the database in bytes. No measurement reaches it.
const QUOTA: u64 = 1 << 40;

/// User of clusters with authentication.
const USER: &str = "root";
const PASSWORD: &str = "password";

/// A server program and its name in the tables.
#[derive(Clone, Debug)]
pub(crate) struct Kind {
    pub(crate) name: String,
    pub(crate) binary: PathBuf,
}

/// The process of a member. Dropping it kills the member.
struct Process {
    /// The member, or the program that delays it and ends with it.
    child: Child,
    /// Process id of the member.
    pid: u32,
}

impl Process {
    fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    fn signal(&mut self, signal: Signal) {
        if self.runs()
            && let Some(pid) = Pid::from_raw(self.pid.cast_signed())
        {
            // The member may have ended just now.
            let _ = kill_process(pid, signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.child.wait();
    }
}

/// Running members.
pub(crate) struct Cluster<'a> {
    kind: Kind,
    /// Certificates for mutual TLS; `None` without TLS.
    certificates: Option<&'a Certificates>,
    directory: PathBuf,
    delay: Option<&'a Delay>,
    children: Vec<Process>,
    /// Client addresses of the members.
    pub(crate) addresses: Vec<Address>,
    /// The port that each member advertises to its peers, and the one at which it listens behind a relay.
    peers: Vec<[u16; 2]>,
    /// Time from the start of the processes to the first linearizable read.
    pub(crate) start: Duration,
    /// Directory of the control group of the processes that start from now on.
    pub(crate) cgroup: Option<PathBuf>,
}

impl<'a> Cluster<'a> {
    /// Starts `members` members in `directory`, which may contain data of an earlier start.
    pub(crate) fn start(
        kind: &Kind,
        members: usize,
        directory: &Path,
        certificates: Option<&'a Certificates>,
        delay: Option<&'a Delay>,
    ) -> Result<Cluster<'a>, Failure> {
        // All ports are chosen together. A relay that chose its own could take that of a member.
        let ports = kept_ports(directory, 3 * members)?;
        let clients: Vec<String> = ports[..members].iter().map(|port| url(certificates, *port)).collect();
        let files = certificates.map_or_else(TlsFiles::default, Certificates::of_client);
        let addresses = Address::parse(&clients, &files)?;
        let begun = Instant::now();
        let mut cluster = Cluster {
            kind: kind.clone(),
            certificates,
            directory: directory.to_owned(),
            delay,
            children: Vec::new(),
            addresses,
            peers: ports[members..].as_chunks::<2>().0.to_vec(),
            start: Duration::ZERO,
            cgroup: None,
        };
        for at in 0..members {
            let child = cluster.spawn(at, "new")?;
            cluster.children.push(child);
        }
        cluster.wait_until_it_reads(0..members, &read(), START_TIMEOUT)?;
        cluster.start = begun.elapsed();
        Ok(cluster)
    }

    /// Starts the process of member `at`.
    fn spawn(&self, at: usize, state: &str) -> Result<Process, Failure> {
        let (client, [advertised, hidden]) = (&self.addresses[at], self.peers[at]);
        let peer = url(self.certificates, advertised);
        let initial: Vec<String> = (0..self.peers.len())
            .map(|at| format!("m{at}={}", url(self.certificates, self.peers[at][0])))
            .collect();
        let log = self.directory.join(format!("m{at}.log"));
        let open_log = || -> std::io::Result<File> {
            fs::create_dir_all(&self.directory)?;
            File::create(&log)
        };
        let log = open_log().map_err(|error| Failure::local(log.display().to_string(), &error))?;
        let program = self.delay.map_or(&self.kind.binary, |delay| &delay.program);
        let mut command = Command::new(program);
        let listened = if let Some(delay) = self.delay {
            command.args(delay.arguments(advertised, hidden)).arg(&self.kind.binary).stdout(Stdio::piped());
            url(self.certificates, hidden)
        } else {
            command.stdout(Stdio::null());
            peer.clone()
        };
        let mut child = command
            .current_dir(&self.directory)
            .arg(format!("--name=m{at}"))
            .arg(format!("--data-dir={}", self.data(at).display()))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!("--listen-peer-urls={listened}"))
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .arg(format!("--initial-cluster={}", initial.join(",")))
            .arg(format!("--initial-cluster-state={state}"))
            .arg(format!("--quota-backend-bytes={QUOTA}"))
            .args(
                self.certificates
                    .iter()
                    .flat_map(|files| ["", "peer-"].map(|side| files.member_flags(side)))
                    .flatten(),
            )
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .map_err(|error| Failure::local(format!("starting {}", program.display()), &error))?;
        let output = child.stdout.take();
        let mut process = Process { pid: child.id(), child };
        if let Some(output) = output {
            let line = BufReader::new(output).lines().next().and_then(Result::ok);
            process.pid = line.and_then(|line| line.parse().ok()).ok_or_else(|| Failure::Local {
                what: format!("{} has not started {}", program.display(), self.kind.name),
                reason: last_words(&self.directory, at),
            })?;
        }
        if let Some(procs) = self.cgroup.as_ref().map(|cgroup| cgroup.join("cgroup.procs")) {
            fs::write(&procs, process.pid.to_string())
                .map_err(|error| Failure::local(procs.display().to_string(), &error))?;
        }
        Ok(process)
    }

    fn data(&self, at: usize) -> PathBuf {
        self.directory.join(format!("m{at}"))
    }

    /// Removes the last member with its process and data. Its addresses stay.
    fn remove_last(&mut self) -> Result<(), Failure> {
        let at = self.children.len() - 1;
        let runtime = runtime()?;
        let address = &self.addresses[0];
        let connection = runtime.block_on(Connection::open(address, None))?;
        let list: MemberListResponse = runtime
            .block_on(connection.unary(Method::MemberList, &MemberListRequest { linearizable: true }))?;
        let name = format!("m{at}");
        let member =
            list.members.iter().find(|member| member.name == name).ok_or_else(|| Failure::Foreign {
                endpoint: address.place().to_owned(),
                what: format!("no member {name} in its list"),
            })?;
        let removal = MemberRemoveRequest { id: member.id };
        accepted(|| {
            runtime.block_on(connection.unary::<MemberRemoveResponse>(Method::MemberRemove, &removal))
        })?;
        self.children.truncate(at);
        let data = self.data(at);
        fs::remove_dir_all(&data).map_err(|error| Failure::local(data.display().to_string(), &error))
    }

    /// Adds an empty member with the next addresses. Returns the time until it serves current data.
    fn add_next(&mut self, is_learner: bool, patience: Duration) -> Result<Duration, Failure> {
        let (at, runtime) = (self.children.len(), runtime()?);
        let connection = runtime.block_on(Connection::open(&self.addresses[0], None))?;
        let revision = runtime.block_on(revision(&connection))?;
        let addition =
            MemberAddRequest { peer_ur_ls: vec![url(self.certificates, self.peers[at][0])], is_learner };
        accepted(|| runtime.block_on(connection.unary::<MemberAddResponse>(Method::MemberAdd, &addition)))?;
        // A learner refuses linearizable reads.
        let read = if is_learner { RangeRequest { serializable: true, revision, ..read() } } else { read() };
        let begun = Instant::now();
        let child = self.spawn(at, "existing")?;
        self.children.push(child);
        self.wait_until_it_reads(at..at + 1, &read, patience)?;
        Ok(begun.elapsed())
    }

    /// Replaces the last member by an empty one. Returns the time until it serves reads.
    pub(crate) fn replace_last(&mut self) -> Result<Duration, Failure> {
        self.remove_last()?;
        self.add_next(false, START_TIMEOUT)
    }

    /// Creates a user with all permissions and enables authentication.
    pub(crate) fn enable_auth(&self) -> Result<(), Failure> {
        runtime()?.block_on(async {
            let connection = Connection::open(&self.addresses[0], None).await?;
            let (name, password) = (USER.to_owned(), PASSWORD.to_owned());
            let user = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
            connection.unary::<AuthUserAddResponse>(Method::UserAdd, &user).await?;
            let role = AuthUserGrantRoleRequest { user: name.clone(), role: name };
            connection.unary::<AuthUserGrantRoleResponse>(Method::UserGrantRole, &role).await?;
            connection.unary::<AuthEnableResponse>(Method::AuthEnable, &AuthEnableRequest {}).await
        })?;
        Ok(())
    }

    /// Flag of `load` for a cluster with authentication.
    pub(crate) fn user_flag() -> String {
        format!("--user={USER}:{PASSWORD}")
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.children.iter().map(|process| process.pid).collect()
    }

    /// Process ids of the programs that delay the members.
    pub(crate) fn relay_pids(&self) -> Vec<u32> {
        self.children.iter().filter(|_| self.delay.is_some()).map(|process| process.child.id()).collect()
    }

    /// Returns the position of the leader, or that of a follower.
    pub(crate) fn find(&self, leader: bool) -> Result<usize, Failure> {
        let runtime = runtime()?;
        for (at, address) in self.addresses.iter().enumerate() {
            let connection = runtime.block_on(Connection::open(address, None))?;
            let status: StatusResponse =
                runtime.block_on(connection.unary(Method::Status, &StatusRequest {}))?;
            let leads = status.header.is_some_and(|header| header.member_id == status.leader);
            if leads == leader {
                return Ok(at);
            }
        }
        let reason = format!("it has no {}", if leader { "leader" } else { "follower" });
        Err(Failure::Local { what: format!("the cluster of {}", self.kind.name), reason })
    }

    /// Waits until each of these members answers `read`.
    fn wait_until_it_reads(
        &mut self,
        members: Range<usize>,
        read: &RangeRequest,
        patience: Duration,
    ) -> Result<(), Failure> {
        let runtime = runtime()?;
        let deadline = Instant::now() + patience;
        for at in members {
            while let Err(failure) = runtime.block_on(reads(&self.addresses[at], read)) {
                let ended = !self.children.iter_mut().all(Process::runs);
                if ended || Instant::now() >= deadline {
                    return Err(Failure::Local {
                        what: format!("{} does not serve", self.kind.name),
                        reason: format!(
                            "{failure}; the last words of m{at}: {}",
                            last_words(&self.directory, at)
                        ),
                    });
                }
                std::thread::sleep(LOOK);
            }
        }
        Ok(())
    }

    /// Adds an empty learner. Returns the time until it serves reads. A second voter would first wait for an election.
    pub(crate) fn grow(&mut self) -> Result<Duration, Failure> {
        let ports = ports(3)?;
        self.addresses.extend(Address::parse(&[url(None, ports[0])], &TlsFiles::default())?);
        self.peers.push([ports[1], ports[2]]);
        self.add_next(true, LONG_PATIENCE)
    }

    /// Same as [`grow`](Self::grow), but removes the member afterwards.
    pub(crate) fn grow_and_shrink(&mut self) -> Result<Duration, Failure> {
        let took = self.grow()?;
        self.remove_last()?;
        self.addresses.pop();
        self.peers.pop();
        Ok(took)
    }

    /// Starts all members again after [`end`](Self::end). Returns the time until they serve reads.
    pub(crate) fn restart(&mut self) -> Result<Duration, Failure> {
        let begun = Instant::now();
        for at in 0..self.addresses.len() {
            let child = self.spawn(at, "existing")?;
            self.children.push(child);
        }
        self.wait_until_it_reads(0..self.addresses.len(), &read(), LONG_PATIENCE)?;
        Ok(begun.elapsed())
    }

    /// Stops all members, first with SIGTERM and after the time limit with SIGKILL. They can be started again.
    pub(crate) fn end(&mut self) {
        self.children.iter_mut().for_each(|process| process.signal(Signal::TERM));
        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline && self.children.iter_mut().any(Process::runs) {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.children.clear();
    }
}

fn url(certificates: Option<&Certificates>, port: u16) -> String {
    format!("{}://127.0.0.1:{port}", if certificates.is_some() { "https" } else { "http" })
}

/// Repeats a membership change until it is accepted. Members refuse changes shortly after their start.
fn accepted<A>(ask: impl Fn() -> Result<A, Failure>) -> Result<A, Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match ask() {
            Err(Failure::Refused { .. }) if Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(100));
            }
            answer => return answer,
        }
    }
}

/// A linearizable read of a key that does not exist.
fn read() -> RangeRequest {
    RangeRequest { key: Bytes::from_static(b"\0"), ..Default::default() }
}

async fn reads(address: &Address, question: &RangeRequest) -> Result<(), Failure> {
    let connection = Connection::open(address, None).await?;
    let read = connection.unary::<RangeResponse>(Method::Range, question);
    let timeout =
        |_| Failure::Unreachable { endpoint: address.place().to_owned(), reason: "no answer".to_owned() };
    tokio::time::timeout(Duration::from_secs(5), read).await.map_err(timeout)?.map(|_| ())
}

/// Returns the ports of the cluster in `directory`. They stay the same, because its data contains the peer URLs.
fn kept_ports(directory: &Path, count: usize) -> Result<Vec<u16>, Failure> {
    let path = directory.join("ports.json");
    if let Some(kept) = fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok()) {
        return Ok(kept);
    }
    let ports = ports(count)?;
    let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, format!("{ports:?}")));
    written.map(|()| ports).map_err(|error| Failure::local(path.display().to_string(), &error))
}

/// Finds free ports.
fn ports(count: usize) -> Result<Vec<u16>, Failure> {
    let hold = || -> std::io::Result<Vec<TcpListener>> {
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect()
    };
    let ports = hold().and_then(|held| held.iter().map(|held| Ok(held.local_addr()?.port())).collect());
    ports.map_err(|error| Failure::local("a free port", &error))
}

fn last_words(directory: &Path, at: usize) -> String {
    let log = fs::read_to_string(directory.join(format!("m{at}.log"))).unwrap_or_default();
    log.lines().last().unwrap_or("none").to_owned()
}
