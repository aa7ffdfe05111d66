//! Keys with their values, and changes of them.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use stanchion_mvcc::{self as mvcc, KeyValueRef};

use crate::{Error, Result};

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value. It may share its memory with the entries that were read together with it.
    pub value: Bytes,
    /// Revision of the last put.
    pub revision: u64,
    /// Revision of the put that created the key.
    pub create_revision: u64,
    /// Number of puts since the key was created, including that one.
    pub version: u64,
    /// The time at which the key expires, if its last put had a TTL.
    pub expires: Option<SystemTime>,
}

impl Entry {
    pub(crate) fn decode(row: &Bytes) -> Result<Self> {
        Self::decode_with(row, |part| row.slice_ref(part))
    }

    #[inline]
    fn decode_with(row: &[u8], share: impl Fn(&[u8]) -> Bytes) -> Result<Self> {
        let kv = KeyValueRef::decode(row).map_err(|error| Error::Damaged(Arc::new(error)))?;
        let deadline = Duration::from_millis(kv.lease.cast_unsigned());
        Ok(Self {
            key: share(kv.key),
            value: share(kv.value),
            revision: kv.mod_revision.cast_unsigned(),
            create_revision: kv.create_revision.cast_unsigned(),
            version: kv.version.cast_unsigned(),
            expires: if kv.lease == 0 { None } else { UNIX_EPOCH.checked_add(deadline) },
        })
    }

    /// Whether the key has expired. Calls `now` for the time since 1970 only if the key has a TTL.
    pub(crate) fn has_expired(&self, now: impl FnOnce() -> Duration) -> bool {
        self.expires.is_some_and(|time| time <= UNIX_EPOCH + now())
    }

    /// Decodes the result of a lookup.
    pub(crate) fn found(row: mvcc::Result<Option<Bytes>>) -> Result<Option<Self>> {
        row.map_err(Error::of)?.as_ref().map(Self::decode).transpose()
    }

    pub(crate) fn decode_all(rows: &mvcc::Rows) -> Result<Vec<Self>> {
        let mut entries = Vec::with_capacity(rows.len());
        for row in rows.iter() {
            entries.push(Self::decode_with(row, |part| rows.share(part))?);
        }
        Ok(entries)
    }
}

/// A change of one key. The changes of one transaction have the same revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The key was created or changed.
    Put(Entry),
    /// The key was deleted, or has expired.
    Delete {
        /// The key.
        key: Bytes,
        /// Revision of the change.
        revision: u64,
    },
}

impl Event {
    /// The changed key.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put(Entry { key, .. }) | Self::Delete { key, .. } => key,
        }
    }

    /// Revision of the change.
    pub fn revision(&self) -> u64 {
        match self {
            Self::Put(Entry { revision, .. }) | Self::Delete { revision, .. } => *revision,
        }
    }

    pub(crate) fn decode(event: mvcc::Event) -> Result<Self> {
        if event.delete {
            return Ok(Self::Delete { key: event.key, revision: event.revision.main.cast_unsigned() });
        }
        Entry::decode(&event.kv).map(Self::Put)
    }
}
