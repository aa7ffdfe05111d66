#![doc = include_str!("../README.md")]
//!
//! # Implementations
//!
//! The storage engines of this workspace access files only through a [`Disk`] and its [`File`]s, never through
//! `std::fs`. [`RealDisk`] translates each call to one system call. [`SimDisk`] simulates a disk that can lose power.
//! `platform/` has the calls of Linux and their portable form.
//!
//! The crate also defines [`SnapshotId`], which the crates for logs and snapshots share. It does not interpret the
//! contents of files.
//!
//! # Durability
//!
//! All implementations follow these rules:
//!
//! | after | survives a power cut |
//! |---|---|
//! | `write_at` | no guarantee: any subset of the written 512-byte sectors |
//! | [`File::sync_data`] | the contents and the length of the file |
//! | [`File::sync_all`] | also its other metadata |
//! | [`Disk::open`] with `create`, [`Disk::rename`], [`Disk::remove_file`], [`Disk::create_dir`] | no guarantee until [`Disk::sync_dir`] on the parent directory |
//!
//! After a failed sync, the state of all bytes written since the last successful sync is unknown. The kernel may have
//! dropped the dirty pages and may report success the next time. Therefore the caller must stop using the file.

mod anchored;
mod deprecated;
mod map;
mod platform;
mod real;
mod sim;
mod snapshot_id;

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

pub use anchored::anchor;
#[expect(deprecated, reason = "released functions stay")]
pub use deprecated::{has_wakeup_preemption, set_time_slices, set_wakeup_preemption, shorten_time_slices};
pub use map::Map;
pub use real::RealDisk;
pub use sim::{Faults, Latency, PowerCut, SimDisk};
pub use snapshot_id::SnapshotId;

/// Options for [`Disk::open`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// Open for reading and writing; otherwise read-only.
    pub write: bool,
    /// Create the file if it does not exist (requires `write`).
    pub create: bool,
    /// Fail with [`io::ErrorKind::AlreadyExists`] if the file exists (requires `create`).
    pub exclusive: bool,
    /// Truncate an existing file to length 0 (requires `write`).
    pub truncate: bool,
    /// Permission bits for a new file, before the umask; 0 stands for `0o600`.
    pub mode: u32,
}

impl OpenOptions {
    /// Reads an existing file.
    #[must_use]
    pub fn read() -> Self {
        Self::default()
    }

    /// Reads and writes an existing file.
    #[must_use]
    pub fn write() -> Self {
        Self { write: true, ..Self::default() }
    }

    /// Reads and writes a file. Creates it if it does not exist.
    #[must_use]
    pub fn create() -> Self {
        Self { write: true, create: true, ..Self::default() }
    }

    /// Reads and writes a new file, which must not exist yet.
    #[must_use]
    pub fn create_new() -> Self {
        Self { write: true, create: true, exclusive: true, ..Self::default() }
    }

    /// Sets the permission bits for a new file.
    #[must_use]
    pub fn mode(self, mode: u32) -> Self {
        Self { mode, ..self }
    }

    /// Truncates an existing file to length 0.
    #[must_use]
    pub fn truncate(self) -> Self {
        Self { truncate: true, ..self }
    }
}

/// Result of [`Disk::metadata`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// Length in bytes (0 for a directory).
    pub len: u64,
    /// Whether the path is a directory.
    pub is_dir: bool,
    /// Unix permission bits (`0o7777` mask).
    pub mode: u32,
}

/// Types of advisory locks. On Linux and on the simulated disk, open-file-description locks and `flock` locks are
/// independent of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// Exclusive open-file-description lock over the whole file (`fcntl F_OFD_SETLK`). etcd uses it for WAL segments.
    /// On other systems than Linux it is `flock(LOCK_EX)`, as in etcd.
    OfdExclusive,
    /// `flock(LOCK_EX)`. bbolt uses it for databases opened for writing.
    FlockExclusive,
    /// `flock(LOCK_SH)`. bbolt uses it for databases opened as read-only.
    FlockShared,
}

