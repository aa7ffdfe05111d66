//! The confirmation of a leader by its majority, which lets it renew leases without a read barrier.
//!
//! At each tick, the leader requests a read index. The heartbeats of the tick carry the request, so it needs no message and
//! no disk. An answer proves that no successor was elected before that tick. The leader then renews leases at once, until
//! half an election timeout after the tick.
//!
//! # Safety
//!
//! A client counts the TTL from the moment at which it sent its renewal. That is at most half an election timeout after the
//! tick. Every successor begins after the tick, and gives each lease its TTL and at least one election timeout. etcd does so
//! too. The lease thus lasts as long as confirmed.
//!
//! - The argument does not need a slow election. It holds for transfers, and for elections after evidence.
//! - The time counts from the request, and on the clock instead of in ticks. Late answers and pauses do not prolong it.
//! - The unused half covers clocks with different rates, and a successor with half the election timeout.
//! - A follower can apply a revocation before the leader does. A lease with a revocation in the log therefore needs the
//!   barrier.
//! - A leader cannot know the revocations of a successor. It drops its confirmation when it begins a transfer. After an
//!   early election that it has not heard of, it may confirm a revoked lease for the rest of the time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_raft::Entry;

use super::{Consensus, ConsensusError};
use crate::is_mutant;

/// Says which leases a member may renew without a read barrier. The default allows none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Confirmation {
    /// End of the confirmation, on the clock of the ticks.
    until: Duration,
    /// Leases with a revocation in the log that is not applied, with the index of the last such entry.
    revoking: BTreeMap<i64, u64>,
}

impl Confirmation {
    /// Whether the majority has confirmed this leader recently enough. `now` is the time on the clock of
    /// [`Consensus::handle_tick`], taken after the arrival of the renewal.
    #[must_use]
    pub fn is_valid(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Whether `lease` may be renewed at once. Only a successful renewal counts: the grant of a missing lease may be
    /// committed and not applied yet.
    #[must_use]
    pub fn covers(&self, now: Duration, lease: i64) -> bool {
        self.is_valid(now) && (!self.revoking.contains_key(&lease) || is_mutant!(RenewalOvertakesRevocation))
    }
}

/// The current confirmation, and its changes.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// Time from a request to the end of its confirmation.
    period: Duration,
    /// Context of the newest request, unless a pause has followed it.
    newest: Option<[u8; 8]>,
    current: Confirmation,
    has_changed: bool,
}

impl Confirmations {
    pub(super) fn new(election_timeout: Duration) -> Confirmations {
        Confirmations { period: election_timeout / 2, ..Confirmations::default() }
    }

    /// Takes raft's answer to a request for a read index. The requests of reads have longer contexts.
    /// Returns whether it answers the newest request.
    pub(super) fn answer(&mut self, context: &[u8]) -> bool {
        let Ok(asked) = context.try_into() else { return false };
        self.current.until = Duration::from_micros(u64::from_be_bytes(asked)) + self.period;
        self.has_changed = true;
        self.newest == Some(asked)
    }

    /// Marks the newest request as outdated.
    pub(super) fn forget_request(&mut self) {
        self.newest = None;
    }

    /// Takes the entries that the leader appends to its log.
    pub(super) fn appended(&mut self, entries: &[Entry]) {
        for entry in entries.iter().filter(|entry| !entry.is_conf_change()) {
            if let Ok(RaftRequest { request: Some((RequestKind::LeaseRevoke, body)), .. }) =
                RaftRequest::parse(entry.data.clone())
                && let Ok(revoke) = pb::LeaseRevokeRequest::decode(body)
            {
                self.current.revoking.insert(revoke.id, entry.index);
                self.has_changed = true;
            }
        }
    }

    /// Forgets the revocations up to the index `applied`.
    pub(super) fn applied(&mut self, applied: u64) {
        let before = self.current.revoking.len();
        self.current.revoking.retain(|_, index| *index > applied);
        self.has_changed |= self.current.revoking.len() < before;
    }
}

impl<R> Consensus<R> {
    /// Asks the majority for a confirmation, if this member leads and has applied the entries of its predecessors. Must
    /// follow raft's tick, so that its heartbeats carry the request.
    pub(super) fn request_confirmation(&mut self, now: Duration) -> Result<(), ConsensusError> {
        let is_current = self.last_applied.is_some_and(|(_, term)| term == self.node.term());
        if !self.node.is_leader() || !is_current || self.confirmations.period.is_zero() {
            return Ok(());
        }
        let context = (now.as_micros() as u64).to_be_bytes();
        self.confirmations.newest = Some(context);
        self.request_read_index(Bytes::copy_from_slice(&context))
    }

    /// Returns the confirmation if it has changed since the last call.
    pub(super) fn take_confirmation(&mut self) -> Option<Confirmation> {
        let is_lost = !self.node.is_leader() || self.is_transferring();
        let Confirmations { current, has_changed, .. } = &mut self.confirmations;
        if is_lost {
            *has_changed |= !std::mem::take(&mut current.until).is_zero();
        }
        std::mem::take(has_changed).then(|| current.clone())
    }
}
