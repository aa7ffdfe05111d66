//! [`SimDisk`]: an in-memory disk that simulates the failures of real disks. Equal seeds and calls give equal results.
//!
//! After a power cut, the following unsynced changes remain:
//!
//! - For a file: all, none, or any subset of the written 512-byte sectors, with one of the lengths since its last
//!   sync.
//! - For a directory: the first few of its creations, renames and removals. A rename is atomic.
//!
//! Syncing a file does not make its name durable. Syncing a directory does not make the contents of its files durable.
//!
//! Paths with `..` are rejected.
//!
//! To test all possible crashes, count the changes of one run with [`SimDisk::changes`]. Then repeat the run with
//! [`SimDisk::crash_at`] for each number up to this count. [`SimDisk::after_power_cut`] can be called repeatedly with
//! different seeds, for different results of the same crash.
//!
//! The durable state plus the pending changes, in order, equals the state that readers see. A sync makes changes
//! durable; a power cut keeps some of the pending ones.

mod content;
mod faults;
mod file;
mod locks;
mod random;
mod tree;

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use faults::{Faults, Latency, PowerCut};

use crate::{Disk, File, LockKind, Map, Metadata, OpenOptions};
use file::FileData;
use locks::Locks;
use random::Random;
use tree::{Content, Dir, NodeId, Tree};

/// A simulated disk. Clones refer to the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    tree: Tree,
    locks: Locks,
    random: Random,
    faults: Faults,
    changes: u64,
    crash_at: Option<u64>,
    crashed: bool,
    writes_zeros: bool,
    elapsed_nanos: u64,
    next_handle: u64,
}

/// Type of a call, for counting, faults and latency.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Read,
    Write,
    Sync,
    Name,
}

impl SimDisk {
    /// Creates an empty disk. `seed` determines all its random choices.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with_tree(Tree::new(), seed, Faults::default())
    }

    fn with_tree(tree: Tree, seed: u64, faults: Faults) -> Self {
        let state = State {
            tree,
            locks: Locks::default(),
            random: Random::new(seed),
            faults,
            changes: 0,
            crash_at: None,
            crashed: false,
            writes_zeros: false,
            elapsed_nanos: 0,
            next_handle: 0,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Locks the state, also after a panic: files are closed while a thread unwinds.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the faults for all later calls.
    pub fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// Lets the disk support [`File::write_zeros`]. By default it does not, like most devices.
    pub fn support_write_zeros(&self) {
        self.state().writes_zeros = true;
    }

    /// Number of calls so far that change files or names, or sync them. A crash can be simulated at each of them.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.state().changes
    }

    /// Cuts the power during change number `n`, counted from 1 since the creation of the disk. The change may be
    /// performed partially. This call and all later ones fail with [`PowerCut`].
    pub fn crash_at(&self, n: u64) {
        self.state().crash_at = Some(n);
    }

    /// Cuts the power now.
    pub fn cut_power(&self) {
        self.state().crashed = true;
    }

    /// Whether the power was cut.
    #[must_use]
    pub fn is_crashed(&self) -> bool {
        self.state().crashed
    }

    /// Returns a new disk with the data that remains if the power is cut now. `seed` determines the result. The
    /// original disk is not changed.
    #[must_use]
    pub fn after_power_cut(&self, seed: u64) -> Self {
        let state = self.state();
        let mut random = Random::new(seed);
        let tree = state.tree.survivor(&mut random);
        Self::with_tree(tree, random.next(), Faults { read_only: false, ..state.faults.clone() })
    }

    /// Creates an independent copy of the running disk, without open handles and locks.
    ///
    /// # Errors
    /// None: the copy needs no system call.
    pub fn fork(&self, seed: u64) -> io::Result<Self> {
        let state = self.state();
        Ok(Self::with_tree(state.tree.fork(), seed, state.faults.clone()))
    }

    /// Flips one bit of a file, in memory and on the medium. Positions beyond the end are ignored.
    ///
    /// # Errors
    /// The file does not exist.
    pub fn flip_bit(&self, path: &Path, offset: u64, bit: u32) -> io::Result<()> {
        let mut state = self.state();
        let id = state.tree.find(path)?;
        state.tree.file(id)?.flip_bit(offset, bit)
    }

    /// Total virtual duration of all calls in nanoseconds.
    #[must_use]
    pub fn elapsed_nanos(&self) -> u64 {
        self.state().elapsed_nanos
    }

    /// Used space in bytes.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.state().used_bytes()
    }

    /// Starts a call that is not a possible crash point.
    fn begin(&self, call: Call) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        state.begin(call)?;
        Ok(state)
    }
}

impl State {
    fn begin(&mut self, call: Call) -> io::Result<()> {
        if self.crashed {
            return Err(io::Error::other(PowerCut));
        }
        let latency = self.faults.latency;
        let (nanos, rate) = match call {
            Call::Read => (latency.read_nanos, self.faults.read_error),
            Call::Name => (latency.write_nanos, self.faults.name_error),
            // These calls have effects even if they fail, so their callers decide about faults.
            Call::Write => (latency.write_nanos, 0.0),
            Call::Sync => (latency.sync_nanos, 0.0),
        };
        self.elapsed_nanos += nanos;
        if self.faults.read_only && matches!(call, Call::Write | Call::Name) {
            return Err(io::Error::from_raw_os_error(libc::EROFS));
        }
        if self.random.chance(rate) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        Ok(())
    }

