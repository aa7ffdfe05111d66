//! Applies committed entries to the key-value store, leases, alarms, members, users and versions.
//!
//! Every request takes effect here, exactly once and in log order, with the same verdict on every member. The
//! module does not know raft, proposals or waiting clients.
//!
//! `kv` and `txn` work within a write transaction, and `damaged` without a row. `auth` checks permissions and changes users and roles.
//! `effect` has the results, `error` the refusals and fatal errors, and `state` loads everything at start.

mod auth;
mod damaged;
mod deferral;
mod effect;
mod error;
mod kv;
mod state;
mod txn;
pub(crate) mod v2;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_api::txn::{Txn, decode_row};
use stanchion_api::{membershippb, quota};
use stanchion_auth::{AuthInfo, AuthStore};
use stanchion_lease::Lessor;
use stanchion_mvcc::schema::{self, AlarmRecord, DowngradeRecord, LeaseRecord};
use stanchion_mvcc::{Applied, KeyRange, Recovered, Store, WriteTxn, Written};

pub use auth::{AuthReply, TokenChange};
pub use deferral::{Deferral, DeferredTxn};
pub use effect::{Effect, Reply};
pub use error::{ApplyError, Failure, Fatal};
pub use kv::range_options;
pub use txn::{fails, read_txn};

use crate::is_mutant;
use crate::member::lease_hash;
use crate::membership::{Change, Cluster, RequestIds};
use auth::AuthRequest;
use damaged::Leases;
pub(crate) use error::Undecodable;
use state::conf_state_record;
pub(crate) use state::stored_cluster;

/// Settings of an [`Applier`].
#[derive(Clone, Debug)]
pub struct Config {
    /// Maximum size of the database file in bytes before the alarm is raised; `None` = unlimited.
    pub quota_bytes: Option<u64>,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Settings of leases.
    pub lease: stanchion_lease::Config,
}

/// State that results from the log, and the application of the next entry.
///
/// Invariant: the store, lessor, alarms and members contain the effects of all entries up to
/// [`applied`](Self::applied), and of no later ones.
#[derive(Debug)]
pub struct Applier {
    config: Config,
    store: Arc<Store>,
    lessor: Lessor,
    /// See [`Leases::has_orphans`].
    has_orphans: bool,
    cluster: Cluster,
    cluster_version: Option<String>,
    downgrade: DowngradeRecord,
    alarms: BTreeSet<AlarmRecord>,
    auth: Arc<AuthStore>,
    applied: Applied,
    settings_changed: u64,
    /// See [`Digest::leases`](crate::member::Digest::leases).
    lease_sum: u64,
    deferral: Deferral,
    /// See [`skip_foreign_ranges`](Self::skip_foreign_ranges).
    responder: Option<u64>,
}

/// Alarm for a database above its quota.
pub const NO_SPACE: i32 = pb::AlarmType::Nospace as i32;
/// Alarm for corrupt data of a member.
pub const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;

fn read<M: Message + Default>(kind: RequestKind, bytes: Bytes) -> Result<M, Undecodable> {
    M::decode(bytes).map_err(|e| Undecodable(format!("its {kind:?} request cannot be decoded: {e}")))
}

/// A request decoded from its entry.
#[derive(Debug)]
pub(crate) enum Request {
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Range(pb::RangeRequest),
    /// A transaction with its nested ones, in the order of [`decode_row`].
    Txn(Vec<Txn>),
    Compaction(pb::CompactionRequest),
    LeaseGrant(pb::LeaseGrantRequest),
    LeaseRevoke(pb::LeaseRevokeRequest),
    LeaseCheckpoint(pb::LeaseCheckpointRequest),
    Alarm(pb::AlarmRequest),
    ClusterVersion(membershippb::ClusterVersionSetRequest),
    MemberAttributes(membershippb::ClusterMemberAttrSetRequest),
    Downgrade(membershippb::DowngradeInfoSetRequest),
    Auth(AuthRequest),
    /// A request without effect on any member.
    Nothing,
}

