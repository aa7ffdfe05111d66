//! Simulated clients: their requests, target members, timeouts, and the handling of responses.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::mvccpb::KeyValue;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_auth::Error;
use stanchion_mvcc::{KeyRange, RangeOptions};
use stanchion_replica::apply::{ApplyError, Effect, NO_SPACE, Reply};
use stanchion_replica::member::OwnRequest;
use stanchion_replica::supervisor::Damage;

use super::leases::{Renew, limited_by};
use super::node::{Node, Trouble};
use super::queue::Event;
use super::{Slot, State, World};
use crate::check::clients::Floor;
use crate::mutant::{self, Mutant};
use crate::scenario::Scenario;
use crate::trace::What;

/// Request of a client.
#[derive(Clone, Debug)]
pub(super) enum Ask {
    /// Request that goes through the log.
    Write(RequestKind, Bytes),
    /// Range request: key, range end, and whether it is linearizable.
    Read(Vec<u8>, Vec<u8>, bool),
    /// Keep-alive of a lease.
    Renew(Renew),
}

/// Operation in progress.
#[derive(Debug)]
pub(super) struct Op {
    by: Asker,
    ask: Ask,
    floor: Floor,
    /// Time at which the client sent the request.
    sent: u64,
    /// Slot of the member that received the request.
    pub(super) slot: usize,
    /// Lock that the operation acquires if it succeeds.
    lock: Option<&'static str>,
    /// Permission decision taken when a read arrived. Only the mutant `PermissionCheckedBeforeWait` sets it.
    decided: Option<Result<(), Error>>,
}

/// Client that sent a request, by kind and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asker {
    /// Client that reads and writes.
    Client(usize),
    /// Candidate of the election.
    Elector(usize),
    /// Watching client that observes the election.
    Observer(usize),
    /// Client with its own user, or the administrator.
    User(usize),
}

