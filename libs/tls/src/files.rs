//! Change detection for configuration files.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sha2::{Digest as _, Sha256};

use crate::error::{LoadError, Problem};

/// Largest file that is read, in bytes. Revocation lists of public authorities have a tenth of it.
const SIZE_MAX: u64 = 64 << 20;
/// A file that was written shortly before it was read may be written again without a new time stamp.
const SETTLED_AFTER: Duration = Duration::from_secs(1);

/// File metadata that changes with the content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    fn of(path: &Path) -> Option<Stamp> {
        let meta = fs::metadata(path).ok()?;
        Some(Stamp {
            device: meta.dev(),
            inode: meta.ino(),
            size: meta.size(),
            modified: (meta.mtime(), meta.mtime_nsec()),
            changed: (meta.ctime(), meta.ctime_nsec()),
        })
    }

    fn is_settled(&self, now: SystemTime) -> bool {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let changed = Duration::from_secs(u64::try_from(self.changed.0).unwrap_or(0));
        now > changed + SETTLED_AFTER + Duration::from_secs(1)
    }
}

#[derive(Debug)]
struct Seen {
    path: PathBuf,
    /// Absent if the file's time stamps cannot tell yet whether it changes again.
    stamp: Option<Stamp>,
    digest: [u8; 32],
}

/// Files and directories that were read, in the order of reading.
#[derive(Debug, Default)]
pub(crate) struct Files {
    seen: Vec<Seen>,
}

impl Files {
    /// Reads a whole file and records its metadata.
    pub(crate) fn read(&mut self, path: &Path) -> Result<Vec<u8>, LoadError> {
        let error = |problem| LoadError { file: path.to_owned(), problem };
        let unreadable = |cause: std::io::Error| error(Problem::Unreadable(cause.to_string()));
        // Before the content: a change while it is read is then noticed.
        let stamp = Stamp::of(path).filter(|stamp| stamp.is_settled(SystemTime::now()));
        let mut bytes = Vec::new();
        let file = File::open(path).map_err(unreadable)?;
        file.take(SIZE_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
        if bytes.len() as u64 > SIZE_MAX {
            return Err(error(Problem::TooLarge { limit: SIZE_MAX }));
        }
        self.seen.push(Seen { path: path.to_owned(), stamp, digest: Sha256::digest(&bytes).into() });
        Ok(bytes)
    }

    /// Lists a directory, and records its metadata, which changes with the list. A missing directory is empty.
    pub(crate) fn list(&mut self, directory: &Path) -> Vec<PathBuf> {
        let stamp = Stamp::of(directory).filter(|stamp| stamp.is_settled(SystemTime::now()));
        let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        let names = paths.iter().fold(Sha256::new(), |digest, path| {
            digest.chain_update(path.as_os_str().as_bytes()).chain_update([0])
        });
        self.seen.push(Seen { path: directory.to_owned(), stamp, digest: names.finalize().into() });
        paths
    }

    /// Whether a file may have another content now. Only metadata is read.
    pub(crate) fn may_have_changed(&self) -> bool {
        self.seen.iter().any(|seen| seen.stamp.is_none() || Stamp::of(&seen.path) != seen.stamp)
    }

    /// Whether these are the same files with the same content.
    pub(crate) fn equal(&self, other: &Files) -> bool {
        let contents = |files: &Files| -> Vec<(PathBuf, [u8; 32])> {
            files.seen.iter().map(|seen| (seen.path.clone(), seen.digest)).collect()
        };
        contents(self) == contents(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn old() -> SystemTime {
        SystemTime::now() - Duration::from_secs(3600)
    }

    #[test]
    fn a_file_that_was_just_written_is_looked_at_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        fs::write(&path, "1").unwrap();
        let mut files = Files::default();
        assert_eq!(files.read(&path).unwrap(), b"1");
        assert!(files.may_have_changed());
        let stamp = Stamp::of(&path).unwrap();
        assert!(!stamp.is_settled(old()));
        assert!(stamp.is_settled(SystemTime::now() + Duration::from_secs(10)));
    }

    #[test]
    fn metadata_tells_changes_and_contents_tell_whether_they_matter() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        fs::write(&path, "1").unwrap();
        let mut files = Files::default();
        files.read(&path).unwrap();
        // As it is some seconds later.
        files.seen[0].stamp = Stamp::of(&path);
        assert!(!files.may_have_changed());
        let other = dir.path().join("b");
        fs::write(&other, "1").unwrap();
        fs::rename(&other, &path).unwrap();
        assert!(files.may_have_changed());
        let mut again = Files::default();
        again.read(&path).unwrap();
        assert!(again.equal(&files));
        fs::write(&path, "2").unwrap();
        let mut again = Files::default();
        again.read(&path).unwrap();
        assert!(!again.equal(&files));
        fs::remove_file(&path).unwrap();
        assert!(files.may_have_changed());
    }

    #[test]
    fn a_new_file_in_a_directory_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let list = || {
            let mut files = Files::default();
            (files.list(dir.path()).len(), files)
        };
        let (count, before) = list();
        assert_eq!(count, 0);
        fs::write(dir.path().join("a"), "1").unwrap();
        let (count, after) = list();
        assert!(count == 1 && !after.equal(&before) && after.equal(&list().1));
        assert!(Files::default().list(Path::new("/nowhere")).is_empty());
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = Files::default().read(Path::new("/nowhere/cert.pem")).unwrap_err();
        assert!(error.to_string().starts_with("/nowhere/cert.pem: cannot be read: No such file"), "{error}");
    }
}
