//! A member without consensus: serves serializable reads and watches of a state that its owner applies, for example a
//! standby.
//!
//! It knows the users, roles and permissions of that state. Logins give tokens that only this process knows, unless tokens
//! are signed.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Builder;
use std::time::Duration;

use stanchion_api::etcdserverpb as pb;
use stanchion_auth::AuthStore;
use stanchion_member::condition::standby_error;
use stanchion_member::refusal::{DAMAGED, STANDBY_READ};
use stanchion_member::{
    Answer, Budget, Caller, Encoded, Image, Inspection, RaftStatus, Reads, ResponseLimit, Space, Standing,
    State, Users, WatchStream, refused,
};
use stanchion_observe::audit::AuditLog;
use stanchion_observe::metrics::Metrics;
use stanchion_replica::apply::{Applier, Effect, TokenChange};
use stanchion_replica::boot;
use stanchion_replica::repair::Journal;
use stanchion_sync::RwLock;
use stanchion_tokens::TokenProvider;

use crate::runtime::requests::maintenance;
use crate::runtime::requests::reads;
use crate::runtime::watch::{WatchHub, catch_up_loop};
use crate::shared::{Access, Logins, Shared, SharedJournal, StoreCell, Supervision, View, delegate_state};
use crate::unix_ms;

/// A state that has not followed its source for this time is out of date.
const CURRENT_SECONDS: u64 = 60;

/// Settings of a [`ReadReplica`].
#[derive(Clone, Debug)]
pub struct ReadReplicaConfig {
    /// Ids for the headers of responses.
    pub identity: boot::Identity,
    /// Provider of authentication tokens.
    pub token_provider: Arc<TokenProvider>,
    /// Lifetime of simple tokens.
    pub simple_token_ttl: Duration,
    /// The memory for clients. It limits the events that wait for watchers.
    pub budget: Budget,
    /// Reads that take longer are counted and logged.
    pub warning_apply_duration: Duration,
    /// The audit log, if one is configured.
    pub audit: Option<AuditLog>,
}

/// Serves the state of an [`Applier`] that belongs to another component. That one calls [`publish`](Self::publish) after
/// it has applied entries.
pub struct ReadReplica {
    shared: Arc<Shared>,
    watch: RwLock<Arc<WatchHub>>,
    budget: Budget,
    workers: tokio::runtime::Handle,
    /// Time at which the state last had all writes of its source, in milliseconds since 1970.
    current_until_ms: AtomicU64,
    is_damaged: AtomicBool,
}

impl fmt::Debug for ReadReplica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadReplica").field("identity", &self.shared.identity).finish_non_exhaustive()
    }
}

impl ReadReplica {
    /// Creates a member with the state of `applier`. Must be called on the tokio runtime that serves its watches.
    ///
    /// # Errors
    /// The system has no thread left.
    pub fn start(
        config: ReadReplicaConfig,
        applier: &Applier,
        metrics: Arc<Metrics>,
    ) -> io::Result<Arc<ReadReplica>> {
        let access = Access::new(
            applier.auth().clone(),
            config.token_provider,
            Logins::shared(config.simple_token_ttl),
        );
        let shared = Shared::new(
            config.identity,
            applier,
            access,
            Supervision::new(SharedJournal::new(Journal::default(), metrics.clone())),
            metrics,
            config.warning_apply_duration,
            config.audit,
        );
        tokio::spawn(reads::keep_trimming_cache(Arc::downgrade(&shared.store)));
        Ok(Arc::new(ReadReplica {
            watch: RwLock::new(open_hub(shared.store.clone(), config.budget)?),
            shared,
            budget: config.budget,
            workers: tokio::runtime::Handle::current(),
            current_until_ms: AtomicU64::new(0),
            is_damaged: AtomicBool::new(false),
        }))
    }

    /// Publishes the permissions and the events of an entry that the owner has applied to the store. Must be called before
    /// the owner applies the next entry, because its data may need the new permissions.
    pub fn notify(&self, applier: &Applier, effect: Effect) {
        self.publish_access(applier);
        self.watch.read().publish(effect.events);
    }

