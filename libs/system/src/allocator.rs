//! Early return of freed memory to the system.
//!
//! Allocators keep freed memory for a while, and do not always reuse it. A few blocks of 30 MB then exceed the limit of a small
//! container, although only one is in use.

use std::alloc::{GlobalAlloc, Layout};

/// Size from which a block is large, in bytes. Smaller ones are frequent, and fresh pages would cost too much time.
const LARGE: usize = 8 << 20;
/// A multiple of the page size of every system, in bytes.
const PAGE: usize = 64 << 10;

/// Wraps an allocator, and discards the pages of each large block before that allocator frees it (`madvise`).
#[derive(Debug)]
pub struct Releasing<A>(pub A);

// SAFETY: all blocks come from the inner allocator and return to it. Only the contents of a block that is being freed change.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Releasing<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's conditions are those of the inner allocator.
        unsafe { self.0.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // A block that shrinks a little usually stays in its place.
        if layout.size() < LARGE || (layout.size() / 2..=layout.size()).contains(&new_size) {
            // SAFETY: as above.
            return unsafe { self.0.realloc(block, layout, new_size) };
        }
        // SAFETY: the caller guarantees that `new_size` is valid with this alignment. Both blocks have the copied bytes.
        unsafe {
            let new = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
            if !new.is_null() {
                new.copy_from_nonoverlapping(block, layout.size().min(new_size));
                self.dealloc(block, layout);
            }
            new
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() >= LARGE {
            let skipped = block.addr().next_multiple_of(PAGE) - block.addr();
            let len = (layout.size() - skipped) / PAGE * PAGE;
            // SAFETY: the pages are inside the block, which has no other user. After an error, they only stay in memory.
            unsafe { libc::madvise(block.add(skipped).cast(), len, libc::MADV_DONTNEED) };
        }
        // SAFETY: the caller's conditions are those of the inner allocator.
        unsafe { self.0.dealloc(block, layout) }
    }
}

/// mimalloc's option for the time for which it keeps freed memory, in milliseconds. Its bindings lack the name.
#[cfg(feature = "mimalloc")]
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

/// Makes mimalloc return freed memory at once if the process may use less than 256 MiB. `memory` is that limit in bytes.
///
/// Otherwise it keeps freed memory for 1 s, which costs a busy process about 30 MiB. Even 10 ms cost half of that.
/// `MIMALLOC_PURGE_DELAY` overrides both. Call this before other threads start.
#[cfg(feature = "mimalloc")]
pub fn fit_mimalloc_to(memory: u64) {
    if memory < 256 << 20 {
        // SAFETY: the call stores one word, and mimalloc works with any delay.
        unsafe { libmimalloc_sys::mi_option_set_default(PURGE_DELAY, 0) };
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::alloc::System;

    use super::*;

    /// Never frees a block, so that the test can read it afterwards.
    struct Keeping;

    // SAFETY: the blocks come from the system's allocator.
    unsafe impl GlobalAlloc for Keeping {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            // SAFETY: the conditions are the same.
            unsafe { System.alloc(layout) }
        }

        unsafe fn dealloc(&self, _: *mut u8, _: Layout) {}
    }

    #[test]
    fn only_large_blocks_lose_their_pages_and_a_moved_one_keeps_its_bytes() {
        let allocator = Releasing(Keeping);
        for (size, left) in [(LARGE - 1, 7), (LARGE + 1, 0)] {
            let layout = Layout::from_size_align(size, 1).unwrap();
            // SAFETY: both blocks stay allocated, and have `size` bytes or more.
            unsafe {
                let old = allocator.alloc(layout);
                old.write_bytes(7, size);
                let new = allocator.realloc(old, layout, 2 * size);
                assert_eq!([0, size / 2, size - 1].map(|at| *new.add(at)), [7; 3]);
                assert_eq!(old.add(size / 2).read_volatile(), left);
            }
        }
    }

    #[test]
    #[cfg(feature = "mimalloc")]
    fn only_a_small_limit_shortens_the_purge_delay() {
        // SAFETY: no other test uses mimalloc.
        let delay = || unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(delay(), 1000, "mimalloc has another default, or another number for the option");
        for (memory, expected) in [(u64::MAX, 1000), (256 << 20, 1000), (128 << 20, 0)] {
            fit_mimalloc_to(memory);
            assert_eq!(delay(), expected);
        }
    }
}
