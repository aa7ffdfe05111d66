//! The transport with the peers that are registered with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use stanchion_peer::{Asker, Dialler, Identity, Timing, Transport};
use stanchion_raft::Message;
use stanchion_replica::consensus::is_acknowledgement;
use stanchion_replica::membership::Cluster;
use stanchion_replica::supervisor::LinkTimers;
use stanchion_snap::Snapshotter;
use stanchion_sync::Mutex;

use super::renewals::Batches;
use super::{inbox, observe};
use crate::inboxes::RaftInbox;
use crate::shared::Shared;
use stanchion_member::ETCD_VERSION;

/// Timeout for requesting another member's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which connections to a removed member stay open, and after which a removed member stops. The
/// messages sent meanwhile tell the other side that the removal is committed. A client that removes a member
/// through that member itself needs this for its answer.
const REMOVAL_NOTICE: Duration = Duration::from_secs(1);

/// Configuration of the peer layer.
#[derive(Clone, Debug)]
pub struct PeersConfig {
    /// Peer URLs that this member advertises.
    pub advertised: Vec<String>,
    /// Peers known before the log names them: id and peer URLs.
    pub initial_peers: Vec<(u64, Vec<String>)>,
    /// Election timeout.
    pub election: Duration,
    /// Timeout for a request to a peer.
    pub request_timeout: Duration,
    /// Maximum time without received data before a connection is closed.
    pub read_timeout: Duration,
    /// Maximum time that a write to a peer may block.
    pub write_timeout: Duration,
    /// Opens connections to peers.
    pub dialler: Dialler,
    /// Value of `--avoid-sick-members`.
    pub avoids_sick_members: bool,
}

impl PeersConfig {
    /// Time between two measurements of the round trip to a peer.
    pub(crate) fn ping_interval(&self) -> Duration {
        let usual = Timing::for_election(self.election).probe;
        if self.avoids_sick_members { usual.min(LinkTimers::interval(self.election)) } else { usual }
    }
}

/// Maximum number of concurrent requests about leases to the leader. A leader that runs etcd thus gets up to 5,000
/// renewals per second at a round trip of 200 ms.
const LEASE_REQUESTS_MAX: usize = 1024;

/// The peer layer: transport, known peers and a client for peer requests.
pub(crate) struct Peers {
    pub(super) transport: Transport,
    pub(super) shared: Arc<Shared>,
    pub(super) to_raft: Arc<RaftInbox>,
    pub(super) request_timeout: Duration,
    pub(super) election: Duration,
    pub(super) asker: Asker,
    /// Limits the requests about leases that are on their way to the leader. Each needs a connection.
    pub(super) lease_requests: tokio::sync::Semaphore,
    pub(super) batches: Batches,
    /// Limits the databases that are on their way to damaged members.
    pub(super) donations: Arc<tokio::sync::Semaphore>,
    /// Peers and their URLs as registered with the transport.
    pub(super) known: Mutex<BTreeMap<u64, Vec<String>>>,
    pub(super) tokio: tokio::runtime::Handle,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("transport", &self.transport).finish_non_exhaustive()
    }
}

