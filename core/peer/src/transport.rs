//! Connections to all other members, and the routing of messages to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use stanchion_raft::{Message, MessageType};
use stanchion_sync::RwLock;
use tokio::runtime::Handle as Tokio;

use crate::codec::StreamKind;
use crate::dialler::Dialler;
use crate::handler::{Handler, Observer, OutgoingSnapshot, SnapshotOutcome};
use crate::identity::Identity;
use crate::io::Reset;
use crate::peer::{Peer, Relation};
use crate::refusals::Refusals;
use crate::shared::{Schedule, Shared, Timing};
use crate::url::{PeerUrl, PeerUrlError, parse_all};
use crate::writer::StreamBody;

/// Maximum number of known senders that are not members.
const REMOTES_MAX: usize = 32;

#[derive(Default)]
struct Table {
    peers: BTreeMap<u64, Arc<Peer>>,
    remotes: BTreeMap<u64, Arc<Peer>>,
}

/// Sends messages to other members and receives theirs. Clones share the state, and dropping the last one
/// ends all connections.
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
    table: Arc<RwLock<Table>>,
    tokio: Tokio,
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transport").field("identity", &self.shared.identity).finish_non_exhaustive()
    }
}

impl Transport {
    /// Creates a transport without peers and without TLS. Its tasks run on `tokio`, which needs I/O and time.
    #[must_use]
    pub fn new(
        identity: Identity,
        timing: Timing,
        handler: Arc<dyn Handler>,
        observer: Arc<dyn Observer>,
        tokio: Tokio,
    ) -> Transport {
        Self::with_dialler(identity, timing, handler, observer, tokio, Dialler::default())
    }

    /// Creates a transport that connects with `dialler`.
    #[must_use]
    pub fn with_dialler(
        identity: Identity,
        timing: Timing,
        handler: Arc<dyn Handler>,
        observer: Arc<dyn Observer>,
        tokio: Tokio,
        dialler: Dialler,
    ) -> Transport {
        let refusals = Refusals::default();
        let schedule = Schedule::new();
        let shared = Arc::new(Shared { identity, timing, dialler, handler, observer, refusals, schedule });
        Transport { shared, table: Arc::default(), tokio }
    }

    /// Identity of this member.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// Adds a peer. A known one gets new URLs, as by [`update_peer`](Self::update_peer).
    ///
    /// # Errors
    /// [`PeerUrlError`] for an invalid URL.
    pub fn add_peer(&self, id: u64, urls: &[String]) -> Result<(), PeerUrlError> {
        let urls = self.parse(urls)?;
        let mut table = self.table.write();
        table.remotes.remove(&id);
        if let Some(peer) = table.peers.get(&id) {
            peer.update(urls);
        } else {
            let peer = Peer::start(id, urls, Relation::Peer, &self.shared, &self.tokio);
            table.peers.insert(id, Arc::new(peer));
        }
        Ok(())
    }

    /// Stores the URLs of a sender that is not a known member yet, so that it gets responses.
    pub fn add_remote(&self, id: u64, urls: &[String]) {
        // Without a valid URL there are no responses, but the sender's messages are processed.
        let Ok(urls) = self.parse(urls) else { return };
        let own = self.shared.identity.member_id;
        let mut table = self.table.write();
        let known = table.peers.contains_key(&id) || table.remotes.contains_key(&id);
        if id == own || id == 0 || known || table.remotes.len() >= REMOTES_MAX {
            return;
        }
        let remote = Peer::start(id, urls, Relation::Remote, &self.shared, &self.tokio);
        table.remotes.insert(id, Arc::new(remote));
    }

    /// Removes a peer and closes its streams.
    pub fn remove_peer(&self, id: u64) {
        let removed = {
            let mut table = self.table.write();
            (table.peers.remove(&id), table.remotes.remove(&id))
        };
        if removed.0.is_some() {
            self.shared.observer.inactive(id);
        }
    }

    /// Removes all peers.
    pub fn remove_all(&self) {
        let table = std::mem::take(&mut *self.table.write());
        drop(table);
    }

    /// Replaces the URLs of a peer.
    ///
    /// # Errors
    /// [`PeerUrlError`] for an invalid URL. The peer then keeps its URLs.
    pub fn update_peer(&self, id: u64, urls: &[String]) -> Result<(), PeerUrlError> {
        let urls = self.parse(urls)?;
        if let Some(peer) = self.peer(id) {
            peer.update(urls);
        }
        Ok(())
    }

    /// Ids of all peers in ascending order.
    #[must_use]
    pub fn peer_ids(&self) -> Vec<u64> {
        self.table.read().peers.keys().copied().collect()
    }

    /// Time since which a peer has been reachable without a break; `None` if it is unreachable.
    #[must_use]
    pub fn active_since(&self, id: u64) -> Option<Instant> {
        self.peer(id)?.active_since()
    }

    /// Whether a reachable peer runs etcd, according to the user agent of its streams.
    #[must_use]
    pub fn has_etcd(&self) -> bool {
        self.table.read().peers.values().any(|peer| peer.runs_etcd() && peer.active_since().is_some())
    }

    /// Sends messages without blocking. If a queue is full, the message is dropped and the handler is
    /// notified. Messages to 0, to this member and to unknown members are dropped. A `MsgSnap` needs
    /// [`send_snapshot`](Self::send_snapshot); here it is reported as failed.
    pub fn send(&self, messages: impl IntoIterator<Item = Message>) {
        let table = self.table.read();
        for message in messages {
            let id = message.to;
            if message.msg_type == MessageType::Snap {
                self.shared.handler.report_snapshot(id, SnapshotOutcome::Failed);
                continue;
            }
            match table.peers.get(&id).or_else(|| table.remotes.get(&id)) {
                Some(peer) => peer.send(message),
                None => tracing::debug!(to = %format_args!("{id:x}"), "no such peer, message dropped"),
            }
        }
    }

    /// Discards the proposals that wait for a peer, also those in the socket of its stream. This resets the connection, so other
    /// messages are lost with them. It has no effect if the peer has got no proposal since the last call.
    pub fn discard_proposals(&self, id: u64) {
        if let Some(peer) = self.peer(id) {
            peer.discard_proposals();
        }
    }

    /// Sends a snapshot in the background. The handler gets the result.
    pub fn send_snapshot(&self, snapshot: OutgoingSnapshot) {
        let id = snapshot.message.to;
        match self.peer(id) {
            Some(peer) => peer.send_snapshot(snapshot, &self.tokio),
            None => self.shared.handler.report_snapshot(id, SnapshotOutcome::Failed),
        }
    }

    /// Runtime that drives the connections.
    pub(crate) fn runtime(&self) -> &Tokio {
        &self.tokio
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Opens a stream for a peer; `None` for an unknown peer.
    pub(crate) fn attach(
        &self,
        id: u64,
        kind: StreamKind,
        reset: Reset,
        runs_etcd: bool,
    ) -> Option<StreamBody> {
        self.peer(id).map(|peer| peer.attach(kind, reset, runs_etcd))
    }

    /// Parses URLs and checks that all of them can be used.
    fn parse(&self, urls: &[String]) -> Result<Vec<PeerUrl>, PeerUrlError> {
        let urls = parse_all(urls)?;
        urls.iter().try_for_each(|url| self.shared.dialler.check(url))?;
        Ok(urls)
    }

    fn peer(&self, id: u64) -> Option<Arc<Peer>> {
        self.table.read().peers.get(&id).cloned()
    }
}