impl Request {
    /// Decodes the request of an entry.
    fn decode(kind: RequestKind, bytes: Bytes) -> Result<Request, Undecodable> {
        Ok(match kind {
            RequestKind::Put => Request::Put(read(kind, bytes)?),
            RequestKind::DeleteRange => Request::DeleteRange(read(kind, bytes)?),
            RequestKind::Range => Request::Range(read(kind, bytes)?),
            RequestKind::Txn => Request::Txn(
                decode_row(bytes)
                    .map_err(|e| Undecodable(format!("its transaction cannot be decoded: {e}")))?,
            ),
            RequestKind::Compaction => Request::Compaction(read(kind, bytes)?),
            RequestKind::LeaseGrant => Request::LeaseGrant(read(kind, bytes)?),
            RequestKind::LeaseRevoke => Request::LeaseRevoke(read(kind, bytes)?),
            RequestKind::LeaseCheckpoint => Request::LeaseCheckpoint(read(kind, bytes)?),
            RequestKind::Alarm => Request::Alarm(read(kind, bytes)?),
            RequestKind::ClusterVersionSet => Request::ClusterVersion(read(kind, bytes)?),
            RequestKind::ClusterMemberAttrSet => Request::MemberAttributes(read(kind, bytes)?),
            RequestKind::DowngradeInfoSet => Request::Downgrade(read(kind, bytes)?),
            RequestKind::V2 => v2::meaning_of(bytes)?,
            // A request for tests of etcd, which never has an effect.
            RequestKind::DowngradeVersionTest => Request::Nothing,
            _ => Request::Auth(AuthRequest::decode(kind, bytes)?),
        })
    }

    /// Cost for the quota, in bytes.
    fn cost(&self) -> u64 {
        match self {
            Request::Put(request) => quota::put_cost(request),
            Request::Txn(request) => txn::cost(request),
            Request::LeaseGrant(_) => quota::LEASE_COST,
            _ => 0,
        }
    }

    /// Whether the alarm for corrupt data refuses the request.
    fn needs_sound_data(&self) -> bool {
        use Request::{Compaction, DeleteRange, LeaseGrant, LeaseRevoke, Put, Txn};
        // A transaction in the log writes, or nests one that may. etcd does not distinguish the two.
        matches!(self, Txn(_) | Put(_) | DeleteRange(_) | Compaction(_) | LeaseGrant(_) | LeaseRevoke(_))
    }

    /// Whether the alarm for the quota refuses the request.
    fn needs_space(&self) -> bool {
        match self {
            Request::Txn(request) => txn::has_put(request),
            Request::Put(_) | Request::LeaseGrant(_) => true,
            _ => false,
        }
    }
}

/// Whether these alarms make every member refuse a request with [`ApplyError::NoSpace`].
#[must_use]
pub fn lacks_space(alarms: &[pb::AlarmMember], kind: RequestKind, request: &Bytes) -> bool {
    let has = |alarm| alarms.iter().any(|active| active.alarm == alarm);
    has(NO_SPACE)
        && !has(CORRUPT)
        && Request::decode(kind, request.clone()).is_ok_and(|request| request.needs_space())
}

impl Applier {
    /// Applies a committed entry that is not a membership change. An entry at or below
    /// [`applied`](Self::applied) has no effect and no response.
    ///
    /// # Errors
    /// [`Fatal::Store`] and [`Fatal::Entry`]. The entry then does not count as applied in the file.
    pub fn apply(
        &mut self,
        now_ms: u64,
        index: u64,
        term: u64,
        data: Bytes,
    ) -> Result<Option<Effect>, Fatal> {
        if index <= self.applied.index && !is_mutant!(AppliedAgain) {
            return Ok(None);
        }
        let applied = Applied { index, term };
        self.applied = applied;
        if data.is_empty() {
            // The first entry of a new leader is empty.
            self.store.set_applied(applied);
            return Ok(None);
        }
        let fatal = |Undecodable(what)| Fatal::Entry { index, what };
        if let Some(request) = v2::read(data.clone()).map_err(fatal)? {
            // The proposer has run an older release, so no call waits for the effect.
            if let Err(failure) = self.execute(now_ms, applied, &request, &mut Effect::silent()) {
                self.refused(applied, failure)?;
            }
            return Ok(None);
        }
        let parsed = RaftRequest::parse(data).map_err(|e| fatal(Undecodable(e.to_string())))?;
        let id = parsed.id();
        let header = parsed.header.unwrap_or_default();
        let info = AuthInfo { username: &header.username, revision: header.auth_revision };
        let Some((kind, bytes)) = parsed.request else {
            return Err(fatal(Undecodable("it holds no request that this version knows".to_owned())));
        };
        let mut request = Request::decode(kind, bytes).map_err(fatal)?;
        let mut effect = Effect { kind: Some(kind), id, ..Effect::silent() };
        match self.run(now_ms, applied, info, &mut request, &mut effect) {
            Ok(reply) => effect.result = Ok(reply),
            Err(failure) => effect.result = Err(self.refused(applied, failure)?),
        }
        if effect.raise_no_space {
            effect.result = Err(ApplyError::NoSpace);
        }
        Ok(Some(effect))
    }