    /// Publishes users and permissions if they have changed. The auth revision alone does not show it: access control can
    /// be enabled without a new one.
    fn publish_access(&self, applier: &Applier) {
        let access = &self.shared.access;
        let (old, new) = (access.auth(), applier.auth());
        if !Arc::ptr_eq(&old, new) {
            // A new password must end the tokens of its user. A repair must not, because Node's watchers cannot log in again.
            let has_changed = old.is_enabled() != new.is_enabled() || old.users().ne(new.users());
            access.publish(new, has_changed.then_some(&TokenChange::Clear));
        }
    }

    /// Publishes users, members, alarms and the position of the owner's state.
    pub fn publish(&self, applier: &Applier) {
        let (applied, shared) = (applier.applied(), &self.shared);
        self.publish_access(applier);
        *shared.view.write() = View::of(applier);
        shared.applied.store(applied.index, Ordering::Relaxed);
        shared.committed.store(applied.index, Ordering::Relaxed);
        shared.applied_term.store(applied.term, Ordering::Relaxed);
    }

    /// Serves the state of another applier from now on. All watch streams end, so that clients continue from their last
    /// revision in the new history.
    ///
    /// # Errors
    /// The system has no thread left. The old state is still served then.
    pub fn replace(&self, applier: &Applier) -> io::Result<()> {
        let _runtime = self.workers.enter();
        let store = StoreCell::new(applier.store().clone());
        let hub = open_hub(store, self.budget)?;
        let old = std::mem::replace(&mut *self.watch.write(), hub);
        old.interrupt_streams();
        old.stop();
        self.shared.store.replace(applier.store().clone());
        self.publish(applier);
        Ok(())
    }

    /// Sets the time at which the state last had all writes of its source, in milliseconds since 1970.
    pub fn set_current_until(&self, time_ms: u64) {
        self.current_until_ms.store(time_ms, Ordering::Relaxed);
    }

    /// Sets whether the status reports a damaged database.
    pub fn set_damaged(&self, is_damaged: bool) {
        self.is_damaged.store(is_damaged, Ordering::Relaxed);
    }

    /// Seconds since the state last had all writes of its source.
    #[must_use]
    pub fn lag_seconds(&self) -> u64 {
        unix_ms().saturating_sub(self.current_until_ms.load(Ordering::Relaxed)) / 1000
    }

    /// Whether the state has had all writes of its source within the last minute.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.lag_seconds() <= CURRENT_SECONDS
    }

    /// Ends all watch streams. Clients can continue on another server.
    pub fn end_streams(&self) {
        self.watch.read().end_streams();
    }
}

impl Drop for ReadReplica {
    fn drop(&mut self) {
        self.watch.read().stop();
    }
}

/// Creates a hub with the thread that reads history for it.
fn open_hub(store: Arc<StoreCell>, budget: Budget) -> io::Result<Arc<WatchHub>> {
    let hub = WatchHub::new(store, budget);
    Builder::new().name("catch-up".to_owned()).spawn(catch_up_loop(hub.clone()))?;
    Ok(hub)
}

impl State for ReadReplica {
    delegate_state!();

    /// Reports itself as the leader while it is current, because many watches need one and end without it.
    fn standing(&self) -> Standing {
        let leader = if self.is_current() { self.shared.identity.member_id } else { 0 };
        Standing { leader, ..self.shared.standing() }
    }

    fn space(&self) -> Space {
        Space { allocated: self.shared.store.now().size_needed(), quota: None }
    }

    fn refresh(&self, metrics: &Metrics) {
        metrics.server.standby_lag.set(self.lag_seconds().cast_signed());
        metrics.server.has_leader.set(0);
        metrics.server.is_leader.set(0);
        metrics.server.proposals_applied.set(self.shared.applied().cast_signed());
        self.shared.set_store_gauges();
    }

