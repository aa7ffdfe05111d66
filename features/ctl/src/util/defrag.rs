//! `defrag`: moves the last pages of a database into free pages and truncates the file. A running member uses
//! the same method.
//!
//! Each step is a transaction that leaves the content unchanged, so an interruption never leaves an
//! incomplete database.

use std::ffi::OsStr;
use std::path::Path;

use stanchion_bolt::{Db, Error, Options};

use super::file::{check_is_store, database_error, database_of, stat};
use super::{Context, error, log};
use crate::failure::Failure;
use crate::progress::Ticker;

/// Maximum number of pages that one step moves.
const STEP_PAGES: u64 = 4096;

pub(super) fn run(context: &Context, data_dir: &OsStr) -> Result<(), Failure> {
    let path = database_of(data_dir);
    let failed = |cause: Failure| {
        let text = cause.to_string();
        let reason = text.strip_prefix("Error: ").unwrap_or(&text).trim_end();
        error(format_args!("Failed to defragment etcd data[{}] ({reason})", data_dir.display()))
    };
    let size_before = stat(&*context.disk, &path).map_err(failed)?.len;
    check_is_store(context, &path).map_err(failed)?;
    log::info("defragmenting", &[("path", path.display().to_string().into())]);
    let size = defragment(context, &path).map_err(|cause| failed(database_error(&path, &cause)))?;
    log::info(
        "finished defragmenting directory",
        &[
            ("path", path.display().to_string().into()),
            ("current-db-size-bytes-diff", (size as i64 - size_before as i64).into()),
            ("current-db-size-bytes", size.into()),
        ],
    );
    Ok(())
}

/// Defragments the database and returns the new file length.
fn defragment(context: &Context, path: &Path) -> Result<u64, Error> {
    let options = Options { lock_timeout: context.lock_timeout, ..Options::default() };
    let db = Db::open(context.disk.clone(), path, options)?;
    let _progress = Ticker::show("defragmenting", 0, || 0);
    while !db.shrink_step(STEP_PAGES)?.done {}
    db.file_len()
}
