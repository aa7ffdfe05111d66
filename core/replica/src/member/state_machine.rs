//! The apply side of a member: committed entries, the expiry of leases, and requests of the member itself.

use std::collections::BTreeMap;
use std::collections::btree_map;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_disk::Disk;
use stanchion_lease::{RenewError, Renewal};
use stanchion_mvcc::{Store, StoreSettings};
use stanchion_raft::{ConfChange, Entry, EntryType, Role, Snapshot};
use stanchion_snap::Snapshotter;

use super::digest::{Digest, Digests};
use super::request::OwnRequest;
use super::revocations::Revocations;
use crate::apply::{Applier, Effect, Fatal, NO_SPACE, Reply};
use crate::boot::{BootError, Layout, install_database};
use crate::consensus::{ApplyWork, Leadership, Report};
use crate::is_mutant;
use crate::membership::Change;
use crate::older::{OlderError, members_of_snapshot};
use crate::snapshot::{contradicts, keep_disputed};
use crate::supervisor::{Damage, Finding};

/// Result of an applied batch.
#[derive(Debug)]
#[must_use = "raft, watchers and clients wait for it"]
pub struct AppliedBatch {
    /// Effects of the requests, in log order. Publish their events before others are notified that they are
    /// applied.
    pub effects: Vec<Effect>,
    /// Report for raft.
    pub report: Report,
    /// Requests to propose now.
    pub requests: Vec<OwnRequest>,
}

/// Everything that is needed to open a received database.
#[derive(Clone, Debug)]
pub struct DatabaseFiles {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// Paths of the member's files.
    pub layout: Layout,
    /// Options for the store.
    pub options: StoreSettings,
    /// Directory of received databases.
    pub snapshots: Arc<Snapshotter>,
}

/// The applier with the tasks that only a leader has.
#[derive(Debug)]
pub struct StateMachine {
    applier: Applier,
    digests: Digests,
    member_id: u64,
    /// Election timeout in milliseconds.
    election_ms: u64,
    /// Term in which this member is leader.
    leads: Option<u64>,
    /// Latest term of which the first entry is applied.
    opened_term: u64,
    /// Number of checkpoints of each lease that this leader has proposed and not applied.
    pending_checkpoints: BTreeMap<i64, u32>,
    revocations: Revocations,
    /// Revision of the last verified store that a snapshot has replaced. Its rows are in the present one.
    checked_revision: Option<i64>,
    /// The last snapshot came during a dispute. Further files would fill the disk with copies of the leader.
    has_kept_database: bool,
}

impl StateMachine {
    /// Creates the state machine of a member.
    #[must_use]
    pub fn new(applier: Applier, member_id: u64, election_ms: u64) -> StateMachine {
        let (digests, pending_checkpoints) = (Digests::new(&applier), BTreeMap::new());
        StateMachine {
            applier,
            digests,
            member_id,
            election_ms,
            leads: None,
            opened_term: 0,
            pending_checkpoints,
            revocations: Revocations::default(),
            checked_revision: None,
            has_kept_database: false,
        }
    }

