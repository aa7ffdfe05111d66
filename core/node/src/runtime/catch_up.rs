//! Makes a starting member finish each compaction before it applies later entries.
//!
//! A member that replays hours of its log would otherwise write faster than it compacts. Its database would pass the quota, and
//! the alarm `NOSPACE` would stop the writes of the whole cluster.

use stanchion_api::raft_request::RequestKind;
use stanchion_member::condition::Phase;
use stanchion_mvcc::{CompactionStep, Store};
use stanchion_raft::Entry;
use stanchion_replica::apply::Effect;

use crate::shared::Shared;

/// Entries of less than this part of the quota do not delay the start.
const QUOTA_PARTS: u64 = 32;
/// Number of rows that a step removes. No client waits for it.
const STEP_ROWS: usize = 10_000;

pub(super) struct CatchUp {
    /// Size of the entries since the last wait, and the size from which the member waits again, in bytes.
    bytes: u64,
    bytes_min: u64,
}

impl CatchUp {
    pub(super) fn new(quota: Option<u64>) -> CatchUp {
        CatchUp { bytes: 0, bytes_min: quota.map_or(u64::MAX, |quota| quota / QUOTA_PARTS) }
    }

    /// Counts an applied entry, and runs the compactions if they are due.
    pub(super) fn applied(
        &mut self,
        shared: &Shared,
        store: &Store,
        entry: &Entry,
        effect: Option<&Effect>,
    ) -> stanchion_mvcc::Result<()> {
        self.bytes += entry.data.len() as u64;
        if effect.is_some_and(|it| it.kind == Some(RequestKind::Compaction))
            && self.bytes >= self.bytes_min
            && shared.supervision.conditions.borrow().phase == Phase::Starting
        {
            self.bytes = 0;
            while !matches!(store.compaction_step(STEP_ROWS)?, CompactionStep::Idle) {}
        }
        Ok(())
    }
}