    /// Counts a change after its effect on the cache. The power may be cut before it is complete.
    fn changed(&mut self) -> io::Result<()> {
        self.changes += 1;
        if self.crash_at == Some(self.changes) {
            self.crashed = true;
            return Err(io::Error::other(PowerCut));
        }
        Ok(())
    }

    fn used_bytes(&self) -> u64 {
        self.tree.files().map(FileData::allocated_bytes).sum()
    }

    /// Number of bytes of a range, from its start, for which there is space.
    fn room(&mut self, id: NodeId, offset: u64, len: u64) -> io::Result<u64> {
        let Some(budget) = self.faults.space_bytes else { return Ok(len) };
        let left = budget.saturating_sub(self.used_bytes());
        Ok(self.tree.file(id)?.fitting(offset, len, left))
    }

    /// Number of bytes that a write stores, and the error that ends it.
    fn write_fault(&mut self, id: NodeId, offset: u64, len: u64) -> io::Result<(u64, Option<io::Error>)> {
        let room = self.room(id, offset, len)?;
        let rate = self.faults.write_error;
        if self.random.chance(rate) {
            let done = self.random.below(room + 1);
            return Ok((done, Some(io::Error::from_raw_os_error(libc::EIO))));
        }
        let error = (room < len).then(|| io::Error::from_raw_os_error(libc::ENOSPC));
        Ok((room, error))
    }

    /// Randomly flips a bit in the range of a read.
    fn read_fault(&mut self, id: NodeId, offset: u64, len: u64) -> io::Result<()> {
        let rate = self.faults.bit_flip;
        if len > 0 && self.random.chance(rate) {
            let (at, bit) = (offset + self.random.below(len), self.random.below(8) as u32);
            self.tree.file(id)?.flip_bit(at, bit)?;
        }
        Ok(())
    }
}

/// File offsets are signed in system calls, so higher values are errors.
fn check_range(offset: u64, len: u64, beyond: libc::c_int) -> io::Result<()> {
    match offset.checked_add(len) {
        Some(end) if i64::try_from(end).is_ok() => Ok(()),
        _ => Err(io::Error::from_raw_os_error(beyond)),
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        let mut state = self.begin(Call::Read)?;
        if options.write && state.faults.read_only {
            return Err(io::Error::from_raw_os_error(libc::EROFS));
        }
        let id = match state.tree.find(path) {
            Ok(_) if options.exclusive => return Err(io::ErrorKind::AlreadyExists.into()),
            Ok(id) => {
                let file = state.tree.file(id)?;
                if options.truncate {
                    file.set_len(0)?;
                    state.changed()?;
                }
                id
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound && options.create => {
                let rate = state.faults.name_error;
                if state.random.chance(rate) {
                    return Err(io::Error::from_raw_os_error(libc::EIO));
                }
                let (dir, name) = state.tree.parent(path)?;
                let mode = if options.mode == 0 { 0o600 } else { options.mode };
                let id = state.tree.create(dir, name, Content::File(FileData::new()), mode)?;
                state.changed()?;
                id
            }
            Err(e) => return Err(e),
        };
        state.tree.node_mut(id)?.handles += 1;
        state.next_handle += 1;
        let handle = state.next_handle;
        Ok(Arc::new(SimFile { disk: self.clone(), id, handle, writable: options.write }))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let state = self.begin(Call::Read)?;
        let node = state.tree.node(state.tree.find(path)?)?;
        Ok(match &node.content {
            Content::File(file) => Metadata { len: file.cache.bytes().len(), is_dir: false, mode: node.mode },
            Content::Dir(_) => Metadata { len: 0, is_dir: true, mode: node.mode },
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut state = self.begin(Call::Read)?;
        let id = state.tree.find(dir)?;
        Ok(state.tree.dir(id)?.names.keys().cloned().collect())
    }

    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        let mut state = self.begin(Call::Name)?;
        if state.tree.find(path).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let (dir, name) = state.tree.parent(path)?;
        state.tree.create(dir, name, Content::Dir(Dir::default()), mode)?;
        state.changed()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.begin(Call::Name)?;
        let source = state.tree.find(from)?;
        if to.starts_with(from) && to != from {
            // A directory cannot be moved into itself.
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        }
        let (from, to) = (state.tree.parent(from)?, state.tree.parent(to)?);
        if from == to {
            return Ok(());
        }
        if let Some(&target) = state.tree.dir(to.0)?.names.get(to.1) {
            match (&state.tree.node(source)?.content, &state.tree.node(target)?.content) {
                (Content::File(_), Content::File(_)) => {}
                (Content::Dir(_), Content::Dir(dir)) if dir.names.is_empty() => {}
                (_, Content::Dir(dir)) if !dir.names.is_empty() => {
                    return Err(io::ErrorKind::DirectoryNotEmpty.into());
                }
                (_, Content::Dir(_)) => return Err(io::ErrorKind::IsADirectory.into()),
                (Content::Dir(_), _) => return Err(io::ErrorKind::NotADirectory.into()),
            }
        }
        state.tree.rename(from, to)?;
        state.changed()
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.begin(Call::Name)?;
        let id = state.tree.find(path)?;
        state.tree.file(id)?;
        let (dir, name) = state.tree.parent(path)?;
        state.tree.unlink(dir, name)?;
        state.changed()
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let names = self.list(path)?;
        for name in names {
            let inner = path.join(name);
            if self.metadata(&inner)?.is_dir {
                self.remove_dir_all(&inner)?
            } else {
                self.remove_file(&inner)?
            }
        }
        let mut state = self.begin(Call::Name)?;
        let (dir, name) = state.tree.parent(path)?;
        state.tree.unlink(dir, name)?;
        state.changed()
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.begin(Call::Sync)?;
        let id = state.tree.find(dir)?;
        state.tree.dir(id)?;
        // Names are still unsynced if the power is cut during the sync.
        state.changed()?;
        let rate = state.faults.sync_error;
        if state.random.chance(rate) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        state.tree.sync_dir(id)
    }
}

/// An open file of a [`SimDisk`].
#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    id: NodeId,
    handle: u64,
    writable: bool,
}

impl SimFile {
    fn begin_change(&self) -> io::Result<MutexGuard<'_, State>> {
        if !self.writable {
            return Err(io::Error::from_raw_os_error(libc::EBADF));
        }
        self.disk.begin(Call::Write)
    }
}

