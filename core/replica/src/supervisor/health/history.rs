//! The recent samples of a member's own state.
//!
//! A report of a peer shows the past. It is compared with the member's best state since before the request. A fault that
//! begins or ends on all members at once thus never looks like that of one.

use std::collections::VecDeque;
use std::time::Duration;

use stanchion_raft::Role;

use super::latency::Latencies;
use crate::supervisor::Local;

#[derive(Debug)]
struct Sample {
    time: Duration,
    latencies: Latencies,
    has_leader: bool,
    applied: u64,
    committed: u64,
    sent_bytes: u64,
}

/// The best state of a member during a period.
#[derive(Debug)]
pub(super) struct Best {
    pub(super) latencies: Latencies,
    pub(super) had_leader: bool,
    pub(super) has_applied: bool,
    /// It has applied nothing, although a majority had committed further entries.
    pub(super) is_stuck: bool,
    /// Its traffic to the peers, in bytes per second.
    pub(super) send_rate: f64,
}

#[derive(Debug, Default)]
pub(super) struct History(VecDeque<Sample>);

impl History {
    /// Adds a sample, and keeps those that cover the time `kept`.
    pub(super) fn add(&mut self, now: Duration, local: &Local, kept: Duration) {
        self.0.push_back(Sample {
            time: now,
            latencies: local.latencies.clone(),
            // A majority has just granted the pre-vote of a candidate, which may learn of its election after the others.
            has_leader: local.leadership.leader != 0 || local.leadership.role == Role::Candidate,
            applied: local.applied,
            committed: local.committed,
            sent_bytes: local.sent_bytes,
        });
        while self.0.get(1).is_some_and(|second| second.time + kept <= now) {
            self.0.pop_front();
        }
    }

    /// Whether the round trip to a member has reached `limit` at any time from `since` on.
    pub(super) fn had_slow_link(&self, id: u64, since: Duration, limit: Duration) -> bool {
        self.0
            .iter()
            .any(|it| it.time >= since && it.latencies.links.get(&id).is_some_and(|trip| *trip >= limit))
    }

    /// The best state from `lead` before `time` until now. `None` if the samples do not reach back so far.
    pub(super) fn best(&self, time: Duration, lead: Duration) -> Option<Best> {
        let at = self.0.iter().rposition(|sample| sample.time + lead <= time)?;
        let (first, last, all) = (&self.0[at], self.0.back()?, || self.0.range(at..));
        let sent = last.sent_bytes.saturating_sub(first.sent_bytes) as f64;
        Some(Best {
            latencies: all().fold(first.latencies.clone(), |best, it| best.lower(&it.latencies)),
            had_leader: all().any(|sample| sample.has_leader),
            has_applied: last.applied > first.applied,
            is_stuck: first.applied == last.applied && first.committed > first.applied,
            send_rate: sent / (last.time - first.time).as_secs_f64().max(f64::MIN_POSITIVE),
        })
    }
}
