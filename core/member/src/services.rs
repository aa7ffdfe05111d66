//! The services of a server, one trait for each. A member has all of them, and a standby those of a [`Reader`].

use std::sync::Arc;

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::report::MemberReport;
use stanchion_auth::AuthStore;
use stanchion_observe::audit::AuditLog;
use stanchion_observe::metrics::Metrics;
use tokio::sync::watch;

use crate::condition::Condition;
use crate::flows::{FlowReport, FlowSource};
use crate::refusal::RpcError;
use crate::{
    Answer, Caller, Duplex, Encoded, Identity, Image, RaftStatus, ResponseLimit, Space, Standing,
    TunnelAdmission, TunnelClient, Versions, WatchStream,
};

/// A server with a store that it can read.
pub trait Reader: State + Users + Reads + Inspection {}

impl<T: State + Users + Reads + Inspection> Reader for T {}

/// A running member of a cluster.
pub trait Member: Reader + Writes + Leases + Administration {}

impl<T: Reader + Writes + Leases + Administration> Member for T {}

/// Shared handle of the member.
pub type MemberHandle = Arc<dyn Member>;

/// Ids, status and credentials. Every server has them.
pub trait State: Send + Sync + 'static {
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
    /// Returns the condition at this moment. A server without a supervisor knows only its leader and its alarms.
    fn condition(&self) -> Condition {
        let Standing { leader, is_learner, .. } = self.standing();
        Condition { lacks_leader: leader == 0, is_learner, alarms: self.alarms(), ..Condition::default() }
    }
    /// Returns the condition and its changes, if the server has a supervisor.
    fn conditions(&self) -> Option<watch::Receiver<Condition>> {
        None
    }
    /// Returns the raft status.
    fn raft_status(&self) -> RaftStatus;
    /// Returns the audit log, if one is configured.
    fn audit_log(&self) -> Option<AuditLog> {
        None
    }
    /// Returns a new request id: 16 bits of the member id, 40 bits of the start time, and an 8-bit counter
    /// that carries into them.
    fn next_id(&self) -> u64;
    /// Whether authentication is enabled.
    fn auth_is_enabled(&self) -> bool;
    /// Authenticates a caller. Returns `None` while authentication is disabled, and an error for an invalid
    /// token.
    fn identify(&self, caller: &Caller) -> Result<Option<Identity>, RpcError>;
    /// Returns the user of valid credentials. Unlike [`identify`](Self::identify), it does not log invalid ones.
    fn user(&self, caller: &Caller) -> Option<Arc<str>> {
        Some(self.identify(caller).ok()??.username)
    }
    /// Accepts a simple token that another member has accepted at this auth revision, unless the own revision differs.
    fn adopt_token(&self, _token: &str, _user: &str, _revision: u64) {}
    /// Waits until this member has applied the commits that a slow sync of its log holds back, at most for the request timeout.
    /// Returns `None` if no wait is necessary.
    fn await_slow_sync(&self) -> Option<Answer<()>> {
        None
    }
    /// Waits for the leader of an election that has just begun. Returns `None` if the server has lacked one for longer.
    fn await_election(&self) -> Option<Answer<()>> {
        None
    }
    /// Waits until this member has applied the login that issued the caller's token, at most for the request
    /// timeout. Returns `None` if no wait is necessary.
    fn await_token(&self, _caller: &Caller) -> Option<Answer<()>> {
        None
    }
}

/// Users and their logins.
pub trait Users {
    /// Returns users, roles and permissions as of the last applied entry.
    fn auth(&self) -> Arc<AuthStore>;
    /// Issues a token to a user with a verified password.
    fn log_in(&self, name: String) -> Answer<pb::AuthenticateResponse>;
}

/// Reads and watches of keys.
pub trait Reads {
    /// Waits until this member has applied all entries that were committed before the call.
    fn read_barrier(&self) -> Answer<()>;
    /// Reads a range, after a read barrier unless `serializable` is set. The response includes its header.
    fn range(&self, caller: Caller, request: pb::RangeRequest) -> Answer<Encoded<pb::RangeResponse>>;
    /// Whether [`range`](Reads::range) computes this request quickly once the read barrier has passed.
    fn reads_briefly(&self, request: &pb::RangeRequest) -> bool;
    /// Estimates the processor time of a range from the index, as the number of bytes that could be copied in this time.
    fn work(&self, request: &pb::RangeRequest) -> usize;
    /// Sets the limit for the ranges in all later responses, also in those of transactions. Only the first limit counts.
    fn limit_responses(&self, limit: ResponseLimit);
    /// Runs a read-only transaction on one snapshot of the store. A read barrier comes first unless all
    /// operations are serializable or there are none. The response includes its headers.
    fn read_txn(&self, caller: Caller, request: pb::TxnRequest) -> Answer<Encoded<pb::TxnResponse>>;
    /// Opens a watch stream without watchers. Responses of `response_bytes` or more are split for watchers that
    /// accept it.
    fn watch_stream(&self, response_bytes: usize) -> WatchStream;
}