/// A file system, real or simulated.
///
/// Relative paths start at the working directory of the process (real) or at the root (simulated).
pub trait Disk: fmt::Debug + Send + Sync {
    /// Opens or creates a file.
    ///
    /// # Errors
    /// Those of the operating system, such as "not found", "already exists" or "no space".
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>>;

    /// Returns the length and type of a path.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if the path does not exist.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// Returns the names in a directory, sorted bytewise, without `.` and `..`. Names that are not valid UTF-8 are
    /// skipped.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`], or another error of the operating system.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Creates one directory. Its parent must exist.
    ///
    /// # Errors
    /// [`io::ErrorKind::AlreadyExists`], or another error of the operating system.
    fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()>;

    /// Renames a file or directory. Replaces an existing file.
    ///
    /// # Errors
    /// Those of the operating system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Open handles and maps of it stay valid.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`], or another error of the operating system.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with its contents.
    ///
    /// # Errors
    /// Those of the operating system.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Makes the entries of a directory durable (creations, renames, removals).
    ///
    /// # Errors
    /// Those of the operating system. After an error the state of the entries is unknown.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Whether the path exists.
    ///
    /// # Errors
    /// Those of [`Disk::metadata`], except "not found".
    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.metadata(path) {
            Ok(_) => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// Whether the path is a symbolic link, or on another device than its parent. A rename of it, or of its parent, would
    /// then take that device away from the path. The default suits disks that have neither.
    ///
    /// # Errors
    /// Those of [`Disk::metadata`], except "not found".
    fn is_link_or_mount(&self, _path: &Path) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns this disk with relative paths that always start at the present working directory; see [`anchor`]. The default,
    /// `None`, suits disks whose working directory cannot change.
    fn anchored(&self) -> Option<Arc<dyn Disk>> {
        None
    }

    /// Creates a directory and its missing parents. Syncs the parent of each new directory. The directories of a failed or
    /// interrupted call are not new to the next one, so they need [`Disk::sync_ancestors`].
    ///
    /// # Errors
    /// Those of [`Disk::create_dir`]; [`io::ErrorKind::AlreadyExists`] only if the path is a file.
    /// [`io::ErrorKind::NotFound`] if a symbolic link in the path has no target.
    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        if path.as_os_str().is_empty() {
            return Ok(());
        }
        // This drops a final `/.`, with which no directory can be created.
        let path = path.components().as_path();
        if self.exists(path)? {
            let is_dir = self.metadata(path)?.is_dir;
            return if is_dir { Ok(()) } else { Err(io::ErrorKind::AlreadyExists.into()) };
        }
        let parent = path.parent().filter(|p| !p.as_os_str().is_empty());
        if let Some(parent) = parent {
            self.create_dir_all(parent, mode)?;
        }
        match self.create_dir(path, mode) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
            Err(_) if !self.exists(path)? => {
                let text =
                    format!("{} is a link to a missing directory; mount or create that", path.display());
                return Err(io::Error::new(io::ErrorKind::NotFound, text));
            }
            _ => {}
        }
        self.sync_dir(parent.unwrap_or(Path::new(".")))
    }

    /// Syncs each directory that `path` names above its last component. Their creator may not have done so.
    /// [`RealDisk`] also syncs those above the place to which its symbolic links lead.
    ///
    /// # Errors
    /// Those of [`Disk::sync_dir`]. A directory that cannot be opened or has no syncs is skipped: a volume may be mounted in it.
    fn sync_ancestors(&self, path: &Path) -> io::Result<()> {
        sync_dirs(self, dirs_above(path))
    }

    /// Reads a whole file into memory. The caller must ensure that the file is not too large.
    ///
    /// # Errors
    /// Those of [`Disk::open`] and [`File::read_exact_at`].
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, OpenOptions::read())?;
        let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; len];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

/// The directories that `path` names above its last component.
fn dirs_above(path: &Path) -> impl Iterator<Item = &Path> {
    path.ancestors().skip(1).map(|dir| if dir.as_os_str().is_empty() { Path::new(".") } else { dir })
}

