//! `get`: prints the value of one key.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use clap::Args;

use super::value::{ENCODINGS, Encoding};
use super::{at_least, begin, database_error, find_bucket};
use crate::failure::Failure;
use crate::output::quoted;
use crate::util::{Context, error};

#[derive(Debug, Args)]
pub(crate) struct Get {
    /// The database file, the names of the nested buckets, and the key.
    file_buckets_and_key: Vec<OsString>,
    #[arg(long, default_value = "auto", help = format!("How the value is shown. {ENCODINGS}"))]
    format: String,
    /// Encoding of the KEY argument: ascii-encoded or hex.
    #[arg(long, default_value = "ascii-encoded", value_name = "FORMAT")]
    parse_format: String,
}

pub(super) fn run(context: &mut Context, get: &Get) -> Result<(), Failure> {
    let args = &get.file_buckets_and_key;
    let [file, names @ .., key] = &args[..] else { return Err(at_least(3, args)) };
    if names.is_empty() {
        return Err(at_least(3, args));
    }
    let key = match get.parse_format.as_str() {
        "ascii-encoded" => key.as_bytes().to_vec(),
        "hex" => hex::decode(&*key.to_string_lossy())
            .ok()
            .ok_or_else(|| error(format_args!("key {key:?} is not hexadecimal")))?,
        other => return Err(error(format_args!("parseBytes: unsupported format: {other}"))),
    };
    if key.is_empty() {
        return Err(error("key is required: key required"));
    }
    let (path, encoding) = (Path::new(file), get.format.parse::<Encoding>()?);
    let tx = begin(context, path)?;
    let value = find_bucket(&tx, path, names)?.get(&key).map_err(|cause| database_error(path, &cause))?;
    let Some(value) = value else {
        return Err(error(format_args!(
            "Error key not found for key: {} hex: \"{}\"",
            quoted(&key),
            hex::encode(&key)
        )));
    };
    context.out.data_line(&encoding.encode(value));
    Ok(())
}