    fn raft_status(&self) -> RaftStatus {
        let applied = self.shared.applied();
        let term = self.shared.applied_term.load(Ordering::Relaxed);
        RaftStatus { term, vote: 0, commit: applied, applied, role: "StateFollower" }
    }
}

impl Users for ReadReplica {
    fn auth(&self) -> Arc<AuthStore> {
        self.shared.access.auth()
    }

    fn log_in(&self, name: String) -> Answer<pb::AuthenticateResponse> {
        let access = &self.shared.access;
        let issued = access.token_prefix().and_then(|prefix| {
            // The number is the index of the login's log entry. A member that gets this token after a promotion must not wait
            // for such an entry.
            let simple = format!("{prefix}.0");
            if !prefix.is_empty() {
                access.change_tokens(&TokenChange::Assign { user: name.clone(), token: simple.clone() });
            }
            access.token(&name, access.auth().revision(), simple)
        });
        let header = Some(self.header(self.shared.store.now().revision()));
        Box::pin(async move { Ok(pb::AuthenticateResponse { header, token: issued? }) })
    }
}

impl Reads for ReadReplica {
    /// Needs no wait: only logins call it, and they are valid for the state that is served.
    fn read_barrier(&self) -> Answer<()> {
        Box::pin(async { Ok(()) })
    }

    fn range(&self, caller: Caller, request: pb::RangeRequest) -> Answer<Encoded<pb::RangeResponse>> {
        if !request.serializable {
            return refused(STANDBY_READ);
        }
        reads::range(self.shared.clone(), None::<Answer<()>>, caller, request)
    }

    fn reads_briefly(&self, request: &pb::RangeRequest) -> bool {
        reads::is_short_range(&self.shared.store.now(), request)
    }

    fn work(&self, request: &pb::RangeRequest) -> usize {
        reads::work(&self.shared.store.now(), request)
    }

    fn limit_responses(&self, limit: ResponseLimit) {
        self.shared.response_limit.get_or_init(|| crate::shared::Callback(limit));
    }

    fn read_txn(&self, caller: Caller, request: pb::TxnRequest) -> Answer<Encoded<pb::TxnResponse>> {
        if reads::is_linearizable(&request) {
            return refused(STANDBY_READ);
        }
        reads::txn(self.shared.clone(), None::<Answer<()>>, caller, request)
    }

    fn watch_stream(&self, response_bytes: usize) -> WatchStream {
        self.watch.read().open(response_bytes)
    }
}

impl Inspection for ReadReplica {
    /// Returns the members of the cluster whose state this is.
    fn members(&self, linearizable: bool) -> Answer<Vec<pb::Member>> {
        if linearizable {
            return refused(STANDBY_READ);
        }
        let members = self.shared.members();
        Box::pin(async { Ok(members) })
    }

    fn status(&self) -> Answer<pb::StatusResponse> {
        let (raft, versions, store) = (self.raft_status(), self.versions(), self.shared.store.now());
        let mut errors = vec![standby_error(self.lag_seconds())];
        errors.extend(self.is_damaged.load(Ordering::Relaxed).then(|| DAMAGED.message.into_owned()));
        let status = pb::StatusResponse {
            header: None,
            version: versions.server,
            db_size: store.size().cast_signed(),
            leader: 0,
            raft_index: raft.commit,
            raft_term: raft.term,
            raft_applied_index: raft.applied,
            errors,
            db_size_in_use: store.size_in_use().cast_signed(),
            is_learner: false,
            storage_version: versions.storage.unwrap_or_default(),
            db_size_quota: 0,
            downgrade_info: Some(versions.downgrade),
        };
        Box::pin(async { Ok(status) })
    }

    fn hash(&self) -> Answer<u32> {
        refused(STANDBY_READ)
    }

    fn hash_kv(&self, revision: i64) -> Answer<pb::HashKvResponse> {
        maintenance::hash_history(self.shared.clone(), revision)
    }