    /// Whether this member may refuse a request for its own damage, because no other one applies it.
    fn is_alone(&self) -> bool {
        self.cluster.members().count() == 1 && self.store.is_verified()
    }

    /// Marks a refused entry as applied, if every member refuses it.
    fn refused(&self, applied: Applied, failure: Failure) -> Result<ApplyError, Fatal> {
        let index = applied.index;
        match failure {
            Failure::Store(error @ stanchion_mvcc::Error::DamagedKey { .. }) if self.is_alone() => {
                self.store.set_applied(applied);
                Ok(ApplyError::Damaged { what: error.to_string() })
            }
            Failure::Store(source) => Err(Fatal::Store { index, source }),
            // Other members may know this request and have applied it.
            Failure::Refused(ApplyError::Unknown { what }) => Err(Fatal::Entry { index, what }),
            Failure::Refused(refusal) => {
                self.store.set_applied(applied);
                Ok(refusal)
            }
        }
    }

    /// Applies a committed membership change. Every member refuses an invalid change, and raft must then get
    /// an empty one.
    pub fn apply_change(&mut self, index: u64, term: u64, change: &Change) -> Option<Result<(), ApplyError>> {
        if index <= self.applied.index {
            return None;
        }
        let applied = Applied { index, term };
        self.applied = applied;
        if let Err(refused) = self.cluster.check(change, self.config.max_learners) {
            self.store.set_applied(applied);
            return Some(Err(refused.into()));
        }
        self.cluster.apply(change);
        self.settings_changed += 1;
        let mut txn = self.store.write();
        txn.set_applied(applied);
        schema::put_conf_state(&mut txn, &conf_state_record(&self.cluster));
        match change {
            Change::Remove(id) => {
                schema::delete_member(&mut txn, *id);
                schema::put_removed_member(&mut txn, *id);
            }
            Change::Add(_) | Change::Promote(_) | Change::Update { .. } => {
                let member = self.cluster.member(change.id()).expect("a change that fits leaves its member");
                schema::put_member(&mut txn, member);
            }
        }
        _ = txn.end();
        Some(Ok(()))
    }

    /// Replaces the whole state with that of a leader's snapshot.
    ///
    /// # Errors
    /// As [`open`](Self::open): the member must stop.
    pub fn install(&mut self, store: Arc<Store>, recovered: &Recovered) -> Result<(), Fatal> {
        *self = Applier::open(self.config.clone(), store, recovered)?;
        Ok(())
    }

    /// Runs one request through the checks that may refuse it, then in a write transaction.
    fn run(
        &mut self,
        now_ms: u64,
        applied: Applied,
        info: AuthInfo<'_>,
        request: &mut Request,
        effect: &mut Effect,
    ) -> Result<Reply, Failure> {
        auth::check_role(&self.auth, info, request)?;
        if request.needs_sound_data() && self.has_alarm(CORRUPT) {
            return Err(ApplyError::Corrupt.into());
        }
        if request.needs_space() && self.has_alarm(NO_SPACE) {
            return Err(ApplyError::NoSpace.into());
        }
        auth::check_access(&self.auth, &self.lessor, info, request)?;
        let fits = self.fits(request.cost());
        let reply = match self.execute(now_ms, applied, request, effect) {
            Err(failure) if failure.is_damaged_key() && !self.is_alone() && request.omit_pairs() => {
                self.execute(now_ms, applied, request, effect)?;
                Err(ApplyError::Unanswered.into())
            }
            reply => Ok(reply?),
        };
        effect.raise_no_space = !fits;
        reply
    }

