//! A read-only memory map of the start of a file.

use std::fmt;
use std::ops::Range;

use stanchion_system::mapped::{Registered, is_resident};

/// Maximum number of bytes per request to read ahead. Linux shortens longer ones to a limit of the device.
const READ_AHEAD_MAX: usize = 128 << 10;

/// A read-only, shared memory map of a file. It stays valid after the file handle is dropped.
///
/// The map provides a raw pointer instead of a slice, because writes to the file change the mapped memory. Only the
/// user of the map knows which bytes do not change and may be borrowed as `&[u8]`. In `bolt`, these are pages that the
/// writer does not reuse while a reader can see them.
pub struct Map {
    /// Dropped before the map.
    _registered: Registered,
    inner: memmap2::MmapRaw,
}

impl Map {
    #[expect(unsafe_code, reason = "the handler of SIGBUS may replace pages of the map")]
    pub(crate) fn new(inner: memmap2::MmapRaw) -> Self {
        // SAFETY: the map is read-only, and outlives its registration.
        Self { _registered: unsafe { Registered::new(inner.as_ptr(), inner.len()) }, inner }
    }

    /// Address of the first byte. Reads of [`Map::len`] bytes are valid up to the end of the file.
    #[must_use]
    pub fn as_ptr(&self) -> *const u8 {
        self.inner.as_ptr()
    }

    /// Length of the map in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inner.len()
    }

    /// Whether the map has length 0.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether these bytes are in the page cache. True if the system cannot tell.
    #[must_use]
    pub fn is_cached(&self, bytes: Range<usize>) -> bool {
        is_resident(self.as_ptr().wrapping_add(bytes.start), bytes.len()).unwrap_or(true)
    }

    /// Asks the system to read these bytes into the page cache, without waiting for them. A page fault would also read
    /// the pages around them.
    pub fn read_ahead(&self, bytes: Range<usize>) {
        let end = bytes.end.min(self.len());
        for start in (bytes.start..end).step_by(READ_AHEAD_MAX) {
            // After an error, the first access reads the bytes.
            let _ =
                self.inner.advise_range(memmap2::Advice::WillNeed, start, READ_AHEAD_MAX.min(end - start));
        }
    }
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map").field("len", &self.len()).finish()
    }
}
