//! A cluster of three members inside a test, with faults on request.
//!
//! ```no_run
//! use stanchion_server::TestCluster;
//! use stanchion_server::client::Kv as _;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = TestCluster::start().await?;
//! cluster.kill(cluster.leader().await?).await?;
//! assert_eq!(cluster.client().get("key").await?.count, 0);
//! # Ok(()) }
//! ```

mod faults;
mod network;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stanchion_client::Client;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::embedded::{self, Builder, Embedded, FreePort};
use crate::member::MemberHandle;
use crate::refusal::RpcError;
use network::{CutAtWrite, Network, Reach, Side};

/// Number of members. Methods name a member by its position, from 0.
pub const MEMBERS: usize = 3;
/// Number of members that can elect a leader.
const MAJORITY: usize = MEMBERS / 2 + 1;

/// Interval between two looks at the members.
const POLL: Duration = Duration::from_millis(2);
/// Maximum wait for a state that must come. Only a machine that stalls reaches it.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Reason why a test cluster did not start, or a fault did not happen.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The position is not below [`MEMBERS`].
    #[error("there is no member {0}; the members are 0, 1 and 2")]
    NoSuchMember(usize),
    /// The member is killed or cut off.
    #[error("member {0} is killed or cut off; restart or reconnect it first")]
    Absent(usize),
    /// Two members are killed or cut off.
    #[error("the cluster has no majority; restart or reconnect a member first")]
    NoMajority,
    /// No key with this prefix has a lease.
    #[error("no key that begins with {0:?} has a lease")]
    NoLease(String),
    /// A member has not started, or has ended by itself.
    #[error("member {0}: {1}")]
    Member(usize, embedded::Error),
    /// The cluster has refused a request for the fault.
    #[error("{0}")]
    Refused(RpcError),
    /// The operations of the caller have failed.
    #[error(transparent)]
    Operations(#[from] stanchion_client::Error),
    /// The cluster has not reached this state.
    #[error("no {0} within {WAIT_MAX:?}")]
    TimedOut(&'static str),
    /// The system has no port, thread or temporary directory.
    #[error("the test cluster lacks a port, a thread or a directory: {0}")]
    System(io::Error),
}

// `#[from]` would make the cause a source too, and reports would print it twice.
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::System(error)
    }
}

/// Three members in this process, on free ports of 127.0.0.1, in a temporary directory.
///
/// Each method returns when its fault is in effect. Dropping the cluster ends the members and removes the directory.
/// A cluster needs about 200 open files. The limit of the process (`ulimit -n`) must suffice for all tests that run at once.
#[derive(Debug)]
pub struct TestCluster {
    members: Vec<Member>,
    network: Network,
    dir: TempDir,
}

/// A member. Its ports stay reserved while it is killed.
#[derive(Debug)]
struct Member {
    settings: Builder,
    client_port: FreePort,
    peer_port: FreePort,
    running: Option<Embedded>,
    relays: Vec<JoinHandle<()>>,
}

impl TestCluster {
    /// Starts the members, and waits until all serve clients. They do not sync their files.
    ///
    /// # Errors
    /// The system lacks a resource.
    pub async fn start() -> Result<TestCluster, Error> {
        TestCluster::start_with(|member| member).await
    }

    /// Same as [`start`](Self::start). `configure` changes the settings of each member, except for its name, directory and URLs.
    ///
    /// # Errors
    /// A setting is invalid, or the system lacks a resource.
    pub async fn start_with(mut configure: impl FnMut(Builder) -> Builder) -> Result<TestCluster, Error> {
        let (network, dir) = (Network::start()?, tempfile::Builder::new().prefix("stanchion-").tempdir()?);
        let ports = || (0..MEMBERS).map(|_| FreePort::reserve()).collect::<io::Result<Vec<_>>>();
        let (client_ports, peer_ports) = (ports()?, ports()?);
        let initial: Vec<_> =
            (0..).zip(&peer_ports).map(|(at, port)| (format!("m{at}"), port.url())).collect();
        // Short ticks shorten the first election. The election timeout stays, because tests run on busy machines.
        let quick = Embedded::builder()
            .heartbeat_interval(Duration::from_millis(20))
            .unsafe_no_fsync(true)
            .wal_zero_fill(false);
        let mut members = Vec::new();
        for (((name, _), client_port), peer_port) in initial.iter().zip(client_ports).zip(peer_ports) {
            let mut settings = configure(quick.clone())
                .name(name)
                .data_dir(dir.path().join(name))
                .listen_client_urls(["http://127.0.0.1:0"])
                .listen_peer_urls(["http://127.0.0.1:0"])
                .advertise_client_urls([client_port.url()])
                .initial_advertise_peer_urls([peer_port.url()])
                .initial_cluster(initial.clone());
            settings.observer = Some(Arc::new(CutAtWrite(network.faults.clone())));
            members.push(Member { settings, client_port, peer_port, running: None, relays: Vec::new() });
        }
        let mut cluster = TestCluster { members, network, dir };
        (0..MEMBERS).try_for_each(|member| cluster.spawn(member))?;
        cluster.await_ready().await?;
        for member in 0..MEMBERS {
            let id = cluster.handle(member)?.standing().member_id;
            cluster.network.faults.send_modify(|faults| faults.member_ids[member] = id);
        }
        Ok(cluster)
    }

