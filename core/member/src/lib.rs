//! Interface between the crates that serve clients and the member. This crate contains no storage engine and
//! no HTTP.
//!
//! The caller validates the form of a request (keys, sort options, transaction structure, URLs) and passes
//! the credentials on. The member does everything that needs the log, the store or a clock:
//! - it limits the backlog and the size of requests,
//! - it proposes requests and waits for the result, at most for the request timeout,
//! - it checks permissions and alarms when it applies an entry.
//!
//! Every future may be dropped at any time, for example when the client disconnects. A request that was
//! proposed may still take effect.
//!
//! `services.rs` defines one trait for each service. `front` calls them through a `Backend`: a `Member` has all services, a
//! standby is a `Reader`, and a proxy is an `Upstream`, which forwards calls. `refusal.rs` lists every error with its gRPC
//! code and etcd's text, and `condition.rs` has the texts of a status.

pub mod audit;
mod backend;
mod budget;
pub mod condition;
mod deferred;
pub mod flows;
pub mod refusal;
mod services;
mod tunnel;
mod upstream;

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::mvccpb::Event;
use stanchion_api::raft_request::RequestKind;
use stanchion_auth::{AuthInfo, AuthStore};
use tokio::sync::mpsc;
use tokio_stream::Stream;

pub use backend::Backend;
pub use budget::Budget;
pub use deferred::{Deferred, RowSource};
use refusal::RpcError;
pub use services::{
    Administration, Inspection, Leases, Member, MemberHandle, Reader, Reads, State, Users, Writes,
};
pub use tunnel::{Duplex, Tunnel, TunnelAdmission, TunnelClient};
pub use upstream::{ForwardedCall, Responses, SeenRevision, Upstream, WatchClient};

/// The etcd release that the server is compatible with and reports.
pub const ETCD_VERSION: &str = "3.7.5";

/// Result of an asynchronous request to the member.
pub type Answer<T> = Pin<Box<dyn Future<Output = Result<T, RpcError>> + Send + 'static>>;

/// Credentials of a call. The member resolves them to an [`Identity`] only when it needs one, because users
/// and tokens may change until then.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Caller {
    /// No credentials.
    #[default]
    Anonymous,
    /// An authentication token.
    Token(Arc<str>),
    /// The common name of a verified client certificate.
    CommonName(Arc<str>),
    /// The server itself, which has all permissions.
    Server,
    /// The server itself, after it has checked the permissions of a user at this auth revision. A proposal fails if
    /// users or roles have changed since.
    Checked(u64),
}

impl Caller {
    /// Whether the caller has a simple token. That has two parts, and a JSON Web Token has three.
    #[must_use]
    pub fn has_simple_token(&self) -> bool {
        matches!(self, Caller::Token(token) if token.split('.').count() == 2)
    }

    /// Creates a caller from a token in the metadata, with or without the prefix `Bearer`.
    #[must_use]
    pub fn from_token(text: &str) -> Caller {
        Caller::Token(text.strip_prefix("Bearer ").unwrap_or(text).into())
    }
}

impl fmt::Debug for Caller {
    /// Omits the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Anonymous => f.write_str("Anonymous"),
            Caller::Token(_) => f.write_str("Token(..)"),
            Caller::CommonName(name) => f.debug_tuple("CommonName").field(name).finish(),
            Caller::Server => f.write_str("Server"),
            Caller::Checked(revision) => f.debug_tuple("Checked").field(revision).finish(),
        }
    }
}

/// An authenticated caller with the users and permissions at the time of authentication.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Users, roles and permissions.
    pub auth: Arc<AuthStore>,
    /// Name of the user, which need not exist; empty without credentials.
    pub username: Arc<str>,
    /// Auth revision at which the user was identified; 0 without credentials.
    pub revision: u64,
}

impl Identity {
    /// Parameters for permission checks.
    #[must_use]
    pub fn info(&self) -> AuthInfo<'_> {
        AuthInfo { username: &self.username, revision: self.revision }
    }

    /// Checks that the user may read all keys of a range. `range_end` has the form of a range request.
    ///
    /// # Errors
    /// The error of the permission check.
    pub fn check_read(&self, key: &[u8], range_end: &[u8]) -> Result<(), RpcError> {
        Ok(self.auth.check_read(self.info(), key, range_end)?)
    }

    /// Checks that the user may write all keys of a range. `range_end` has the form of a range request.
    ///
    /// # Errors
    /// The error of the permission check.
    pub fn check_write(&self, key: &[u8], range_end: &[u8]) -> Result<(), RpcError> {
        Ok(self.auth.check_write(self.info(), key, range_end)?)
    }

    /// Checks that the user holds the role `root`.
    ///
    /// # Errors
    /// The error of the permission check.
    pub fn check_root(&self) -> Result<(), RpcError> {
        Ok(self.auth.check_admin(self.info())?)
    }
}

