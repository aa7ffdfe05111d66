//! The phases of sampled writes, which become spans. The log writer and raft report the entries that they handle. While
//! no sampled write waits, a report costs one read of a counter.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use stanchion_api::raft_request::RaftRequest;
use stanchion_observe::trace::Span;
use stanchion_raft::Entry;
use stanchion_sync::Mutex;

/// Names of the spans. Each [`Step`] ends one, and the result ends the last.
const PHASES: [&str; 4] = ["queue", "sync", "quorum", "apply"];

/// Progress of an entry on this member.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// The log writer has taken it.
    Taken,
    /// It is durable in this member's log.
    Synced,
    /// Raft has passed it on as committed.
    Committed,
}

/// Time of each [`Step`].
type Times = [Option<Instant>; 3];

/// Sampled writes that wait for their results, by request id.
#[derive(Debug, Default)]
pub(crate) struct TracedWrites {
    waiting: Mutex<HashMap<u64, Times>>,
    /// Length of `waiting`. The queues between the threads order its accesses.
    count: AtomicUsize,
}

impl TracedWrites {
    /// Follows a request that is about to be proposed.
    pub(crate) fn begin(self: &Arc<Self>, id: u64, span: Span) -> Box<TracedWrite> {
        let mut waiting = self.waiting.lock();
        waiting.insert(id, Times::default());
        self.count.store(waiting.len(), Ordering::Relaxed);
        span.event("Send raft proposal");
        Box::new(TracedWrite { writes: self.clone(), id, span, began: Instant::now() })
    }

    /// Records that `entries` have reached `step` now.
    pub(crate) fn reach<'a>(&self, step: Step, entries: impl IntoIterator<Item = &'a Entry>) {
        if self.count.load(Ordering::Relaxed) == 0 {
            return;
        }
        let now = Instant::now();
        let requests = entries.into_iter().filter_map(|entry| RaftRequest::parse(entry.data.clone()).ok());
        let ids: Vec<u64> = requests.map(|request| request.id()).collect();
        let mut waiting = self.waiting.lock();
        for id in ids {
            if let Some(times) = waiting.get_mut(&id) {
                times[step as usize].get_or_insert(now);
            }
        }
    }
}

/// A sampled write. Dropping it records its phases, also those of a write without a result.
pub(crate) struct TracedWrite {
    writes: Arc<TracedWrites>,
    id: u64,
    span: Span,
    began: Instant,
}

impl TracedWrite {
    /// Ends the write with a result.
    pub(crate) fn finish(self) {
        self.span.event("Receive raft result");
    }
}

impl Drop for TracedWrite {
    fn drop(&mut self) {
        let times = {
            let mut waiting = self.writes.waiting.lock();
            let times = waiting.remove(&self.id).unwrap_or_default();
            self.writes.count.store(waiting.len(), Ordering::Relaxed);
            times
        };
        let mut began = self.began;
        for (at, name) in PHASES.into_iter().enumerate() {
            // A later step also ends a phase, because the others may commit an entry before this member has synced it.
            let reached = times[at..].iter().flatten().min().copied();
            self.span.past_child(name, began, reached.unwrap_or_else(Instant::now));
            let Some(reached) = reached else { return };
            began = reached;
        }
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb::RequestHeader;
    use stanchion_api::raft_request::{RequestKind, wrap};
    use stanchion_observe::trace::Tracer;

    use super::*;

    /// Returns the phases of a write that takes these steps, and whether each has taken time.
    fn phases(steps: &[Step]) -> Vec<(&'static str, bool)> {
        let entry = |id| Entry {
            data: wrap(&RequestHeader { id, ..RequestHeader::default() }, RequestKind::Put, &[]),
            ..Entry::default()
        };
        let pass_time = || {
            let before = Instant::now();
            while Instant::now() == before {}
        };
        let ((tracer, mut queue), writes) = (Tracer::new(1_000_000), Arc::new(TracedWrites::default()));
        let write = writes.begin(7, tracer.begin("call", None).unwrap());
        writes.reach(Step::Committed, &[entry(8), Entry::default()]);
        for step in steps {
            pass_time();
            writes.reach(*step, &[entry(7)]);
        }
        pass_time();
        drop(write);
        assert_eq!(writes.count.load(Ordering::Relaxed), 0);
        let spans = std::iter::from_fn(|| queue.try_recv().ok()).filter(|span| !span.is_call);
        spans.map(|span| (span.name, span.ended > span.began)).collect()
    }

    #[test]
    fn each_step_ends_its_phase() {
        assert_eq!(phases(&[Step::Taken, Step::Synced, Step::Committed]), PHASES.map(|name| (name, true)));
    }

    #[test]
    fn a_write_without_a_result_ends_in_the_phase_in_which_it_waits() {
        assert_eq!(phases(&[]), [("queue", true)]);
        assert_eq!(phases(&[Step::Taken, Step::Synced]), [("queue", true), ("sync", true), ("quorum", true)]);
    }

    #[test]
    fn a_commit_by_the_others_ends_the_sync() {
        let expected = [("queue", true), ("sync", true), ("quorum", false), ("apply", true)];
        assert_eq!(phases(&[Step::Taken, Step::Committed, Step::Synced]), expected);
    }
}