    fn image(&self) -> Answer<Image> {
        maintenance::open_image(self.shared.clone())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use stanchion_api::raft_request::{RequestKind, wrap};
    use stanchion_disk::RealDisk;
    use stanchion_mvcc::{Store, StoreOptions};
    use stanchion_replica::apply::Config;

    use super::*;

    struct Source {
        applier: Applier,
        _dir: tempfile::TempDir,
    }

    impl Source {
        /// A state with the user `root` and disabled access control.
        fn new() -> Source {
            let dir = tempfile::tempdir().unwrap();
            let opened = Store::open(Arc::new(RealDisk), &dir.path().join("db"), &StoreOptions::default());
            let (store, recovered) = opened.unwrap();
            let lease = stanchion_lease::Config::default();
            let config = Config { quota_bytes: None, max_learners: 1, lease };
            let applier = Applier::open(config, Arc::new(store), &recovered).unwrap();
            let mut source = Source { applier, _dir: dir };
            let (name, hashed_password) = ("root".to_owned(), "aGFzaA==".to_owned());
            let user = pb::AuthUserAddRequest { name: name.clone(), hashed_password, ..Default::default() };
            source.apply(RequestKind::AuthUserAdd, &user);
            let role = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name };
            source.apply(RequestKind::AuthUserGrantRole, &role);
            source
        }

        fn apply(&mut self, kind: RequestKind, request: &impl Message) -> Effect {
            let index = self.applier.applied().index + 1;
            let data = wrap(&pb::RequestHeader::default(), kind, &request.encode_to_vec());
            let effect = self.applier.apply(0, index, 1, data).unwrap().unwrap();
            assert!(effect.result.is_ok(), "{effect:?}");
            effect
        }

        fn enable(&mut self) -> Effect {
            self.apply(RequestKind::AuthEnable, &pb::AuthEnableRequest::default())
        }
    }

    fn replica(source: &Source) -> Arc<ReadReplica> {
        let config = ReadReplicaConfig {
            audit: None,
            identity: boot::Identity { member_id: 1, cluster_id: 2 },
            token_provider: Arc::default(),
            simple_token_ttl: Duration::from_secs(60),
            budget: Budget(16 << 20),
            warning_apply_duration: Duration::from_secs(1),
        };
        ReadReplica::start(config, &source.applier, Arc::new(Metrics::new(false).unwrap())).unwrap()
    }

    #[tokio::test]
    async fn permissions_hold_before_the_next_entry_is_applied() {
        let mut source = Source::new();
        let replica = replica(&source);
        let revision = source.applier.auth().revision();
        let effect = source.enable();
        assert_eq!(source.applier.auth().revision(), revision, "as in etcd");
        replica.notify(&source.applier, effect);
        assert!(replica.auth_is_enabled());
    }

    #[tokio::test]
    async fn a_quiet_watcher_gets_its_revision_before_another_state_is_served() {
        let mut source = Source::new();
        let replica = replica(&source);
        let (mut control, deliveries) = replica.watch.read().open(usize::MAX);
        let watcher = stanchion_member::NewWatcher {
            id: 0,
            key: "quiet".into(),
            range_end: "".into(),
            start_revision: 0,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            progress_notify: false,
            fragment: false,
        };
        assert!(control.create(watcher).is_ok());
        let effect =
            source.apply(RequestKind::Put, &pb::PutRequest { key: "k".into(), ..Default::default() });
        replica.notify(&source.applier, effect);
        replica.replace(&source.applier).unwrap();
        let deliveries: Vec<_> = tokio_stream::StreamExt::collect(deliveries).await;
        assert_eq!(deliveries, [stanchion_member::WatchDelivery::Interrupted(vec![(0, 2)])]);
    }

    #[tokio::test]
    async fn another_state_brings_its_own_permissions() {
        let (source, mut other) = (Source::new(), Source::new());
        let replica = replica(&source);
        let _ = other.enable();
        assert_eq!(source.applier.auth().revision(), other.applier.auth().revision());
        replica.replace(&other.applier).unwrap();
        assert!(replica.auth_is_enabled());
    }
}
