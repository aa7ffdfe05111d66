//! Online shrinking: moves the last pages of the file to free pages in steps of limited size, and truncates the file.
//! Readers and the writer continue.
//!
//! A *pass* traverses all buckets once, in many steps. Each step is an ordinary transaction that does not change the
//! contents. It rewrites pages beyond the goal, and the allocator places them on the lowest free pages. It then lowers
//! the high-water mark by the free pages at the end. Passes are repeated until the file is about as small as its
//! contents.
//!
//! **Invariant**: the file is never truncated below the high-water marks of its two meta pages or of a registered
//! reader.

use crate::db::{Db, Writer};
use crate::error::Result;
use crate::format::{Meta, NO_FREELIST};
use crate::relocate::{Position, Walk};
use crate::write::WriteTx;

/// The goal includes 1/64 of the pages in use as free space, so that the last few pages need not be moved. It also
/// includes twice the size of a step, but no more than another 2/64.
const SLACK_DIVISOR: u64 = 64;
/// Further free pages, for branches and for pages that a step frees only at its commit: at most 32, and in small files
/// 1/8 of the pages in use plus two.
const SLACK_PAGES: u64 = 32;
const SMALL_SLACK_DIVISOR: u64 = 8;
const SMALL_SLACK_PAGES: u64 = 2;
/// Minimum size of a step in pages.
const MIN_STEP: u64 = 8;
/// Number of leaves to examine for each page that may be moved.
const VISITS_PER_PAGE: u64 = 16;
/// Maximum number of bytes to truncate per step (8 MiB). The kernel removes each cached page of this range while the
/// writer waits, which takes about as long as the commit of a step.
const MAX_CUT: u64 = 8 << 20;
/// Maximum number of consecutive passes that move pages without lowering the high-water mark. The writer may have
/// raised it meanwhile.
const FRUITLESS_PASSES: u32 = 3;

/// If the file cannot be shrunk, the next attempt follows after one commit per 256 pages in use, but at least 16
/// commits.
const PAGES_PER_COMMIT: u64 = 256;
const MIN_COMMITS: u64 = 16;

/// Result of one [`Db::shrink_step`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShrinkReport {
    /// Number of pages moved towards the start of the file, including overflow pages.
    pub moved: u64,
    /// Number of leaf pages freed by merging leaves with few entries.
    pub joined: u64,
    /// Size of the file in pages after the step.
    pub file_pages: u64,
    /// Whether there is nothing left to do. Call again after more pages have become free.
    pub done: bool,
    /// Whether the step had no effect because read transactions still use the pages. Call again after they have ended.
    pub waiting_for_readers: bool,
}

/// State between steps.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pass: Option<Pass>,
    ended: Option<Pass>,
    fruitless: u32,
    settled: Option<Settled>,
}

/// A traversal of all buckets.
#[derive(Debug)]
struct Pass {
    position: Position,
    /// Number of pages up to the last one in use at the start of the pass.
    mark: u64,
    moved: u64,
}

/// State at which the file could not be shrunk further.
#[derive(Debug)]
struct Settled {
    txid: u64,
    reclaimable: u64,
    /// The newest reader at that time, if pages were waiting for readers.
    newest_reader: Option<u64>,
}

/// State of the file at the start of a step, in pages.
#[derive(Debug)]
struct Space {
    txid: u64,
    high_water: u64,
    /// High-water mark without the free pages directly below it.
    mark: u64,
    used: u64,
    slack: u64,
    /// The part of the slack that must be free to start a step.
    room: u64,
    pending: u64,
    readers: Vec<u64>,
}

impl Space {
    fn goal(&self) -> u64 {
        self.used + self.slack
    }

    fn reclaimable(&self) -> u64 {
        self.high_water - self.used
    }
}

impl Progress {
    /// Starts a pass if one is due.
    fn begin_pass(&mut self, space: &Space) {
        if self.pass.is_some() {
            return;
        }
        if let Some(ended) = self.ended.take() {
            let lowered = space.mark + space.mark / 64 < ended.mark;
            self.fruitless = if lowered { 0 } else { self.fruitless + 1 };
            if !lowered && (ended.moved == 0 || self.fruitless >= FRUITLESS_PASSES) {
                let newest_reader = space.readers.last().copied().filter(|_| space.pending > 0);
                self.settled =
                    Some(Settled { txid: space.txid, reclaimable: space.reclaimable(), newest_reader });
            }
        }
        if let Some(settled) = &self.settled {
            let more = space.reclaimable() > settled.reclaimable + space.slack
                || space.txid > settled.txid + MIN_COMMITS.max(space.used / PAGES_PER_COMMIT);
            let ended =
                settled.newest_reader.is_some_and(|r| space.readers.first().is_none_or(|&oldest| oldest > r));
            if !more && !ended {
                return;
            }
            (self.settled, self.fruitless) = (None, 0);
        }
        if space.mark > space.goal() {
            self.pass = Some(Pass { position: Position::new(), mark: space.mark, moved: 0 });
        }
    }

