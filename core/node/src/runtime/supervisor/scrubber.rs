//! The scrubber: reads the database, its checkpoint, the log, the journal and the newest snapshot file, and checks them.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use stanchion_mvcc::Store;
use stanchion_replica::member::DatabaseFiles;
use stanchion_replica::repair::{Part, read_log_end};
use stanchion_replica::snapshot::of_image;
use stanchion_replica::supervisor::{Damage, Outcome};
use stanchion_sync::Queue;

use crate::channel::Channel;
use crate::inboxes::ToWriter;
use crate::shared::Shared;

/// Growth of the database in bytes from which a pass no longer rests. Its read keeps pages from being used again.
const GROWTH_MAX: u64 = 16 << 20;

/// The passes of the scrubber. Each borrows a thread.
#[derive(Debug)]
pub(crate) struct Scrubber {
    shared: Arc<Shared>,
    files: DatabaseFiles,
    to_writer: Arc<Queue<ToWriter>>,
    /// Receives an item when the member stops.
    stop: Channel<()>,
    /// Locked during a pass.
    running: Mutex<()>,
}

impl Scrubber {
    pub(crate) fn new(
        shared: Arc<Shared>,
        files: DatabaseFiles,
        to_writer: Arc<Queue<ToWriter>>,
    ) -> Scrubber {
        Scrubber { shared, files, to_writer, stop: Channel::default(), running: Mutex::default() }
    }

    /// Ends the current pass, waits for that, and prevents further ones.
    pub(crate) fn stop(&self) {
        self.stop.push(());
        drop(self.running.lock());
    }

    /// Checks all files, and reports their damage.
    pub(super) fn pass(&self) -> Outcome {
        let (_running, began) = (self.running.lock(), Instant::now());
        if !self.stop.is_empty() || !self.check_all() {
            return Outcome::Failed("the pass was interrupted".to_owned());
        }
        tracing::debug!(took = ?began.elapsed(), "the scrubber has read all files");
        *self.shared.scrubbed.lock() = Instant::now();
        self.shared.metrics.server.scrub_passes.inc();
        Outcome::Done
    }

    /// Checks the part that the repair of `damaged` needs, and reports its damage. It makes no pauses, because the member is about to leave.
    pub(super) fn check_other_part(&self, damaged: Part) {
        let go_on = &mut || self.stop.is_empty();
        match damaged {
            Part::Log => drop(self.shared.store.now().read().verify(go_on)),
            _ => _ = self.check_log(go_on),
        }
    }

    /// Returns false if it was interrupted.
    fn check_all(&self) -> bool {
        let store = self.shared.store.now();
        store.verify_checkpoint(&mut self.paced());
        self.check_snapshot(&store);
        self.check_journal();
        let has_read_log = self.check_log(&mut self.paced());
        self.check_database(&store) && has_read_log
    }

    fn paced(&self) -> impl FnMut() -> bool {
        crate::pacer::paced(&self.shared, &self.stop)
    }

    fn check_database(&self, store: &Store) -> bool {
        let (size, mut rest) = (store.size(), self.paced());
        let mut go_on = || {
            !self.shared.is_defragmenting()
                && if store.size() > size + GROWTH_MAX { self.stop.is_empty() } else { rest() }
        };
        // The store reports damage itself.
        store.read().verify(&mut go_on).unwrap_or_else(|error| error.is_damage())
    }

    fn check_log(&self, go_on: &mut dyn FnMut() -> bool) -> bool {
        let DatabaseFiles { disk, layout, .. } = &self.files;
        let mut check = || {
            // The log writer replaces a damaged end at its next sync.
            let Some(end) = read_log_end(&**disk, layout) else { return Ok(true) };
            end.check(disk.clone(), &layout.wal, go_on)
        };
        // The log writer may have removed or added a segment meanwhile.
        check().or_else(|_| check()).unwrap_or_else(|error| {
            if error.is_damage() {
                self.shared.supervision.report(Damage::Log, &error);
            }
            false
        })
    }

    fn check_journal(&self) {
        let journal = &self.shared.supervision.journal;
        if let Some(what) = journal.find_damage() {
            journal.record_rewritten(Part::Journal, &what);
        }
    }

    fn check_snapshot(&self, store: &Store) {
        let Ok((_, broken)) = self.files.snapshots.load_newest() else { return };
        // The store of a stalled member may only stand in for its database.
        let Some(broken) = broken.first().filter(|_| !self.shared.supervision.is_stalled()) else { return };
        if let Ok(snapshot) = store.commit().and_then(|_| of_image(&store.read())) {
            self.to_writer.push(ToWriter::RenewSnapshot(Box::new(snapshot)));
            let what = format!("{}: {}", broken.name, broken.damage);
            self.shared.supervision.journal.record_rewritten(Part::Snapshot, &what);
        }
    }
}
