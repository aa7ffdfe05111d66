//! Opening of database files and error messages for them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stanchion_bolt::{Db, Error, Options};
use stanchion_disk::{Disk, Metadata};
use stanchion_mvcc::schema::Table;

use super::{Context, error};
use crate::failure::Failure;
use crate::output::go_text;

/// Returns the path of the database in a data directory.
pub(super) fn database_of(data_dir: &OsStr) -> PathBuf {
    Path::new(data_dir).join("member/snap/db")
}

/// Returns the metadata of a path. For a missing path, the error has Go's text.
pub(super) fn stat(disk: &dyn Disk, path: &Path) -> Result<Metadata, Failure> {
    disk.metadata(path).map_err(|cause| error(format_args!("stat {}: {}", path.display(), go_text(&cause))))
}

/// Opens a database read-only.
pub(super) fn open_for_reading(context: &Context, path: &Path) -> Result<Db, Failure> {
    let options = Options { lock_timeout: context.lock_timeout, ..Options::read_only() };
    Db::open(context.disk.clone(), path, options).map_err(|cause| database_error(path, &cause))
}

/// Rejects a file that is not an etcd database, before any write to it.
pub(super) fn check_is_store(context: &Context, path: &Path) -> Result<(), Failure> {
    let db = open_for_reading(context, path)?;
    let tx = db.begin_read().map_err(|cause| database_error(path, &cause))?;
    match tx.bucket(Table::Key.name()).map_err(|cause| database_error(path, &cause))? {
        Some(_) => Ok(()),
        None => Err(error(format_args!(
            "{} has no bucket \"key\": it is a database, but not one of etcd; check the path",
            path.display()
        ))),
    }
}

/// Describes a database error with the path, the cause and a remedy.
pub(super) fn database_error(path: &Path, cause: &Error) -> Failure {
    let path = path.display();
    match cause {
        Error::Locked { waited, .. } => error(locked(&path, *waited)),
        Error::Corrupt { .. } => {
            error(format_args!("{path} is damaged: {cause}; use another copy or a backup"))
        }
        Error::TooShort { len, expected, .. } => error(format_args!(
            "{path} is incomplete: it has {len} of {expected} bytes; use another copy or snapshot"
        )),
        Error::Checksum { .. } => error(format_args!(
            "{path} is damaged: both meta pages are invalid; use another copy or snapshot"
        )),
        Error::Io { operation, source, .. } => error(format_args!("{operation} {path}: {}", go_text(source))),
        _ => error(cause),
    }
}

/// Describes a store error with the path, the cause and a remedy.
pub(super) fn store_error(path: &Path, cause: &stanchion_mvcc::Error) -> Failure {
    match cause {
        stanchion_mvcc::Error::File(stanchion_mvcc::FileError::Bolt { source, .. }) => {
            database_error(path, source)
        }
        stanchion_mvcc::Error::StorageVersion { .. } => {
            error(format_args!("{cause}; use the tools of the release that wrote it"))
        }
        _ => error(format_args!("{}: {cause}", path.display())),
    }
}

fn locked(path: &impl std::fmt::Display, waited: Duration) -> String {
    format!(
        "{path} is in use by another process, still after {waited:?}: stop the member first, or wait longer with --timeout"
    )
}