impl Peers {
    /// Starts the peer layer with the configured peers. [`update_members`](Self::update_members) adds the members of the
    /// cluster. Connections run as tasks on `network`, all other tasks on the current runtime. Panics outside
    /// a tokio runtime.
    pub(crate) fn start(
        config: PeersConfig,
        shared: Arc<Shared>,
        to_raft: Arc<RaftInbox>,
        snapshots: Arc<Snapshotter>,
        network: tokio::runtime::Handle,
        rejoins: bool,
    ) -> Arc<Peers> {
        let tokio = tokio::runtime::Handle::current();
        let timing = timing(&config);
        let identity = Identity {
            cluster_id: shared.identity.cluster_id,
            member_id: shared.identity.member_id,
            version: ETCD_VERSION.parse().expect("our own version is one"),
            peer_urls: config.advertised,
        };
        let local = format!("{:x}", identity.member_id);
        let inbox = Arc::new(inbox::Inbox::new(shared.clone(), to_raft.clone(), snapshots, rejoins));
        let observer = Arc::new(observe::Counts::new(local, shared.clone()));
        let dialler = config.dialler.clone();
        let transport = Transport::with_dialler(identity, timing, inbox, observer, network, dialler);
        let peers = Arc::new(Peers {
            transport,
            shared,
            to_raft,
            request_timeout: config.request_timeout,
            election: config.election,
            asker: Asker::with_dialler(VERSION_TIMEOUT, config.dialler),
            lease_requests: tokio::sync::Semaphore::new(LEASE_REQUESTS_MAX),
            batches: Batches::new(),
            donations: Arc::new(tokio::sync::Semaphore::new(1)),
            known: Mutex::default(),
            tokio,
        });
        peers.add_peers(config.initial_peers.into_iter().collect());
        peers
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Client for requests to other members. Its default timeout is that for versions.
    pub(crate) fn asker(&self) -> &Asker {
        &self.asker
    }

    /// Sends raft messages. Of several acknowledgements to one member, only the furthest is sent.
    pub(crate) fn send(&self, messages: Vec<Message>) {
        let furthest = furthest_acknowledgements(&messages);
        let due = messages
            .into_iter()
            .enumerate()
            .filter(|(at, message)| !is_acknowledgement(message) || furthest.contains(at));
        self.transport.send(due.map(|(_, message)| message));
    }

    /// Whether a connected member runs etcd.
    pub(crate) fn has_etcd(&self) -> bool {
        self.transport.has_etcd()
    }

    /// Discards the undelivered proposals, except those for the member `spared`. Call it before their calls fail early, or later writes
    /// take another way: a write that TCP delivers after a cut would undo the next one of its client.
    pub(crate) fn discard_proposals(&self, spared: u64) {
        for id in self.transport.peer_ids().into_iter().filter(|id| *id != spared) {
            self.transport.discard_proposals(id);
        }
    }

    /// Updates the transport after a membership change: adds members, changes their URLs and, after
    /// [`REMOVAL_NOTICE`], removes deleted members. A peer that is neither in `cluster` nor removed is kept,
    /// because a later log entry may add it.
    pub(crate) fn update_members(&self, cluster: &Cluster) {
        let own = self.shared.identity.member_id;
        let gone: Vec<u64> = {
            let mut known = self.known.lock();
            let gone = known.keys().copied().filter(|id| cluster.is_removed(*id)).collect::<Vec<_>>();
            known.retain(|id, _| !gone.contains(id));
            gone
        };
        if !gone.is_empty() {
            let transport = self.transport.clone();
            self.tokio.spawn(async move {
                tokio::time::sleep(REMOVAL_NOTICE).await;
                for id in gone {
                    transport.remove_peer(id);
                    tracing::info!(peer = %format_args!("{id:x}"), "stopped remote peer");
                }
            });
        }
        let members = cluster.members().filter(|member| member.id != own);
        self.add_peers(members.map(|member| (member.id, member.peer_urls.clone())).collect());
        if cluster.is_removed(own) {
            let shared = self.shared.clone();
            self.tokio.spawn(async move {
                tokio::time::sleep(REMOVAL_NOTICE).await;
                shared.removed.send_replace(true);
            });
        }
    }

    /// Registers members with the transport, or updates their URLs.
    fn add_peers(&self, members: BTreeMap<u64, Vec<String>>) {
        let mut known = self.known.lock();
        for (id, urls) in members {
            if known.get(&id) == Some(&urls) {
                continue;
            }
            match self.transport.add_peer(id, &urls) {
                Ok(()) => tracing::info!(peer = %format_args!("{id:x}"), ?urls, "added remote peer"),
                Err(error) => {
                    tracing::error!(peer = %format_args!("{id:x}"), %error, "a member cannot be reached");
                }
            }
            known.insert(id, urls);
        }
    }

    /// Closes all connections.
    pub(crate) fn stop(&self) {
        self.transport.remove_all();
    }
}

/// Timeouts of peer connections. Heartbeats keep their default interval, because the other member
/// may have shorter timeouts.
fn timing(config: &PeersConfig) -> Timing {
    Timing {
        read: config.read_timeout,
        write: config.write_timeout,
        probe: config.ping_interval(),
        snapshot_rate: u64::MAX,
        ..Timing::for_election(config.election)
    }
}

/// Positions of the append responses worth sending. For each target and term, the response with the highest
/// index implies the others.
fn furthest_acknowledgements(messages: &[Message]) -> BTreeSet<usize> {
    let mut furthest: BTreeMap<(u64, u64), (u64, usize)> = BTreeMap::new();
    for (at, message) in messages.iter().enumerate().filter(|(_, message)| is_acknowledgement(message)) {
        let best = furthest.entry((message.to, message.term)).or_default();
        *best = (*best).max((message.index, at));
    }
    furthest.into_values().map(|(_, at)| at).collect()
}

#[cfg(test)]
mod tests {
    use stanchion_raft::MessageType;

    use super::*;

    #[test]
    fn the_timeouts_of_connections_are_the_configured_ones() {
        let second = Duration::from_secs(1);
        let config = PeersConfig {
            advertised: Vec::new(),
            initial_peers: Vec::new(),
            election: second,
            avoids_sick_members: false,
            request_timeout: second,
            read_timeout: 30 * second,
            write_timeout: 20 * second,
            dialler: Dialler::default(),
        };
        let timing = timing(&config);
        assert_eq!((timing.read, timing.write), (30 * second, 20 * second));
        assert!(timing.heartbeat < 5 * second, "the others may have the default");
    }

    #[test]
    fn the_furthest_acknowledgement_is_sent_and_rejections_are_none() {
        let ack = |index, reject| Message { index, reject, ..Message::new(MessageType::AppResp, 1) };
        let messages = [ack(3, false), ack(4, false), ack(9, true), ack(2, false), ack(4, false)];
        assert_eq!(furthest_acknowledgements(&messages), [4].into());
        assert_eq!(furthest_acknowledgements(&messages[2..3]), [].into());
    }
}