    /// Applies a batch. Calls `applied` after each entry with the new state and the entry's effect, if any. It may renew leases.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub fn apply(
        &mut self,
        now_ms: u64,
        work: ApplyWork,
        mut applied: impl FnMut(&mut StateMachine, &Entry, Option<&Effect>),
    ) -> Result<AppliedBatch, Fatal> {
        let follows =
            |before: &Entry, after: &Entry| after.index == before.index + 1 && after.term >= before.term;
        assert!(work.entries().is_sorted_by(follows), "committed entries have a gap or a falling term");
        let mut report = Report { work, changes: Vec::new(), opened_term: None };
        let mut effects = Vec::new();
        for entry in report.work.entries() {
            let effect = match entry.entry_type {
                EntryType::Normal => {
                    if entry.data.is_empty() {
                        report.opened_term = Some(entry.term);
                    }
                    self.applier.apply(now_ms, entry.index, entry.term, entry.data.clone())?
                }
                EntryType::ConfChange => {
                    let (change, effect) = self.apply_conf_entry(entry)?;
                    report.changes.push((entry.index, change));
                    effect
                }
                EntryType::ConfChangeV2 => {
                    let what = "it is a joint membership change, which etcd never writes".to_owned();
                    return Err(Fatal::Entry { index: entry.index, what });
                }
            };
            if effect.as_ref().is_some_and(|effect| effect.kind == Some(RequestKind::LeaseCheckpoint)) {
                self.count_checkpoints(entry);
            }
            self.digests.note(&self.applier);
            applied(self, entry, effect.as_ref());
            effects.extend(effect);
        }
        self.opened_term = report.opened_term.unwrap_or(self.opened_term);
        self.settle_primary(now_ms);
        let over_quota = effects.iter().filter(|effect| effect.raise_no_space);
        let requests = over_quota.map(|_| OwnRequest::raise(NO_SPACE, self.member_id)).collect();
        Ok(AppliedBatch { effects, report, requests })
    }

    /// Calls [`Applier::limit_ranges`] and [`Applier::skip_foreign_ranges`] for the next batch.
    pub fn limit_ranges(&mut self, bytes: usize) {
        self.applier.limit_ranges(bytes);
        self.applier.skip_foreign_ranges(self.member_id);
    }

    /// Applies a membership change. A refused change becomes a change of node 0 for raft. An unreadable one
    /// is fatal, as in etcd.
    fn apply_conf_entry(&mut self, entry: &Entry) -> Result<(ConfChange, Option<Effect>), Fatal> {
        let (change, meaning) =
            Change::read(entry.data.clone()).map_err(|what| Fatal::Entry { index: entry.index, what })?;
        let outcome = self.applier.apply_change(entry.index, entry.term, &meaning);
        let refused = matches!(outcome, Some(Err(_)));
        let id = change.id;
        let effect = outcome.map(|result| {
            let result = result.map(|()| Reply::Done);
            Effect { id, result, ..Effect::silent() }
        });
        Ok((if refused { ConfChange { node_id: 0, ..change } } else { change }, effect))
    }

    /// Removes the checkpoints of an applied entry from the pending ones.
    fn count_checkpoints(&mut self, entry: &Entry) {
        let Ok(RaftRequest { request: Some((_, body)), .. }) = RaftRequest::parse(entry.data.clone()) else {
            return;
        };
        let checkpoints = pb::LeaseCheckpointRequest::decode(body).unwrap_or_default().checkpoints;
        for checkpoint in checkpoints.iter().filter(|checkpoint| checkpoint.remaining_ttl > 0) {
            if let btree_map::Entry::Occupied(mut pending) = self.pending_checkpoints.entry(checkpoint.id) {
                *pending.get_mut() -= 1;
                if *pending.get() == 0 {
                    pending.remove();
                }
            }
        }
    }

    /// Replaces the whole state with the database that was received for the leader's snapshot at `index`.
    /// Returns the new store. Transactions on the old one can go on.
    ///
    /// If members differ (`is_disputed`), or the new file contradicts checked rows, the old file may be the last right one, and stays as `db.disputed`.
    ///
    /// # Errors
    /// The database is missing or cannot be read. The member must stop, and the next start tries again.
    pub fn install(
        &mut self,
        now_ms: u64,
        files: &DatabaseFiles,
        index: u64,
        is_disputed: bool,
    ) -> Result<Arc<Store>, BootError> {
        let own = self.applier.store();
        if own.is_verified() {
            self.checked_revision = Some(own.revision());
        }
        let received = files.snapshots.database(index)?;
        let compared = self.checked_revision.map(|it| contradicts(&own.read(), it, &files.disk, &received));
        let is_contradicted = compared.transpose()? == Some(true);
        let begins_dispute = !std::mem::replace(&mut self.has_kept_database, is_disputed) && is_disputed;
        if begins_dispute || is_contradicted {
            keep_disputed(&*files.disk, &files.layout.db, index)?;
        }
        install_database(&files.snapshots, &files.layout, index)?;
        let (store, recovered) = Store::open_with(files.disk.clone(), &files.layout.db, &files.options)?;
        if recovered.applied.index < index {
            let what = format!(
                "the database is older than snapshot {index}; check whether a volume covers the data directory"
            );
            return Err(BootError::Io { path: files.layout.db.clone(), source: std::io::Error::other(what) });
        }
        let store = Arc::new(store);
        self.applier.install(store.clone(), &recovered)?;
        self.digests = Digests::new(&self.applier);
        self.settle_primary(now_ms);
        Ok(store)
    }

    /// Takes the members of a [damaged snapshot](crate::snapshot::is_damaged), and leaves the database as it is. The driver must
    /// report the returned finding before it applies another entry.
    ///
    /// # Errors
    /// The members cannot be read. The member must stop.
    pub fn skip_to(&mut self, snapshot: &Snapshot) -> Result<Finding, OlderError> {
        self.applier.assume_cluster(members_of_snapshot(&snapshot.data)?);
        let index = snapshot.metadata.index;
        let what = format!(
            "the database lacks entries up to {index}, and the leader's one is damaged; db.broken has a copy of that"
        );
        Ok(Finding::new(Damage::Stalled, what))
    }

    /// Takes the leader and this member's role from raft.
    pub fn handle_leadership(&mut self, now_ms: u64, leadership: Leadership) {
        self.leads = (leadership.role == Role::Leader).then_some(leadership.term);
        self.settle_primary(now_ms);
    }

    /// Returns the requests that leases need: revocations of expired ones, and checkpoints. Call it every
    /// [`ROUND_MS`](stanchion_lease::ROUND_MS) milliseconds.
    ///
    /// `etcd_commit` is the usual time of a commit at the members that run etcd, or zero without any. It paces large batches of revocations.
    pub fn handle_lease_round(&mut self, now_ms: u64, etcd_commit: Duration) -> Vec<OwnRequest> {
        let lessor = self.applier.lessor_mut();
        lessor.handle_tick(now_ms);
        let expired = self.revocations.take(lessor, now_ms, etcd_commit);
        let mut requests: Vec<_> = expired.into_iter().map(OwnRequest::revoke).collect();
        while let Some(checkpoints) = lessor.take_checkpoints() {
            for checkpoint in &checkpoints {
                *self.pending_checkpoints.entry(checkpoint.id).or_default() += 1;
            }
            requests.push(OwnRequest::checkpoint(checkpoints));
        }
        requests.iter_mut().for_each(|request| request.term = self.leads);
        requests
    }

    /// Renews a lease at the leader. [`Renewal::ClearCheckpoint`] requires
    /// [`OwnRequest::clear_checkpoint`] and another attempt.
    ///
    /// Call it if a [`Confirmation`](crate::consensus::Confirmation) covers the lease, or after a read barrier
    /// ([`Consensus::read`](crate::consensus::Consensus::read)) that began after the client's request. The barrier proves
    /// that no other member led at the time of the request. Every successor therefore begins later, and gives the lease its
    /// full TTL from then on.
    ///
    /// # Errors
    /// [`RenewError`].
    pub fn renew(&mut self, now_ms: u64, lease: i64) -> Result<Renewal, RenewError> {
        // The checkpoint has the time that remained before this renewal. A successor would use it.
        if self.pending_checkpoints.contains_key(&lease) && !is_mutant!(RenewalOvertakesCheckpoint) {
            return Ok(Renewal::ClearCheckpoint);
        }
        self.applier.lessor_mut().renew(now_ms, lease)
    }

    /// The applied state.
    #[must_use]
    pub fn applier(&self) -> &Applier {
        &self.applier
    }

    /// The digest after the entry `index`, or after the last applied one. `None` if the entry is too old, or not applied yet.
    #[must_use]
    pub fn digest(&self, index: Option<u64>) -> Option<Digest> {
        self.digests.at(&self.applier, index.unwrap_or(self.applier.applied().index))
    }

    /// Term in which this member is leader.
    #[must_use]
    pub fn leads(&self) -> Option<u64> {
        self.leads
    }

    /// Starts or stops lease expiry on this member. It runs from the first applied entry of the member's own
    /// term until the member loses leadership.
    fn settle_primary(&mut self, now_ms: u64) {
        let should = self.leads.is_some_and(|term| self.opened_term >= term);
        match (should, self.applier.lessor().is_primary()) {
            (true, false) => {
                let (from_ms, extension_ms) =
                    (if is_mutant!(LeaseNotExtended) { 0 } else { now_ms }, self.extension_ms());
                self.applier.lessor_mut().promote(from_ms, extension_ms);
            }
            (false, true) => {
                self.applier.lessor_mut().demote();
                self.pending_checkpoints.clear();
            }
            _ => {}
        }
    }

    /// Time that a new leader adds to every lease.
    ///
    /// A predecessor that runs etcd confirms renewals without a barrier, for up to two election timeouts after it has
    /// lost its quorum. An election after evidence or a transfer takes no time, so the extension covers both timeouts.
    /// The only voter has no such predecessor, and adds one timeout like etcd.
    fn extension_ms(&self) -> u64 {
        let has_others = self.applier.cluster().voters().count() > 1 && !is_mutant!(ElectionTakesTimeout);
        if has_others { 2 * self.election_ms } else { self.election_ms }
    }
}