/// An encoded message of type `M`, so that stored bytes reach the socket without being decoded.
///
/// It may consist of several parts. So messages with common content can share its memory. The response to a range or
/// a transaction may be [deferred](Deferred).
#[derive(Debug)]
pub struct Encoded<M> {
    bytes: Bytes,
    /// Parts that follow `bytes`.
    rest: Vec<Bytes>,
    /// Number of key-value pairs that were read for it.
    rows: u32,
    /// With it, `bytes` has only the header.
    deferred: Option<Box<Deferred>>,
    message: PhantomData<fn() -> M>,
}

impl<M> Encoded<M> {
    /// Creates a message from parts that form the encoding of an `M` together.
    pub fn from_parts(first: Bytes, rest: Vec<Bytes>) -> Self {
        Encoded { bytes: first, rest, rows: 0, deferred: None, message: PhantomData }
    }

    /// Creates a response with this header whose rows are still in the store.
    pub fn from_deferred(header: &pb::ResponseHeader, deferred: Deferred) -> Self {
        Encoded {
            deferred: Some(Box::new(deferred)),
            ..Encoded::from_parts(with_header(header, &[]), Vec::new())
        }
    }

    /// Whether rows of the message are still in the store.
    pub fn is_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// Returns the response if it is deferred, and otherwise the unchanged message as the error.
    pub fn into_deferred(mut self) -> Result<Box<Deferred>, Self> {
        self.deferred.take().ok_or(self)
    }

    /// Notes the number of key-value pairs that were read for the message.
    #[must_use]
    pub fn with_rows(self, rows: usize) -> Self {
        Encoded { rows: u32::try_from(rows).unwrap_or(u32::MAX), ..self }
    }

    /// Returns the number from [`with_rows`](Self::with_rows), or 0.
    pub fn rows(&self) -> u32 {
        self.rows
    }

    /// Appends a part.
    #[must_use]
    pub fn followed_by(mut self, part: Bytes) -> Self {
        self.rest.push(part);
        self
    }

    /// Returns the parts that are in memory.
    pub fn parts(&self) -> impl Iterator<Item = &Bytes> {
        std::iter::once(&self.bytes).chain(&self.rest)
    }

    /// Forgets the type of the message.
    pub fn untyped(self) -> Encoded<()> {
        self.retyped()
    }

    /// Gives the message the type `N`, whose encoding it must have.
    pub fn retyped<N>(self) -> Encoded<N> {
        let Encoded { bytes, rest, rows, deferred, .. } = self;
        Encoded { bytes, rest, rows, deferred, message: PhantomData }
    }

    /// Returns the first part and all others. The message must not be deferred.
    pub fn into_parts(self) -> (Bytes, Vec<Bytes>) {
        debug_assert!(self.deferred.is_none());
        (self.bytes, self.rest)
    }

    /// Length of the encoding in bytes. Of a deferred response, only the header and the deferred rows count.
    pub fn encoded_len(&self) -> usize {
        let deferred = self.deferred.as_ref().map_or(0, |deferred| deferred.rows.sizes().iter().sum());
        self.parts().map(Bytes::len).sum::<usize>() + deferred
    }
}

impl<M: Message + Default> Encoded<M> {
    /// Creates a message from the encoding of an `M`.
    pub fn from_bytes(bytes: Bytes) -> Self {
        Encoded::from_parts(bytes, Vec::new())
    }

    /// Returns the encoding, or its first part if there are several.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the encoding as one buffer. Several parts are copied, and deferred rows are read.
    ///
    /// # Errors
    /// A deferred row cannot be read.
    pub fn into_bytes(self) -> Result<Bytes, RpcError> {
        if let Some(deferred) = self.deferred {
            return deferred.into_bytes();
        }
        if self.rest.iter().all(Bytes::is_empty) {
            return Ok(self.bytes);
        }
        let mut whole = BytesMut::with_capacity(self.encoded_len());
        self.parts().for_each(|part| whole.put_slice(part));
        Ok(whole.freeze())
    }

    /// Decodes the message, for example to convert it to JSON.
    pub fn decode(self) -> Result<M, RpcError> {
        M::decode(self.into_bytes()?).map_err(RpcError::unknown)
    }
}

