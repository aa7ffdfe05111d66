//! Leases: renewals of clients, and the revocations and checkpoints that a leader decides.

use std::time::Duration;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use stanchion_lease::{RenewError, Renewal};
use stanchion_replica::member::OwnRequest;

use super::World;
use super::node::{Node, Trouble};
use super::queue::Work;
use crate::mutant::{self, Mutant};
use crate::scenario::Fault;

/// Longest time in which the applier's requests reach raft, in microseconds.
const HANDOVER_US: u64 = 2_000;

/// A client's request to renew a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Renew {
    lease: i64,
    /// Time at which the client sent it.
    sent: u64,
    /// Whether no member had applied the end of the lease at that time.
    existed: bool,
    /// Term of the last entry that a member had applied at that time.
    term: u64,
}

impl World {
    /// Creates the request of a client that renews a lease now.
    pub(super) fn renewal(&self, lease: i64) -> Renew {
        let existed = self.ledger.model.leases.contains_key(&lease);
        Renew { lease, sent: self.now, existed, term: self.ledger.last_term() }
    }

    /// Handles a renewal that arrives at a member. A member that does not lead refuses it, and the client tries again.
    pub(super) fn begin_renewal(
        &mut self,
        slot: usize,
        node: &mut Node,
        op: u64,
        renew: Renew,
    ) -> Result<(), String> {
        if node.machine.leads().is_none() {
            return self.refused(op);
        }
        if self.is_like_etcd(slot) {
            // etcd relies on the time in which a leader notices the loss of its quorum. These faults prolong it, and each transfer
            // restarts it.
            let is_timely =
                ![Fault::Delay, Fault::Pause, Fault::Membership].iter().any(|f| self.scenario.has(*f))
                    && node.transferred_in != node.machine.leads();
            if let Some(ttl) = self.renew_at(node, renew.lease).filter(|_| is_timely) {
                self.promise(renew.lease, renew.sent, ttl)?;
            }
            return self.refused(op);
        }
        if node.confirmation.covers(Duration::from_micros(node.clock.at(self.now)), renew.lease)
            && let Some(ttl) = self.renew_at(node, renew.lease)
        {
            // A successor that was elected a moment ago may have revoked the lease for a client.
            let is_replaced = node.machine.leads().is_some_and(|term| term < renew.term);
            return self.confirm(node, op, Renew { existed: renew.existed || is_replaced, ..renew }, ttl);
        }
        if node.reads_are_free || mutant::active(Mutant::RenewalWithoutBarrier) {
            return self.finish_renewal(node, op, renew);
        }
        node.consensus.read(op);
        Ok(())
    }

    /// Renews a lease after the read barrier.
    pub(super) fn finish_renewal(&mut self, node: &mut Node, op: u64, renew: Renew) -> Result<(), String> {
        match self.renew_at(node, renew.lease) {
            Some(ttl) => self.confirm(node, op, renew, ttl),
            None => self.refused(op),
        }
    }

    /// Checks and completes a successful renewal.
    fn confirm(&mut self, node: &Node, op: u64, renew: Renew, ttl_seconds: i64) -> Result<(), String> {
        let Renew { lease, sent, existed, .. } = renew;
        if !existed {
            return Err(format!("member {:x} renews lease {lease:x}, which had ended before #{op}", node.id));
        }
        self.promise(lease, sent, ttl_seconds)?;
        self.refused(op)
    }

    /// Returns the confirmed TTL. Without one, the client tries again.
    fn renew_at(&mut self, node: &mut Node, lease: i64) -> Option<i64> {
        let now_ms = node.clock.millis(self.now);
        let renewal = node.machine.renew(now_ms, lease);
        if matches!(renewal, Err(RenewError::NotFound { .. })) {
            self.leases.retain(|known| *known != lease);
        }
        match renewal.ok()? {
            Renewal::Renewed { ttl_seconds } => {
                node.leases.renewed(now_ms, lease, ttl_seconds);
                Some(ttl_seconds)
            }
            Renewal::ClearCheckpoint => {
                self.propose_own(node, &OwnRequest::clear_checkpoint(lease));
                None
            }
        }
    }

    /// Records a confirmed TTL. Members with fast clocks cannot keep it.
    pub(super) fn promise(&mut self, lease: i64, sent: u64, ttl_seconds: i64) -> Result<(), String> {
        if self.scenario.has(Fault::Clock) {
            Ok(())
        } else {
            self.promises.confirmed(lease, sent, ttl_seconds)
        }
    }

    /// Finds expired leases, and lease checkpoints that are due. Raft gets the requests in a later step.
    pub(super) fn offer_leases(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        let now_ms = node.clock.millis(self.now);
        let early = if mutant::active(Mutant::LeaseExpiresEarly) { 2000 } else { 0 };
        let mut requests = Vec::new();
        for request in node.machine.handle_lease_round(now_ms + early, std::time::Duration::ZERO) {
            if let [(lease, 0)] = limited_by(&request)[..] {
                node.leases.expired(node.id, now_ms, lease)?;
                // The queue to raft drops requests when it is full. The lessor offers the lease again later.
                let is_dropped = self.faulty(Fault::Loss) && self.work_random.chance(self.scenario.loss);
                if is_dropped || mutant::active(Mutant::LeaseNeverExpires) {
                    continue;
                }
            }
            requests.push(request);
        }
        if !requests.is_empty() {
            let at = self.now + self.evidence_random.below(HANDOVER_US);
            self.plan(slot, node, at, Work::Propose(requests));
        }
        let at = self.now + node.clock.lasts(stanchion_lease::ROUND_MS * 1000);
        self.plan(slot, node, at, Work::Leases);
        Ok(())
    }
}

/// Returns the leases whose time a request limits, with their remaining seconds. A revocation leaves 0.
pub(super) fn limited_by(request: &OwnRequest) -> Vec<(i64, i64)> {
    let body = request.body.clone();
    match request.kind {
        RequestKind::LeaseRevoke => {
            vec![(pb::LeaseRevokeRequest::decode(body).expect("it was just encoded").id, 0)]
        }
        RequestKind::LeaseCheckpoint => {
            let checkpoints =
                pb::LeaseCheckpointRequest::decode(body).expect("it was just encoded").checkpoints;
            checkpoints.iter().map(|c| (c.id, c.remaining_ttl)).filter(|(_, seconds)| *seconds > 0).collect()
        }
        _ => Vec::new(),
    }
}
