//! `hashkv`: prints the hash with which members compare their keys.

use std::ffi::OsString;
use std::path::Path;

use stanchion_mvcc::{Error, Store, StoreOptions};

use super::file::{check_is_store, stat, store_error};
use super::output::Answer;
use super::{Context, error, only};
use crate::failure::Failure;
use crate::progress::Ticker;

pub(super) fn run(context: &mut Context, files: &[OsString], revision: i64) -> Result<(), Failure> {
    let path = Path::new(only(files)?);
    let format = context.format()?;
    stat(&*context.disk, path)?;
    // This call waits while another process has locked the file.
    check_is_store(context, path)?;
    let progress = Ticker::show("hashing all keys", 0, || 0);
    let options = StoreOptions { read_only: true, ..StoreOptions::default() };
    let hashed = Store::open(context.disk.clone(), path, &options)
        .and_then(|(store, _)| store.read().hash_kv(revision))
        .map_err(|cause| match cause {
            Error::Future { .. } => error("mvcc: required revision is a future revision"),
            Error::Compacted { .. } => error("mvcc: required revision has been compacted"),
            _ => store_error(path, &cause),
        })?;
    drop(progress);
    let [hash, revision, compacted] =
        [hashed.hash.to_string(), hashed.revision.to_string(), hashed.compact_revision.to_string()];
    let answer = Answer {
        json: format!("{{\"hash\":{hash},\"hashRevision\":{revision},\"compactRevision\":{compacted}}}"),
        columns: vec![
            ("hash", hash.clone()),
            ("hash revision", revision.clone()),
            ("compact revision", compacted.clone()),
        ],
        fields: vec![("Hash", hash), ("Hash revision", revision), ("Compact revision", compacted)],
    };
    answer.print(&mut context.out, format)
}