impl<M: Message + Default> From<M> for Encoded<M> {
    fn from(message: M) -> Self {
        let mut buf = BytesMut::with_capacity(message.encoded_len());
        message.encode_raw(&mut buf);
        Encoded::from_bytes(buf.freeze())
    }
}

/// Status of the member at one moment. It provides the fields of every response header.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Standing {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of this member.
    pub member_id: u64,
    /// Term of the last applied entry.
    pub raft_term: u64,
    /// The store's current revision.
    pub revision: i64,
    /// Id of the known leader, or 0 if there is none.
    pub leader: u64,
    /// Whether this member is a learner.
    pub is_learner: bool,
}

impl Standing {
    /// Returns a response header with the given `revision`.
    pub fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term: self.raft_term,
        }
    }
}

/// Versions reported by `/version` and `Status`, each as `X.Y.Z`, and the state of a downgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versions {
    /// The etcd release that the server is compatible with.
    pub server: String,
    /// Agreed version of the cluster. `None` until the members have agreed on one.
    pub cluster: Option<String>,
    /// Version of the storage format. `None` while unknown.
    pub storage: Option<String>,
    /// The downgrade in progress, if any.
    pub downgrade: pb::DowngradeInfo,
}

/// Size and quota of the database, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Size of the database without free pages and compacted revisions.
    pub allocated: u64,
    /// Maximum of that size. `None` if the quota is disabled.
    pub quota: Option<u64>,
}

/// Returns the number of bytes that the pairs of one response may take now. Larger ranges are [deferred](Deferred).
pub type ResponseLimit = Arc<dyn Fn() -> usize + Send + Sync>;

/// Watch id in responses that belong to no watcher.
pub const NO_WATCHER: i64 = -1;

/// Parameters of a new watcher.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewWatcher {
    /// Requested id. With 0, the stream chooses the smallest free id, starting at 0.
    pub id: i64,
    /// First key; never empty.
    pub key: Bytes,
    /// End of the range: empty = `key` alone, one zero byte = all keys from `key` on, else the exclusive end.
    /// Not yet compared with `key`.
    pub range_end: Bytes,
    /// First revision to deliver; 0 = only future events. Never negative.
    pub start_revision: i64,
    /// Omit put events.
    pub no_put: bool,
    /// Omit delete events.
    pub no_delete: bool,
    /// Include the key-value pair before the change in each event, if it is not compacted.
    pub prev_kv: bool,
    /// Send progress notifications while no event matches (see [`WatchControl::progress_tick`]).
    pub progress_notify: bool,
    /// The client accepts split responses.
    pub fragment: bool,
}

/// A created watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatcherCreated {
    /// The watcher's id on its stream.
    pub id: i64,
    /// Revision of the store at creation. A watcher without a start revision receives events after it.
    pub revision: i64,
}

/// Reason why a watcher was not created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WatcherRefused {
    /// `range_end` is not greater than `key`.
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    /// The id is in use on this stream, or is reserved by a watcher that a compaction has cancelled.
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
}

/// Item of a watch stream. Each watcher receives its events in order, without gaps or duplicates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchDelivery {
    /// Events of complete revisions, oldest first. Never empty.
    Events {
        /// The watcher's id.
        id: i64,
        /// Revision for the response header. The watcher has all events up to it.
        revision: i64,
        /// Encoded `mvccpb.Event`s, shared by all watchers that receive them.
        events: Vec<Bytes>,
        /// The events of each response, if they must be split. Otherwise empty.
        fragments: Vec<Range<usize>>,
    },
    /// Progress notification: all events up to `revision` have been delivered.
    Progress {
        /// The watcher's id, or -1 for the whole stream.
        id: i64,
        /// The store's current revision.
        revision: i64,
    },
    /// The watcher was cancelled because its start revision is compacted. Its id stays reserved until the
    /// client cancels it.
    Compacted {
        /// The watcher's id.
        id: i64,
        /// The compacted revision.
        compact_revision: i64,
    },
    /// The watcher was cancelled. Later items with its id belong to a new watcher.
    Canceled {
        /// The watcher's id.
        id: i64,
    },
    /// The last delivery of a stream that its client must open again: watchers, and the revisions up to which they have all events.
    Interrupted(Vec<(i64, i64)>),
}

/// Maximum number of deliveries queued for a slow stream. Beyond it, its watchers wait for room and then
/// catch up from history.
pub const WATCH_STREAM_CAPACITY: usize = 128;

