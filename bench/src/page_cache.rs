//! Removal of files from the system's page cache.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::{Advice, fadvise};

use crate::error::Failure;

/// Removes the files below a directory from the page cache.
pub(crate) fn forget_directory(directory: &Path) -> Result<(), Failure> {
    let failure = |error: io::Error| Failure::local(directory.display().to_string(), &error);
    for entry in fs::read_dir(directory).map_err(failure)? {
        let path = entry.map_err(failure)?.path();
        if path.is_dir() {
            forget_directory(&path)?;
        } else {
            File::open(&path).and_then(|file| forget_file(&file)).map_err(failure)?;
        }
    }
    Ok(())
}

/// Removes a file from the page cache.
pub(crate) fn forget_file(file: &File) -> io::Result<()> {
    // Only written pages can be removed.
    file.sync_all()?;
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}