    fn execute(
        &mut self,
        now_ms: u64,
        applied: Applied,
        request: &Request,
        effect: &mut Effect,
    ) -> Result<Reply, Failure> {
        let store = self.store.clone();
        let mut txn = store.write();
        txn.set_applied(applied);
        let leases = Leases { lessor: &self.lessor, has_orphans: self.has_orphans };
        let reply = match request {
            Request::Put(request) => Reply::Put(kv::put(&mut txn, leases, request)?),
            Request::DeleteRange(request) => Reply::DeleteRange(kv::delete_range(&mut txn, request)?),
            Request::Range(request) => {
                Reply::Range(kv::range(&mut txn, request, &mut Deferral::beyond(usize::MAX))?)
            }
            Request::Txn(request) => {
                // A failed transaction may have left rows.
                self.deferral.rows.clear();
                self.deferral.only_counts =
                    self.responder.is_some_and(|own| RequestIds::is_foreign(effect.id, own));
                Reply::Txn(txn::txn(&mut txn, leases, request, &mut self.deferral)?)
            }
            Request::Compaction(request) => {
                txn.compact(request.revision)?;
                Reply::Compaction(pb::CompactionResponse { header: kv::header(txn.revision()) })
            }
            Request::LeaseGrant(request) => self.grant(now_ms, &mut txn, request)?,
            Request::LeaseRevoke(request) => self.revoke(&mut txn, request)?,
            Request::LeaseCheckpoint(request) => self.checkpoint(now_ms, &mut txn, request),
            Request::Alarm(request) => self.alarm(&mut txn, request),
            Request::ClusterVersion(request) => {
                schema::put_cluster_version(&mut txn, &request.ver);
                self.cluster_version = Some(request.ver.clone());
                self.settings_changed += 1;
                Reply::Done
            }
            Request::MemberAttributes(request) => self.publish(&mut txn, request),
            Request::Downgrade(request) => {
                let target_version = if request.enabled { request.ver.clone() } else { String::new() };
                self.downgrade = DowngradeRecord { target_version, enabled: request.enabled };
                self.settings_changed += 1;
                schema::put_downgrade(&mut txn, &self.downgrade);
                Reply::Done
            }
            Request::Auth(request) => {
                let before = (self.auth.is_enabled(), self.auth.revision());
                let (response, tokens) = request.execute(&mut self.auth, &mut txn, applied)?;
                if before != (self.auth.is_enabled(), self.auth.revision()) {
                    self.settings_changed += 1;
                }
                Reply::Auth(AuthReply { revision: txn.revision(), response, tokens })
            }
            Request::Nothing => Reply::Done,
        };
        let written = txn.end();
        self.attach(&written);
        effect.put_bytes = effect::put_bytes(&written);
        effect.events = effect::watch_events(&written);
        Ok(match reply {
            Reply::Txn(response) if !self.deferral.rows.is_empty() => {
                let rows = std::mem::take(&mut self.deferral.rows);
                Reply::DeferredTxn(Box::new(DeferredTxn { response, rows, snapshot: store.read() }))
            }
            reply => reply,
        })
    }

    /// Limits the pairs that the ranges of the following transactions copy to `bytes` in total. The rows of larger ranges
    /// are deferred. At first there is no limit.
    pub fn limit_ranges(&mut self, bytes: usize) {
        self.deferral.bytes_left = bytes;
    }

    /// From now on, the ranges in a transaction return no pairs if a member other than `member_id` has proposed it.
    pub fn skip_foreign_ranges(&mut self, member_id: u64) {
        self.responder = Some(member_id);
    }

    /// Attaches new keys to their leases and detaches deleted ones.
    fn attach(&mut self, written: &Written) {
        for event in &written.events {
            if event.lease == 0 || self.lessor.attach(event.lease, &event.key).is_err() {
                // A key whose lease has expired remains without a lease.
                self.lessor.detach(&event.key);
            }
        }
    }

    fn grant(
        &mut self,
        now_ms: u64,
        txn: &mut WriteTxn<'_>,
        request: &pb::LeaseGrantRequest,
    ) -> Result<Reply, Failure> {
        let stored = self.lessor.grant(now_ms, request.id, request.ttl)?;
        self.lease_sum = self.lease_sum.wrapping_add(lease_hash(stored.id, stored.ttl_seconds));
        schema::put_lease(txn, lease_record(stored));
        Ok(Reply::LeaseGrant(pb::LeaseGrantResponse {
            header: kv::header(txn.revision()),
            id: stored.id,
            ttl: stored.ttl_seconds,
            error: String::new(),
        }))
    }

    /// Deletes a lease and its keys in one revision and one commit.
    fn revoke(&mut self, txn: &mut WriteTxn<'_>, request: &pb::LeaseRevokeRequest) -> Result<Reply, Failure> {
        let ttl_seconds = self.lessor.time_to_live(0, request.id).map_or(0, |ttl| ttl.granted_seconds);
        let keys = self.lessor.revoke(request.id)?;
        self.lease_sum = self.lease_sum.wrapping_sub(lease_hash(request.id, ttl_seconds));
        for key in &keys {
            txn.delete_range(KeyRange::single(key), false)?;
        }
        if !is_mutant!(RevokedLeaseStays) {
            schema::delete_lease(txn, request.id);
        }
        Ok(Reply::LeaseRevoke(pb::LeaseRevokeResponse { header: kv::header(txn.revision()) }))
    }

