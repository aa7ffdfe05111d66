//! Writes folders and files so that an interruption leaves no partial one.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use stanchion_system::file::sync_all;
use stanchion_tls::Credential;
use tempfile::{NamedTempFile, TempDir};

/// Mode of keys and passwords.
pub(crate) const SECRET: u32 = 0o600;
/// Mode of certificates and settings.
pub(crate) const PUBLIC: u32 = 0o644;
/// Mode of folders and scripts.
pub(crate) const EXECUTABLE: u32 = 0o700;
/// Size limit of a file that is read.
const BYTES_MAX: u64 = 1 << 20;

/// A new folder under a temporary name. It is deleted unless it is finished.
pub(crate) struct Draft {
    temporary: TempDir,
    target: PathBuf,
}

impl Draft {
    /// Begins the folder `target`, which must be missing or empty.
    pub(crate) fn new(target: &Path) -> Result<Draft> {
        ensure!(
            !has_files(target),
            "{} exists, and its keys are never replaced; choose another name",
            target.display()
        );
        let begin = || {
            DirBuilder::new().recursive(true).mode(EXECUTABLE).create(parent(target))?;
            let private = Permissions::from_mode(EXECUTABLE);
            tempfile::Builder::new().prefix(".init").permissions(private).tempdir_in(parent(target))
        };
        let temporary = begin().with_context(|| format!("{} cannot be created", target.display()))?;
        Ok(Draft { temporary, target: target.to_owned() })
    }

    pub(crate) fn path(&self) -> &Path {
        self.temporary.path()
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
        write(&self.path().join(name), content, mode)
    }

    /// Writes `NAME.pem` and `NAME-key.pem`.
    pub(crate) fn write_credential(&self, name: &str, credential: &Credential) -> Result<()> {
        self.write(&format!("{name}.pem"), &credential.certificate, PUBLIC)?;
        self.write(&format!("{name}-key.pem"), &credential.key, SECRET)
    }

    /// Gives the folder its name. The system refuses this if another process has put files there meanwhile.
    pub(crate) fn finish(mut self) -> Result<()> {
        fs::rename(self.path(), &self.target)
            .and_then(|()| sync_all(&File::open(parent(&self.target))?))
            .with_context(|| format!("{} cannot be created", self.target.display()))?;
        self.temporary.disable_cleanup(true);
        Ok(())
    }
}

pub(crate) fn has_files(folder: &Path) -> bool {
    fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
}

/// Creates or replaces a file.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    let write = || -> io::Result<()> {
        let mut file = NamedTempFile::new_in(parent(path))?;
        file.write_all(content.as_ref())?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        sync_all(file.as_file())?;
        file.persist(path)?;
        sync_all(&File::open(parent(path))?)
    };
    write().with_context(|| format!("{} cannot be written", path.display()))
}

pub(crate) fn read(path: &Path) -> Result<String> {
    stanchion_text::read(path, BYTES_MAX).with_context(|| format!("{} cannot be read", path.display()))
}

/// Reads `NAME.pem` and `NAME-key.pem`.
pub(crate) fn read_credential(folder: &Path, name: &str) -> Result<Credential> {
    let certificate = read(&folder.join(format!("{name}.pem")))?;
    Ok(Credential { certificate, key: read(&folder.join(format!("{name}-key.pem")))? })
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_was_saved_on_windows_has_the_same_text() {
        let file = NamedTempFile::new().unwrap();
        let bytes: Vec<u8> = "\u{feff}a=10.0.0.1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&file, bytes).unwrap();
        assert_eq!(read(file.path()).unwrap(), "a=10.0.0.1\n");
    }
}
