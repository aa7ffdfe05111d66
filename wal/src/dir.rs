//! The directory of a log: lists, validates, locks and removes segments.

use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stanchion_disk::{Disk, File, LockKind, OpenOptions};

use crate::error::{Error, Result};
use crate::name::SegmentName;
use crate::replay::newest_index;

/// Permissions of a new log directory.
const DIR_MODE: u32 = 0o700;

/// Creates the directory of a log if it is missing, and makes its name durable.
pub(crate) fn create(disk: &dyn Disk, dir: &Path) -> Result<()> {
    disk.create_dir_all(dir, DIR_MODE).map_err(|e| Error::io("create", dir, e))?;
    // The caller, or an attempt that has failed, may have created directories without a sync.
    disk.sync_ancestors(dir).map_err(|e| Error::io("sync the directories above", dir, e))
}

/// Returns `path` with `suffix` at its end. The path may be any bytes.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Returns the segments in a directory, in order. Other files are ignored.
///
/// # Errors
/// [`Error::NotALog`] if there is no segment.
pub(crate) fn segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentName>> {
    let names = disk.list(dir).map_err(|e| Error::io("list", dir, e))?;
    let mut segments: Vec<SegmentName> = names.iter().filter_map(|name| SegmentName::parse(name)).collect();
    segments.sort_unstable();
    if segments.is_empty() {
        return Err(Error::NotALog { dir: dir.to_owned() });
    }
    Ok(segments)
}

/// Checks that the sequence numbers increase by one from segment to segment.
pub(crate) fn check_sequence(dir: &Path, segments: &[SegmentName]) -> Result<()> {
    for pair in segments.windows(2) {
        let (before, after) = (pair[0], pair[1]);
        if before.seq == after.seq {
            return Err(Error::DoubledSegment { dir: dir.to_owned(), seq: after.seq });
        }
        if before.seq + 1 != after.seq {
            return Err(Error::MissingSegments {
                dir: dir.to_owned(),
                first_seq: before.seq + 1,
                last_seq: after.seq - 1,
                found: after.to_string(),
            });
        }
    }
    Ok(())
}

/// Returns the segments from the one that contains `index` on. An unwritten newest segment is returned separately.
pub(crate) fn segments_from(
    disk: &dyn Disk,
    dir: &Path,
    index: u64,
) -> Result<(Vec<SegmentName>, Option<SegmentName>)> {
    let mut segments = segments(disk, dir)?;
    let unwritten = take_unwritten(disk, dir, &mut segments)?;
    let first = segments.iter().rposition(|name| name.index <= index).ok_or_else(|| {
        Error::SnapshotNotCovered { dir: dir.to_owned(), index, oldest: segments[0].to_string() }
    })?;
    segments.drain(..first);
    check_sequence(dir, &segments)?;
    Ok((segments, unwritten))
}

/// Removes the newest segment from the list if it contains only zeros and is not the only one.
///
/// A power cut while a segment is started can leave such a file, which has its name but no contents. The previous
/// segment is then complete and contains the end of the log.
pub(crate) fn take_unwritten(
    disk: &dyn Disk,
    dir: &Path,
    segments: &mut Vec<SegmentName>,
) -> Result<Option<SegmentName>> {
    let [.., _, last] = segments[..] else { return Ok(None) };
    let path = dir.join(last.to_string());
    let file = disk.open(&path, OpenOptions::read()).map_err(|e| Error::io("open", &path, e))?;
    let len = file.len().map_err(|e| Error::io("read the length of", &path, e))?;
    Ok(if is_zero(&path, &*file, 0, len)? { segments.pop() } else { None })
}

/// Whether a part of a file contains only zeros.
pub(crate) fn is_zero(path: &Path, file: &dyn File, from: u64, to: u64) -> Result<bool> {
    let mut block = vec![0; 256 << 10];
    let mut offset = from;
    while offset < to {
        let len = (to - offset).min(block.len() as u64) as usize;
        let bytes = &mut block[..len];
        file.read_exact_at(bytes, offset).map_err(|e| Error::io("read", path, e))?;
        // Without an early exit, the compiler uses vector instructions.
        if bytes.iter().fold(0, |bits, byte| bits | byte) != 0 {
            return Ok(false);
        }
        offset += len as u64;
    }
    Ok(true)
}

/// Opens a file for writing and takes the lock that etcd also uses for segments.
pub(crate) fn open_locked(disk: &dyn Disk, path: &Path, options: OpenOptions) -> Result<Arc<dyn File>> {
    let file = disk.open(path, options).map_err(|e| Error::io("open", path, e))?;
    match file.try_lock(LockKind::OfdExclusive) {
        Ok(true) => Ok(file),
        Ok(false) => Err(Error::Locked { path: path.to_owned() }),
        Err(e) => Err(Error::io("lock", path, e)),
    }
}

/// Whether the directory exists and contains a log with at least one segment.
///
/// # Errors
/// Errors of the file system, except "not found".
pub fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool> {
    match disk.list(dir) {
        Ok(names) => Ok(names.iter().any(|name| SegmentName::parse(name).is_some())),
        Err(e) if e.kind() == NotFound => Ok(false),
        Err(e) => Err(Error::io("list", dir, e)),
    }
}

/// Removes the oldest segments until `keep` are left. Returns the names of the removed segments.
///
/// Stops at the first segment that the open log has not [released](crate::Wal::release_to). A log that is not open is read,
/// and keeps the entries after its newest snapshot.
///
/// # Errors
/// Errors of the file system, and [`Error::NotALog`]. Damage in a log that is not open.
pub fn purge(disk: &dyn Disk, dir: &Path, keep: usize) -> Result<Vec<SegmentName>> {
    let segments = segments(disk, dir)?;
    let surplus = segments.len().saturating_sub(keep.max(1));
    let mut removed = Vec::new();
    if surplus == 0 {
        return Ok(removed);
    }
    for &name in &segments[..surplus.min(count_released(disk, dir, &segments)?)] {
        let path = dir.join(name.to_string());
        // Hold the lock until the file is removed, so that no other process opens it for writing.
        let _lock = match open_locked(disk, &path, OpenOptions::write()) {
            Ok(file) => file,
            Err(Error::Locked { .. }) => break,
            Err(error) => return Err(error),
        };
        disk.remove_file(&path).map_err(|e| Error::io("remove", &path, e))?;
        // Sync after each removal. Otherwise a power cut could undo an earlier removal but keep a later one, which
        // would leave a gap.
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        removed.push(name);
    }
    Ok(removed)
}

/// Number of the segments before the first locked one, or else before the newest snapshot.
fn count_released(disk: &dyn Disk, dir: &Path, segments: &[SegmentName]) -> Result<usize> {
    for (count, name) in segments.iter().enumerate() {
        match open_locked(disk, &dir.join(name.to_string()), OpenOptions::write()) {
            Err(Error::Locked { .. }) => return Ok(count),
            opened => drop(opened?),
        }
    }
    let snapshot = newest_index(disk, dir, segments)?;
    Ok(segments.iter().take_while(|name| name.index <= snapshot).count().saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    #[test]
    fn a_suffix_keeps_the_bytes_of_a_path() {
        let path = with_suffix(Path::new(OsStr::from_bytes(b"caf\xe9/wal")), ".tmp");
        assert_eq!(path.as_os_str().as_bytes(), b"caf\xe9/wal.tmp");
    }
}
