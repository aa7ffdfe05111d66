//! The pages of one commit: allocates, encodes and writes them. Writing starts while later pages are still being
//! built.
//!
//! Only free pages are written, so readers see no changes until a meta page refers to them. [`crate::commit`] writes
//! the meta page.

use std::io::IoSlice;
use std::sync::Arc;

use crate::db::Shared;
use crate::error::Result;
use crate::format::{ELEMENT_SIZE, FLAG_BRANCH, FLAG_FREELIST, FLAG_LEAF, Header, append};
use crate::free_set::Run;
use crate::freelist::Freelist;
use crate::map::Map;
use crate::memory::{KEPT, Memory, Span};
use crate::node::Inode;
use crate::open;
use crate::overlay::Overlay;
use crate::page::Page;
use crate::snapshot::Snapshot;

/// Number of buffered bytes at which pages are written, and maximum size of one write (256 KiB). The pages are then
/// still in the CPU cache. Larger writes would also make the kernel use larger blocks for its page cache, which are
/// slow to allocate if memory is scarce. Miri uses a smaller value, so that its small commits also need several
/// writes.
const MAX_WRITE: usize = if cfg!(miri) { 8 << 10 } else { 256 << 10 };
/// The same limit for pages that are not adjacent in the file. These need separate writes in any case, so a lower
/// limit improves the use of the cache.
const MAX_SCATTERED: usize = MAX_WRITE / 4;

/// The pages built for one commit.
#[derive(Debug)]
pub(crate) struct Output<'w> {
    shared: &'w Shared,
    pub(crate) freelist: &'w mut Freelist,
    page_size: usize,
    /// Free pages that were allocated. They are returned if the commit fails.
    taken: Vec<Run>,
    high_water: u64,
    /// High-water mark of the previous commit. File and map include all pages below it.
    old_high_water: u64,
    map: Arc<Map>,
    /// Pages that are not written yet.
    buffer: Vec<u8>,
    /// Runs of pages in `buffer` with their offsets.
    pages: Vec<(Run, usize)>,
    /// First page of each run of this commit.
    starts: Vec<u64>,
}

impl<'w> Output<'w> {
    /// Creates the output for the commit after `snapshot`. `buffer` must be empty; [`Self::into_parts`] returns it.
    pub(crate) fn new(
        shared: &'w Shared,
        snapshot: &Snapshot,
        freelist: &'w mut Freelist,
        buffer: Vec<u8>,
    ) -> Self {
        Self {
            shared,
            freelist,
            page_size: snapshot.page_size(),
            taken: Vec::new(),
            high_water: snapshot.meta.high_water,
            old_high_water: snapshot.meta.high_water,
            map: Arc::clone(snapshot.map()),
            buffer,
            pages: Vec::new(),
            starts: Vec::new(),
        }
    }

    pub(crate) fn page_size(&self) -> usize {
        self.page_size
    }

    pub(crate) fn high_water(&self) -> u64 {
        self.high_water
    }

    /// Allocates `len` consecutive pages: reserved or free ones, or new ones at the end of the file.
    pub(crate) fn allocate(&mut self, len: u64) -> Run {
        if let Some(run) = self.freelist.take(len) {
            self.taken.push(run);
            return run;
        }
        let start = self.high_water;
        self.high_water += len;
        Run { start, len }
    }

    /// Lowers the high-water mark by the free pages directly below it.
    pub(crate) fn trim(&mut self) {
        if let Some(run) = self.freelist.free.take_tail(self.high_water) {
            self.taken.push(run);
            self.high_water = run.start;
        }
    }

    /// Writes elements that take `size` bytes as a page. Returns the page ID.
    pub(crate) fn node(
        &mut self,
        memory: &Memory,
        is_leaf: bool,
        inodes: &[Inode],
        size: usize,
    ) -> Result<u64> {
        let place = self.allocate(size.div_ceil(self.page_size) as u64);
        let begin = self.buffer.len();
        encode(&mut self.buffer, memory, is_leaf, inodes, place);
        self.end_page(place, begin)?;
        Ok(place.start)
    }

    /// Writes a copy of the branch `page` with new page IDs for some children. Returns the page ID.
    pub(crate) fn copy_branch(
        &mut self,
        page: Page<'_>,
        moved: impl Iterator<Item = (usize, u64)>,
    ) -> Result<u64> {
        let place = self.allocate(page.pages());
        let begin = self.buffer.len();
        page.copy_branch(&mut self.buffer, place.start, moved);
        self.end_page(place, begin)?;
        Ok(place.start)
    }

    /// Writes a leaf with a single change as a copy of its old page. Returns the page ID, or `None` if an element list
    /// is required.
    pub(crate) fn copy_leaf(&mut self, memory: &Memory, leaf: &Overlay) -> Result<Option<u64>> {
        let begin = self.buffer.len();
        if !leaf.copy_leaf(&mut self.buffer, memory, self.page_size) {
            return Ok(None);
        }
        let place = self.allocate(1);
        self.buffer[begin..begin + 8].copy_from_slice(&place.start.to_le_bytes());
        self.end_page(place, begin)?;
        Ok(Some(place.start))
    }

    /// Writes a stored freelist to `place`, with all pages of the ascending `runs`.
    pub(crate) fn stored_freelist(&mut self, place: Run, runs: &[Run]) -> Result<()> {
        let begin = self.buffer.len();
        encode_freelist(&mut self.buffer, place, runs);
        self.end_page(place, begin)
    }

