//! Returns free pages to the file system while the store is in use.
//!
//! Compaction leaves free pages in the middle of the file. A shrink step moves some of the last pages into them and
//! truncates the file. The caller decides when to run each step, as for compaction. A step excludes commits.

use crate::store::Store;
use crate::{Error, Result};

/// Result of one shrink step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShrinkStep {
    /// Number of pages moved towards the start of the file, or merged with a neighbour.
    pub pages_moved: u64,
    /// File size in bytes after the step.
    pub file_size: u64,
    /// Whether the file cannot be shrunk further. Later commits and compactions may free more pages.
    pub done: bool,
    /// Whether the step had no effect because [read transactions](crate::ReadTxn) still use the pages. Retry later.
    pub waits_for_readers: bool,
}

impl Store {
    /// Makes the next [shrink steps](Self::shrink_step) merge half-empty pages, even if few pages are free.
    ///
    /// # Errors
    /// An error of the file.
    pub fn restart_shrinking(&self) -> Result<()> {
        Ok(self.file.restart_shrinking()?)
    }

    /// Performs one shrink step, which moves at most about `pages` pages (useful values are 64 to 1024). The step is a
    /// commit of its own that does not change the contents, so a power cut does no harm. Reads and write transactions
    /// continue meanwhile; commits and compaction steps wait.
    ///
    /// Repeat the call until [`done`](ShrinkStep::done) is set. Pause between steps if other processes need the disk.
    /// A good time to start is after a compaction, if [`size`](Self::size) is much higher than
    /// [`size_in_use`](Self::size_in_use).
    ///
    /// # Errors
    /// Those of [`commit`](Self::commit). A step that meets a damaged page changes nothing, and commits go on.
    pub fn shrink_step(&self, pages: u64) -> Result<ShrinkStep> {
        self.shrink_step_above(pages, 0)
    }

    /// Performs a [shrink step](Self::shrink_step) that does not truncate the file below `min_len` bytes.
    ///
    /// # Errors
    /// Those of [`shrink_step`](Self::shrink_step).
    pub fn shrink_step_above(&self, pages: u64, min_len: u64) -> Result<ShrinkStep> {
        self.check_no_transaction()?;
        if !self.file.is_read_only() && !self.prepare_removal()? {
            return Ok(ShrinkStep { file_size: self.size(), ..ShrinkStep::default() });
        }
        let mut committing = self.committer.lock();
        if committing.poisoned {
            return Err(Error::Poisoned);
        }
        if self.file.is_read_only() {
            return Err(Error::ReadOnly { path: self.path.clone() });
        }
        committing.poisoned = true;
        let step = self.file.shrink_step(pages, min_len).map_err(|error| self.file.reports.note(error));
        committing.is_io_failure = step.as_ref().is_err_and(Error::is_io_failure);
        let step = step.inspect_err(|error| committing.poisoned = !error.is_damage())?;
        // Replace the published image, because it would prevent the reuse of the moved pages.
        self.publish_image(self.checksums())?;
        committing.poisoned = false;
        Ok(step)
    }
}