    fn advance(&mut self, walk: &Walk, position: Option<Position>) {
        let Some(mut pass) = self.pass.take() else { return };
        pass.moved += walk.moved + walk.joined;
        match position {
            Some(position) => self.pass = Some(Pass { position, ..pass }),
            None => self.ended = Some(pass),
        }
    }
}

impl Db {
    /// Shrinks the file by one step of limited size. The step is a write transaction that moves at most about
    /// `max_pages` pages from the end of the file to free ones. It also merges leaves with few entries, and truncates
    /// up to 8 MiB of free pages at the end. The contents do not change, and bbolt accepts the file after every
    /// commit.
    ///
    /// Repeat the call until the report says `done`, with pauses for other writers. Start again when
    /// [`crate::DbStats::free_pages`] has grown. Useful values for `max_pages` are 64 to 1024; the minimum is 8.
    ///
    /// In addition to `max_pages` pages, the commit may write up to 15 leaves that are merged with the last one. It also
    /// writes the branches above them, and the whole of a larger value. Like [`Db::begin_write`], the call waits for an
    /// open write transaction. If the step only waits for read transactions to end, the report says so.
    ///
    /// ```
    /// # use stanchion_bolt::{Db, Options, Error};
    /// # let db = Db::open(std::sync::Arc::new(stanchion_disk::SimDisk::new(1)), "db", Options::default())?;
    /// loop {
    ///     let report = db.shrink_step(256)?;
    ///     if report.done || report.waiting_for_readers {
    ///         break; // and come back some time later
    ///     }
    /// }
    /// # Ok::<(), Error>(())
    /// ```
    ///
    /// # Errors
    /// Those of [`Db::begin_write`] and [`WriteTx::commit`]. The contents are unchanged.
    pub fn shrink_step(&self, max_pages: u64) -> Result<ShrinkReport> {
        self.shrink_step_above(max_pages, 0)
    }

    /// Performs a [shrink step](Self::shrink_step) that does not truncate the file below `min_len` bytes. The file then keeps
    /// that space on a full disk.
    ///
    /// # Errors
    /// Those of [`Db::shrink_step`].
    pub fn shrink_step_above(&self, max_pages: u64, min_len: u64) -> Result<ShrinkReport> {
        self.begin_write()?.shrink(max_pages.clamp(MIN_STEP, u32::MAX.into()), min_len)
    }

    /// Makes the next [shrink steps](Self::shrink_step) visit all leaves, even if few pages are free. They then merge the leaves
    /// that scattered deletions have left half empty.
    ///
    /// # Errors
    /// Those of [`Db::begin_write`].
    pub fn restart_shrinking(&self) -> Result<()> {
        let mut tx = self.begin_write()?;
        let pass = Pass { position: Position::new(), mark: tx.space(MIN_STEP).mark, moved: 0 };
        tx.writer_mut().shrink = Progress { pass: Some(pass), ..Progress::default() };
        Ok(())
    }
}