/// Control handle of a watch stream, which comes with its [`Deliveries`]. Dropping it removes all watchers of
/// the stream. Calls hold locks only for a short time.
pub trait WatchControl: Send {
    /// Creates a watcher. Its first delivery may be ready before this function returns.
    fn create(&mut self, watcher: NewWatcher) -> Result<WatcherCreated, WatcherRefused>;
    /// Removes a watcher and frees its id. Returns `false` if there is none. [`WatchDelivery::Canceled`]
    /// follows the deliveries that are already queued.
    fn cancel(&mut self, id: i64) -> bool;
    /// Queues a [`WatchDelivery::Progress`] for each watcher that has asked for notifications. Skips watchers that
    /// have received events since the last tick, are still reading history, have not reached their start revision, or
    /// have a full queue.
    fn progress_tick(&mut self);
    /// Queues a [`WatchDelivery::Progress`] with id -1. Does nothing unless there is a watcher and all of
    /// them are up to date and have reached their start revisions.
    fn request_progress_all(&mut self);

    /// Queues a [`WatchDelivery::Progress`] for each watcher that is up to date, also if others are not. Returns false if
    /// some remain for the next call, which must wait until the queue is empty.
    fn request_progress_each(&mut self) -> bool {
        self.request_progress_all();
        true
    }

    /// Queues one [`WatchDelivery::Progress`] for a watcher as soon as it is up to date. Returns false if none will come.
    fn notify_when_synced(&mut self, _id: i64) -> bool {
        false
    }

    /// The ids of the watchers that may have a [`continuation`](Self::continuation).
    fn ids(&self) -> Vec<i64> {
        Vec::new()
    }

    /// The parameters with which another member continues a watcher after its queued events.
    fn continuation(&self, _id: i64) -> Option<NewWatcher> {
        None
    }

    /// Queues the events of a continuation up to `revision`, except those that the watcher has got. Returns false if the
    /// queue is full.
    fn supply(&mut self, _id: i64, _revision: i64, _events: &[Event]) -> bool {
        false
    }

    /// Queues a [`WatchDelivery::Progress`] with id -1 after all watchers have been supplied up to `revision`. Returns false if one
    /// of them is beyond it, or if the queue is full.
    fn supply_progress(&mut self, _revision: i64) -> bool {
        false
    }
}

/// Deliveries of a watch stream. The member keeps them until the stream is polled, at most
/// [`WATCH_STREAM_CAPACITY`].
pub type Deliveries = Pin<Box<dyn Stream<Item = WatchDelivery> + Send>>;

/// A new watch stream: its control handle and its deliveries.
pub type WatchStream = (Box<dyn WatchControl>, Deliveries);

/// A point-in-time snapshot of the database.
#[derive(Debug)]
pub struct Image {
    /// Total number of bytes in `pieces`.
    pub size: u64,
    /// Storage version as `X.Y.Z`; empty if unknown.
    pub version: String,
    /// The disk is full, so the snapshot may lack the last writes, which only the log has.
    pub is_behind: bool,
    /// Content of the snapshot in chunks of any length. The producer waits for the receiver, and stops when
    /// the receiver is dropped.
    pub pieces: mpsc::Receiver<Result<Bytes, RpcError>>,
}

/// Raft status for `/debug/vars`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// Current term.
    pub term: u64,
    /// Vote in this term, or 0 if there is none.
    pub vote: u64,
    /// Committed index.
    pub commit: u64,
    /// Applied index.
    pub applied: u64,
    /// `StateLeader`, `StateFollower`, `StateCandidate` or `StatePreCandidate`.
    pub role: &'static str,
}

/// Whether requests of this kind wait for their turn in the window of writes. All other kinds keep the cluster running.
#[must_use]
pub fn has_queue(kind: RequestKind) -> bool {
    matches!(kind, RequestKind::Put | RequestKind::DeleteRange | RequestKind::Txn | RequestKind::LeaseGrant)
}

/// Returns the result of a request that fails at once.
pub fn refused<T: Send + 'static>(error: RpcError) -> Answer<T> {
    Box::pin(std::future::ready(Err(error)))
}

/// Prepends a header to the encoded fields of a response. `header` is field 1 of every response.
pub fn with_header(header: &pb::ResponseHeader, rest: &[u8]) -> Bytes {
    let len = header.encoded_len();
    let mut out = BytesMut::with_capacity(len + rest.len() + 12);
    prost::encoding::message::encode(1, header, &mut out);
    out.put_slice(rest);
    out.freeze()
}
