//! Traits that the owner of a transport implements: [`Handler`] for raft, [`Endpoints`] for other requests,
//! and [`Observer`] for metrics.
//!
//! The transport's runtime calls the methods of [`Handler`], which must not block. Methods that take time
//! return futures. A [`SnapshotSink`] runs on a thread that may block.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::report::MemberReport;
use stanchion_raft::Message;

use crate::codec::StreamKind;

/// Reason for refusing a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The sender was removed from the cluster.
    #[error("cannot process message from removed member")]
    RemovedSender,
    /// The message is for another member.
    #[error("cannot process message to mismatch member")]
    WrongTarget,
}

/// Result of a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOutcome {
    /// The snapshot has arrived.
    Finished,
    /// The transfer has failed.
    Failed,
}

/// Connection to the raft state of a member.
pub trait Handler: Send + Sync + 'static {
    /// Receives a message. If a queue is full, the message may be dropped without an error, as by a network.
    ///
    /// # Errors
    /// [`Refused`]; the peer gets it as a response.
    fn process(&self, message: Message) -> Result<(), Refused>;
    /// Whether a member was removed. It gets no streams.
    fn is_removed(&self, member_id: u64) -> bool;
    /// Reports that messages to a peer were lost.
    fn report_unreachable(&self, member_id: u64);
    /// Reports that a peer's process has ended: all streams are closed, and all its URLs refuse connections. `term` is
    /// the newest term that it has led. Returns whether to repeat the report soon if connections are still refused.
    ///
    /// If this member has lost other connections since `began`, the cause may be a proxy or the network.
    #[allow(unused_variables, reason = "the names of arguments say what they are")]
    fn leader_ended(&self, member_id: u64, term: u64, began: Instant) -> bool {
        false
    }
    /// Reports the result of a snapshot transfer.
    fn report_snapshot(&self, member_id: u64, outcome: SnapshotOutcome);
    /// A peer reports that this member was removed from the cluster. The member must stop.
    fn removed_by(&self, peer_id: u64);
    /// Receives a snapshot. Its `message` goes to [`process`](Self::process) after the database is complete.
    ///
    /// # Errors
    /// The snapshot cannot be received now. The peer tries again later.
    fn receive_snapshot(&self, message: &Message) -> io::Result<Box<dyn SnapshotSink>>;
}

/// Destination of a database that is being received. Dropping it before [`finish`](Self::finish) discards the
/// data.
pub trait SnapshotSink: Send {
    /// Appends a part of the database. It may block.
    ///
    /// # Errors
    /// The transfer ends.
    fn write(&mut self, piece: &[u8]) -> io::Result<()>;
    /// Makes the complete database durable. It may block.
    ///
    /// # Errors
    /// The transfer has failed.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// Writes a database to a given output.
pub type DatabaseWriter = Box<dyn FnOnce(&mut dyn io::Write) -> io::Result<()> + Send>;

/// A snapshot to send: the raft message, and the database as a stream.
pub struct OutgoingSnapshot {
    /// The `MsgSnap` with the metadata of the database.
    pub message: Message,
    /// Size of the database in bytes.
    pub size: u64,
    /// Writes exactly `size` bytes. It runs on a thread that may block, and ends with an error when the
    /// connection closes.
    pub database: DatabaseWriter,
}

impl std::fmt::Debug for OutgoingSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OutgoingSnapshot")
            .field("to", &self.message.to)
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

/// Future result of a request.
pub type Answer<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// A member in the response to `/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberInfo {
    /// Id of the member.
    pub id: u64,
    /// Addresses for other members.
    #[serde(rename = "peerURLs", deserialize_with = "null_is_empty")]
    pub peer_urls: Vec<String>,
    /// Whether the member does not vote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_learner: bool,
    /// Name; empty until the member has started.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Addresses for clients; empty until the member has started.
    #[serde(
        rename = "clientURLs",
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "null_is_empty"
    )]
    pub client_urls: Vec<String>,
}

/// Go encodes a missing list as `null`.
fn null_is_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(<Option<Vec<String>> as serde::Deserialize>::deserialize(from)?.unwrap_or_default())
}

/// Response to `/version`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct VersionInfo {
    /// Release of the member.
    pub etcdserver: String,
    /// Version of the cluster, or `not_decided`.
    pub etcdcluster: String,
    /// Version of the database file, or `unknown`. 3.5 and older do not send it.
    #[serde(default)]
    pub storage: String,
}

/// Hash of a member's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashKv {
    /// Current revision of the store.
    pub header_revision: i64,
    /// The hash.
    pub hash: u32,
    /// Compact revision.
    pub compact_revision: i64,
    /// Last revision in the hash; 0 if the peer does not send it.
    pub hash_revision: i64,
}

/// Reason why a learner was not promoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromoteError {
    /// The member does not exist.
    #[error("membership: ID not found")]
    NotFound,
    /// The member already votes.
    #[error("membership: can only promote a learner member")]
    NotALearner,
    /// The member lags behind the leader.
    #[error("etcdserver: can only promote a learner member which is in sync with leader")]
    NotReady,
    /// The request timed out.
    #[error("request timed out")]
    Timeout,
    /// Another reason. The caller may try again.
    #[error("{0}")]
    Other(String),
}

/// Reason for a failed lease request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// The lease does not exist.
    #[error("lease not found")]
    NotFound,
    /// This member is not the leader.
    #[error("not a primary lessor")]
    NotPrimary,
    /// This member has not applied all committed entries yet.
    #[error("waiting for node to catch up its applied index has timed out")]
    Behind,
    /// Another reason.
    #[error("{0}")]
    Other(String),
}

