//! Commit: merges, splits and writes the changed nodes, then writes the meta page.
//!
//! The order is data pages, sync, meta page, sync. New pages are written only to pages that were free in the last
//! commit. So readers see the previous state until the meta page is written.

use std::sync::Arc;

use crate::db::Writer;
use crate::error::Result;
use crate::format::{BUCKET_FLAG, HEADER_SIZE, Meta, NO_FREELIST, bucket_header};
use crate::free_set::Run;
use crate::map::Map;
use crate::node::NONE;
use crate::output::{Output, encode};
use crate::spill::Spill;
use crate::tree::Root;
use crate::write::WriteTx;

/// Position in the page header of an inline bucket.
const INLINE: Run = Run { start: 0, len: 1 };

impl WriteTx {
    /// Writes the changes durably and publishes them to transactions that start later.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io): if it occurs before the meta page is written, for example on a full disk,
    /// nothing has changed and later transactions can succeed. A failed sync or write of the meta page poisons the
    /// database. [`Error::Corrupt`](crate::Error::Corrupt), [`Error::Poisoned`](crate::Error::Poisoned).
    pub fn commit(mut self) -> Result<()> {
        self.commit_keeping()
    }

    /// Commits like [`commit`](Self::commit), but keeps the writer until this transaction is dropped.
    pub(crate) fn commit_keeping(&mut self) -> Result<()> {
        let mut writer = self.writer.take().expect("a transaction has the writer until it ends");
        let result = self.commit_with(&mut writer);
        self.writer = Some(writer);
        result
    }

