//! Reads a branch or leaf page in the memory map, or the page within an inline bucket, with bounds checks.

use std::ops::Range;

use crate::error::{Error, Result};
use crate::format::{
    BUCKET_FLAG, ELEMENT_SIZE, FLAG_BRANCH, FLAG_LEAF, HEADER_SIZE, Header, append, u32_at, u64_at,
};
use crate::search::Keys;

/// A branch or leaf page. The element array was checked to be within the page. Keys and values are checked when they
/// are read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Page<'a> {
    /// Header, elements and data, including overflow pages.
    bytes: &'a [u8],
    /// Position of the first byte in [`crate::memory::Memory`].
    base: u64,
    header: Header,
}

/// A leaf element.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeafElement<'a> {
    pub(crate) flags: u32,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> Page<'a> {
    /// Creates a page after checking its type and element count. `bytes` is the whole page.
    pub(crate) fn new(bytes: &'a [u8], base: u64, header: Header) -> Result<Self> {
        let page =
            Self::sound(bytes, base, header).ok_or_else(|| Self { bytes, base, header }.unreadable())?;
        page.check_count().map(|()| page)
    }

    /// Checks that the first key follows the last element, as writers store it. A count that is too low would hide elements
    /// from a scan, and the next change of the page would drop them.
    fn check_count(&self) -> Result<()> {
        let count = self.len();
        if count == 0 {
            return Ok(());
        }
        let first_key = u32_at(self.bytes, HEADER_SIZE + if self.is_leaf() { 4 } else { 0 }) as usize;
        if first_key == count * ELEMENT_SIZE {
            return Ok(());
        }
        Err(self.fault(format!("the first key is at offset {first_key}, not behind the {count} elements")))
    }

    /// Creates a page for a lookup, with the checks that keep reads within it. Returns `None` instead of an error.
    #[inline]
    pub(crate) fn sound(bytes: &'a [u8], base: u64, header: Header) -> Option<Self> {
        let is_known = header.flags == FLAG_LEAF || header.flags == FLAG_BRANCH && header.count > 0;
        let fits = HEADER_SIZE + usize::from(header.count) * ELEMENT_SIZE <= bytes.len();
        (is_known && fits).then_some(Self { bytes, base, header })
    }

    #[cold]
    fn unreadable(&self) -> Error {
        let Header { flags, count, .. } = self.header;
        match flags {
            FLAG_BRANCH if count == 0 => self.fault("branch page without elements"),
            FLAG_BRANCH | FLAG_LEAF => {
                self.fault(format!("{count} elements do not fit into {} bytes", self.bytes.len()))
            }
            flags => self.fault(format!("type {flags:#x}, expected branch (0x1) or leaf (0x2)")),
        }
    }

    /// Reads the leaf page of an inline bucket. `bytes` starts after the bucket header.
    pub(crate) fn inline(bytes: &'a [u8], base: u64) -> Result<Self> {
        if bytes.len() < HEADER_SIZE {
            return Err(Error::corrupt(
                0,
                format!("inline bucket of {} bytes has no page header", bytes.len()),
            ));
        }
        let page = Self::new(bytes, base, Header::decode(bytes))?;
        if !page.is_leaf() {
            return Err(page.fault("inline bucket is not a leaf"));
        }
        Ok(page)
    }

    /// Creates a page that [`Self::new`] has already checked, with its earlier header.
    #[inline]
    pub(crate) fn again(bytes: &'a [u8], base: u64, header: Header) -> Self {
        Self { bytes, base, header }
    }

    pub(crate) fn header(&self) -> Header {
        self.header
    }

    #[inline]
    pub(crate) fn is_leaf(&self) -> bool {
        self.header.flags == FLAG_LEAF
    }

    pub(crate) fn id(&self) -> u64 {
        self.header.id
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        usize::from(self.header.count)
    }

    /// Number of pages, including overflow pages.
    pub(crate) fn pages(&self) -> u64 {
        u64::from(self.header.overflow) + 1
    }

    /// Number of bytes in use: headers, keys and values.
    pub(crate) fn used(&self) -> Result<usize> {
        let mut used = HEADER_SIZE + self.len() * ELEMENT_SIZE;
        for i in 0..self.len() {
            used += if self.is_leaf() {
                let element = self.leaf(i)?;
                element.key.len() + element.value.len()
            } else {
                self.key(i)?.len()
            };
        }
        Ok(used)
    }

    /// Number of bytes in use by a packed leaf, whose keys and values are contiguous and in element order, as writers
    /// store them. Returns `None` for other layouts.
    pub(crate) fn packed(&self) -> Option<usize> {
        let mut end = HEADER_SIZE + self.len() * ELEMENT_SIZE;
        for at in (HEADER_SIZE..end).step_by(ELEMENT_SIZE) {
            let element = &self.bytes[at..at + ELEMENT_SIZE];
            if at + u32_at(element, 4) as usize != end {
                return None;
            }
            end += u32_at(element, 8) as usize + u32_at(element, 12) as usize;
        }
        (end <= self.bytes.len()).then_some(end)
    }

    /// The encoded elements in `range` of a [packed](Self::packed) leaf, and their keys and values.
    pub(crate) fn pieces(&self, range: Range<usize>, packed: usize) -> (&'a [u8], &'a [u8]) {
        let element = |i: usize| HEADER_SIZE + i * ELEMENT_SIZE;
        let data = |i: usize| {
            if i == self.len() { packed } else { element(i) + u32_at(self.bytes, element(i) + 4) as usize }
        };
        let elements = &self.bytes[element(range.start)..element(range.end)];
        (elements, &self.bytes[data(range.start)..data(range.end)])
    }

    /// Element `i` of a leaf page (`i < len`).
    #[inline]
    pub(crate) fn leaf(&self, i: usize) -> Result<LeafElement<'a>> {
        debug_assert!(self.is_leaf());
        let at = HEADER_SIZE + i * ELEMENT_SIZE;
        let element = &self.bytes[at..at + ELEMENT_SIZE];
        let start = at + u32_at(element, 4) as usize;
        let middle = start + u32_at(element, 8) as usize;
        let end = middle + u32_at(element, 12) as usize;
        if end > self.bytes.len() {
            return Err(self.outside(i, end));
        }
        Ok(LeafElement {
            flags: u32_at(element, 0),
            key: &self.bytes[start..middle],
            value: &self.bytes[middle..end],
        })
    }

    /// The value of leaf element `i` (`i < len`); `None` if it is a bucket.
    #[inline]
    pub(crate) fn value(&self, i: usize) -> Result<Option<&'a [u8]>> {
        let element = self.leaf(i)?;
        Ok((element.flags & BUCKET_FLAG == 0).then_some(element.value))
    }

    /// Whether leaf element `i` is a bucket. Reads only the element array.
    pub(crate) fn is_bucket(&self, i: usize) -> bool {
        u32_at(self.bytes, HEADER_SIZE + i * ELEMENT_SIZE) & BUCKET_FLAG != 0
    }

    /// Key of element `i` (`i < len`).
    #[inline]
    pub(crate) fn key(&self, i: usize) -> Result<&'a [u8]> {
        self.sound_key_at(i).ok_or_else(|| self.outside(i, self.key_range(i).end))
    }

    #[inline]
    fn key_range(&self, i: usize) -> Range<usize> {
        let at = HEADER_SIZE + i * ELEMENT_SIZE;
        let element = &self.bytes[at..at + ELEMENT_SIZE];
        let shift = if self.is_leaf() { 4 } else { 0 };
        let start = at + u32_at(element, shift) as usize;
        start..start + u32_at(element, shift + 4) as usize
    }

    /// Child page of branch element `i` (`i < len`).
    #[inline]
    pub(crate) fn child(&self, i: usize) -> u64 {
        debug_assert!(!self.is_leaf());
        u64_at(self.bytes, HEADER_SIZE + i * ELEMENT_SIZE + 8)
    }

    /// Appends a copy of this branch page with the page ID `id`, and with new page IDs for some children.
    pub(crate) fn copy_branch(&self, out: &mut Vec<u8>, id: u64, moved: impl Iterator<Item = (usize, u64)>) {
        debug_assert!(!self.is_leaf());
        let begin = out.len();
        out.extend_from_slice(&Header { id, ..self.header }.encode());
        append(out, &self.bytes[HEADER_SIZE..]);
        for (i, child) in moved {
            let at = begin + HEADER_SIZE + i * ELEMENT_SIZE + 8;
            out[at..at + 8].copy_from_slice(&child.to_le_bytes());
        }
    }

    /// Position of a slice of this page, relative to `base`.
    pub(crate) fn position(&self, part: &[u8]) -> u64 {
        self.base + (part.as_ptr().addr() - self.bytes.as_ptr().addr()) as u64
    }

    #[cold]
    fn outside(&self, i: usize, end: usize) -> Error {
        self.fault(format!("element {i} ends at byte {end} of {}", self.bytes.len()))
    }

    #[cold]
    pub(crate) fn fault(&self, what: impl Into<String>) -> Error {
        Error::corrupt(self.header.id, what)
    }
}

impl<'a> Keys<'a> for Page<'a> {
    #[inline]
    fn count(self) -> usize {
        self.len()
    }

    #[inline]
    fn key_at(self, i: usize) -> Result<&'a [u8]> {
        self.key(i)
    }

    #[inline]
    fn sound_key_at(self, i: usize) -> Option<&'a [u8]> {
        self.bytes.get(self.key_range(i))
    }
}