/// Reason for a missing hash.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// The revision is compacted.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// The revision does not exist yet.
    #[error("mvcc: required revision is a future revision")]
    Future,
    /// Another reason.
    #[error("{0}")]
    Other(String),
}

/// Responses to requests of other members that are not raft messages.
pub trait Endpoints: Send + Sync + 'static {
    /// All known members, in ascending order of ids.
    fn members(&self) -> Vec<MemberInfo>;
    /// Versions of the member, the cluster and the database file.
    fn version(&self) -> VersionInfo;
    /// Promotes a learner and returns all members. `token` is the client's `Authorization` header.
    fn promote(&self, member_id: u64, token: Option<String>) -> Answer<Vec<MemberInfo>, PromoteError>;
    /// Renews a lease as the leader. Returns its granted time to live in seconds.
    fn renew_lease(&self, lease_id: i64) -> Answer<i64, LeaseError>;
    /// Renews leases as the leader. Returns the granted time to live of each in seconds, or `None` if only
    /// [`renew_lease`](Self::renew_lease) can decide about it. Without this method, other members get status 404, as from etcd.
    fn renew_leases(&self, _lease_ids: Vec<i64>) -> Answer<Vec<Option<i64>>, LeaseError> {
        Box::pin(std::future::ready(Err(LeaseError::NotFound)))
    }
    /// Returns the remaining time and the keys of a lease, as the leader.
    fn lease_time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Answer<pb::LeaseTimeToLiveResponse, LeaseError>;
    /// Whether a downgrade is active, after a linearizable read.
    fn downgrade_enabled(&self) -> Answer<bool, String>;
    /// Hash of the keys up to `revision`; 0 = the current revision.
    fn hash_kv(&self, revision: i64) -> Answer<HashKv, HashError>;
    /// The database, for the damaged member with this id. Without it, that member gets status 404, as from etcd.
    fn database(&self, _member_id: u64) -> Answer<crate::Donation, crate::DonationError> {
        Box::pin(std::future::ready(Err(crate::DonationError::Unsupported)))
    }
    /// State of this member. Without it, other members get status 404, as from etcd.
    fn report(&self) -> Answer<MemberReport, String> {
        Box::pin(std::future::ready(Err("not supported".to_owned())))
    }
    /// The JSON with the digest of this member's applied state. Without it, other members get status 404, as from etcd.
    fn digest(&self) -> Option<Answer<Bytes, String>> {
        None
    }
    /// The JSON that this member shows for automatic membership. Without it, other members get status 404, as from etcd.
    fn card(&self) -> Option<Bytes> {
        None
    }
    /// The JSON with the latencies of this member's disks and links. Without it, other members get status 404, as from etcd.
    fn latencies(&self) -> Option<Bytes> {
        None
    }
    /// Takes the notice that a member of this cluster is away for a repair. It repeats the notice, and may return at any time.
    fn repairing(&self, _member_id: u64) {}
    /// Admits a tunnel with the query of [`Asker::tunnel`](crate::Asker::tunnel). `None` refuses it with status 404, like etcd.
    fn tunnel(&self, _query: &str) -> Option<crate::TunnelSink> {
        None
    }
    /// The encoded report of the load of this member's clients. Without it, other members get status 404, as from etcd.
    fn flows(&self) -> Option<Bytes> {
        None
    }
}

/// Receives events for metrics. By default every method does nothing.
#[allow(unused_variables, reason = "the names of arguments say what they are")]
pub trait Observer: Send + Sync + 'static {
    /// A peer became reachable.
    fn active(&self, peer_id: u64) {}
    /// A peer became unreachable.
    fn inactive(&self, peer_id: u64) {}
    /// A peer has opened a stream. Its messages no longer go by POST.
    fn stream_opened(&self, peer_id: u64, kind: StreamKind) {}
    /// A stream that a peer had opened has ended, and no newer one exists.
    fn stream_closed(&self, peer_id: u64, kind: StreamKind) {}
    /// Bytes were sent to a peer.
    fn sent(&self, peer_id: u64, bytes: usize) {}
    /// Bytes were received from a peer; `peer_id` is 0 if the sender is unknown.
    fn received(&self, peer_id: u64, bytes: usize) {}
    /// Sending to a peer failed, or its queue was full.
    fn send_failed(&self, peer_id: u64) {}
    /// A `MsgApp` of this size was sent to a peer. `time` includes its time in the queue.
    fn append_sent(&self, peer_id: u64, bytes: usize, time: Duration) {}
    /// A `MsgApp` could not be sent to a peer.
    fn append_failed(&self, peer_id: u64) {}
    /// A `MsgApp` of this size was received from a peer.
    fn append_received(&self, peer_id: u64, bytes: usize) {}
    /// Receiving from a peer failed.
    fn receive_failed(&self, peer_id: u64) {}
    /// Round-trip time of a probe.
    fn round_trip(&self, peer_id: u64, time: Duration) {}
    /// A snapshot transfer to a peer begins.
    fn snapshot_send_started(&self, peer_id: u64) {}
    /// A snapshot transfer to a peer has ended.
    fn snapshot_send_ended(&self, peer_id: u64, time: Duration, succeeded: bool) {}
    /// A snapshot transfer from a peer begins.
    fn snapshot_receive_started(&self, peer_id: u64) {}
    /// A snapshot transfer from a peer has ended.
    fn snapshot_receive_ended(&self, peer_id: u64, time: Duration, succeeded: bool) {}
}

/// An observer that does nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unobserved;

impl Observer for Unobserved {}
