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

pub mod audit;
pub mod refusal;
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
use stanchion_api::raft_request::RequestKind;
use stanchion_api::report::MemberReport;
use stanchion_auth::{AuthInfo, AuthStore};
use tokio::sync::mpsc;
use tokio_stream::Stream;

use stanchion_observe::audit::AuditLog;
use stanchion_observe::metrics::Metrics;

use refusal::RpcError;
pub use upstream::{ForwardedCall, Responses, SeenRevision, Upstream};

/// The etcd release that the server is compatible with and reports.
pub const ETCD_VERSION: &str = "3.7.4";

/// Result of an asynchronous request to the member.
pub type Answer<T> = Pin<Box<dyn Future<Output = Result<T, RpcError>> + Send + 'static>>;

/// Shared handle of the member.
pub type MemberHandle = Arc<dyn Member>;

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
/// It may consist of several parts. So messages with common content can share its memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encoded<M> {
    bytes: Bytes,
    /// Parts that follow `bytes`.
    rest: Vec<Bytes>,
    message: PhantomData<fn() -> M>,
}

impl<M> Encoded<M> {
    /// Creates a message from parts that form the encoding of an `M` together.
    pub fn from_parts(first: Bytes, rest: Vec<Bytes>) -> Self {
        Encoded { bytes: first, rest, message: PhantomData }
    }

    /// Returns the first part and all others.
    pub fn into_parts(self) -> (Bytes, Vec<Bytes>) {
        (self.bytes, self.rest)
    }

    /// Length of the encoding in bytes.
    pub fn encoded_len(&self) -> usize {
        self.bytes.len() + self.rest.iter().map(Bytes::len).sum::<usize>()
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

    /// Returns the encoding as one buffer. Several parts are copied.
    pub fn into_bytes(self) -> Bytes {
        if self.rest.is_empty() {
            return self.bytes;
        }
        let mut whole = BytesMut::with_capacity(self.encoded_len());
        whole.put(self.bytes);
        self.rest.into_iter().for_each(|part| whole.put(part));
        whole.freeze()
    }

    /// Decodes the message, for example to convert it to JSON.
    pub fn decode(self) -> Result<M, RpcError> {
        M::decode(self.into_bytes()).map_err(RpcError::unknown)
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
    /// Size of the database file.
    pub allocated: u64,
    /// Maximum size of the file. `None` if the quota is disabled.
    pub quota: Option<u64>,
    /// Whether the member's disk is full.
    pub disk_is_full: bool,
}

/// Parameters of a new watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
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
        /// Revision for the response header.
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

/// Returns the result of a request that fails at once.
pub fn refused<T: Send + 'static>(error: RpcError) -> Answer<T> {
    Box::pin(std::future::ready(Err(error)))
}

/// A running member: proposals, reads, watches, leases, membership and maintenance.
///
/// A proxy and a standby have only some of the methods. The others fail with [`unsupported`](Self::unsupported).
#[allow(unused_variables, reason = "the names of arguments say what they are")]
pub trait Member: Send + Sync + 'static {
    /// Returns the error of the methods that this server does not have.
    fn unsupported(&self) -> RpcError {
        RpcError::unknown("this server does not support the request")
    }
    /// Returns ids, term, revision and leader.
    fn standing(&self) -> Standing;
    /// Returns a response header with the given `revision`. Watches need one for each response.
    fn header(&self, revision: i64) -> pb::ResponseHeader {
        self.standing().header(revision)
    }
    /// Returns the versions for `/version`.
    fn versions(&self) -> Versions;
    /// Returns size and quota of the database for the quota check at admission.
    fn space(&self) -> Space;
    /// Updates the gauges that show this member's state.
    fn refresh(&self, metrics: &Metrics);
    /// Returns the active alarms: member id and type.
    fn alarms(&self) -> Vec<pb::AlarmMember>;
    /// Returns the raft status.
    fn raft_status(&self) -> RaftStatus;
    /// Returns the audit log, if one is configured.
    fn audit_log(&self) -> Option<AuditLog> {
        None
    }
    /// Returns the cluster that executes calls instead of this member, if this is a proxy. `front` then uses only the
    /// status, request ids and lease renewals of this trait.
    fn upstream(&self) -> Option<Arc<dyn Upstream>> {
        None
    }
    /// Returns a new request id: 16 bits of the member id, 40 bits of the start time, and an 8-bit counter
    /// that carries into them.
    fn next_id(&self) -> u64;

    /// Returns users, roles and permissions as of the last applied entry.
    fn auth(&self) -> Arc<AuthStore>;
    /// Whether authentication is enabled.
    fn auth_is_enabled(&self) -> bool;
    /// Authenticates a caller. Returns `None` while authentication is disabled, and an error for an invalid
    /// token.
    fn identify(&self, caller: &Caller) -> Result<Option<Identity>, RpcError>;
    /// Waits until this member has applied the login that issued the caller's token, at most for the request
    /// timeout. Returns `None` if no wait is necessary.
    fn await_token(&self, caller: &Caller) -> Option<Answer<()>> {
        None
    }
    /// Issues a token to a user with a verified password.
    fn log_in(&self, name: String) -> Answer<pb::AuthenticateResponse> {
        refused(self.unsupported())
    }