    /// Pads the buffered page to a multiple of the page size.
    fn end_page(&mut self, place: Run, begin: usize) -> Result<()> {
        self.buffer.resize(begin + place.len as usize * self.page_size, 0);
        let scattered = self.pages.last().is_some_and(|(last, _)| last.end() != place.start);
        self.pages.push((place, begin));
        self.starts.push(place.start);
        let most = if scattered { MAX_SCATTERED } else { MAX_WRITE };
        if self.buffer.len() >= most { self.flush() } else { Ok(()) }
    }

    /// Writes the buffered pages in file order. Adjacent pages are combined into one write.
    fn flush(&mut self) -> Result<()> {
        self.pages.sort_unstable_by_key(|(run, _)| run.start);
        let (mut slices, mut start, mut end) = (Vec::new(), 0, 0);
        for &(run, begin) in &self.pages {
            let mut offset = run.start * self.page_size as u64;
            let bytes = &self.buffer[begin..begin + run.len as usize * self.page_size];
            for part in bytes.chunks(MAX_WRITE) {
                if offset != end || end - start + part.len() as u64 > MAX_WRITE as u64 {
                    self.write(&slices, start)?;
                    slices.clear();
                    start = offset;
                }
                slices.push(IoSlice::new(part));
                offset += part.len() as u64;
                end = offset;
            }
        }
        self.write(&slices, start)?;
        self.pages.clear();
        self.buffer.clear();
        Ok(())
    }

    fn write(&self, slices: &[IoSlice<'_>], offset: u64) -> Result<()> {
        if !slices.is_empty() {
            self.shared.file.write_vectored_at(slices, offset).map_err(|e| self.shared.io("write", e))?;
            self.map.written(slices, offset);
        }
        Ok(())
    }

    /// Writes the rest of the buffer, and extends the file and the map to the high-water mark with space for growth.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.flush()?;
        if self.high_water <= self.old_high_water {
            return Ok(());
        }
        let (shared, file) = (self.shared, &self.shared.file);
        let needed = (self.high_water + 1) * self.page_size as u64;
        if needed > self.map.len() as u64 {
            let len = usize::try_from(open::map_size(needed)).expect("64-bit sizes");
            self.map = Arc::new(self.map.longer(&**file, len).map_err(|e| shared.io("map", e))?);
        }
        if file.len().map_err(|e| shared.io("get the length of", e))? < needed {
            file.set_len(open::file_size(needed)).map_err(|e| shared.io("grow", e))?;
        }
        Ok(())
    }

    /// Returns the allocated pages to the free set after an error.
    pub(crate) fn give_back(&mut self) -> Result<()> {
        self.taken.drain(..).try_for_each(|run| self.freelist.free.insert(run))
    }

    /// Returns the first pages of the written runs, a map that includes them, and the empty buffer.
    pub(crate) fn into_parts(self) -> (Vec<u64>, Arc<Map>, Vec<u8>) {
        let mut buffer = self.buffer;
        buffer.clear();
        buffer.shrink_to(KEPT);
        (self.starts, self.map, buffer)
    }
}

/// Appends an encoded freelist.
fn encode_freelist(out: &mut Vec<u8>, place: Run, runs: &[Run]) {
    let count: u64 = runs.iter().map(|r| r.len).sum();
    let short = u16::try_from(count).ok().filter(|&c| c < u16::MAX);
    let header = Header {
        id: place.start,
        flags: FLAG_FREELIST,
        count: short.unwrap_or(u16::MAX),
        overflow: place.len as u32 - 1,
    };
    out.extend_from_slice(&header.encode());
    if short.is_none() {
        out.extend_from_slice(&count.to_le_bytes());
    }
    for id in runs.iter().flat_map(|r| r.start..r.end()) {
        out.extend_from_slice(&id.to_le_bytes());
    }
}

/// Appends the encoded page at `place`: header, elements, keys and values.
pub(crate) fn encode(out: &mut Vec<u8>, memory: &Memory, is_leaf: bool, inodes: &[Inode], place: Run) {
    let flags = if is_leaf { FLAG_LEAF } else { FLAG_BRANCH };
    let count = u16::try_from(inodes.len()).expect("a split page has fewer than 65535 elements");
    out.extend_from_slice(&Header { id: place.start, flags, count, overflow: place.len as u32 - 1 }.encode());
    let mut data = inodes.len() * ELEMENT_SIZE;
    for (i, inode) in inodes.iter().enumerate() {
        let position = ((data - i * ELEMENT_SIZE) as u32).to_le_bytes();
        let key_len = inode.key.len.to_le_bytes();
        let mut element = [0; ELEMENT_SIZE];
        if is_leaf {
            element[..4].copy_from_slice(&inode.flags.to_le_bytes());
            element[4..8].copy_from_slice(&position);
            element[8..12].copy_from_slice(&key_len);
            element[12..].copy_from_slice(&inode.value.len.to_le_bytes());
        } else {
            element[..4].copy_from_slice(&position);
            element[4..8].copy_from_slice(&key_len);
            element[8..].copy_from_slice(&inode.value.position.to_le_bytes());
        }
        out.extend_from_slice(&element);
        data += inode.size() - ELEMENT_SIZE;
    }
    // Copy adjacent keys and values together, because most of a page is unchanged.
    let mut piece = Span::default();
    for span in inodes.iter().flat_map(|inode| [inode.key, inode.value]).filter(|span| span.len > 0) {
        match piece.len.checked_add(span.len) {
            Some(len) if piece.position + u64::from(piece.len) == span.position => piece.len = len,
            _ => {
                append(out, memory.bytes(piece));
                piece = span;
            }
        }
    }
    append(out, memory.bytes(piece));
}