impl WriteTx {
    /// Performs the step in a new transaction.
    fn shrink(mut self, max_pages: u64, min_len: u64) -> Result<ShrinkReport> {
        self.trim = true;
        let space = self.space(max_pages);
        // After an error the state of the pass is lost, and the next step starts a new one.
        let mut progress = std::mem::take(&mut self.writer_mut().shrink);
        progress.begin_pass(&space);
        let mut walk = Walk::new(space.goal(), max_pages, max_pages * VISITS_PER_PAGE);
        let mut position = None;
        // A moved page needs a free page before its old one is freed, and so do the branches above it. A file that is
        // smaller than the goal may grow up to it while leaves are being merged.
        let room = self.writer_mut().freelist.free.count_below(space.goal(), 2 * max_pages + SLACK_PAGES)
            + space.goal().saturating_sub(space.high_water);
        let has_room = room >= (2 * max_pages).min(space.room);
        if let Some(pass) = progress.pass.as_ref().filter(|_| has_room) {
            walk.budget = max_pages.min(room / 2);
            let rest = self.relocate(0, &pass.position, 0, &mut walk);
            if rest.is_err() || walk.opened == 0 {
                // No commit ends them.
                self.writer_mut().freelist.end_reservations()?;
            }
            position = rest?;
        }
        let walked = progress.pass.is_some() && has_room;
        let commits = walk.opened > 0 || self.end_can_be_lowered(&space)?;
        if commits {
            if let Some(checksum) = crate::commit_checksum::checksum_of(&self.memory.snapshot.meta) {
                self.set_seal(checksum);
            }
            self.commit_keeping()?;
        }
        if walked {
            progress.advance(&walk, position);
        }
        let waits = progress.pass.is_some() && !has_room
            || progress.settled.as_ref().is_some_and(|s| s.newest_reader.is_some());
        self.writer_mut().shrink = progress;
        let cut = self.cut_file(min_len)?;
        let file_pages = cut.file_pages;
        let idle = !commits && !walked && !cut.was_cut;
        let waiting_for_readers = idle && (waits || cut.waits);
        let done = idle && !waiting_for_readers;
        Ok(ShrinkReport { moved: walk.moved, joined: walk.joined, file_pages, done, waiting_for_readers })
    }

    pub(crate) fn writer_mut(&mut self) -> &mut Writer {
        self.writer.as_mut().expect("a transaction has the writer until it ends")
    }

    fn space(&mut self, max_pages: u64) -> Space {
        let Meta { high_water, txid, .. } = self.memory.snapshot.meta;
        let readers = self.shared.readers();
        let freelist = &self.writer_mut().freelist;
        let pending = freelist.pending_count();
        let used = high_water - freelist.free.count() - pending;
        let step = (2 * max_pages).min(2 * used / SLACK_DIVISOR);
        let room = SLACK_PAGES.min(used / SMALL_SLACK_DIVISOR + SMALL_SLACK_PAGES);
        let slack = used / SLACK_DIVISOR + step + room;
        Space { txid, high_water, mark: freelist.free.tail(high_water), used, slack, room, pending, readers }
    }

    /// Whether a commit would lower the high-water mark of either meta page without moving any page.
    fn end_can_be_lowered(&mut self, space: &Space) -> Result<bool> {
        let list = self.memory.snapshot.meta.freelist;
        let list_moves = if list == NO_FREELIST || list < space.goal() {
            false
        } else {
            // The new freelist may be one page longer.
            let len = (self.memory.snapshot.header(list)?.1 / self.memory.snapshot.page_size()) as u64 + 1;
            let place = self.writer_mut().freelist.free.first_fit(len);
            place.is_some_and(|start| start + len <= space.goal())
        };
        let writer = self.writer_mut();
        let older = writer.cut && writer.older_mark > space.high_water;
        Ok(space.mark < space.high_water || list_moves || older)
    }

    /// Truncates the file to the highest high-water mark that is in use, but not below `min_len` bytes.
    fn cut_file(&mut self, min_len: u64) -> Result<Cut> {
        let shared = self.shared.clone();
        let page_size = u64::from(self.memory.snapshot.meta.page_size);
        let (mark, readers_mark) = shared.marks();
        let writer = self.writer_mut();
        let limit = mark.max(writer.older_mark).max(readers_mark);
        let floor = limit.max(min_len.div_ceil(page_size));
        let len = shared.file.len().map_err(|e| shared.io("get the length of", e))?;
        // Keep space beyond the mark that was allocated for growth, unless the mark was lowered.
        let was_cut = writer.cut && len > floor.saturating_mul(page_size);
        let pages =
            if was_cut { floor.max(len.saturating_sub(MAX_CUT) / page_size) } else { len / page_size };
        if was_cut {
            shared.file.set_len(pages * page_size).map_err(|e| shared.io("cut", e))?;
        }
        writer.cut &= limit > mark || was_cut && pages > floor;
        let waits = writer.cut && readers_mark > mark && writer.older_mark <= mark;
        Ok(Cut { file_pages: pages, was_cut, waits })
    }
}

struct Cut {
    file_pages: u64,
    was_cut: bool,
    /// Whether readers with higher marks prevent further truncation.
    waits: bool,
}
