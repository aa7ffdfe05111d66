//! [`Tcp`]: two standing connections to each member for messages, and one for each snapshot.
//!
//! Entries have their own connection, so heartbeats and votes do not wait for them. No vote waits for a new connection either.
//!
//! The caller writes a [stream](crate::stream) of frames, each after its length in 4 little-endian bytes. The first frame is a greeting,
//! an empty one is a ping, and the others are messages. The state of a snapshot follows its message. The receiver answers a greeting, a
//! ping and a snapshot with a line feed, or writes its error and closes the connection.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::{Arc, Weak, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use stanchion_raft::{Message, MessageType, WireForm};
use stanchion_snap::stream::{Decoder, Encoder};

use super::network::{Inbox, Network, admit};
use super::reply::{Budget, Share};

const PROTOCOL: &str = "stanchion-replica/2";
/// Maximum bytes of a greeting or an error, and of a message.
const TEXT_LEN: usize = 1 << 16;
const MESSAGE_LEN: usize = 2 * crate::COMMAND_LEN_MAX;
/// Limit of the connections in each direction, which have a thread each, and of the addresses from greetings.
const PEERS_MAX: usize = 256;
/// A connection fails after this time without progress. TCP alone would retry for minutes.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of pings. They find the restart of a peer, which would lose the next vote.
const PING: Duration = Duration::from_secs(1);
/// Pause after a failed connection.
const RETRY: Duration = Duration::from_millis(50);

/// A [`Network`] on TCP, with checksums. It neither encrypts nor authenticates, so only members may be able to reach its port.
pub struct Tcp {
    listener: Arc<TcpListener>,
    started: Option<(Arc<Peers>, JoinHandle<()>)>,
    /// By member, and by whether they carry entries.
    links: BTreeMap<(u64, bool), Link>,
    transfers: BTreeMap<u64, JoinHandle<()>>,
}

/// The queue of a connection.
type Link = (mpsc::Sender<(Message, Share)>, Budget);

/// The state that all threads of the network share.
struct Peers {
    inbox: Inbox,
    addresses: Mutex<BTreeMap<u64, String>>,
    /// The addresses from greetings. A node that lags may not know that of its leader.
    greeted: Mutex<BTreeMap<u64, String>>,
    /// The incoming connections; `None` after the stop.
    accepted: Mutex<Option<Vec<Weak<TcpStream>>>>,
}

impl Tcp {
    /// Listens on `HOST:PORT`. This may differ from the address that the other members use. An error names the address.
    pub fn bind(address: &str) -> io::Result<Self> {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
        TcpListener::bind(address).map(Self::from).map_err(named)
    }

    /// Returns a link, and starts its thread if it is new.
    fn link(&mut self, to: u64, has_entries: bool) -> io::Result<&Link> {
        let (peers, _) = self.started.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        if !self.links.contains_key(&(to, has_entries)) {
            require(self.links.len() < PEERS_MAX, || "too many peers".into())?;
            let (sender, queue) = mpsc::channel();
            peers.spawn("raft-send", move |peers| peers.link(to, &queue))?;
            self.links.insert((to, has_entries), (sender, Budget::default()));
        }
        Ok(&self.links[&(to, has_entries)])
    }
}

impl From<TcpListener> for Tcp {
    fn from(listener: TcpListener) -> Self {
        Self {
            listener: Arc::new(listener),
            started: None,
            links: BTreeMap::new(),
            transfers: BTreeMap::new(),
        }
    }
}