/// Result of an operation, as the client sees it.
#[derive(Debug)]
pub(super) enum Answer<'a> {
    /// Result of a request that went through the log.
    Written(&'a Result<Reply, ApplyError>),
    /// Revision and key-value pairs of a range.
    Pairs(i64, &'a [KeyValue]),
    /// The operation had no effect, or none that needs a check.
    Refused,
    /// The operation timed out.
    Nothing,
}

/// Keys of the locks; each lock has a single key.
pub(super) const LOCKS: [&str; 2] = ["lock0", "lock1"];

impl World {
    /// Starts the next operation of a client.
    pub(super) fn client_turn(&mut self, client: usize) {
        let Some(candidates) = self.candidates(Event::Client(client)) else { return };
        let slot = *self.load_random.pick(&candidates);
        let op = self.number();
        let lock = (self.load_random.below(100) < self.scenario.lock_share)
            .then(|| self.draw_lock(client, op))
            .flatten();
        let (ask, lock) = match lock {
            Some((request, lock)) => (Ask::Write(RequestKind::Txn, request.encode_to_vec().into()), lock),
            // A lock requires a lease.
            None if self.scenario.lock_share > 0 && self.leases.is_empty() => (self.draw_lease(op), None),
            None => (self.draw(op), None),
        };
        let takes = 50 + self.load_random.below(1000);
        self.ask(op, Asker::Client(client), slot, ask, lock, takes);
    }

    /// Sends a request to a member. It arrives after `takes` microseconds.
    pub(super) fn ask(
        &mut self,
        op: u64,
        by: Asker,
        slot: usize,
        ask: Ask,
        lock: Option<&'static str>,
        takes: u64,
    ) {
        let floor = self.clients.asked();
        let number = self.number_of(by);
        self.trace.add(self.now, Some(slot), What::Asked(number as u64, op));
        self.ops.insert(op, Op { by, ask, floor, sent: self.now, slot, lock, decided: None });
        self.queue.plan(self.now + takes, Event::Arrive(op));
        self.queue.plan(self.now + self.scenario.patience_us, Event::Timeout(op));
    }

    /// Returns the number of a client in the trace. Plain clients come first, followed by candidates,
    /// observers and users.
    fn number_of(&self, by: Asker) -> usize {
        match by {
            Asker::Client(client) => client,
            Asker::Elector(n) => self.scenario.clients + n,
            Asker::Observer(n) => self.scenario.clients + self.scenario.electors + n,
            Asker::User(n) => {
                let Scenario { clients, electors, observers, .. } = self.scenario;
                clients + electors + observers + n
            }
        }
    }

    /// Returns the slots of the members that clients can address: all that may run, and after the last fault
    /// only current members.
    ///
    /// A removed member that has not received its removal keeps running. It would block a watcher forever.
    pub(super) fn addressed(&self) -> Vec<usize> {
        let cluster = self.finish.as_ref().and_then(|_| Some(self.most_advanced()?.applier().cluster()));
        (0..self.slots.len())
            .filter(|&slot| {
                let Slot { id, state, .. } = self.slots[slot];
                let belongs = cluster.is_none_or(|cluster| cluster.member(id).is_some());
                matches!(state, State::Up | State::Down) && belongs
            })
            .collect()
    }

    /// Returns the slots that a client can address at its turn. Without any, the turn is repeated later. Returns `None`
    /// in this case, and after clients have stopped.
    pub(super) fn candidates(&mut self, turn: Event) -> Option<Vec<usize>> {
        if self.finish.as_ref().is_some_and(|finish| finish.quiet) {
            return None;
        }
        let candidates = self.addressed();
        if candidates.is_empty() {
            self.queue.plan(self.now + 1_000_000, turn);
            return None;
        }
        Some(candidates)
    }

    fn next_turn(&mut self, client: usize) {
        // After the last fault, a moderate load is sufficient.
        let think = if self.finish.is_some() { 100_000 } else { self.scenario.think_us };
        let at = self.now + self.load_random.below(2 * think) + 1;
        self.queue.plan(at, Event::Client(client));
    }

    fn key(&mut self) -> Vec<u8> {
        format!("k{:02}", self.load_random.below(self.scenario.keys)).into_bytes()
    }

    /// Draws a single key or a range.
    fn range(&mut self) -> (Vec<u8>, Vec<u8>) {
        match self.load_random.below(4) {
            0 => (b"k".to_vec(), b"l".to_vec()),
            1 => {
                let (a, b) = (self.key(), self.key());
                (a.clone().min(b.clone()), a.max(b))
            }
            _ => (self.key(), Vec::new()),
        }
    }

    fn draw(&mut self, op: u64) -> Ask {
        if self.load_random.below(100) < self.scenario.lease_share {
            return self.draw_lease(op);
        }
        match self.load_random.below(100) {
            0..40 => Ask::Write(RequestKind::Put, self.draw_put(op).encode_to_vec().into()),
            40..47 => {
                let request = self.draw_delete();
                Ask::Write(RequestKind::DeleteRange, request.encode_to_vec().into())
            }
            47..65 => Ask::Write(RequestKind::Txn, self.draw_txn(op).encode_to_vec().into()),
            65..85 => {
                let (key, end) = self.range();
                Ask::Read(key, end, true)
            }
            _ => {
                let (key, end) = self.range();
                Ask::Read(key, end, false)
            }
        }
    }

    fn draw_put(&mut self, op: u64) -> pb::PutRequest {
        let size = *self.load_random.pick(&[0, 10, 100, 3000]);
        let mut value = format!("v{op}-").into_bytes();
        value.resize(value.len() + size, b'x');
        let leased = !self.leases.is_empty() && self.load_random.chance(0.3);
        let lease = if leased { *self.load_random.pick(&self.leases) } else { 0 };
        pb::PutRequest {
            key: self.key().into(),
            value: value.into(),
            lease,
            prev_kv: self.load_random.chance(0.3),
            ..Default::default()
        }
    }

    fn draw_delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.range();
        let prev_kv = self.load_random.chance(0.3);
        pb::DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv }
    }

    /// Draws a compare-and-swap transaction. It compares the value, a revision, the version or the absence of
    /// the key.
    fn draw_txn(&mut self, op: u64) -> pb::TxnRequest {
        use pb::compare::{CompareResult, CompareTarget, TargetUnion};
        use pb::request_op::Request;
        let mut put = self.draw_put(op);
        let newest = self.ledger.model.range_at(&put.key, &[], self.ledger.model.revision).pop();
        let (target, value) = match self.load_random.below(4) {
            0 => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
            1 => (CompareTarget::Version, TargetUnion::Version(newest.map_or(0, |pair| pair.version))),
            2 => {
                let value = newest.map_or_else(Bytes::new, |pair| pair.value);
                (CompareTarget::Value, TargetUnion::Value(value))
            }
            _ => (CompareTarget::Mod, TargetUnion::ModRevision(newest.map_or(0, |pair| pair.mod_revision))),
        };
        let compare = pb::Compare {
            result: *self.load_random.pick(&[CompareResult::Equal, CompareResult::Equal, CompareResult::Less])
                as i32,
            target: target as i32,
            key: put.key.clone(),
            target_union: Some(value),
            ..Default::default()
        };
        let operation = |request| pb::RequestOp { request: Some(request) };
        let get = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let mut success = vec![operation(Request::RequestPut(put.clone()))];
        if self.load_random.chance(0.3) {
            // Put a second key in the same revision. It sorts after the first one.
            put.key = [&put.key[..], b"+"].concat().into();
            success.push(operation(Request::RequestPut(put)));
        }
        if self.load_random.chance(0.3) {
            success.push(operation(Request::RequestRange(get.clone())));
        }
        pb::TxnRequest {
            compare: vec![compare],
            success,
            failure: vec![operation(Request::RequestRange(get))],
        }
    }

    /// Draws a lock operation, and the lock that it acquires if it succeeds.
    ///
    /// A client without a lock tries to acquire one, like the `concurrency` package of etcd's client. A
    /// holder writes to the lock's key or releases it.
    fn draw_lock(&mut self, client: usize, op: u64) -> Option<(pb::TxnRequest, Option<&'static str>)> {
        use pb::request_op::Request;
        let held = self.held.get(&client).copied();
        let (lock, created) = held.unwrap_or_else(|| (*self.load_random.pick(&LOCKS), 0));
        let key = Bytes::from_static(lock.as_bytes());
        let request = match held {
            None if self.leases.is_empty() => return None,
            None => {
                let lease = *self.load_random.pick(&self.leases);
                let value = format!("client {client}").into();
                Request::RequestPut(pb::PutRequest { key: key.clone(), value, lease, ..Default::default() })
            }
            Some(_) if self.load_random.chance(0.4) => {
                // The client no longer considers itself the holder, regardless of the result.
                self.held.remove(&client);
                Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() })
            }
            Some(_) => Request::RequestPut(self.draw_put(op)),
        };
        Some((if_created_at(&key, created, request), held.is_none().then_some(lock)))
    }

    fn draw_lease(&mut self, op: u64) -> Ask {
        if self.leases.is_empty() || self.load_random.chance(0.3) {
            let ttl = *self.load_random.pick(&[1, 3, 5, 12]);
            let request = pb::LeaseGrantRequest { ttl, id: op.cast_signed() };
            return Ask::Write(RequestKind::LeaseGrant, request.encode_to_vec().into());
        }
        let lease = *self.load_random.pick(&self.leases);
        if self.load_random.chance(0.2) {
            let request = pb::LeaseRevokeRequest { id: lease };
            return Ask::Write(RequestKind::LeaseRevoke, request.encode_to_vec().into());
        }
        Ask::Renew(self.renewal(lease))
    }

    /// Encodes a compaction request. No client waits for the response.
    pub(super) fn compaction(&mut self, revision: i64) -> Bytes {
        let op = self.number();
        let request = pb::CompactionRequest { revision, physical: false }.encode_to_vec();
        wrapped(op, RequestKind::Compaction, &request)
    }

    /// Encodes a request that raises or clears the `NOSPACE` alarm of a member.
    pub(super) fn alarm(&mut self, member_id: u64, raised: bool) -> Bytes {
        use pb::alarm_request::AlarmAction::{Activate, Deactivate};
        let op = self.number();
        let action = if raised { Activate } else { Deactivate } as i32;
        let request = pb::AlarmRequest { action, member_id, alarm: NO_SPACE }.encode_to_vec();
        wrapped(op, RequestKind::Alarm, &request)
    }

    /// Queues an encoded request for raft.
    pub(super) fn propose(&self, node: &mut Node, request: Bytes) {
        node.consensus.propose(Duration::from_micros(node.clock.at(self.now)), request);
    }

    /// Proposes a request of the member itself.
    pub(super) fn propose_own(&mut self, node: &mut Node, request: &OwnRequest) {
        let op = self.number();
        for (lease, seconds) in limited_by(request) {
            self.promises.proposed(op, lease, seconds);
        }
        let data = wrap(&self.own_header(op), request.kind, &request.body);
        match request.term {
            Some(term) => node.consensus.propose_as_leader(term, data),
            None => self.propose(node, data),
        }
    }

    /// Returns the next number for an operation or request.
    pub(super) fn number(&mut self) -> u64 {
        self.next_op += 1;
        self.next_op - 1
    }

    /// Delivers an operation to its member.
    pub(super) fn arrive(&mut self, op: u64) -> Result<(), String> {
        let Some(Op { slot, ask, by, .. }) = self.ops.get(&op) else { return Ok(()) };
        let (slot, ask, by) = (*slot, ask.clone(), *by);
        if self.slots[slot].node.as_ref().is_none_or(|node| node.refuses_keys()) {
            return self.refused(op);
        }
        self.with_node(slot, None, |world, node| {
            world.check_serving(slot, node)?;
            if world.has_other_snapshot(slot) {
                // A server opens its client port after the comparison.
                return Ok(world.refused(op)?);
            }
            match ask {
                Ask::Write(kind, request) => {
                    world.propose(node, wrap(&world.header(node, op, by), kind, &request));
                    if mutant::active(Mutant::AnswerAtProposal) {
                        let floor = world.clients.asked();
                        world.clients.wrote(&world.ledger, op, floor, None)?;
                    }
                }
                Ask::Read(key, end, true)
                    if node.reads_are_free || mutant::active(Mutant::ReadWithoutIndex) =>
                {
                    world.answer_read(slot, node, op, &key, &end, true)?;
                }
                Ask::Read(key, end, true) => {
                    if mutant::active(Mutant::PermissionCheckedBeforeWait) {
                        let decided = world.lets_read(node, by, &key, &end);
                        world.ops.get_mut(&op).expect("it was just there").decided = Some(decided);
                    }
                    node.consensus.read(op);
                }
                Ask::Read(key, end, false) => world.answer_read(slot, node, op, &key, &end, false)?,
                Ask::Renew(renew) => world.begin_renewal(slot, node, op, renew)?,
            }
            world.hand_out(slot, node)
        })
    }

    /// Completes an operation that had no effect, or none that needs a check.
    pub(super) fn refused(&mut self, op: u64) -> Result<(), String> {
        let Some(Op { by, slot, .. }) = self.ops.remove(&op) else { return Ok(()) };
        self.trace.add(self.now, Some(slot), What::Refused(op));
        self.go_on(by, &Answer::Refused)
    }

    /// Completes an operation with a timeout. The client does not know the outcome.
    pub(super) fn time_out(&mut self, op: u64) -> Result<(), String> {
        let Some(Op { by, slot, .. }) = self.ops.remove(&op) else { return Ok(()) };
        self.trace.add(self.now, Some(slot), What::TimedOut(op));
        self.go_on(by, &Answer::Nothing)
    }

    /// Passes the result to the client that sent the request.
    fn go_on(&mut self, by: Asker, answer: &Answer<'_>) -> Result<(), String> {
        match by {
            Asker::Client(client) => {
                self.next_turn(client);
                Ok(())
            }
            Asker::Elector(n) => self.elector_learns(n, answer),
            Asker::Observer(n) => self.observer_learns(n, answer),
            Asker::User(n) => {
                self.user_goes_on(n);
                Ok(())
            }
        }
    }

    /// Completes the operation of an applied request if its client waits at this member.
    pub(super) fn answer_write(&mut self, slot: usize, effect: Effect) -> Result<(), Trouble> {
        if self.ops.get(&effect.id).is_none_or(|op| op.slot != slot || !matches!(op.ask, Ask::Write(..))) {
            return Ok(());
        }
        if effect.result == Err(ApplyError::Unanswered) {
            // The client gets a timeout.
            return Ok(());
        }
        let op = self.ops.remove(&effect.id).expect("it was just there");
        let revision = effect.result.as_ref().ok().and_then(revision);
        self.clients.wrote(&self.ledger, effect.id, op.floor, revision)?;
        if let Ok(Reply::LeaseGrant(granted)) = &effect.result {
            self.promise(granted.id, op.sent, granted.ttl)?;
        }
        if let Asker::Client(client) = op.by {
            self.learn(&op.ask, &effect.result);
            if let (Some(lock), Ok(Reply::Txn(txn)), Some(revision)) = (op.lock, &effect.result, revision)
                && txn.succeeded
            {
                self.holders.claimed(lock, client, revision, revision)?;
                self.held.insert(client, (lock, revision));
            }
        }
        let answer = Answer::Written(&effect.result);
        Ok(self.answered(slot, effect.id, op.by, revision.unwrap_or_default(), &answer)?)
    }

    fn answered(
        &mut self,
        slot: usize,
        op: u64,
        by: Asker,
        revision: i64,
        answer: &Answer<'_>,
    ) -> Result<(), String> {
        self.trace.add(self.now, Some(slot), What::Answered(op, revision.cast_unsigned()));
        if let (Some(finish), Asker::Client(client)) = (&mut self.finish, by) {
            finish.served.insert(client);
        }
        self.go_on(by, answer)
    }

    /// Updates the set of leases that clients know.
    fn learn(&mut self, ask: &Ask, result: &Result<Reply, ApplyError>) {
        match (ask, result) {
            (_, Ok(Reply::LeaseGrant(granted))) => self.leases.push(granted.id),
            (Ask::Write(RequestKind::Put, request), Err(ApplyError::LeaseNotFound)) => {
                let lease = pb::PutRequest::decode(request.clone()).map_or(0, |put| put.lease);
                self.leases.retain(|known| *known != lease);
            }
            // The error does not name the missing lease, so the clients drop all that have ended.
            (Ask::Write(RequestKind::Txn, _), Err(ApplyError::LeaseNotFound)) => {
                let alive = &self.ledger.model.leases;
                self.leases.retain(|known| alive.contains_key(known));
            }
            (Ask::Write(RequestKind::LeaseRevoke, request), _) => {
                let lease = pb::LeaseRevokeRequest::decode(request.clone()).map_or(0, |revoke| revoke.id);
                self.leases.retain(|known| *known != lease);
            }
            _ => {}
        }
    }

    /// Executes a read or a renewal after its barrier.
    pub(super) fn answer_confirmed(&mut self, slot: usize, node: &mut Node, op: u64) -> Result<(), Trouble> {
        match self.ops.get(&op).map(|op| op.ask.clone()) {
            _ if node.refuses_keys() => Ok(self.refused(op)?),
            Some(Ask::Read(key, end, _)) => self.answer_read(slot, node, op, &key, &end, true),
            Some(Ask::Renew(renew)) => Ok(self.finish_renewal(node, op, renew)?),
            _ => Ok(()),
        }
    }

    fn answer_read(
        &mut self,
        slot: usize,
        node: &mut Node,
        op: u64,
        key: &[u8],
        end: &[u8],
        linearizable: bool,
    ) -> Result<(), Trouble> {
        let Some(Op { by, decided, .. }) = self.ops.get(&op) else { return Ok(()) };
        let (by, decided) = (*by, *decided);
        let decided = decided.unwrap_or_else(|| self.lets_read(node, by, key, end));
        self.check_decision(node, (op, by), (key, end), decided)?;
        if decided.is_err() {
            return Ok(self.refused(op)?);
        }
        let image = node.applier().store().read();
        let range = KeyRange::from_request(key, end);
        let Some(found) =
            node.survive(image.range(range, &RangeOptions::default()), Damage::Rows, "reading")?
        else {
            return Ok(self.refused(op)?);
        };
        let pairs: Result<Vec<KeyValue>, _> = found.rows.iter().map(KeyValue::decode).collect();
        let pairs = pairs.map_err(|e| Trouble::Broken(format!("#{op} shows a damaged pair: {e}")))?;
        let revision = image.revision();
        let Some(asked) = self.ops.remove(&op) else { return Ok(()) };
        let place = if linearizable { Ok(asked.floor) } else { Err(node.start) };
        self.clients.read(&self.ledger, op, (key, end), (revision, &pairs), place)?;
        Ok(self.answered(slot, op, asked.by, revision, &Answer::Pairs(revision, &pairs))?)
    }
}

