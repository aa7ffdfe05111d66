//! Work of a member. Each step corresponds to one iteration of a thread in the real server.
//!
//! The order of operations within a step is the same as in the server. Crashes can happen between steps.

use std::sync::Arc;
use std::time::Duration;

use stanchion_api::raft_request::RequestKind;
use stanchion_mvcc::{Applied, CheckpointExtent};
use stanchion_raft::{ConfChangeType, Entry, Message, MessageType, Role, Snapshot};
use stanchion_replica::apply::{ApplyError, Effect, Reply};
use stanchion_replica::consensus::{AppendWork, ApplyWork, Leadership, Truncation};
use stanchion_replica::snapshot::is_damaged;
use stanchion_replica::supervisor::Damage;

use super::node::{Node, Trouble, election_ms, or_stop};
use super::queue::Work;
use super::{State, World};
use crate::mutant::{self, Mutant};
use crate::scenario::{Fault, TICK_US};
use crate::trace::What;

/// Number of pages that one shrink step of the database file moves.
const SHRINK_PAGES: u64 = 64;

impl World {
    /// Executes one step of work.
    pub(super) fn work(&mut self, slot: usize, node: &mut Node, work: Work) -> Result<(), Trouble> {
        if self.hangs(slot, node, &work) {
            self.plan(slot, node, self.now + TICK_US, work);
            return Ok(());
        }
        match work {
            Work::Tick | Work::EarlyTick => {
                let now = Duration::from_micros(node.clock.at(self.now));
                node.consensus.set_apply_stalled(node.is_stalled());
                or_stop!(node.consensus.handle_tick(now), "raft");
                if matches!(work, Work::Tick) {
                    let at = self.now + node.clock.lasts(TICK_US);
                    self.plan(slot, node, at, Work::Tick);
                }
                if self.scenario.sick {
                    self.tick_sickness(slot, node)?;
                }
                if self.supervises_often() { self.supervise(slot, node) } else { Ok(()) }
            }
            Work::Write => self.write(slot, node),
            Work::Sync => self.sync(slot, node),
            Work::Apply => self.apply_next(slot, node),
            Work::Notify => self.notify(slot, node),
            Work::Barrier { read, is_confirmed } => self.end_barrier(slot, node, read, is_confirmed),
            Work::Ended(duty, outcome) => self.end_job(slot, node, duty, outcome),
            Work::Downloaded(download) => self.end_download(slot, node, *download),
            Work::Probed(url, report) => self.end_probe(slot, node, &url, report.map(|report| *report)),
            Work::Commit | Work::Leases if node.is_stalled() => Ok(()),
            Work::Truncate if node.supervisor.keeps_log() => Ok(()),
            Work::Commit => self.commit(slot, node),
            Work::Truncate => {
                let Some(keep_from) = node.truncate_before.take() else { return Ok(()) };
                let prepared = Truncation::prepare(keep_from, node.applier().store());
                let Some((mut truncation, _)) = node.survive(prepared, Damage::Stalled, "commit")? else {
                    return Ok(());
                };
                if mutant::active(Mutant::ReleaseWithoutCommit) {
                    truncation.snapshot.metadata.index += 1;
                }
                node.truncations.push_back(truncation);
                self.wake_writer(slot, node);
                Ok(())
            }
            Work::Leases => self.offer_leases(slot, node),
            Work::Propose(requests) => {
                requests.iter().for_each(|request| self.propose_own(node, request));
                Ok(())
            }
            Work::CatchUp => {
                if let Some(job) = node.hub.begin_catch_up() {
                    node.caught_up = Some(job.run(&node.applier().store().read()));
                    let at = self.now + self.work_random.below(20_000);
                    self.plan(slot, node, at, Work::CaughtUp);
                } else {
                    node.catching_up = false;
                }
                Ok(())
            }
            Work::CaughtUp => {
                if let Some(caught_up) = node.caught_up.take() {
                    node.hub.finish_catch_up(caught_up);
                }
                let at = self.now + 5_000;
                self.plan(slot, node, at, Work::CatchUp);
                Ok(())
            }
            Work::SnapshotSent(to, delivered) => {
                node.consensus.handle_snapshot_sent(to, delivered);
                Ok(())
            }
        }
    }