impl File for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        check_range(offset, 0, libc::EINVAL)?;
        let mut state = self.disk.begin(Call::Read)?;
        let n = state.tree.file(self.id)?.cache.bytes().read(buf, offset);
        state.read_fault(self.id, offset, n as u64)?;
        Ok(state.tree.file(self.id)?.cache.bytes().read(&mut buf[..n], offset))
    }

    fn write_vectored_at(&self, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        let bytes: Vec<u8>;
        let whole: &[u8] = match bufs {
            [one] => one,
            many => {
                bytes = many.iter().map(|buf| &**buf).collect::<Vec<&[u8]>>().concat();
                &bytes
            }
        };
        check_range(offset, whole.len() as u64, libc::EINVAL)?;
        let mut state = self.begin_change()?;
        let (done, error) = state.write_fault(self.id, offset, whole.len() as u64)?;
        state.tree.file(self.id)?.write(&whole[..done as usize], offset)?;
        state.changed()?;
        error.map_or(Ok(()), Err)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.begin(Call::Sync)?;
        // Bytes are still unsynced if the power is cut during the sync.
        state.changed()?;
        let rate = state.faults.sync_error;
        if state.random.chance(rate) {
            state.tree.file(self.id)?.drop_dirty()?;
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        state.tree.file(self.id)?.sync();
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        if len == 0 {
            return Err(io::Error::from_raw_os_error(libc::EINVAL));
        }
        check_range(offset, len, libc::EFBIG)?;
        let mut state = self.begin_change()?;
        if state.room(self.id, offset, len)? < len {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        state.tree.file(self.id)?.allocate(offset, len)?;
        state.changed()
    }

    fn write_zeros(&self, offset: u64, len: u64) -> io::Result<bool> {
        if !self.disk.state().writes_zeros {
            return Ok(false);
        }
        let len = usize::try_from(len).map_err(io::Error::other)?;
        self.write_all_at(&vec![0; len], offset).map(|()| true)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        check_range(len, 0, libc::EINVAL)?;
        let mut state = self.begin_change()?;
        state.tree.file(self.id)?.set_len(len)?;
        state.changed()
    }

    fn len(&self) -> io::Result<u64> {
        let mut state = self.disk.begin(Call::Read)?;
        Ok(state.tree.file(self.id)?.cache.bytes().len())
    }

    fn available_space(&self) -> io::Result<Option<u64>> {
        let state = self.disk.begin(Call::Read)?;
        Ok(state.faults.space_bytes.map(|budget| budget.saturating_sub(state.used_bytes())))
    }

    fn try_lock(&self, kind: LockKind) -> io::Result<bool> {
        let mut state = self.disk.begin(Call::Read)?;
        Ok(state.locks.try_lock(self.id, self.handle, kind))
    }

    fn unlock(&self, kind: LockKind) -> io::Result<()> {
        let mut state = self.disk.begin(Call::Read)?;
        state.locks.unlock(self.id, self.handle, kind);
        Ok(())
    }

    fn map(&self, len: usize) -> io::Result<Map> {
        let mut state = self.disk.begin(Call::Read)?;
        state.tree.file(self.id)?.cache.map(len)
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        state.locks.release(self.id, self.handle);
        if let Ok(node) = state.tree.node_mut(self.id) {
            node.handles -= 1;
        }
    }
}
