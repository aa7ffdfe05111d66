//! Makes a starting member finish each compaction before it applies later entries.
//!
//! A member that replays hours of its log would otherwise write faster than it compacts. Its database could fill the disk.
//! The log lacks the defragmentations of these hours, so the member repeats them. Its half-empty pages could otherwise reach the quota.

use stanchion_api::raft_request::RequestKind;
use stanchion_member::condition::Phase;
use stanchion_mvcc::{CompactionStep, Store};
use stanchion_raft::Entry;
use stanchion_replica::apply::Effect;
use stanchion_replica::space::disk::{step_bytes_max, step_pages_max};

use crate::runtime::disk_space::free;
use crate::shared::Shared;

/// Entries of less than this part of the quota do not delay the start.
const QUOTA_PARTS: u64 = 32;
/// Number of rows that a step removes. No client waits for it.
const STEP_ROWS: usize = 10_000;

pub(super) struct CatchUp {
    /// Size of the entries since the last wait, and the size from which the member waits again, in bytes.
    bytes: u64,
    bytes_min: u64,
    /// Size in use at the first entry or after the last defragmentation, in bytes.
    packed_size: Option<u64>,
}

impl CatchUp {
    pub(super) fn new(quota: Option<u64>) -> CatchUp {
        CatchUp {
            bytes: 0,
            packed_size: None,
            bytes_min: quota.map_or(u64::MAX, |quota| quota / QUOTA_PARTS),
        }
    }

    /// Counts an applied entry, and runs the compactions if they are due.
    pub(super) fn applied(
        &mut self,
        shared: &Shared,
        store: &Store,
        entry: &Entry,
        effect: Option<&Effect>,
    ) -> stanchion_mvcc::Result<()> {
        let packed_size = self.packed_size.get_or_insert_with(|| store.size_in_use());
        self.bytes += entry.data.len() as u64;
        if effect.is_some_and(|it| it.kind == Some(RequestKind::Compaction))
            && self.bytes >= self.bytes_min
            && shared.supervision.conditions.borrow().phase == Phase::Starting
        {
            self.bytes = 0;
            let kept_bytes = step_bytes_max(free(store.path()));
            while store.compaction_step_within(STEP_ROWS, kept_bytes)? != CompactionStep::Idle {}
            if store.size_in_use() > *packed_size + 2 * self.bytes_min && !store.is_compaction_stopped() {
                defragment(store)?;
                *packed_size = store.size_in_use();
            }
        }
        Ok(())
    }
}

/// Defragments as far as that is possible without a wait for readers.
fn defragment(store: &Store) -> stanchion_mvcc::Result<()> {
    loop {
        let step = store.shrink_step(step_pages_max(free(store.path())))?;
        if step.done || step.waits_for_readers && step.pages_moved == 0 {
            return Ok(());
        }
    }
}
