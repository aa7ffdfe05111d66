//! The network of a test cluster: TCP relays in front of each member, which hold back or end connections.
//!
//! A relay holds bytes back as a network does that loses all packets: neither side learns of the fault, and the bytes arrive
//! when it ends. Members identify themselves in each request for raft, so a relay also knows the source of those connections.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Protocol, Socket, Type};
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_raft::Entry;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use super::MEMBERS;
use crate::embedded::FreePort;
use crate::runtime::AppliedObserver;

/// Number of bytes that a relay reads at once, and in which it looks for the source of a connection.
const CHUNK_BYTES: usize = 16 << 10;

/// The part of the network that a member can reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reach {
    #[default]
    All,
    Clients,
    Nothing,
}

/// Current faults.
#[derive(Debug, Default)]
pub(super) struct Faults {
    pub(super) reach: [Reach; MEMBERS],
    /// 0 until the cluster is founded.
    pub(super) member_ids: [u64; MEMBERS],
    /// No member can be reached by clients.
    pub(super) holds_clients: bool,
    /// Each increase ends all connections of clients.
    pub(super) cuts: u64,
    /// The first write behind this log index causes a cut.
    pub(super) cut_at_write_after: Option<u64>,
}

/// Origin of the connections to a port.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Clients,
    Peers,
}

/// A connection to a member.
#[derive(Clone, Copy, Debug)]
enum Link {
    /// `cuts` is the value of [`Faults::cuts`] at its beginning.
    Client {
        to: usize,
        cuts: u64,
    },
    Peer {
        to: usize,
        from: Option<u64>,
    },
}

impl Faults {
    fn has_ended(&self, link: Link) -> bool {
        matches!(link, Link::Client { cuts, .. } if cuts != self.cuts)
    }

    fn passes(&self, link: Link) -> bool {
        match link {
            Link::Client { to, .. } => !self.holds_clients && self.reach[to] != Reach::Nothing,
            Link::Peer { to, from } => {
                let from = self.member_ids.iter().position(|id| Some(*id) == from);
                [Some(to), from].into_iter().flatten().all(|member| self.reach[member] == Reach::All)
            }
        }
    }
}

/// Ends the connections of clients between the commit of a write and its response.
#[derive(Debug)]
pub(super) struct CutAtWrite(pub(super) watch::Sender<Faults>);

impl AppliedObserver for CutAtWrite {
    fn applied(&self, entries: &[Entry], _: i64) {
        let is_write = |entry: &Entry| {
            let request = RaftRequest::parse(entry.data.clone()).ok().and_then(|parsed| parsed.request);
            matches!(request, Some((RequestKind::Put | RequestKind::DeleteRange | RequestKind::Txn, _)))
        };
        // The lock of the channel keeps the other members from responding before the cut.
        self.0.send_if_modified(|faults| {
            let is_due =
                |after: &mut u64| entries.iter().any(|entry| entry.index > *after && is_write(entry));
            let is_due = faults.cut_at_write_after.take_if(is_due).is_some();
            faults.cuts += u64::from(is_due);
            is_due
        });
    }
}

/// The relays' thread, and their faults. With their own thread, they also serve a test that blocks.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) faults: watch::Sender<Faults>,
    runtime: Option<Runtime>,
}

impl Network {
    pub(super) fn start() -> io::Result<Network> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("relays").enable_all().build()?;
        Ok(Network { faults: watch::Sender::default(), runtime: Some(runtime) })
    }

    /// Forwards the connections of `port` to `target`, an address of the member `to`, until the task is aborted.
    pub(super) fn relay(
        &self,
        port: &FreePort,
        side: Side,
        to: usize,
        target: String,
    ) -> io::Result<JoinHandle<()>> {
        let runtime = self.runtime.as_ref().expect("only dropping takes it");
        let _entered = runtime.enter();
        let (listener, faults) = (listen(port.address())?, self.faults.subscribe());
        Ok(runtime.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                match listener.accept().await {
                    Ok((near, _)) => {
                        _ = connections.spawn(forward(near, side, to, target.clone(), faults.clone()))
                    }
                    // The client has left, or the process has no file descriptor for the moment.
                    Err(_) => tokio::time::sleep(super::POLL).await,
                }
                while connections.try_join_next().is_some() {}
            }
        }))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Other ways to end a runtime panic within the test's own.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(1024)?;
    TcpListener::from_std(socket.into())
}

async fn forward(
    mut near: TcpStream,
    side: Side,
    to: usize,
    target: String,
    mut faults: watch::Receiver<Faults>,
) -> io::Result<()> {
    let mut head = Vec::new();
    let link = match side {
        Side::Clients => Link::Client { to, cuts: faults.borrow().cuts },
        Side::Peers => Link::Peer { to, from: read_source(&mut near, &mut head).await? },
    };
    // A founder asks the others whether it has run before. It has not, and would wait for those that create their files.
    if head.starts_with(b"GET /members ") && faults.borrow().member_ids[to] == 0 {
        return Ok(());
    }
    wait_until_it_passes(&mut faults, link).await?;
    let mut far = TcpStream::connect(target).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    far.write_all(&head).await?;
    let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
    let (requests, responses) =
        (copy(from_near, to_far, faults.clone(), link), copy(from_far, to_near, faults.clone(), link));
    tokio::select! {
        copied = async { tokio::try_join!(requests, responses) } => copied.map(|_| ()),
        () = async { _ = faults.wait_for(|faults| faults.has_ended(link)).await } => Ok(()),
    }
}

/// Reads the head of a member's first request into `head`. Returns the id of the member, if the request has it.
async fn read_source(near: &mut TcpStream, head: &mut Vec<u8>) -> io::Result<Option<u64>> {
    head.reserve(CHUNK_BYTES);
    while head.len() < CHUNK_BYTES && !head.windows(4).any(|end| end == b"\r\n\r\n") {
        if near.read_buf(head).await? == 0 {
            break;
        }
    }
    let text = String::from_utf8_lossy(head).to_ascii_lowercase();
    let id = text.lines().find_map(|line| line.strip_prefix("x-server-from:"));
    Ok(id.and_then(|id| u64::from_str_radix(id.trim(), 16).ok()))
}

/// Copies one direction of a connection, and its end.
async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut faults: watch::Receiver<Faults>,
    link: Link,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let read = from.read(&mut chunk).await;
        // After the read, so that no byte passes that was sent after the beginning of a fault.
        wait_until_it_passes(&mut faults, link).await?;
        match read? {
            0 => return to.shutdown().await,
            length => to.write_all(&chunk[..length]).await?,
        }
    }
}

/// Fails if the connection is cut meanwhile.
async fn wait_until_it_passes(faults: &mut watch::Receiver<Faults>, link: Link) -> io::Result<()> {
    match faults.wait_for(|faults| faults.passes(link) || faults.has_ended(link)).await {
        Ok(faults) if !faults.has_ended(link) => Ok(()),
        _ => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}
