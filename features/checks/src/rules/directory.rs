//! Checks of a data directory: permissions, owner, file system and free space. The checks change nothing.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::finding::{Finding, Severity};
use crate::text::{shell_word, size};

/// Minimum free space in bytes: two segments of the write-ahead log.
const FREE_BYTES_MIN: u64 = 128 << 20;

/// Properties of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    path: PathBuf,
    /// Permission bits.
    mode: u32,
    /// A file with another owner than the directory.
    foreign_file: Option<PathBuf>,
    file_system: FileSystem,
    free_bytes: u64,
    database_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileSystem {
    /// In-memory file system, which loses its files when the machine restarts.
    Memory,
    /// Writable layer of a container, which is deleted with the container.
    Container,
    Network(&'static str),
    Other,
}

impl FileSystem {
    /// Returns the type for a magic number of `statfs(2)`.
    fn from_magic(magic: u32) -> FileSystem {
        match magic {
            0x0102_1994 | 0x8584_58f6 => FileSystem::Memory,
            0x794c_7630 => FileSystem::Container,
            0x6969 => FileSystem::Network("NFS"),
            0x517b | 0xff53_4d42 | 0xfe53_4d42 => FileSystem::Network("SMB"),
            0x00c3_6400 => FileSystem::Network("Ceph"),
            0x0102_1997 => FileSystem::Network("9P"),
            0x0bd0_0bd0 => FileSystem::Network("Lustre"),
            0x5346_414f => FileSystem::Network("AFS"),
            0x0116_1970 => FileSystem::Network("GFS2"),
            _ => FileSystem::Other,
        }
    }
}

impl Directory {
    /// Reads the properties of the directory at `path`.
    pub fn read(path: &Path) -> io::Result<Directory> {
        let metadata = std::fs::metadata(path)?;
        // Without the right to enter the directory, this fails.
        if !path.join("member").try_exists()? {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "this is no data directory: it has no folder `member`",
            ));
        }
        let system = rustix::fs::statfs(path)?;
        let space = rustix::fs::statvfs(path)?;
        let database = std::fs::metadata(path.join("member/snap/db"));
        Ok(Directory {
            path: path.to_owned(),
            mode: metadata.mode() & 0o777,
            foreign_file: foreign_file(path, metadata.uid())?,
            // Some platforms have a signed or wider field, but all magic numbers have 32 bits. macOS has none of them.
            file_system: FileSystem::from_magic(system.f_type as u32),
            free_bytes: space.f_bavail * space.f_frsize,
            database_bytes: database.map_or(0, |file| file.len()),
        })
    }

    /// Runs all checks of the directory.
    pub fn check(&self) -> Vec<Finding> {
        let path = shell_word(&self.path.to_string_lossy());
        let finding = |severity, check, fact: String, remedy: String| {
            Finding::new(severity, check, self.path.to_string_lossy(), fact, remedy)
        };
        let mut findings = Vec::new();
        if self.mode & 0o077 != 0 {
            let fact = format!("other users can enter the directory: its mode is {:03o}", self.mode);
            findings.push(finding(Severity::Warning, "permissions", fact, format!("chmod 700 {path}")));
        }
        if let Some(file) = &self.foreign_file {
            let fact = format!("{} belongs to another user than the directory", file.display());
            let remedy = format!("stop the member, then: chown -R --reference={path} {path}");
            findings.push(finding(Severity::Warning, "owner", fact, remedy));
        }
        let moved =
            format!("stop the member, then: cp -a {path} NEW_DIR, and start it with --data-dir=NEW_DIR");
        findings.extend(match self.file_system {
            FileSystem::Memory => {
                let fact = "the directory is in memory: a restart of the machine deletes it";
                Some(finding(Severity::Error, "file-system", fact.to_owned(), moved))
            }
            FileSystem::Container => {
                let fact = "the directory is in the writable layer of a container, which disappears with it";
                let remedy = "mount a volume at the directory: docker run -v NAME:DIR".to_owned();
                Some(finding(Severity::Warning, "file-system", fact.to_owned(), remedy))
            }
            FileSystem::Network(name) => {
                let fact = format!(
                    "the directory is on a network file system, {name}: writes are slow and locks unsafe"
                );
                Some(finding(Severity::Warning, "file-system", fact, moved))
            }
            FileSystem::Other => None,
        });
        findings.extend(self.space());
        findings
    }

    fn space(&self) -> Option<Finding> {
        let free = size(self.free_bytes);
        let (severity, fact) = if self.free_bytes < FREE_BYTES_MIN {
            (Severity::Error, format!("{free} are free; the member stops when the disk is full"))
        } else if self.free_bytes < self.database_bytes {
            let database = size(self.database_bytes);
            (
                Severity::Warning,
                format!(
                    "{free} are free, too little for a copy of the database ({database}), as defrag makes it"
                ),
            )
        } else {
            return None;
        };
        let path = shell_word(&self.path.to_string_lossy());
        let remedy = format!(
            "see what takes the space: du -xh \"$(df --output=target {path} | tail -1)\" | sort -h | tail"
        );
        Some(Finding::new(severity, "disk-space", self.path.to_string_lossy(), fact, remedy))
    }
}

