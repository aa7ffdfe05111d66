//! The memory map of the file. Miri cannot map files, so there a buffer replaces the map.
//!
//! This module creates no slices, because only [`crate::snapshot`] knows which bytes do not change.

pub(crate) use kind::Map;

#[cfg(not(miri))]
mod kind {
    use std::io::{self, IoSlice};
    use std::ops::Range;

    use stanchion_disk::File;

    use crate::leaf_hints::LeafHints;

    #[derive(Debug)]
    pub(crate) struct Map {
        bytes: stanchion_disk::Map,
        pub(crate) leaf_hints: LeafHints,
    }

    impl Map {
        /// Maps the first `len` bytes. The file may be shorter at first.
        pub(crate) fn new(file: &dyn File, len: usize) -> io::Result<Self> {
            Ok(Self { bytes: file.map(len)?, leaf_hints: LeafHints::default() })
        }

        /// Creates a longer map of the same file.
        pub(crate) fn longer(&self, file: &dyn File, len: usize) -> io::Result<Self> {
            Self::new(file, len)
        }

        /// Pointer to the map. Reads are valid for [`Self::len`] bytes, up to the end of the file.
        #[inline]
        pub(crate) fn as_ptr(&self) -> *const u8 {
            self.bytes.as_ptr()
        }

        #[inline]
        pub(crate) fn len(&self) -> usize {
            self.bytes.len()
        }

        pub(crate) fn is_cached(&self, bytes: Range<usize>) -> bool {
            self.bytes.is_cached(bytes)
        }

        pub(crate) fn read_ahead(&self, bytes: Range<usize>) {
            self.bytes.read_ahead(bytes);
        }

        /// Called after every write to pages of the file. Does nothing, because the kernel updates the map.
        #[inline]
        pub(crate) fn written(&self, _slices: &[IoSlice<'_>], _offset: u64) {}
    }
}

#[cfg(miri)]
mod kind {
    use std::io::{self, IoSlice};
    use std::ops::Range;
    use std::sync::Arc;

    use stanchion_disk::File;

    use crate::leaf_hints::LeafHints;

    /// Size of the buffer in bytes. All maps of an open file share it, as real maps share the pages of the kernel.
    const BUFFER: usize = 4 << 20;

    /// Commits write to the buffer as well as to the file. A write to bytes that a reader has borrowed, or that is not
    /// synchronised with its reads, is undefined behaviour, and Miri reports it.
    #[derive(Debug)]
    pub(crate) struct Map {
        buffer: Arc<Buffer>,
        len: usize,
        pub(crate) leaf_hints: LeafHints,
    }

    #[derive(Debug)]
    struct Buffer(*mut [u8]);

    // SAFETY: only the single writer of the database writes to the buffer, and only to pages that no transaction
    // reads. Snapshots guarantee this for the file; running under Miri verifies it.
    #[allow(unsafe_code)]
    unsafe impl Send for Buffer {}
    // SAFETY: as above.
    #[allow(unsafe_code)]
    unsafe impl Sync for Buffer {}

    impl Drop for Buffer {
        #[allow(unsafe_code)]
        fn drop(&mut self) {
            // SAFETY: the pointer came from a box in `Map::new`, and this is its only owner.
            drop(unsafe { Box::from_raw(self.0) });
        }
    }

    impl Map {
        pub(crate) fn new(file: &dyn File, len: usize) -> io::Result<Self> {
            let mut bytes = vec![0; BUFFER].into_boxed_slice();
            let file_len = usize::try_from(file.len()?).map_err(io::Error::other)?;
            let present = bytes.get_mut(..file_len).ok_or_else(too_long)?;
            file.read_exact_at(present, 0)?;
            Self::of(Arc::new(Buffer(Box::into_raw(bytes))), len)
        }

        pub(crate) fn longer(&self, _file: &dyn File, len: usize) -> io::Result<Self> {
            Self::of(Arc::clone(&self.buffer), len)
        }

        fn of(buffer: Arc<Buffer>, len: usize) -> io::Result<Self> {
            if len > BUFFER {
                return Err(too_long());
            }
            Ok(Self { buffer, len, leaf_hints: LeafHints::default() })
        }

        pub(crate) fn as_ptr(&self) -> *const u8 {
            self.buffer.0.cast()
        }

        pub(crate) fn len(&self) -> usize {
            self.len
        }

        pub(crate) fn is_cached(&self, _bytes: Range<usize>) -> bool {
            true
        }

        pub(crate) fn read_ahead(&self, _bytes: Range<usize>) {}

        #[allow(unsafe_code)]
        pub(crate) fn written(&self, slices: &[IoSlice<'_>], offset: u64) {
            let mut at = offset as usize;
            for slice in slices {
                assert!(at + slice.len() <= BUFFER, "a file of at most {BUFFER} bytes");
                // SAFETY: the range is within the buffer, and no transaction reads it; see above.
                unsafe {
                    self.buffer.0.cast::<u8>().add(at).copy_from_nonoverlapping(slice.as_ptr(), slice.len())
                };
                at += slice.len();
            }
        }
    }

    fn too_long() -> io::Error {
        io::Error::other(format!("under Miri a map has at most {BUFFER} bytes"))
    }
}
