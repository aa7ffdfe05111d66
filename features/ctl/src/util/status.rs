//! `snapshot status`: checks a snapshot and prints its properties.

use std::collections::HashSet;
use std::ffi::OsString;
use std::path::Path;

use serde_json::Value;
use stanchion_bolt::ReadTx;
use stanchion_mvcc::schema::Table;
use stanchion_mvcc::{KeyValueRef, RowKey};

use super::file::{database_error, open_for_reading, stat};
use super::output::Answer;
use super::{Context, error};
use crate::failure::{Failure, exit_code};
use crate::output::size;
use crate::progress::Ticker;

/// Properties of a snapshot.
#[derive(Debug, Default, PartialEq, Eq)]
struct Status {
    /// CRC-32C over names, keys and values of all buckets.
    hash: u32,
    revision: i64,
    keys: usize,
    /// Size in bytes, without the checksum at the end.
    size: u64,
    /// Storage version; empty for files of etcd 3.5 and earlier.
    version: String,
}

pub(super) fn run(context: &mut Context, files: &[OsString]) -> Result<(), Failure> {
    let [file] = files else {
        let reason = "snapshot status requires exactly one argument";
        return Err(Failure::new(exit_code::BAD_ARGUMENTS, reason));
    };
    let path = Path::new(file);
    stat(&*context.disk, path)?;
    let format = context.format()?;
    let progress = Ticker::show("checking the snapshot", 0, || 0);
    let db = open_for_reading(context, path)?;
    let tx = db.begin_read().map_err(|cause| database_error(path, &cause))?;
    let status = read(path, &tx)?;
    drop(progress);
    answer(&status).print(&mut context.out, format)
}

fn answer(status: &Status) -> Answer {
    let Status { hash, revision, keys, size: bytes, version } = status;
    Answer {
        columns: vec![
            ("hash", format!("{hash:x}")),
            ("revision", revision.to_string()),
            ("total keys", keys.to_string()),
            ("total size", size(*bytes)),
            ("version", version.clone()),
        ],
        fields: vec![
            ("Hash", hash.to_string()),
            ("Revision", revision.to_string()),
            ("Keys", keys.to_string()),
            ("Size", bytes.to_string()),
            ("Version", version.clone()),
        ],
        json: format!(
            "{{\"hash\":{hash},\"revision\":{revision},\"totalKey\":{keys},\"totalSize\":{bytes},\"version\":{}}}",
            Value::from(version.as_str())
        ),
    }
}

fn read(path: &Path, tx: &ReadTx) -> Result<Status, Failure> {
    let findings = tx.check();
    if !findings.is_empty() {
        let texts: Vec<String> = findings.iter().map(ToString::to_string).collect();
        return Err(error(format_args!(
            "snapshot file integrity check failed. {} errors found.\n{}\nUse another snapshot.",
            findings.len(),
            texts.join("\n")
        )));
    }
    let failed = |cause: stanchion_bolt::Error| database_error(path, &cause);
    let mut status = Status { size: tx.size(), ..Status::default() };
    let mut live: HashSet<&[u8]> = HashSet::new();
    for bucket in tx.buckets() {
        let (name, value) = bucket.map_err(failed)?;
        if value.is_some() {
            return Err(error(format_args!(
                "{}: {:?} is no bucket",
                path.display(),
                name.escape_ascii().to_string()
            )));
        }
        status.hash = crc32c::crc32c_append(status.hash, name);
        let Some(bucket) = tx.root().bucket(name).map_err(failed)? else { continue };
        for entry in bucket.iter() {
            let (key, value) = entry.map_err(failed)?;
            let value = value.unwrap_or_default();
            status.hash = crc32c::crc32c_append(crc32c::crc32c_append(status.hash, key), value);
            if name == Table::Key.name().as_bytes() {
                let unreadable = |what: &str| {
                    error(format_args!(
                        "{}: row {} is no {what}: it is a database, but not one of etcd",
                        path.display(),
                        key.escape_ascii()
                    ))
                };
                let row = RowKey::decode(key).ok_or_else(|| unreadable("revision"))?;
                let user_key = KeyValueRef::decode(value).map_err(|_| unreadable("key-value pair"))?.key;
                status.revision = row.revision.main;
                if row.tombstone {
                    live.remove(user_key);
                } else {
                    live.insert(user_key);
                }
            }
        }
    }
    status.keys = live.len();
    if let Some(meta) = tx.root().bucket(Table::Meta.name()).map_err(failed)?
        && let Some(version) = meta.get("storageVersion").map_err(failed)?
    {
        status.version = String::from_utf8_lossy(version).into_owned();
    }
    Ok(status)
}