    /// Takes the next raft step and distributes its results.
    pub(super) fn hand_out(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        if self.scenario.overlapping_reads {
            node.consensus.set_time(Duration::from_micros(node.clock.at(self.now)));
        }
        let outputs = or_stop!(node.consensus.take_outputs(), "raft");
        node.reads_are_free = outputs.reads_are_free;
        if let Some(confirmation) = outputs.confirmation {
            node.confirmation = confirmation;
        }
        if let Some(leadership) = outputs.leadership {
            self.lead(slot, node, leadership)?;
        }
        let committed = node.consensus.committed();
        if committed < node.commit_index {
            let before = node.commit_index;
            return Err(Trouble::Broken(format!(
                "member {:x}: commit index went from {before} to {committed}",
                node.id
            )));
        }
        node.commit_index = committed;
        self.note_running(slot, node);
        for message in outputs.messages {
            check_vote(node, &message)?;
            self.send(slot, node, message);
        }
        for message in outputs.snapshots {
            self.send_database(slot, node, message)?;
        }
        if !outputs.writes.is_empty() {
            outputs.writes.iter().for_each(|write| node.note_changes(write));
            node.to_write.extend(outputs.writes);
            self.wake_writer(slot, node);
        }
        for op in outputs.confirmed {
            if !self.passes_barrier(slot, node, op) {
                self.answer_confirmed(slot, node, op)?;
            }
        }
        for op in outputs.interrupted {
            self.refused(op)?;
        }
        if let Some(keep_from) = outputs.truncate_before {
            node.truncate_before = Some(keep_from);
            let at = self.now + self.work_random.below(20_000);
            self.plan(slot, node, at, Work::Truncate);
        }
        self.hand_to_applier(slot, node, outputs.apply)
    }

    /// Queues entries for the applier's thread. The log writer's thread applies them itself if it may and the
    /// applier is idle.
    fn hand_to_applier(
        &mut self,
        slot: usize,
        node: &mut Node,
        works: Vec<ApplyWork>,
    ) -> Result<(), Trouble> {
        let may_apply = std::mem::take(&mut node.applies_on_writer) && !works.is_empty();
        let is_idle = node.to_apply.is_empty() && !node.applying;
        if !may_apply || !(is_idle || mutant::active(Mutant::AppliedOutOfTurn)) {
            node.to_apply.extend(works);
            self.wake_applier(slot, node);
            return Ok(());
        }
        for work in works {
            self.apply(slot, node, work)?;
            self.notify(slot, node)?;
        }
        self.hand_out(slot, node)
    }

    fn lead(&mut self, slot: usize, node: &mut Node, leadership: Leadership) -> Result<(), Trouble> {
        let Leadership { leader, role, term, log } = leadership;
        if !self.scenario.forks {
            self.check_log_state(slot, log)?;
        }
        node.needs_tick |= self.scenario.auto_join && leader != 0;
        if role == Role::Leader {
            if !self.scenario.forks {
                self.elections.leads(node.id, term)?;
            }
            self.trace.add(self.now, Some(slot), What::Leads(term));
        } else {
            self.trace.add(self.now, Some(slot), What::Follows(leader, term));
        }
        if matches!(role, Role::PreCandidate | Role::Candidate) {
            self.elections.campaigns(node.id, node.unapplied_changes())?;
        }
        let was_primary = node.applier().lessor().is_primary();
        node.machine.handle_leadership(node.clock.millis(self.now), leadership);
        if role != Role::Leader {
            // This does not depend on the state of the lessor, which the checker examines.
            node.leases.demoted();
        }
        self.notice_primary(node, was_primary)
    }

