//! Holds back the applier's reports during a pause of [`Backpressure`]. Raft then hands out at most 1 MiB of further entries.
//! No thread waits, so the member still votes, stores the log and renews leases.

use std::sync::Arc;

use stanchion_raft::Entry;
use stanchion_replica::consensus::Report;
use stanchion_replica::space::backpressure::{Backpressure, Compactions};
use stanchion_replica::space::disk::room_to_grow;

use crate::runtime::disk_space::DiskSpace;
use crate::shared::Shared;

pub(super) struct HeldReports {
    disk: Arc<DiskSpace>,
    backpressure: Backpressure,
    /// Generation of the store at the last check.
    generation: u64,
    reports: Vec<Report>,
}

impl HeldReports {
    pub(super) fn new(disk: Arc<DiskSpace>) -> HeldReports {
        HeldReports { disk, backpressure: Backpressure::default(), generation: 0, reports: Vec::new() }
    }

    /// Counts entries that arrive during a pause as part of the write buffer. It is full only if commits hang, and the
    /// supervisor then limits the memory.
    pub(super) fn count_appended(&self, shared: &Shared, entries: &[Entry]) {
        if !self.reports.is_empty() {
            shared.write_buffer.add(size(entries));
        }
    }

    /// Adds a report. Returns those that raft gets now, oldest first.
    pub(super) fn release(
        &mut self,
        shared: &Shared,
        new: Option<Report>,
    ) -> impl Iterator<Item = Report> + use<> {
        let bytes = new.as_ref().map_or(0, |report| size(report.work.entries()) as u64);
        let pauses = (new.is_some() || !self.reports.is_empty()) && {
            let compactions = self.compactions(shared);
            self.backpressure.pauses(bytes, compactions)
        };
        // Raft must learn of an applied change of members at once.
        if !pauses || new.as_ref().is_some_and(Report::precedes_responses) {
            return std::mem::take(&mut self.reports).into_iter().chain(new);
        }
        if self.reports.is_empty() {
            let free = self.disk.free_for_database();
            tracing::warn!(free, "late compactions would fill the disk; applying waits for them");
        }
        self.reports.extend(new);
        Vec::new().into_iter().chain(None)
    }

    fn compactions(&mut self, shared: &Shared) -> Compactions {
        let (store, generation) = shared.store.with_generation();
        // The reports for a replaced store must precede that of the snapshot.
        let is_replaced = std::mem::replace(&mut self.generation, generation) != generation;
        if is_replaced || !store.is_compacting() || shared.is_leader() || shared.supervision.is_stalled() {
            return Compactions::Idle;
        }
        match self.disk.free_for_database() {
            Some(free) if store.has_late_compaction() => Compactions::Late {
                stored: store.size_in_use() + shared.write_buffer.bytes() as u64,
                room: room_to_grow(free, store.size(), store.size_in_use()),
            },
            _ => Compactions::Running,
        }
    }
}

fn size(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.data.len()).sum()
}