/// Requests that describe the cluster and the database.
pub trait Inspection {
    /// Returns all members, sorted by id. A read barrier comes first if `linearizable` is set.
    fn members(&self, linearizable: bool) -> Answer<Vec<pb::Member>>;
    /// Returns the status of this member. The caller adds the header.
    fn status(&self) -> Answer<pb::StatusResponse>;
    /// Returns a hash of the whole database file.
    fn hash(&self) -> Answer<u32>;
    /// Returns a hash of the history up to `revision` (0 = current). The caller adds the header.
    fn hash_kv(&self, revision: i64) -> Answer<pb::HashKvResponse>;
    /// Opens a point-in-time snapshot of the database.
    fn image(&self) -> Answer<Image>;
}

/// Requests that go through the log.
pub trait Writes {
    /// Proposes `request`, the encoded message of `kind`, without changing its bytes. Returns the encoded
    /// response with its header after this member has applied the entry. The request is sent before this method returns, also
    /// if the future is dropped.
    ///
    /// Errors are TOO_MANY_REQUESTS, REQUEST_TOO_LARGE, timeouts and the errors of applying the entry.
    fn propose(&self, caller: Caller, kind: RequestKind, request: Bytes) -> Answer<Bytes>;
    /// Proposes like [`propose`](Writes::propose), but the response may be [deferred](crate::Deferred).
    fn write(&self, caller: Caller, kind: RequestKind, request: Bytes) -> Answer<Encoded<()>>;
    /// Waits until the member has caught up with the work that follows the results of writes. Returns `None` if it has.
    fn await_backlog(&self) -> Option<Answer<()>> {
        None
    }
    /// Answers a transaction without a log entry if its compares fail after a read barrier and its failure branch only
    /// reads. Returns `None` if the transaction must be proposed.
    fn failed_txn(
        &self,
        caller: &Caller,
        request: &pb::TxnRequest,
    ) -> Answer<Option<Encoded<pb::TxnResponse>>>;
}

/// Requests about leases that need no log entry.
pub trait Leases {
    /// Renews a lease at the leader. Returns the granted TTL in seconds, or 0 if the lease does not exist.
    fn lease_renew(&self, caller: Caller, id: i64) -> Answer<i64>;
    /// Requests the remaining TTL of a lease from the leader. The TTL is -1 if the lease does not exist. The
    /// caller adds the header.
    fn lease_time_to_live(
        &self,
        caller: Caller,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Answer<pb::LeaseTimeToLiveResponse>;
    /// Returns the ids of the leases in this member's store.
    fn lease_ids(&self, caller: Caller) -> Answer<Vec<i64>>;
}

/// Changes of members, of the leader and of the database file, and the states of other members.
pub trait Administration {
    /// Adds a member with validated peer URLs. Returns the new member and all members.
    fn member_add(&self, peer_urls: Vec<String>, learner: bool) -> Answer<(pb::Member, Vec<pb::Member>)>;
    /// Removes a member. Returns the remaining members.
    fn member_remove(&self, id: u64) -> Answer<Vec<pb::Member>>;
    /// Replaces a member's peer URLs, which are validated. Returns all members.
    fn member_update(&self, id: u64, peer_urls: Vec<String>) -> Answer<Vec<pb::Member>>;
    /// Promotes a learner to voter. Returns all members. If another member is the leader, it checks the
    /// caller's token again.
    fn member_promote(&self, caller: Caller, id: u64) -> Answer<Vec<pb::Member>>;
    /// Transfers leadership. Resolves when `target` is the leader.
    fn move_leader(&self, target: u64) -> Answer<()>;
    /// Returns the state of any member, this one included. Fails if the member does not answer.
    fn report(&self, id: u64) -> Answer<MemberReport>;
    /// Gives the member the source of its report of flows, which other members request.
    fn offer_flows(&self, _source: FlowSource) {}
    /// Returns the flows of any member, this one included. `None` if it has no report, because it runs etcd.
    fn flows(&self, _id: u64) -> Answer<Option<FlowReport>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Gives the member the admission of the tunnels that sick members open. Only the first one counts.
    fn accept_tunnels(&self, _admission: TunnelAdmission) {}
    /// Opens a tunnel to the member `id`, for the calls of one connection.
    fn open_tunnel(&self, _id: u64, _client: TunnelClient) -> Answer<Box<dyn Duplex>> {
        crate::refused(crate::refusal::MEMBER_NOT_FOUND)
    }
    /// Returns free pages of the database file to the file system. Resolves at the end.
    fn defragment(&self) -> Answer<()>;
}
