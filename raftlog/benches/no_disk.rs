//! A disk in memory that discards the writes to an open log. The storage's cache then has the only copy of the entries.

use std::io::{IoSlice, Result};
use std::path::Path;
use std::sync::Arc;

use stanchion_raftlog::disk::{Disk, File, LockKind, Map, Metadata, OpenOptions, SimDisk};

/// Implements methods as calls of the wrapped value.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> Result<$result> { self.0.$name($($argument),*) })*
    };
}

#[derive(Debug)]
pub(crate) struct NoDisk(pub(crate) SimDisk);

impl Disk for NoDisk {
    fn open(&self, path: &Path, options: OpenOptions) -> Result<Arc<dyn File>> {
        let file = self.0.open(path, options)?;
        let is_segment = path.iter().any(|name| name == "wal");
        Ok(if is_segment || path.ends_with("log-end") { Arc::new(NoFile(file, is_segment)) } else { file })
    }

    forward! {
        metadata(path: &Path) -> Metadata;
        list(dir: &Path) -> Vec<String>;
        create_dir(path: &Path, mode: u32) -> ();
        rename(from: &Path, to: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        sync_dir(dir: &Path) -> ();
    }
}

/// A file, and whether it keeps its head. A new storage reads that of its segment.
#[derive(Debug)]
struct NoFile(Arc<dyn File>, bool);

impl File for NoFile {
    fn write_vectored_at(&self, pieces: &[IoSlice<'_>], offset: u64) -> Result<()> {
        if self.1 && offset == 0 { self.0.write_vectored_at(pieces, 0) } else { Ok(()) }
    }

    fn sync_data(&self) -> Result<()> {
        Ok(())
    }

    fn allocate(&self, _: u64, _: u64) -> Result<()> {
        Ok(())
    }

    forward! {
        read_at(buffer: &mut [u8], offset: u64) -> usize;
        sync_all() -> ();
        set_len(len: u64) -> ();
        len() -> u64;
        try_lock(kind: LockKind) -> bool;
        unlock(kind: LockKind) -> ();
        map(len: usize) -> Map;
    }
}
