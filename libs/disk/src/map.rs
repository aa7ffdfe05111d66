//! A read-only memory map of the start of a file.

use std::fmt;

use stanchion_system::mapped::Registered;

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
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map").field("len", &self.len()).finish()
    }
}