    /// Proposes `request`, the encoded message of `kind`, without changing its bytes. Returns the encoded
    /// response with its header after this member has applied the entry. The request is sent before this method returns, also
    /// if the future is dropped.
    ///
    /// Errors are TOO_MANY_REQUESTS, REQUEST_TOO_LARGE, timeouts and the errors of applying the entry.
    fn propose(&self, caller: Caller, kind: RequestKind, request: Bytes) -> Answer<Bytes> {
        refused(self.unsupported())
    }
    /// Waits until this member has applied all entries that were committed before the call.
    fn read_barrier(&self) -> Answer<()> {
        refused(self.unsupported())
    }
    /// Reads a range, after a read barrier unless `serializable` is set. The response includes its header.
    fn range(&self, caller: Caller, request: pb::RangeRequest) -> Answer<Encoded<pb::RangeResponse>> {
        refused(self.unsupported())
    }
    /// Whether [`range`](Member::range) computes this request quickly once the read barrier has passed.
    fn reads_briefly(&self, request: &pb::RangeRequest) -> bool;
    /// Runs a read-only transaction on one snapshot of the store. A read barrier comes first unless all
    /// operations are serializable or there are none. The response includes its headers.
    fn read_txn(&self, caller: Caller, request: pb::TxnRequest) -> Answer<Encoded<pb::TxnResponse>> {
        refused(self.unsupported())
    }
    /// Answers a transaction without a log entry if its compares fail after a read barrier and its failure branch only
    /// reads. Returns `None` if the transaction must be proposed.
    fn failed_txn(
        &self,
        caller: &Caller,
        request: &pb::TxnRequest,
    ) -> Answer<Option<Encoded<pb::TxnResponse>>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Opens a watch stream without watchers. Responses of `response_bytes` or more are split for watchers that
    /// accept it.
    fn watch_stream(&self, response_bytes: usize) -> WatchStream;

    /// Renews a lease at the leader. Returns the granted TTL in seconds, or 0 if the lease does not exist.
    fn lease_renew(&self, caller: Caller, id: i64) -> Answer<i64> {
        refused(self.unsupported())
    }
    /// Requests the remaining TTL of a lease from the leader. The TTL is -1 if the lease does not exist. The
    /// caller adds the header.
    fn lease_time_to_live(
        &self,
        caller: Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Answer<pb::LeaseTimeToLiveResponse> {
        refused(self.unsupported())
    }
    /// Returns the ids of the leases in this member's store.
    fn lease_ids(&self, caller: Caller) -> Answer<Vec<i64>> {
        refused(self.unsupported())
    }

    /// Returns all members, sorted by id. A read barrier comes first if `linearizable` is set.
    fn members(&self, linearizable: bool) -> Answer<Vec<pb::Member>> {
        refused(self.unsupported())
    }
    /// Adds a member with validated peer URLs. Returns the new member and all members.
    fn member_add(&self, peer_urls: Vec<String>, learner: bool) -> Answer<(pb::Member, Vec<pb::Member>)> {
        refused(self.unsupported())
    }
    /// Removes a member. Returns the remaining members.
    fn member_remove(&self, id: u64) -> Answer<Vec<pb::Member>> {
        refused(self.unsupported())
    }
    /// Replaces a member's peer URLs, which are validated. Returns all members.
    fn member_update(&self, id: u64, peer_urls: Vec<String>) -> Answer<Vec<pb::Member>> {
        refused(self.unsupported())
    }
    /// Promotes a learner to voter. Returns all members. If another member is the leader, it checks the
    /// caller's token again.
    fn member_promote(&self, caller: Caller, id: u64) -> Answer<Vec<pb::Member>> {
        refused(self.unsupported())
    }

    /// Returns the status of this member. The caller adds the header.
    fn status(&self) -> Answer<pb::StatusResponse> {
        refused(self.unsupported())
    }
    /// Returns the state of any member, this one included. Fails if the member does not answer.
    fn report(&self, id: u64) -> Answer<MemberReport> {
        refused(refusal::MEMBER_NOT_FOUND)
    }
    /// Returns free pages of the database file to the file system. Resolves at the end.
    fn defragment(&self) -> Answer<()> {
        refused(self.unsupported())
    }
    /// Returns a hash of the whole database file.
    fn hash(&self) -> Answer<u32> {
        refused(self.unsupported())
    }
    /// Returns a hash of the history up to `revision` (0 = current). The caller adds the header.
    fn hash_kv(&self, revision: i64) -> Answer<pb::HashKvResponse> {
        refused(self.unsupported())
    }
    /// Opens a point-in-time snapshot of the database.
    fn image(&self) -> Answer<Image> {
        refused(self.unsupported())
    }
    /// Transfers leadership. Resolves when `target` is the leader.
    fn move_leader(&self, target: u64) -> Answer<()> {
        refused(self.unsupported())
    }
}

/// Prepends a header to the encoded fields of a response. `header` is field 1 of every response.
pub fn with_header(header: &pb::ResponseHeader, rest: &[u8]) -> Bytes {
    let len = header.encoded_len();
    let mut out = BytesMut::with_capacity(len + rest.len() + 12);
    prost::encoding::message::encode(1, header, &mut out);
    out.put_slice(rest);
    out.freeze()
}