/// Returns the first file below `path` that does not belong to `owner`.
fn foreign_file(path: &Path, owner: u32) -> io::Result<Option<PathBuf>> {
    let mut folders = vec![path.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                // A running member may delete old files during the check.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            if metadata.uid() != owner {
                return Ok(Some(entry.path()));
            }
            if metadata.is_dir() {
                folders.push(entry.path());
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn directory() -> Directory {
        Directory {
            path: "/data".into(),
            mode: 0o700,
            foreign_file: None,
            file_system: FileSystem::Other,
            free_bytes: 10 << 30,
            database_bytes: 1 << 30,
        }
    }

    #[test]
    fn only_a_missing_folder_is_called_missing() {
        let kind = |path: &str| {
            Directory::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap_err().kind()
        };
        assert_eq!(kind("src"), io::ErrorKind::NotFound);
        // Root may enter any directory, so another error stands for the lack of a permission.
        assert_eq!(kind("Cargo.toml"), io::ErrorKind::NotADirectory);
    }

    #[test]
    fn each_mistake_has_a_finding() {
        assert_eq!(directory().check(), []);
        let all = Directory {
            mode: 0o755,
            foreign_file: Some("/data/member/wal/0.wal".into()),
            file_system: FileSystem::from_magic(0x6969),
            free_bytes: 500_000_000,
            ..directory()
        };
        let manual = include_str!("../../../../docs/troubleshooting.md");
        assert!(all.check().iter().all(|finding| manual.contains(&format!("| `{}` |", finding.check))));
        let facts: Vec<String> = all.check().into_iter().map(|finding| finding.fact).collect();
        assert_eq!(
            facts,
            [
                "other users can enter the directory: its mode is 755",
                "/data/member/wal/0.wal belongs to another user than the directory",
                "the directory is on a network file system, NFS: writes are slow and locks unsafe",
                "500 MB are free, too little for a copy of the database (1.1 GB), as defrag makes it",
            ]
        );
        for worse in [
            Directory { free_bytes: 1000, ..directory() },
            Directory { file_system: FileSystem::from_magic(0x0102_1994), ..directory() },
        ] {
            assert_eq!(worse.check()[0].severity, Severity::Error);
        }
    }

    #[test]
    fn a_directory_is_read_without_a_change() {
        let folder = tempfile::tempdir().unwrap();
        assert!(Directory::read(folder.path()).unwrap_err().to_string().contains("no folder `member`"));
        std::fs::create_dir_all(folder.path().join("member/snap")).unwrap();
        std::fs::write(folder.path().join("member/snap/db"), [0; 5000]).unwrap();
        std::fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o750)).unwrap();
        let read = Directory::read(folder.path()).unwrap();
        assert_eq!((read.mode, read.database_bytes, &read.foreign_file), (0o750, 5000, &None));
        assert!(read.free_bytes > 0);
    }
}
