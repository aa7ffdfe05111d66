//! Makes a member that catches up finish each compaction before it applies later entries.
//!
//! A member that replays hours of its log would otherwise write faster than it compacts. Its database would pass the quota, and
//! the alarm `NOSPACE` would stop the writes of the whole cluster.

use std::mem::{replace, take};
use std::time::Instant;

use stanchion_api::raft_request::RequestKind;
use stanchion_member::condition::Phase;
use stanchion_mvcc::CompactionStep;
use stanchion_raft::Entry;
use stanchion_replica::apply::{Applier, Effect};

use crate::shared::Shared;

/// Entries of less than this part of the quota cause no wait. A serving follower catches up if it applies as much per second.
const QUOTA_PARTS: u64 = 32;
/// Number of rows that a step removes.
const STEP_ROWS: usize = 10_000;

pub(super) struct CatchUp {
    quota: u64,
    /// Size of the entries since the last decision, in bytes.
    bytes: u64,
    decided: Instant,
}

impl CatchUp {
    pub(super) fn new(quota: Option<u64>) -> CatchUp {
        CatchUp { quota: quota.unwrap_or(u64::MAX), bytes: 0, decided: Instant::now() }
    }

    /// Counts an applied entry, and runs the compactions if they are due.
    pub(super) fn applied(
        &mut self,
        shared: &Shared,
        applier: &Applier,
        entry: &Entry,
        effect: Option<&Effect>,
    ) -> stanchion_mvcc::Result<()> {
        self.bytes += entry.data.len() as u64;
        let (store, part) = (applier.store(), self.quota / QUOTA_PARTS);
        if effect.is_none_or(|it| it.kind != Some(RequestKind::Compaction)) || self.bytes < part {
            return Ok(());
        }
        let rate =
            take(&mut self.bytes) as f64 / replace(&mut self.decided, Instant::now()).elapsed().as_secs_f64();
        let is_starting = shared.supervision.conditions.borrow().phase == Phase::Starting;
        if is_starting || rate >= part as f64 && !applier.lessor().is_primary() {
            while !matches!(store.compaction_step(STEP_ROWS)?, CompactionStep::Idle) {}
            self.decided = Instant::now();
        }
        Ok(())
    }
}