    fn checkpoint(
        &mut self,
        now_ms: u64,
        txn: &mut WriteTxn<'_>,
        request: &pb::LeaseCheckpointRequest,
    ) -> Reply {
        for checkpoint in &request.checkpoints {
            // The lease was revoked meanwhile.
            let Ok(stored) = self.lessor.checkpoint(now_ms, checkpoint.id, checkpoint.remaining_ttl) else {
                continue;
            };
            schema::put_lease(txn, lease_record(stored));
        }
        Reply::LeaseCheckpoint(pb::LeaseCheckpointResponse { header: kv::header(txn.revision()) })
    }

    fn alarm(&mut self, txn: &mut WriteTxn<'_>, request: &pb::AlarmRequest) -> Reply {
        use pb::alarm_request::AlarmAction;
        let record = AlarmRecord { member_id: request.member_id, alarm: request.alarm };
        let listed = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => {
                let asked = |alarm: &&AlarmRecord| request.alarm == 0 || alarm.alarm == request.alarm;
                self.alarms.iter().filter(asked).copied().collect()
            }
            Ok(AlarmAction::Activate) if request.alarm != 0 => {
                self.settings_changed += 1;
                if self.alarms.insert(record) {
                    schema::put_alarm(txn, record);
                }
                vec![record]
            }
            Ok(AlarmAction::Deactivate) if self.alarms.remove(&record) => {
                self.settings_changed += 1;
                schema::delete_alarm(txn, record);
                vec![record]
            }
            Ok(AlarmAction::Activate | AlarmAction::Deactivate) | Err(_) => Vec::new(),
        };
        let alarms =
            listed.into_iter().map(|a| pb::AlarmMember { member_id: a.member_id, alarm: a.alarm }).collect();
        Reply::Alarm(pb::AlarmResponse { header: kv::header(txn.revision()), alarms })
    }

    fn publish(
        &mut self,
        txn: &mut WriteTxn<'_>,
        request: &membershippb::ClusterMemberAttrSetRequest,
    ) -> Reply {
        let attributes = request.member_attributes.clone().unwrap_or_default();
        if self.cluster.publish(request.member_id, &attributes.name, &attributes.client_urls) {
            self.settings_changed += 1;
            let member = self.cluster.member(request.member_id).expect("published, so it exists");
            schema::put_member(txn, member);
        }
        Reply::Done
    }

    /// Whether a request fits into the quota. A request without cost always does.
    #[must_use]
    pub fn fits(&self, cost: u64) -> bool {
        quota::fits(cost, self.store.size_needed(), self.config.quota_bytes)
    }

    /// Number of learners above which an addition is refused.
    pub(crate) fn max_learners(&self) -> usize {
        self.config.max_learners
    }

    /// Whether any member has raised this alarm.
    #[must_use]
    pub fn has_alarm(&self, alarm: i32) -> bool {
        self.alarms.iter().any(|record| record.alarm == alarm)
    }

    /// Active alarms.
    pub fn alarms(&self) -> impl Iterator<Item = AlarmRecord> {
        self.alarms.iter().copied()
    }

    /// Last applied entry.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.applied
    }

    /// Number of changes of members, alarms, users, cluster version or downgrade since the start. A holder of
    /// a copy compares it to detect changes.
    #[must_use]
    pub fn settings_changed(&self) -> u64 {
        self.settings_changed
    }

    pub(crate) fn lease_sum(&self) -> u64 {
        self.lease_sum
    }

    /// Members at the applied entry.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Agreed cluster version, such as `3.7.0`.
    #[must_use]
    pub fn cluster_version(&self) -> Option<&str> {
        self.cluster_version.as_deref()
    }

    /// Current or finished downgrade.
    #[must_use]
    pub fn downgrade(&self) -> &DowngradeRecord {
        &self.downgrade
    }

    /// Users, roles and permissions.
    #[must_use]
    pub fn auth(&self) -> &Arc<AuthStore> {
        &self.auth
    }

    /// Leases.
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// Leases, for operations of the primary: promotion, renewal and ticks. Grants and revocations go through
    /// the log.
    pub fn lessor_mut(&mut self) -> &mut Lessor {
        &mut self.lessor
    }

    /// Key-value store.
    #[must_use]
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }
}

fn lease_record(stored: stanchion_lease::Stored) -> LeaseRecord {
    let stanchion_lease::Stored { id, ttl_seconds, remaining_seconds } = stored;
    LeaseRecord { id, ttl: ttl_seconds, remaining_ttl: remaining_seconds }
}

#[cfg(test)]
mod tests;