impl Network for Tcp {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.listener.set_nonblocking(false)?;
        let (addresses, greeted) = Default::default();
        let peers = Arc::new(Peers { inbox, addresses, greeted, accepted: Mutex::new(Some(Vec::new())) });
        let listener = self.listener.clone();
        self.started =
            Some((peers.clone(), peers.spawn("raft-accept", move |peers| peers.accept(&listener))?));
        Ok(())
    }

    fn set_addresses(&mut self, addresses: &BTreeMap<u64, String>) {
        self.links.retain(|(id, _), _| addresses.contains_key(id));
        let Some((peers, _)) = &self.started else { return };
        peers.addresses.lock().extend(addresses.clone());
        let own = peers.inbox.id;
        for &to in addresses.keys().filter(|id| **id != own) {
            // The next message repeats this, and reports the error.
            let _ = [false, true].map(|has_entries| self.link(to, has_entries).is_ok());
        }
    }

    fn send(&mut self, message: Message) -> io::Result<()> {
        let ((peers, _), to) = (self.started.as_ref().ok_or(io::ErrorKind::NotConnected)?, message.to);
        if message.snapshot.is_some() {
            self.transfers.retain(|_, thread| !thread.is_finished());
            require(!self.transfers.contains_key(&to), || "an earlier snapshot is in transit".into())?;
            let run = move |peers: &Peers| peers.inbox.report(to, true, peers.transfer(&message));
            self.transfers.insert(to, peers.spawn("raft-transfer", run)?);
            return Ok(());
        }
        let (sender, budget) =
            self.link(to, matches!(message.msg_type, MessageType::App | MessageType::Prop))?;
        admit(budget, &message).and_then(|share| sender.send((message, share)).map_err(io::Error::other))
    }
}

impl Drop for Tcp {
    fn drop(&mut self) {
        let Some((peers, acceptor)) = self.started.take() else { return };
        let accepted = peers.accepted.lock().take().unwrap_or_default();
        accepted.iter().filter_map(Weak::upgrade).for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        // Only a connection ends a blocking `accept`.
        if self.listener.local_addr().and_then(|own| TcpStream::connect_timeout(&own, TIMEOUT)).is_ok() {
            let _ = acceptor.join();
        }
    }
}

impl Peers {
    fn spawn(
        self: &Arc<Self>,
        name: &str,
        run: impl FnOnce(&Self) + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        let peers = self.clone();
        thread::Builder::new().name(name.into()).spawn(move || run(&peers))
    }

    /// Connects to the replicated address of a node, or else to that of the settings or of its greeting. Returns the socket, and the stream to it.
    fn call(&self, to: u64) -> io::Result<(TcpStream, Encoder<TcpStream>)> {
        let [known, greeted] = [&self.addresses, &self.greeted].map(|all| all.lock().get(&to).cloned());
        let mut all: Vec<_> = known.iter().chain(self.inbox.listed.get(&to)).chain(&greeted).collect();
        all.dedup();
        let mut attempts = all.into_iter().map(|address| self.greet(to, address));
        let first = attempts.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
        first.or_else(|error| attempts.find_map(Result::ok).ok_or(error))
    }

    fn greet(&self, to: u64, address: &str) -> io::Result<(TcpStream, Encoder<TcpStream>)> {
        let connect =
            |last: io::Result<_>, next| last.or_else(|_| TcpStream::connect_timeout(&next, TIMEOUT));
        let socket = address.to_socket_addrs()?.fold(Err(io::ErrorKind::NotFound.into()), connect)?;
        configure(&socket)?;
        let (Inbox { id, group, .. }, mut output) = (&self.inbox, Encoder::new(socket.try_clone()?, 0));
        let own = self.addresses.lock().get(id).cloned().unwrap_or_default();
        write_frame(&mut output, format!("{PROTOCOL} node {to} of {group}\n{id}={own}").as_bytes())?;
        output.flush()?;
        read_answer(&socket).map(|()| (socket, output))
    }

    /// Sends the messages of `queue` until its sender is dropped.
    fn link(&self, to: u64, queue: &mpsc::Receiver<(Message, Share)>) {
        // The inner `None` means that a ping is due.
        let wait = || match queue.recv_timeout(PING) {
            Err(mpsc::RecvTimeoutError::Disconnected) => None,
            item => Some(item.ok()),
        };
        while let Some(first) = wait() {
            let result = self.call(to).and_then(|(socket, mut output)| {
                self.inbox.report(to, false, Ok(()));
                let (mut next, mut pinged) = (Some(first), Instant::now());
                write_frame(&mut output, &[])?;
                while let Some(item) = next {
                    if pinged.elapsed() >= PING {
                        // This is the answer to the previous ping, so a sound link does not wait.
                        output.flush().and_then(|()| read_answer(&socket))?;
                        write_frame(&mut output, &[])?;
                        pinged = Instant::now();
                    }
                    if let Some((message, _share)) = item {
                        write_frame(&mut output, &message.encode(WireForm::default()))?;
                    }
                    next = match queue.try_recv() {
                        Ok(item) => Some(Some(item)),
                        Err(_) => output.flush().map(|()| wait())?,
                    };
                }
                // Closing a socket with unread bytes would discard its unsent ones.
                read_answer(&socket)
            });
            if result.is_err() {
                queue.try_iter().for_each(drop);
                self.inbox.report(to, false, result);
                thread::sleep(RETRY);
            }
        }
    }

