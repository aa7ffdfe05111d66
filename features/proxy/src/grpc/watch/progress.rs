//! Answers to progress requests. A client's request covers all watchers of its stream, and thus several watches of the
//! cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};

use stanchion_member::WatchDelivery;

use super::queue::Queue;

/// A client's progress request. The client gets one answer when all watches of the cluster have confirmed their progress.
#[derive(Debug)]
pub(super) struct ProgressRequest {
    queue: Arc<Queue>,
    /// Number of watches without an answer.
    missing: AtomicUsize,
    /// The lowest confirmed revision.
    revision: AtomicI64,
    /// A watch has asked the cluster. The answer may thus be older than later events.
    pub(super) is_sent: AtomicBool,
}

impl ProgressRequest {
    pub(super) fn new(queue: Arc<Queue>, watches: usize) -> Arc<ProgressRequest> {
        Arc::new(ProgressRequest {
            queue,
            missing: AtomicUsize::new(watches),
            revision: AtomicI64::new(i64::MAX),
            is_sent: AtomicBool::new(false),
        })
    }

    /// Records that one watch has delivered all events up to `revision`.
    pub(super) fn confirm(&self, revision: i64) {
        let revision = self.revision.fetch_min(revision, Ordering::AcqRel).min(revision);
        let is_last = self.missing.fetch_sub(1, Ordering::AcqRel) == 1;
        // As with a member, the client must ask again if a watcher has fallen behind.
        if is_last && !self.queue.is_behind() {
            self.queue.push(WatchDelivery::Progress { id: -1, revision });
        }
    }
}
