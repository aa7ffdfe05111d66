//! `buckets` and `keys`: list the names of buckets and keys.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;

use super::value::{ENCODINGS, Encoding};
use super::{at_least, begin, database_error, find_bucket};
use crate::failure::Failure;
use crate::util::Context;

#[derive(Debug, Args)]
pub(crate) struct Keys {
    /// The database file, followed by the names of the nested buckets.
    file_and_buckets: Vec<OsString>,
    #[arg(short, long, default_value = "auto", help = format!("How keys are shown. {ENCODINGS}"))]
    format: String,
}

pub(super) fn list(context: &mut Context, path: &Path) -> Result<(), Failure> {
    let tx = begin(context, path)?;
    for entry in tx.buckets() {
        let (name, _) = entry.map_err(|cause| database_error(path, &cause))?;
        context.out.data_line(name);
    }
    Ok(())
}

pub(super) fn keys(context: &mut Context, keys: &Keys) -> Result<(), Failure> {
    let [file, names @ ..] = &keys.file_and_buckets[..] else {
        return Err(at_least(2, &keys.file_and_buckets));
    };
    if names.is_empty() {
        return Err(at_least(2, &keys.file_and_buckets));
    }
    let (path, encoding) = (Path::new(file), keys.format.parse::<Encoding>()?);
    let tx = begin(context, path)?;
    for entry in find_bucket(&tx, path, names)?.iter() {
        let (key, _) = entry.map_err(|cause| database_error(path, &cause))?;
        context.out.data_line(&encoding.encode(key));
        if context.out.is_closed() {
            break;
        }
    }
    Ok(())
}
