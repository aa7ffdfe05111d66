//! A directory as a target, for example on a mounted file system of another machine.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::{Disk, OpenOptions};

use super::{Listed, Result, Target, TargetError};
use crate::format::MAX_OBJECT_BYTES;
use crate::name::{BASES, DAMAGED, SEGMENTS};
use crate::note::NOTES;

/// Only the owner may read the data.
const DIR_MODE: u32 = 0o700;
/// Suffix of files that are being written.
const PART: &str = ".part";

/// A directory that keeps each object in a file.
#[derive(Debug)]
pub struct Directory {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// Name of the file that becomes the next object. Only one thread may write.
    draft: String,
}

impl Directory {
    /// Creates a target in the directory `root`, which must exist: otherwise a missing mount would go unnoticed. Processes
    /// that write at the same time need different names as `writer`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, root: &Path, writer: &str) -> Directory {
        Directory { disk, root: root.to_owned(), draft: format!("{writer}{PART}") }
    }

    fn error(&self, operation: &'static str, name: &str) -> impl Fn(io::Error) -> TargetError {
        let place = self.root.join(name).display().to_string();
        move |cause| TargetError { operation, place: place.clone(), cause: cause.to_string() }
    }

    fn check_root(&self) -> io::Result<()> {
        match self.disk.metadata(&self.root) {
            Ok(found) if found.is_dir => Ok(()),
            Ok(_) => Err(io::Error::other("it is not a directory")),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
                Err(io::Error::other("the directory does not exist; create it, or mount its file system"))
            }
            Err(cause) => Err(cause),
        }
    }

    fn write(&self, name: &str, object: &[u8]) -> io::Result<()> {
        let (draft, path) = (self.root.join(&self.draft), self.root.join(name));
        if self.disk.exists(&path)? {
            return Ok(());
        }
        let dir = path.parent().unwrap_or(&self.root);
        if !self.disk.exists(dir)? {
            self.disk.create_dir_all(dir, DIR_MODE)?;
        }
        if self.disk.exists(&draft)? {
            self.disk.remove_file(&draft)?;
        }
        let file = self.disk.open(&draft, OpenOptions::create_new())?;
        file.write_all_at(object, 0)?;
        file.sync_all()?;
        self.disk.rename(&draft, &path)
    }

    /// Syncs each directory from that of the object up to the root. A failed attempt, also of another member, may have left
    /// the object or one of these directories without a sync.
    fn sync_folders(&self, name: &str) -> io::Result<()> {
        Path::new(name).ancestors().skip(1).try_for_each(|folder| self.disk.sync_dir(&self.root.join(folder)))
    }

    /// Adds the names below `folder`, without its trailing slash, that come after `after`.
    fn walk(&self, folder: &str, after: &str, names: &mut Vec<String>) -> io::Result<()> {
        let Some(found) = unless_deleted(self.disk.list(&self.root.join(folder)))? else { return Ok(()) };
        for name in found.into_iter().filter(|name| !name.ends_with(PART)) {
            let name = format!("{folder}/{name}");
            // The names in a folder begin with its name, so a smaller prefix excludes all of them.
            if name.as_bytes() < &after.as_bytes()[..after.len().min(name.len())] {
                continue;
            }
            match unless_deleted(self.disk.metadata(&self.root.join(&name)))? {
                Some(found) if found.is_dir => self.walk(&name, after, names)?,
                Some(_) if name.as_str() > after => names.push(name),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns `None` for a missing file. The leader deletes files while others list them, and NFS then reports a stale handle.
fn unless_deleted<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(cause)
            if matches!(cause.kind(), io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Target for Directory {
    fn put(&self, name: &str, object: Bytes) -> Result<()> {
        self.check_root()
            .and_then(|()| self.write(name, &object))
            .and_then(|()| self.sync_folders(name))
            .map_err(self.error("write", name))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        let read = || {
            let file = self.disk.open(&self.root.join(name), OpenOptions::read())?;
            let len = usize::try_from(file.len()?).ok().filter(|len| *len <= MAX_OBJECT_BYTES);
            let mut object = vec![0; len.ok_or_else(|| io::Error::other("it is too long for an object"))?];
            file.read_exact_at(&mut object, 0)?;
            Ok(object.into())
        };
        read().map_err(self.error("read", name))
    }

    fn list_part(&self, folder: &str, after: &str) -> Result<Listed> {
        let mut names = Vec::new();
        // Other folders, such as `lost+found` and `.snapshot`, may be unreadable or large.
        let folders = if folder.is_empty() { &[BASES, DAMAGED, NOTES, SEGMENTS][..] } else { &[folder] };
        self.check_root().map_err(self.error("list", folder))?;
        for folder in folders {
            self.walk(folder.trim_end_matches('/'), after, &mut names).map_err(self.error("list", folder))?;
        }
        names.sort_unstable();
        Ok(Listed { names, has_more: false })
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        match self.disk.remove_file(&path) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(self.error("delete", name)(cause)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use stanchion_disk::{Faults, SimDisk};

    use super::*;

    fn names(target: &Directory, folder: &str, after: &str) -> Vec<String> {
        target.list(folder, after).unwrap()
    }

    #[test]
    fn objects_are_files() {
        let disk = SimDisk::new(1);
        disk.create_dir(Path::new("backup"), DIR_MODE).unwrap();
        let target = Directory::new(Arc::new(disk.clone()), Path::new("backup"), "a");
        for name in ["b/2/x", "b/1/y", "b/1/x", "c/1", "b-", "bases/1", "notes/1"] {
            target.put(name, Bytes::from_static(b"first")).unwrap();
        }
        target.put("c/1", Bytes::from_static(b"second")).unwrap();
        assert_eq!(target.get("c/1").unwrap(), &b"first"[..], "an object never changes");
        assert_eq!(names(&target, "b/", ""), ["b/1/x", "b/1/y", "b/2/x"]);
        assert_eq!(names(&target, "b/", "b/1/x"), ["b/1/y", "b/2/x"]);
        assert_eq!(names(&target, "b/", "b/1/x~"), ["b/1/y", "b/2/x"]);
        assert_eq!(names(&target, "", ""), ["bases/1", "notes/1"], "other folders are not opened");
        assert_eq!(names(&target, "", "bases/1"), ["notes/1"]);
        assert_eq!(names(&target, "d/", ""), [""; 0]);
        target.delete("b/1/x").unwrap();
        target.delete("b/1/x").unwrap();
        assert_eq!(names(&target, "b/1/", ""), ["b/1/y"]);
        assert!(target.get("b/1/x").is_err());
    }

    #[test]
    fn a_name_whose_file_is_gone_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let target = Directory::new(Arc::new(stanchion_disk::RealDisk), dir.path(), "a");
        target.put("notes/2", Bytes::new()).unwrap();
        // Like a file that is deleted during the listing, a dangling link has a name but no metadata.
        std::os::unix::fs::symlink("gone", dir.path().join("notes/1")).unwrap();
        assert_eq!(names(&target, "notes/", ""), ["notes/2"]);
    }

    #[test]
    fn a_missing_mount_is_an_error() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let target = Directory::new(disk, Path::new("backup"), "a");
        let refused = target.put("a", Bytes::new()).unwrap_err().to_string();
        assert!(refused.starts_with("write backup/a: the directory does not exist; create it"), "{refused}");
        assert!(target.list("", "").is_err());
    }

    #[test]
    fn a_power_cut_leaves_whole_objects() {
        let (object, name) = (Bytes::from(vec![7; 9000]), "b/1/x");
        let run = |disk: &SimDisk| {
            Directory::new(Arc::new(disk.clone()), Path::new("."), "a").put(name, object.clone())
        };
        let whole = SimDisk::new(1);
        run(&whole).unwrap();
        for change in 1..=whole.changes() {
            let disk = SimDisk::new(1);
            disk.crash_at(change);
            let written = run(&disk);
            let after = disk.after_power_cut(change);
            let target = Directory::new(Arc::new(after.clone()), Path::new("."), "a");
            if after.exists(Path::new(name)).unwrap() {
                assert_eq!(target.get(name).unwrap(), object);
            } else {
                assert!(written.is_err());
                run(&after).unwrap();
            }
        }
    }

    #[test]
    fn a_put_that_succeeds_after_failed_syncs_is_durable() {
        let (object, name) = (Bytes::from_static(b"first"), "b/1/x");
        let target = |disk: SimDisk| Directory::new(Arc::new(disk), Path::new("."), "a");
        for seed in 0..200 {
            let disk = SimDisk::new(seed);
            disk.set_faults(Faults { sync_error: 0.3, ..Faults::default() });
            assert!((0..1000).any(|_| target(disk.clone()).put(name, object.clone()).is_ok()), "seed {seed}");
            assert_eq!(
                target(disk.after_power_cut(seed)).get(name).ok().as_ref(),
                Some(&object),
                "seed {seed}"
            );
        }
    }
}