    fn commit_with(&mut self, writer: &mut Writer) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        let buffer = std::mem::take(&mut writer.buffer);
        let mut out = Output::new(&shared, &self.memory.snapshot, &mut writer.freelist, buffer);
        let written = self.write(&mut out);
        if written.is_err() {
            out.give_back()?;
        }
        let (pages, map, buffer) = out.into_parts();
        writer.buffer = buffer;
        self.finish(writer, written?, pages, map);
        Ok(())
    }

    /// Performs all writes to the file.
    fn write(&mut self, out: &mut Output<'_>) -> Result<Meta> {
        let mut meta = self.memory.snapshot.meta;
        meta.txid += 1;
        let root = self.spill(0, out);
        out.freelist.end_reservations()?;
        meta.root = root?;
        meta.sequence = self.trees[0].sequence;
        meta.freelist = self.write_freelist(out)?;
        meta.high_water = out.high_water();
        out.finish()?;
        self.write_meta(&meta)?;
        Ok(meta)
    }

    /// Frees the stored freelist of the last commit. Writes a new one if this is enabled, and returns its page.
    fn write_freelist(&mut self, out: &mut Output<'_>) -> Result<u64> {
        let old = self.memory.snapshot.meta.freelist;
        if old != NO_FREELIST {
            let (header, _) = self.memory.snapshot.header(old)?;
            self.freed.push(Run { start: old, len: u64::from(header.overflow) + 1 });
        }
        let freed: u64 = self.freed.iter().map(|r| r.len).sum();
        // This size is an upper bound, because the pages for the list itself are still counted as free.
        let most = out.freelist.free.count() + out.freelist.pending_count() + freed;
        // An incomplete list would make bbolt lose the other free pages.
        let is_stored = self.shared.options.sync_freelist && self.shared.knows_free_pages();
        let place = is_stored.then(|| {
            let len = (HEADER_SIZE as u64 + 8 * (most + 1)).div_ceil(out.page_size() as u64);
            out.allocate(len)
        });
        if self.trim {
            out.trim();
        }
        let Some(place) = place else { return Ok(NO_FREELIST) };
        let mut runs: Vec<Run> = out.freelist.free.runs().chain(out.freelist.pending_runs()).collect();
        runs.extend(&self.freed);
        runs.sort_unstable();
        out.stored_freelist(place, &runs)?;
        Ok(place.start)
    }

    /// Writes the changed nodes of a bucket, after those of its nested buckets. Returns the root page.
    fn spill(&mut self, index: usize, out: &mut Output<'_>) -> Result<u64> {
        let children: Vec<(Vec<u8>, usize)> =
            self.trees[index].children.iter().map(|(name, &child)| (name.clone(), child)).collect();
        for (name, child) in children {
            if let Some(value) = self.spill_child(child, out)? {
                self.trees[index].put(&mut self.memory, &name, &value, BUCKET_FLAG)?;
            }
        }
        let tree = &mut self.trees[index];
        tree.rebalance(&mut self.memory, &mut self.freed)?;
        match tree.root {
            Root::Page(root) if !tree.dirty || tree.root_node == NONE => Ok(root),
            _ => {
                tree.open_root(&mut self.memory)?;
                Spill::new(tree, &mut self.memory, &mut self.freed, out).root()
            }
        }
    }

    /// Returns the value that a changed nested bucket has in its parent, or `None` if it is unchanged.
    fn spill_child(&mut self, index: usize, out: &mut Output<'_>) -> Result<Option<Vec<u8>>> {
        // Writing its nested buckets can change the bucket too. Inline buckets have no nested buckets.
        if !self.trees[index].dirty && self.trees[index].children.is_empty() {
            return Ok(None);
        }
        if self.trees[index].children.is_empty() {
            let tree = &mut self.trees[index];
            tree.rebalance(&mut self.memory, &mut self.freed)?;
            if !matches!(tree.root, Root::Page(_)) || tree.root_node != NONE {
                tree.open_root(&mut self.memory)?;
            }
            if tree.root_node != NONE {
                let (old, mut value) =
                    (tree.node(tree.root_node).old, bucket_header(0, tree.sequence).to_vec());
                if let Some(inodes) = tree.inlineable(&mut self.memory)? {
                    encode(&mut value, &self.memory, true, inodes, INLINE);
                    self.freed.extend(old);
                    return Ok(Some(value));
                }
            }
        }
        let root = self.spill(index, out)?;
        let tree = &self.trees[index];
        Ok(tree.dirty.then(|| bucket_header(root, tree.sequence).to_vec()))
    }

    /// Makes the pages durable, and then the meta page that refers to them.
    fn write_meta(&self, meta: &Meta) -> Result<()> {
        let shared = &self.shared;
        #[cfg(feature = "mutants")]
        let pages_first = !crate::mutant::active(crate::mutant::Mutant::MetaBeforePages);
        #[cfg(not(feature = "mutants"))]
        let pages_first = true;
        if pages_first {
            self.sync()?;
        }
        let slot = meta.txid % 2;
        if let Err(e) = shared.file.write_all_at(&meta.encode(slot), slot * u64::from(meta.page_size)) {
            shared.poison();
            return Err(shared.io("write the meta page of", e));
        }
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::MetaNotSynced) {
            return Ok(());
        }
        self.sync().inspect_err(|_| crate::open::rewrite_meta(&*shared.file, meta))
    }

    fn sync(&self) -> Result<()> {
        if self.shared.options.no_sync {
            return Ok(());
        }
        self.shared.file.sync_data().map_err(|e| {
            self.shared.poison();
            self.shared.io("sync", e)
        })
    }

    /// Updates the freelist and publishes the commit to new transactions.
    fn finish(&self, writer: &mut Writer, meta: Meta, pages: Vec<u64>, map: Arc<Map>) {
        let oldest = self.shared.readers().first().copied();
        writer.freelist.commit(meta.txid, &self.freed, pages, oldest);
        writer.older_mark = self.memory.snapshot.meta.high_water;
        writer.cut |= meta.high_water < writer.older_mark;
        let freelist = &writer.freelist;
        self.shared.publish(meta, map, freelist.free.count(), freelist.pending_count());
    }
}
