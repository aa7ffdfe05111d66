//! Returns to the state of the last commit, so that a store can go on after a full disk.

use std::sync::Arc;

use crate::buffer::Buffer;
use crate::compact::Queue;
use crate::read::RowImage;
use crate::store::Committing;
use crate::{Error, Event, KeyRange, Result, Store, schema};

impl Store {
    /// Discards all changes that are not in the file, also records and accepted compactions. Returns the discarded changes of keys.
    /// Commits work again afterwards, if one has failed before its sync. An unfinished compaction starts again.
    ///
    /// Later transactions reuse the discarded revisions, so nothing may depend on those. Earlier snapshots keep their contents, and
    /// must not be passed to [`range_within`](Self::range_within). No call of [`range`](Self::range) may be running.
    ///
    /// # Errors
    /// An error of the file after a failed sync. [`Error::Poisoned`] after a commit that has found damage, and for a store with a
    /// [checkpoint](crate::StoreOptions::checkpoint). [`Error::TransactionOpen`]. The store is then unchanged.
    pub fn roll_back(&self) -> Result<Vec<Event>> {
        self.check_no_transaction()?;
        let mut compactor = self.compactor.lock();
        let mut committing = self.committer.lock();
        if (committing.poisoned && !committing.is_io_failure) || self.checkpoints.is_some() {
            return Err(Error::Poisoned);
        }
        let mut writer = self.writer.lock();
        let mut view = self.read();
        // The file refuses this if the result of its last commit is unknown.
        let image = Arc::new(self.file.image()?);
        if let Some(checksums) = view.rows.image.checksums() {
            image.set_checksums(checksums.rolled_back(&view.rows.image)?);
        }
        let revision = view.rows.buffered_from() - 1;
        let rows = RowImage { image, frozen: None, active: Arc::new(Buffer::new(revision + 1)) };
        let applied = schema::applied(&rows)?;
        let (finished, scheduled) =
            (schema::finished_compaction(&rows)?, schema::scheduled_compaction(&rows)?);
        view.compacted = finished.max(scheduled).unwrap_or(-1);

        let (mut discarded, mut next) = (Vec::new(), revision + 1);
        while next <= view.current {
            let piece = view.history(KeyRange::ALL, next, usize::MAX)?;
            discarded.extend(piece.events);
            next = piece.next;
        }
        view.index.revert(discarded.iter().map(|event| &event.key[..]), revision);

        let mut published = self.published.write();
        std::mem::swap(&mut published.index, &mut view.index);
        (published.current, published.compacted) = (revision, view.compacted);
        (published.rows, published.applied, published.pending) = (rows, applied, 0);
        drop(published);
        self.ranges.clear();
        writer.applied_frozen = applied;
        *self.compactions.lock() = Queue::recovered(finished, scheduled);
        (*compactor, *committing) = (None, Committing::default());
        Ok(discarded)
    }
}
