//! Memory maps: survival of read errors, and the pages that are in memory.
//!
//! If the disk cannot read a page of a mapped file, or the file has become shorter, the kernel sends `SIGBUS`. After
//! [`read_errors_as_zeros`], such a page of a [`Registered`] map contains zeros instead. The checks of its reader then fail.

use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::{io, mem, ptr};

/// Maximum number of registered maps. A read error in a further one ends the process.
const MAPS_MAX: usize = 256;

/// Address and length of each map; the address of a free place is 0.
static MAPS: [(AtomicUsize, AtomicUsize); MAPS_MAX] =
    [const { (AtomicUsize::new(0), AtomicUsize::new(0)) }; MAPS_MAX];
/// The action before the handler, and the size of a page in bytes.
static BEFORE: OnceLock<(libc::sigaction, usize)> = OnceLock::new();

/// The registration of a map, until it is dropped.
#[derive(Debug)]
pub struct Registered(Option<usize>);

impl Registered {
    /// Registers the `len` bytes at `start`.
    ///
    /// # Safety
    /// They are a read-only map of a file, and stay mapped until the result is dropped.
    #[must_use]
    pub unsafe fn new(start: *const u8, len: usize) -> Registered {
        let place =
            MAPS.iter().position(|map| map.0.compare_exchange(0, start.addr(), SeqCst, SeqCst).is_ok());
        Registered(place.inspect(|place| MAPS[*place].1.store(len, SeqCst)))
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        if let Some((start, len)) = self.0.map(|place| &MAPS[place]) {
            len.store(0, SeqCst);
            start.store(0, SeqCst);
        }
    }
}

/// Whether `len` mapped bytes at `start` can be read without waiting for a disk (`mincore`).
///
/// # Errors
/// The bytes are not mapped.
pub fn is_resident(start: *const u8, len: usize) -> io::Result<bool> {
    let (page, mut flags) = (page_size()?, [0_u8; 64]);
    let (first, end) = (start.addr() / page, start.addr().saturating_add(len).div_ceil(page));
    for from in (first..end).step_by(flags.len()) {
        let count = flags.len().min(end - from);
        let address = start.with_addr(from * page).cast_mut().cast();
        // SAFETY: the call reads no memory, and writes one byte per page to `flags`, which has at least `count`.
        crate::done(unsafe { libc::mincore(address, count * page, flags.as_mut_ptr().cast()) })?;
        if flags[..count].iter().any(|flag| flag & 1 == 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn page_size() -> io::Result<usize> {
    // SAFETY: the call takes only a number.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).map_err(io::Error::other)
}

/// Installs the handler of `SIGBUS` for the whole process. Other faults still get the former action.
///
/// # Errors
/// Those of the operating system.
pub fn read_errors_as_zeros() -> io::Result<()> {
    // SAFETY: the structure contains numbers and optional pointers, for which zeros are valid.
    let [mut before, mut action]: [libc::sigaction; 2] = unsafe { mem::zeroed() };
    // SAFETY: without a new action, the call only writes the current one to `before`.
    crate::done(unsafe { libc::sigaction(libc::SIGBUS, ptr::null(), &raw mut before) })?;
    let page = page_size()?;
    BEFORE.get_or_init(|| (before, page));
    action.sa_sigaction = handle as *const () as usize;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
    // SAFETY: the handler has the signature for `SA_SIGINFO`, and uses only atomics and system calls.
    crate::done(unsafe { libc::sigaction(libc::SIGBUS, &raw const action, ptr::null_mut()) })
}

/// Maps zeros over the page of a fault. The instruction runs again after the return.
extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    let Some((before, page)) = BEFORE.get() else { return };
    // SAFETY: the kernel passes a valid description of the fault.
    let address = unsafe { (*info).si_addr() };
    let contains = |(start, len): &(AtomicUsize, AtomicUsize)| {
        let first = start.load(SeqCst);
        // Another map may have taken the place between the loads.
        address.addr().wrapping_sub(first) < len.load(SeqCst) && first == start.load(SeqCst)
    };
    let (at, flags) =
        (address.map_addr(|at| at / page * page), libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANON);
    // SAFETY: the page belongs to a registered map, which the faulting thread keeps alive. The page was unreadable.
    if !MAPS.iter().any(contains) || unsafe { libc::mmap(at, *page, libc::PROT_READ, flags, -1, 0) } != at {
        // SAFETY: the system has returned this action for the same signal.
        unsafe { libc::sigaction(signal, before, ptr::null_mut()) };
    }
}