/// Syncs directories, except those that cannot be opened or have no syncs.
fn sync_dirs(
    disk: &(impl Disk + ?Sized),
    dirs: impl IntoIterator<Item = impl AsRef<Path>>,
) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    dirs.into_iter().try_for_each(|dir| match disk.sync_dir(dir.as_ref()) {
        Err(e) if matches!(e.kind(), PermissionDenied | ReadOnlyFilesystem | InvalidInput) => Ok(()),
        synced => synced,
    })
}

/// An open file. All reads and writes have an explicit offset; there is no cursor.
///
/// Dropping the last handle closes the file and releases its locks.
#[expect(clippy::len_without_is_empty, reason = "a fallible length has no use for an `is_empty` beside it")]
pub trait File: fmt::Debug + Send + Sync {
    /// Reads up to `buf.len()` bytes at `offset`. Returns fewer only at the end of the file, and 0 beyond it.
    ///
    /// # Errors
    /// Those of the operating system.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `bufs` one after the other, starting at `offset`.
    ///
    /// # Errors
    /// Those of the operating system, such as [`io::ErrorKind::StorageFull`]. A part of the data may have been
    /// written.
    fn write_vectored_at(&self, bufs: &[io::IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// Makes the contents and the length durable (`fdatasync`; on macOS `F_FULLFSYNC`).
    ///
    /// # Errors
    /// Those of the operating system. After an error the state of all writes since the last successful sync is
    /// unknown, so stop using the file.
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the contents and all metadata durable (`fsync`; on macOS `F_FULLFSYNC`).
    ///
    /// # Errors
    /// Those of [`File::sync_data`].
    fn sync_all(&self) -> io::Result<()>;

    /// Reserves space for `offset..offset + len`, and extends the file if it is shorter (`fallocate`, mode 0). New
    /// bytes are zero. Without support by the system or the file system, the file is only extended. ZFS does the same.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`], or another error of the operating system.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()>;

    /// Lets the device fill `offset..offset + len` with zeros, instead of sending them (`FALLOC_FL_WRITE_ZEROES`). Later
    /// writes to this range then change no metadata. Returns false, without a change, if the kernel, the file system or
    /// the device does not support this.
    ///
    /// # Errors
    /// Those of the operating system, except "not supported".
    fn write_zeros(&self, offset: u64, len: u64) -> io::Result<bool> {
        let _ = (offset, len);
        Ok(false)
    }

    /// Truncates or extends the file. New bytes are zero; space for them may not be reserved.
    ///
    /// # Errors
    /// Those of the operating system.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Length in bytes.
    ///
    /// # Errors
    /// Those of the operating system.
    fn len(&self) -> io::Result<u64>;

    /// Free bytes of the file's file system, without those that only root can use. A quota may allow fewer. The default, `None`,
    /// suits disks that do not tell.
    ///
    /// # Errors
    /// Those of the operating system.
    fn available_space(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Tries to take an advisory lock without waiting. Returns false if another handle holds a conflicting one.
    ///
    /// # Errors
    /// Those of the operating system, except "would block".
    fn try_lock(&self, kind: LockKind) -> io::Result<bool>;

    /// Releases the lock of this type.
    ///
    /// # Errors
    /// Those of the operating system.
    fn unlock(&self, kind: LockKind) -> io::Result<()>;

    /// Maps the first `len` bytes as read-only and shared memory, so later writes to the file are visible. `len` may
    /// exceed the length of the file. Bytes beyond its end must not be accessed until the file has grown.
    ///
    /// # Errors
    /// Those of the operating system.
    fn map(&self, len: usize) -> io::Result<Map>;

    /// Reads exactly `buf.len()` bytes at `offset`.
    ///
    /// # Errors
    /// [`io::ErrorKind::UnexpectedEof`] if the file is too short, or those of [`File::read_at`].
    fn read_exact_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buf.len() {
            let n = self.read_at(&mut buf[done..], offset + done as u64)?;
            if n == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            done += n;
        }
        Ok(())
    }

    /// Writes all of `buf` at `offset`.
    ///
    /// # Errors
    /// Those of [`File::write_vectored_at`].
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_vectored_at(&[io::IoSlice::new(buf)], offset)
    }
}
