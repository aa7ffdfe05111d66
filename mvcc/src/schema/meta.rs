//! Bucket `meta`: applied index, compaction progress and storage version.

use std::path::Path;

use super::{ReadRecords, RecordSink, Table, WriteRecords};
use crate::{Error, Result, Revision, RowKey};

/// The last raft entry whose effects are in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Applied {
    /// Index; 0 if there is none.
    pub index: u64,
    /// Term; 0 if it is unknown.
    pub term: u64,
}

const CONSISTENT_INDEX: &[u8] = b"consistent_index";
const TERM: &[u8] = b"term";
/// The keys of the index and the term of the last applied entry.
const APPLIED_KEYS: [&[u8]; 2] = [CONSISTENT_INDEX, TERM];
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";
const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";

/// The newest storage version that can be read and written: major, minor, and text.
pub(crate) const SUPPORTED_VERSION: (u64, u64, &str) = (3, 7, "3.7");

/// Whether the hash of the file excludes this record, because it may differ between members.
pub(crate) fn is_outside_hash(key: &[u8]) -> bool {
    [CONSISTENT_INDEX, TERM, STORAGE_VERSION].contains(&key)
}

/// Whether a caller may store this value, or remove the record. The next start must still succeed.
pub(crate) fn is_writable(key: &[u8], value: Option<&[u8]>) -> bool {
    match key {
        CONSISTENT_INDEX | TERM | SCHEDULED_COMPACTION | FINISHED_COMPACTION => false,
        STORAGE_VERSION => value.is_none_or(|value| std::str::from_utf8(value).is_ok_and(is_supported)),
        _ => true,
    }
}

fn is_supported(version: &str) -> bool {
    let mut parts = version.split('.').map(str::parse::<u64>);
    let (major, minor, _) = SUPPORTED_VERSION;
    matches!((parts.next(), parts.next()), (Some(Ok(a)), Some(Ok(b))) if a == major && b <= minor)
}

fn number(from: &impl ReadRecords, key: &[u8]) -> Result<u64> {
    let Some(value) = from.record(Table::Meta, key)? else {
        return Ok(0);
    };
    let bytes: [u8; 8] = value[..]
        .try_into()
        .map_err(|_| Error::record(Table::Meta.name(), key, format!("{} bytes instead of 8", value.len())))?;
    Ok(u64::from_be_bytes(bytes))
}

/// The last applied entry; zeros if none was stored.
///
/// # Errors
/// A record is not a valid number.
pub fn applied(from: &impl ReadRecords) -> Result<Applied> {
    Ok(Applied { index: number(from, CONSISTENT_INDEX)?, term: number(from, TERM)? })
}

/// Stores the last applied entry. Zeros are not stored, because a missing record stands for an unknown value.
pub(crate) fn put_applied(to: &mut RecordSink<'_>, applied: Applied) {
    for (key, number) in APPLIED_KEYS.into_iter().zip([applied.index, applied.term]) {
        if number != 0 {
            to(Table::Meta, key, &number.to_be_bytes());
        }
    }
}

/// The storage version as text, for example `3.6.0`. `None` in files of etcd 3.5 and older.
///
/// # Errors
/// The record is not valid UTF-8.
pub fn storage_version(from: &impl ReadRecords) -> Result<Option<String>> {
    let Some(value) = from.record(Table::Meta, STORAGE_VERSION)? else {
        return Ok(None);
    };
    let text =
        std::str::from_utf8(&value).map_err(|e| Error::record(Table::Meta.name(), STORAGE_VERSION, e))?;
    Ok(Some(text.to_owned()))
}

/// Stores the storage version. `None` removes the record, as required by etcd 3.5. A version above 3.7 hands the file over to
/// that release: no store of this crate opens it afterwards.
pub fn put_storage_version(to: &mut impl WriteRecords, version: Option<&str>) {
    to.set_storage_version(version);
}

/// Checks that the storage version is valid and not newer than supported.
pub(crate) fn check_storage_version(from: &impl ReadRecords, path: &Path) -> Result<()> {
    match storage_version(from)? {
        Some(found) if !is_supported(&found) => {
            Err(Error::StorageVersion { path: path.to_path_buf(), found, supported: SUPPORTED_VERSION.2 })
        }
        _ => Ok(()),
    }
}

fn compaction(from: &impl ReadRecords, key: &[u8]) -> Result<Option<i64>> {
    let Some(value) = from.record(Table::Meta, key)? else {
        return Ok(None);
    };
    match RowKey::decode(&value) {
        Some(RowKey { revision, tombstone: false }) => Ok(Some(revision.main)),
        _ => {
            Err(Error::record(Table::Meta.name(), key, format!("{} bytes that are no revision", value.len())))
        }
    }
}

/// The revision of the last accepted compaction. Older rows are to be removed.
///
/// # Errors
/// The record is not a valid revision.
pub fn scheduled_compaction(from: &impl ReadRecords) -> Result<Option<i64>> {
    compaction(from, SCHEDULED_COMPACTION)
}

/// The revision of the last finished compaction. Older rows have been removed.
///
/// # Errors
/// The record is not a valid revision.
pub fn finished_compaction(from: &impl ReadRecords) -> Result<Option<i64>> {
    compaction(from, FINISHED_COMPACTION)
}

pub(crate) fn put_scheduled_compaction(to: &mut RecordSink<'_>, main: i64) {
    to(Table::Meta, SCHEDULED_COMPACTION, &RowKey::put(Revision::new(main, 0)).encode());
}

pub(crate) fn put_finished_compaction(to: &mut RecordSink<'_>, main: i64) {
    to(Table::Meta, FINISHED_COMPACTION, &RowKey::put(Revision::new(main, 0)).encode());
}