/// Builds a transaction that executes `then` only if the key has this create revision; 0 requires that the
/// key does not exist. Otherwise the transaction returns the key. Locks and elections use it as their guard.
pub(super) fn if_created_at(key: &Bytes, created: i64, then: pb::request_op::Request) -> pb::TxnRequest {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let compare = pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Create as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(created)),
        ..Default::default()
    };
    let get = pb::RangeRequest { key: key.clone(), ..Default::default() };
    let operation = |request| pb::RequestOp { request: Some(request) };
    pb::TxnRequest {
        compare: vec![compare],
        success: vec![operation(then)],
        failure: vec![operation(pb::request_op::Request::RequestRange(get))],
    }
}

pub(super) fn wrapped(op: u64, kind: RequestKind, request: &[u8]) -> Bytes {
    let header = pb::RequestHeader { id: op, ..Default::default() };
    wrap(&header, kind, request)
}

/// Returns the revision from a response header.
pub(super) fn revision(reply: &Reply) -> Option<i64> {
    let header = match reply {
        Reply::Put(put) => &put.header,
        Reply::DeleteRange(delete) => &delete.header,
        Reply::Txn(txn) => &txn.header,
        Reply::LeaseRevoke(revoke) => &revoke.header,
        Reply::LeaseGrant(grant) => &grant.header,
        _ => return None,
    };
    header.as_ref().map(|header| header.revision)
}