    fn transfer(&self, message: &Message) -> io::Result<()> {
        let (socket, mut output) = self.call(message.to)?;
        write_frame(&mut output, &message.encode(WireForm::default()))?;
        self.inbox.snapshots.send(message, &mut output)?;
        output.finish()?;
        read_answer(&socket)
    }

    fn accept(&self, listener: &TcpListener) {
        thread::scope(|scope| {
            for socket in listener.incoming().map(|socket| socket.inspect_err(|_| thread::sleep(RETRY))) {
                let Some(accepted) = &mut *self.accepted.lock() else { return };
                accepted.retain(|socket| socket.strong_count() > 0);
                let Some(socket) = socket.ok().filter(|_| accepted.len() < PEERS_MAX).map(Arc::new) else {
                    continue;
                };
                accepted.push(Arc::downgrade(&socket));
                let run = move || {
                    self.receive(&socket).or_else(|error| (&*socket).write_all(error.to_string().as_bytes()))
                };
                // Without a thread the connection closes, which its caller reports.
                let _ = thread::Builder::new().name("raft-receive".into()).spawn_scoped(scope, run);
            }
        });
    }

    fn receive(&self, mut socket: &TcpStream) -> io::Result<()> {
        configure(socket)?;
        let mut input = Decoder::new(BufReader::new(socket), 0);
        self.check_greeting(&String::from_utf8_lossy(&read_frame(&mut input, TEXT_LEN)?))?;
        socket.write_all(b"\n")?;
        loop {
            let frame = read_frame(&mut input, MESSAGE_LEN)?;
            if frame.is_empty() {
                socket.write_all(b"\n")?;
                continue;
            }
            let message = Message::decode(frame.into()).map_err(io::Error::other)?;
            if message.snapshot.is_some() {
                self.inbox.snapshots.receive(&message, &mut input)?;
                return self.inbox.deliver(message).and_then(|()| socket.write_all(b"\n"));
            }
            self.inbox.deliver(message)?;
        }
    }

    fn check_greeting(&self, greeting: &str) -> io::Result<()> {
        let (wanted, sender) = greeting.split_once('\n').unwrap_or_default();
        let own = format!("{PROTOCOL} node {} of {}", self.inbox.id, self.inbox.group);
        require(wanted == own, || {
            format!(
                "found {own}, expected {wanted}; check the address, or create the new node again: in an empty directory, with the same first members"
            )
        })?;
        let ((id, address), mut addresses) =
            (sender.split_once('=').unwrap_or_default(), self.greeted.lock());
        if !address.is_empty() && addresses.len() < PEERS_MAX {
            addresses.insert(id.parse().map_err(io::Error::other)?, address.to_owned());
        }
        Ok(())
    }
}

fn require(holds: bool, error: impl FnOnce() -> String) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::other(error())) }
}

fn configure(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))
}

fn write_frame(output: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    output.write_all(&(frame.len() as u32).to_le_bytes()).and_then(|()| output.write_all(frame))
}

/// Reads a frame. Its memory grows with the bytes that arrive.
fn read_frame(input: &mut impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let (mut len, mut frame) = ([0; 4], Vec::new());
    input.read_exact(&mut len)?;
    let len = u32::from_le_bytes(len) as usize;
    require(len <= limit, || format!("a frame has {len} bytes, and the limit is {limit}"))?;
    input.take(len as u64).read_to_end(&mut frame)?;
    frame.shrink_to_fit();
    require(frame.len() == len, || "a frame is incomplete".into()).map(|()| frame)
}

fn read_answer(mut socket: &TcpStream) -> io::Result<()> {
    let mut text = vec![0];
    socket
        .read_exact(&mut text)
        .map_err(|error| io::Error::other(format!("no answer ({})", error.kind())))?;
    require(text == b"\n", || {
        let _ = socket.take(TEXT_LEN as u64).read_to_end(&mut text);
        String::from_utf8_lossy(&text).into_owned()
    })
}
