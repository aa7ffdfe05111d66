//! Calls for a program that uses the log as a journal of its own records, without terms and snapshot files.

use std::path::PathBuf;
use std::sync::Arc;

use stanchion_disk::{Disk, anchor};

use crate::dir::{self, exists, purge};
use crate::entry::{ENTRY_NORMAL, EntryRef};
use crate::error::Result;
use crate::open::{Opening, Options};
use crate::record::{HardState, SnapshotMark};
use crate::replay::newest_mark;
use crate::wal::Wal;

impl Wal {
    /// Opens the log in `dir` behind its discarded entries, that is, at its [newest snapshot](crate::newest_snapshot).
    /// A snapshot above the commit index counts only if the log lacks entries before it, or if it has replaced them. Creates the
    /// log with `metadata` if it does not exist.
    ///
    /// # Errors
    /// Those of [`Wal::create`], [`newest_snapshot`](crate::newest_snapshot) and [`Wal::open`].
    pub fn open_or_create(
        disk: Arc<dyn Disk>,
        dir: impl Into<PathBuf>,
        metadata: &[u8],
        options: Options,
    ) -> Result<Opening> {
        let dir = dir.into();
        let disk = anchor(disk, &dir);
        if exists(&*disk, &dir)? {
            // The log may have been moved here without a sync.
            dir::create(&*disk, &dir)?;
        } else {
            Self::create(Arc::clone(&disk), &dir, metadata, options)?.close()?;
        }
        let start = newest_mark(&disk, &dir, true)?.id();
        Self::open_at(disk, dir, start, options)
    }

    /// Appends an entry after the last one, with its term or 1, and returns the new index. The entry stays in memory
    /// until [`Wal::sync`].
    ///
    /// # Errors
    /// Those of [`Wal::append`].
    pub fn push(&mut self, data: &[u8]) -> Result<u64> {
        let last = self.last_index();
        let term = self.order.term_at(last).unwrap_or_default().max(1);
        self.append(&HardState::default(), &[EntryRef::new(last + 1, term, ENTRY_NORMAL, data)])?;
        Ok(last + 1)
    }

    /// Syncs the log, discards the entries before `index`, and removes the segments that contain no others.
    /// [`Wal::open_or_create`] then begins at `index`. An index beyond the end discards all entries.
    ///
    /// The log records this as a snapshot of the last discarded entry, and raises the commit index to it. It refuses later
    /// hard states with a commit index below that entry.
    ///
    /// # Errors
    /// Those of [`Wal::sync`], [`Wal::release_to`] and [`purge`].
    pub fn discard_before(&mut self, index: u64) -> Result<()> {
        // The entries that replace the discarded ones must be durable first.
        self.sync()?;
        let last = index.saturating_sub(1).min(self.last_index());
        // Without a term, the entry is discarded already.
        let Some(term) = self.order.term_at(last).filter(|_| last > 0) else { return Ok(()) };
        if self.held.count_before(last + 1) == 0 {
            // The spare bytes are for a call that frees a segment.
            self.reserve(&[])?;
        }
        let state = self.hard_state();
        // Both records go into the current segment, because the disk may have no space for the next one before this call.
        self.put_state(&HardState { term: state.term.max(1), commit: state.commit.max(last), ..state });
        self.put_snapshot(&SnapshotMark::new(last, term))?;
        self.release_to(last + 1)?;
        purge(&*self.disk, self.dir(), 1).map(drop)
    }
}