    /// Checks the leases if this member has become or ceased to be the primary lessor.
    fn notice_primary(&mut self, node: &mut Node, was_primary: bool) -> Result<(), Trouble> {
        let lessor = node.machine.applier().lessor();
        match (was_primary, lessor.is_primary()) {
            (false, true) => {
                let now_ms = node.clock.millis(self.now);
                let left = |id| lessor.time_to_live(now_ms, id).map(|left| left.remaining_seconds);
                let times = (now_ms, 2 * election_ms(&self.scenario));
                node.leases.promoted(node.id, times, &lessor.stored(), left)?;
            }
            (true, false) => node.leases.demoted(),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn wake_writer(&mut self, slot: usize, node: &mut Node) {
        if !std::mem::replace(&mut node.writing, true) {
            let at = self.now + self.work_random.below(100);
            self.plan(slot, node, at, Work::Write);
        }
    }

    fn wake_applier(&mut self, slot: usize, node: &mut Node) {
        if !node.applying && !node.to_apply.is_empty() {
            node.applying = true;
            let longest = if self.faulty(Fault::SlowDisk) { 50_000 } else { 300 };
            let at = self.now + self.work_random.below(longest);
            self.plan(slot, node, at, Work::Apply);
        }
    }

    /// Writes all queued work to the log.
    fn write(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        let has_change = node.to_write.iter().flat_map(AppendWork::entries).any(Entry::is_conf_change);
        if has_change && self.faulty(Fault::TornChange) && self.work_random.chance(0.3) {
            let disk = &self.slots[slot].disk;
            disk.crash_at(disk.changes() + 1 + self.work_random.below(3));
        }
        or_stop!(node.log.write(std::mem::take(&mut node.to_write)), "log");
        for write in node.log.written() {
            let entries = write.entries();
            let last = entries.last().map_or(0, |entry| entry.index);
            self.trace.add(self.now, Some(slot), What::Appended(entries.len() as u64, last));
        }
        let wait = if node.log.needs_sync() {
            self.work_random.below(self.slots[slot].sync_us) + self.slowness(slot)
        } else {
            0
        };
        node.timers.log.begin(node.time(self.now));
        self.plan(slot, node, self.now + wait, Work::Sync);
        Ok(())
    }

    /// Syncs the log and notifies raft. Then truncates the log if a snapshot record is due.
    fn sync(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        let only_votes = node.log.written().iter().all(|write| write.entries().is_empty());
        let skipped =
            mutant::active(Mutant::LogNotSynced) || (mutant::active(Mutant::VoteNotSynced) && only_votes);
        if node.log.needs_sync() && !skipped {
            match node.log.sync() {
                Err(_) if mutant::active(Mutant::FailedSyncForgotten) => {}
                synced => or_stop!(synced, "log"),
            }
            self.trace.add(self.now, Some(slot), What::Synced);
            node.timers.log.synced(node.time(self.now));
        }
        node.timers.log.cancel();
        let durable = node.log.take_durable();
        let last = durable.iter().flat_map(AppendWork::entries).last();
        node.durable_index = last.map_or(node.durable_index, |entry| entry.index);
        for snapshot in durable.iter().filter_map(AppendWork::snapshot) {
            self.install(slot, node, snapshot)?;
        }
        or_stop!(node.consensus.handle_written(durable), "raft");
        node.applies_on_writer = self.applies_at_writer;
        or_stop!(node.log.cut_if_due(), "log");
        while let Some(truncation) = node.truncations.pop_front() {
            if or_stop!(node.log.truncate(&truncation), "log").is_some() {
                let index = truncation.snapshot.metadata.index;
                or_stop!(node.log.retention().purge_snapshots(&node.files.snapshots, index), "log");
            }
            or_stop!(node.consensus.handle_truncated(&truncation), "raft");
            self.trace.add(self.now, Some(slot), What::Released(truncation.snapshot.metadata.index));
        }
        node.writing = false;
        if !node.to_write.is_empty() {
            self.wake_writer(slot, node);
        }
        Ok(())
    }

    /// Installs a database received from the leader, after all work queued for the applier.
    fn install(&mut self, slot: usize, node: &mut Node, snapshot: &Snapshot) -> Result<(), Trouble> {
        self.notify(slot, node)?;
        while let Some(work) = node.to_apply.pop_front() {
            self.apply(slot, node, work)?;
            self.notify(slot, node)?;
        }
        if is_damaged(snapshot) {
            let finding = or_stop!(node.machine.skip_to(snapshot), "reading a snapshot");
            node.report(finding.damage, finding.what);
            self.slots[slot].health.has_bad_database = true;
            self.trace.add(self.now, Some(slot), What::Repair("votes after a damaged snapshot"));
        }
        if node.is_stalled() {
            return Ok(());
        }
        let (index, was_primary) = (snapshot.metadata.index, node.applier().lessor().is_primary());
        node.install(node.clock.millis(self.now), index)?;
        self.notice_primary(node, was_primary)?;
        self.trace.add(self.now, Some(slot), What::Installed(index));
        self.check_state(node)?;
        self.wake_catch_up(slot, node);
        Ok(())
    }

    /// Applies the next batch of the applier's queue.
    fn apply_next(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        let Some(work) = node.to_apply.pop_front() else { return Ok(()) };
        self.apply(slot, node, work)?;
        let at = self.now + self.work_random.below(200);
        self.plan(slot, node, at, Work::Notify);
        Ok(())
    }

    /// Applies a batch and publishes its events.
    fn apply(&mut self, slot: usize, node: &mut Node, work: ApplyWork) -> Result<(), Trouble> {
        if node.is_stalled() {
            return Ok(());
        }
        let has_ledger = !self.scenario.forks;
        if has_ledger {
            self.agree(node, &work)?;
        }
        let now_ms = node.clock.millis(self.now);
        let was_primary = node.applier().lessor().is_primary();
        let is_right = has_ledger && !self.has_other_snapshot(slot);
        let may_lack_rows = self.slots[slot].health.has_bad_database;
        let has_answer = |effect: &Effect| !may_lack_rows || effect.result != Err(ApplyError::Unanswered);
        let (ledger, member) = (&mut self.ledger, node.id);
        let mut checked = Ok(());
        let applied = node.machine.apply(now_ms, work, |_, entry, effect| {
            if let (Ok(()), Some(effect)) = (&checked, effect.filter(|it| is_right && has_answer(it))) {
                checked = ledger.applied(member, entry, effect);
            }
        });
        let done = node.survive(applied, Damage::Stalled, "apply")?;
        checked?;
        let Some(done) = done else { return Ok(()) };
        self.notice_primary(node, was_primary)?;
        for request in &done.requests {
            self.propose_own(node, request);
        }
        for effect in &done.effects {
            if let Some((revision, events)) = &effect.events {
                node.hub.publish(*revision, published(events));
            }
            self.count_grant(node, now_ms, effect);
        }
        self.wake_catch_up(slot, node);
        let applied = node.applier().applied().index;
        self.trace.add(
            self.now,
            Some(slot),
            What::Applied(applied, node.applier().store().revision().cast_unsigned()),
        );
        node.applied = Some((done.report, done.effects));
        Ok(())
    }

    /// Checks that the entries match the committed history and leave no gap after the applied index.
    fn agree(&mut self, node: &Node, work: &ApplyWork) -> Result<(), Trouble> {
        let mut applied = node.applier().applied().index;
        for entry in work.entries() {
            if entry.index > applied + 1 {
                let (id, index) = (node.id, entry.index);
                return Err(Trouble::Broken(format!("member {id:x} applies {index} right after {applied}")));
            }
            applied = applied.max(entry.index);
            self.ledger.commit(node.id, entry)?;
            self.holders.follow(&self.ledger.model)?;
        }
        self.promises.follow(&self.ledger, self.now)?;
        Ok(())
    }

    fn count_grant(&mut self, node: &mut Node, now_ms: u64, effect: &Effect) {
        // A grant that pushed the file over its quota still took effect. Its lease ID is the operation
        // number.
        let over_quota = effect.raise_no_space && effect.kind == Some(RequestKind::LeaseGrant);
        let granted = match &effect.result {
            Ok(Reply::LeaseGrant(granted)) => granted.id,
            _ if over_quota => effect.id.cast_signed(),
            _ => return,
        };
        let lessor = node.applier().lessor();
        if let Some(left) = lessor.time_to_live(now_ms, granted)
            && lessor.is_primary()
        {
            node.leases.renewed(now_ms, granted, left.granted_seconds);
        }
    }

    /// Notifies raft and the waiting clients of the applied batch.
    fn notify(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        let Some((mut report, effects)) = node.applied.take() else { return Ok(()) };
        for (_, change) in &mut report.changes {
            let removes = change.change_type == ConfChangeType::RemoveNode;
            if mutant::active(Mutant::ChangeNotTold)
                || (mutant::active(Mutant::RemovedStillCounts) && removes)
            {
                change.node_id = 0;
            }
        }
        if let Some(forks) = &mut self.forks {
            forks.acknowledge(slot, node.cluster_id, &effects);
        }
        let raft_first = report.precedes_responses();
        if raft_first {
            or_stop!(node.consensus.handle_applied(report), "raft");
            self.answer_writes(slot, effects)?;
        } else {
            self.answer_writes(slot, effects)?;
            or_stop!(node.consensus.handle_applied(report), "raft");
        }
        if node.applier().cluster().is_removed(node.id) {
            self.trace.add(self.now, Some(slot), What::Removed);
            self.slots[slot].state = State::Removed;
        }
        node.applying = false;
        self.wake_applier(slot, node);
        Ok(())
    }

    fn answer_writes(&mut self, slot: usize, effects: Vec<Effect>) -> Result<(), Trouble> {
        effects.into_iter().try_for_each(|effect| self.answer_write(slot, effect))
    }

    /// Commits the store, and runs a step of compaction or shrinking.
    fn commit(&mut self, slot: usize, node: &mut Node) -> Result<(), Trouble> {
        let store = node.applier().store().clone();
        let applied = node.applier().applied();
        if mutant::active(Mutant::AppliedIndexAhead) && applied.index > 0 {
            store.set_applied(Applied { index: applied.index + 1, ..applied });
        }
        if mutant::active(Mutant::AppliedIndexBehind) && applied.index > 0 {
            store.set_applied(Applied { index: applied.index - 1, ..applied });
        }
        if mutant::active(Mutant::AppliedIndexBeforeData)
            && let Some(next) = node.to_apply.front().and_then(|work| work.entries().first())
        {
            store.set_applied(Applied { index: next.index, term: next.term });
        }
        let Some(committed) = node.survive(store.commit(), Damage::Stalled, "commit")? else { return Ok(()) };
        if committed.is_some() {
            self.trace.add(self.now, Some(slot), What::Committed);
        }
        if node.checkpoint_random.chance(0.1) {
            let extents = [CheckpointExtent::Changes, CheckpointExtent::Usual, CheckpointExtent::Whole];
            let extent = *node.checkpoint_random.pick(&extents);
            // A server continues without checkpoints. Here, an error means that the power is off.
            node.survive(store.checkpoint(extent, &mut || true), Damage::Rows, "checkpoint")?;
        }
        if node.checkpoint_random.chance(0.1) {
            let finished = store.finish_opening(&mut || node.checkpoint_random.chance(0.7));
            node.survive(finished, Damage::Stalled, "the rest of the start")?;
        }
        if store.is_compacting() {
            // Small steps allow crashes between them. After the last fault, all pending compactions must
            // finish.
            let mut step = node.survive(
                store.compaction_step(self.scenario.compaction_rows),
                Damage::Rows,
                "compaction",
            )?;
            while step.is_some() && self.finish.is_some() && store.is_compacting() {
                step = node.survive(store.compaction_step(10_000), Damage::Rows, "compaction")?;
            }
        } else if self.faulty(Fault::Shrink) && self.work_random.chance(0.1) {
            if mutant::active(Mutant::ShrinkForgetsIndex) && applied.index > 1 {
                let behind = Applied { index: applied.index - 1, ..applied };
                store.set_applied(behind);
                or_stop!(store.commit(), "commit");
                store.set_applied(applied);
            }
            node.survive(store.shrink_step(SHRINK_PAGES), Damage::Stalled, "shrinking")?;
        }
        let at = self.now + self.scenario.commit_us / 2 + self.work_random.below(self.scenario.commit_us);
        self.plan(slot, node, at, Work::Commit);
        Ok(())
    }

    pub(super) fn wake_catch_up(&mut self, slot: usize, node: &mut Node) {
        if !node.catching_up && node.hub.needs_catch_up() {
            node.catching_up = true;
            let at = self.now + self.work_random.below(20_000);
            self.plan(slot, node, at, Work::CatchUp);
        }
    }
}

/// Returns the events to publish to watchers: all of them, unless a mutant is active.
fn published(events: &Arc<[stanchion_watch::Event]>) -> Arc<[stanchion_watch::Event]> {
    use stanchion_watch::EventKind;
    if mutant::active(Mutant::WatchFirstEventOnly) {
        return events.iter().take(1).cloned().collect();
    }
    if mutant::active(Mutant::WatchWithoutDeletes) {
        return events.iter().filter(|event| event.kind == EventKind::Put).cloned().collect();
    }
    events.clone()
}

/// Checks that the hard state has a vote that the member grants. Its loss leads to two leaders only in rare runs.
fn check_vote(node: &Node, message: &Message) -> Result<(), Trouble> {
    if message.msg_type == MessageType::VoteResp && !message.reject {
        let state = node.consensus.status().hard_state;
        if state.term == message.term && state.vote != message.to {
            return Err(Trouble::Broken(format!("member {:x} grants a vote that {state:?} lacks", node.id)));
        }
    }
    Ok(())
}