    /// Returns `HOST:PORT` for the clients of each member. The ports serve gRPC and JSON, and stay after a restart.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client_port.address().to_string()).collect()
    }

    /// Returns a new client of all [`endpoints`](Self::endpoints). [`Client::at`] restricts it to one.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::new(self.endpoints()).expect("addresses are endpoints")
    }

    /// Returns the temporary directory. The members use `m0`, `m1` and `m2` in it.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Waits until all members that are neither killed nor cut off follow one of them, and returns that one.
    ///
    /// # Errors
    /// The cluster has no majority.
    pub async fn leader(&self) -> Result<usize, Error> {
        let connected = self.connected();
        if connected.len() < MAJORITY {
            return Err(Error::NoMajority);
        }
        let ids = self.network.faults.borrow().member_ids;
        wait_for("leader", || {
            let leader_of = |member: &usize| Ok(self.handle(*member)?.standing().leader);
            let leaders = connected.iter().map(leader_of).collect::<Result<Vec<u64>, Error>>()?;
            Ok(connected.iter().copied().find(|member| leaders.iter().all(|leader| *leader == ids[*member])))
        })
        .await
    }

    /// Returns a member that follows the [`leader`](Self::leader).
    ///
    /// # Errors
    /// The cluster has no majority.
    pub async fn follower(&self) -> Result<usize, Error> {
        let leader = self.leader().await?;
        self.connected().into_iter().find(|member| *member != leader).ok_or(Error::NoMajority)
    }

    /// Starts a member and its relays.
    fn spawn(&mut self, at: usize) -> Result<(), Error> {
        let member = &mut self.members[at];
        let running = member.settings.clone().spawn().map_err(|error| Error::Member(at, error))?;
        let config = member.running.insert(running).config();
        let (clients, peers) =
            (config.listen_client_urls[0].host.clone(), config.listen_peer_urls[0].host.clone());
        member.relays.push(self.network.relay(&member.client_port, Side::Clients, at, clients)?);
        member.relays.push(self.network.relay(&member.peer_port, Side::Peers, at, peers)?);
        Ok(())
    }

    /// Waits until the connected members serve clients, if they are a majority.
    async fn await_ready(&self) -> Result<(), Error> {
        let connected = self.connected();
        if connected.len() < MAJORITY {
            return Ok(());
        }
        let ready = connected
            .into_iter()
            .map(async |at| self.running(at)?.ready().await.map_err(|error| Error::Member(at, error)));
        let all = tokio::time::timeout(WAIT_MAX, futures_util::future::try_join_all(ready));
        all.await.map_err(|_| Error::TimedOut("start"))?.map(|_| ())
    }

    /// Returns the members that run and reach the others.
    fn connected(&self) -> Vec<usize> {
        let reach = self.network.faults.borrow().reach;
        (0..MEMBERS).filter(|at| self.members[*at].running.is_some() && reach[*at] == Reach::All).collect()
    }

    fn running(&self, at: usize) -> Result<&Embedded, Error> {
        self.members.get(at).ok_or(Error::NoSuchMember(at))?.running.as_ref().ok_or(Error::Absent(at))
    }

    /// Returns direct access to a member that serves clients. No fault and no permission applies to it.
    fn handle(&self, at: usize) -> Result<MemberHandle, Error> {
        self.running(at)?.handle().map_err(|error| Error::Member(at, error))?.ok_or(Error::Absent(at))
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let running: Vec<Embedded> =
            self.members.iter_mut().filter_map(|member| member.running.take()).collect();
        running.iter().for_each(Embedded::begin_kill);
        // A member that still writes would keep the directory from being removed.
        running.into_iter().for_each(Embedded::join);
    }
}

/// Repeats `check` until it has a result. The error names the `state`.
async fn wait_for<T>(state: &'static str, check: impl Fn() -> Result<Option<T>, Error>) -> Result<T, Error> {
    let began = Instant::now();
    while began.elapsed() < WAIT_MAX {
        if let Some(found) = check()? {
            return Ok(found);
        }
        tokio::time::sleep(POLL).await;
    }
    Err(Error::TimedOut(state))
}
