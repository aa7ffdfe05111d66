//! Write transactions: several operations with one main revision, which become visible together or not at all.

use bytes::Bytes;
use smallvec::SmallVec;
use stanchion_sync::CheckedGuard;

use crate::buffer::Row;
use crate::changes::RecordChanges;
use crate::checksums::named;
use crate::index::{Change, KeyIndex};
use crate::kv::key_span;
use crate::range::{self, RowBytes, RowSource, RowsBuilder};
use crate::read::{ReadTxn, RowReader, readable_in_txn};
use crate::schema::{self, Applied, ReadRecords, Table, WriteRecords};
use crate::store::{Store, Writer};
use crate::{
    Error, KeyMeta, KeyRange, KeyValueRef, RangeOptions, RangeResult, Result, Revision, RowKey, Rows, pb,
};

/// Maximum size of key and value together, in bytes (1 GiB). This is well below the limit of the file format.
pub const ROW_MAX: usize = 1 << 30;
/// Bytes that a row takes in its page in addition to its encoded `KeyValue`: its element header and its revision.
pub const ROW_OVERHEAD: usize = 16 + crate::REVISION_LEN;
/// Number of changes above which a transaction uses a copy of the index instead of a list of changes.
const PENDING_MAX: usize = 64;

/// Parameters of a put.
#[derive(Clone, Copy, Debug, Default)]
pub struct Put<'a> {
    /// The key; must not be empty.
    pub key: &'a [u8],
    /// The value; `None` keeps the existing value.
    pub value: Option<&'a [u8]>,
    /// The lease of the key, 0 for none; `None` keeps the existing lease.
    pub lease: Option<i64>,
    /// Return the previous pair.
    pub prev_kv: bool,
}

impl<'a> Put<'a> {
    /// Creates a put of `value` without a lease.
    #[must_use]
    pub fn new(key: &'a [u8], value: &'a [u8]) -> Self {
        Self { key, value: Some(value), lease: Some(0), prev_kv: false }
    }
}

/// Result of a delete.
#[derive(Clone, Debug, Default)]
pub struct Deleted {
    /// Number of deleted keys.
    pub count: u64,
    /// The deleted pairs in key order, if requested.
    pub prev_kvs: Rows,
}

/// One change, with the data that watchers and leases need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Revision of the change.
    pub revision: Revision,
    /// Whether the change is a delete.
    pub delete: bool,
    /// The key. Shares the bytes of `kv`.
    pub key: Bytes,
    /// The encoded `KeyValue`. For a put, these are the stored bytes; for a delete, only the key and `mod_revision`.
    pub kv: Bytes,
    /// Whether the put created the key.
    pub created: bool,
    /// The lease of the key after the change; 0 if there is none, and for a delete.
    pub lease: i64,
}

impl Event {
    /// The stored row. The row of a tombstone contains only the key, which is the first field of `kv`.
    fn row(&self) -> Row {
        let value = if self.delete { self.kv.slice(..pb::bytes_len(&self.key)) } else { self.kv.clone() };
        Row { key: RowKey { revision: self.revision, tombstone: self.delete }, value }
    }
}

/// Result of a write transaction.
#[derive(Clone, Debug, Default)]
pub struct Written {
    /// Revision of the store after the transaction.
    pub revision: i64,
    /// The changes in order. If there are none, the transaction has not used a revision.
    pub events: Vec<Event>,
}

/// A write transaction.
///
/// It excludes other writers and sees its own changes. Readers see them after [`end`](Self::end). Dropping the
/// transaction discards all changes, so an operation that fails halfway leaves the store unchanged.
#[derive(Debug)]
pub struct WriteTxn<'s> {
    store: &'s Store,
    writer: CheckedGuard<'s, Writer>,
    /// Revision of the store before the transaction.
    base: i64,
    compacted: i64,
    /// A snapshot from before the transaction, taken at the first read.
    view: Option<ReadTxn>,
    changes: Changes,
    /// The changes. The position of an event is its sub revision, and its bytes start with the stored row.
    events: Vec<Event>,
    records: RecordChanges,
    applied: Option<Applied>,
    compaction: Option<i64>,
}

/// Changes of the transaction to the index.
///
/// A short transaction keeps a list, and `end` applies it to the shared index in place. Copying a path of the tree
/// would cost more than the transaction itself. A long transaction, or one that reads a range after a change, uses its
/// own copy of the index.
#[derive(Debug)]
enum Changes {
    Few(SmallVec<[Pending; 1]>),
    Many(KeyIndex),
}

#[derive(Debug)]
struct Pending {
    key: Bytes,
    change: Change,
    /// Metadata of the key after the change; `None` after a tombstone.
    meta: Option<KeyMeta>,
}

impl<'s> WriteTxn<'s> {
    pub(crate) fn new(store: &'s Store, writer: CheckedGuard<'s, Writer>) -> Self {
        let (base, compacted) = {
            let published = store.published.read();
            (published.current, published.compacted)
        };
        Self {
            store,
            writer,
            base,
            compacted,
            view: None,
            changes: Changes::Few(SmallVec::new()),
            events: Vec::new(),
            records: RecordChanges::default(),
            applied: None,
            compaction: None,
        }
    }

    /// The revision that the transaction sees: the previous one, or the next one after its first change.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.base + i64::from(!self.events.is_empty())
    }

    /// Stores a pair. Returns the encoded previous pair, if requested and present.
    ///
    /// # Errors
    /// [`Error::EmptyKey`], [`Error::TooLarge`], or [`Error::KeyNotFound`] if the value or lease should be kept but
    /// the key does not exist. The transaction is unchanged and can continue.
    pub fn put(&mut self, put: Put<'_>) -> Result<Option<Bytes>> {
        if put.key.is_empty() {
            return Err(Error::EmptyKey);
        }
        let before = self.meta(put.key);
        self.check_index()?;
        let reads = put.prev_kv || put.value.is_none() || put.lease.is_none();
        let prev = match before {
            Some(meta) if reads => Some(self.stored(put.key, meta.revision)?),
            _ => None,
        };
        let kept = match &prev {
            Some(row) => Some(range::decode(row, before.expect("a row has a key").revision)?),
            None if put.value.is_none() || put.lease.is_none() => {
                return Err(Error::KeyNotFound { key: Bytes::copy_from_slice(put.key) });
            }
            None => None,
        };
        let value = put.value.unwrap_or_else(|| kept.expect("checked above").value);
        let lease = put.lease.unwrap_or_else(|| kept.expect("checked above").lease);
        let len = put.key.len() + value.len();
        if len > ROW_MAX {
            return Err(Error::TooLarge { len, max: ROW_MAX });
        }
        let change = self.next_change(false)?;
        let kv = KeyValueRef {
            key: put.key,
            create_revision: before.map_or(change.main, |meta| meta.create_revision),
            mod_revision: change.main,
            version: before.map_or(1, |meta| meta.version + 1),
            value,
            lease,
        };
        let meta =
            KeyMeta { create_revision: kv.create_revision, revision: change.revision(), version: kv.version };
        let stored = self.writer.rows.encode(&kv);
        let key = stored.slice(key_span(put.key.len()));
        self.record_change(&key, change, Some(meta));
        self.reserve_event();
        self.events.push(Event {
            revision: change.revision(),
            delete: false,
            key,
            kv: stored,
            created: before.is_none(),
            lease,
        });
        Ok(if put.prev_kv { prev } else { None })
    }

    /// Deletes all keys of `range` in key order. Each deletion has its own sub revision.
    ///
    /// # Errors
    /// [`Error::EmptyKey`] for the single empty key, [`Error::TooManyChanges`], or an error of the file. After the last
    /// two, the transaction must be dropped.
    pub fn delete_range(&mut self, range: KeyRange<'_>, prev_kv: bool) -> Result<Deleted> {
        if range == KeyRange::single(b"") {
            return Err(Error::EmptyKey);
        }
        let keys = self.live_keys(range);
        self.check_index()?;
        let mut prev_kvs = RowsBuilder::expecting(if prev_kv { keys.len() } else { 0 });
        for (key, at) in &keys {
            if prev_kv {
                prev_kvs.push(&self.stored(key, *at)?);
            }
            self.delete(key)?;
        }
        Ok(Deleted { count: keys.len() as u64, prev_kvs: prev_kvs.finish() })
    }

    fn delete(&mut self, key: &[u8]) -> Result<()> {
        let change = self.next_change(true)?;
        let event = KeyValueRef { key, mod_revision: change.main, ..KeyValueRef::default() };
        let kv = self.writer.rows.encode(&event);
        let key = kv.slice(key_span(key.len()));
        self.record_change(&key, change, None);
        self.reserve_event();
        self.events.push(Event {
            revision: change.revision(),
            delete: true,
            key,
            kv,
            created: false,
            lease: 0,
        });
        Ok(())
    }

    /// Reads a range, including the transaction's own changes. Revision 0 stands for the current state of the
    /// transaction; past revisions are possible.
    ///
    /// # Errors
    /// [`Error::Future`], [`Error::Compacted`], or an error of the file.
    pub fn range(&mut self, range: KeyRange<'_>, options: &RangeOptions) -> Result<RangeResult> {
        Ok(self.range_within(range, options, usize::MAX)?.0)
    }

    /// Reads a range like [`range`](Self::range), with the limit of [`ReadTxn::range_within`](crate::ReadTxn::range_within).
    /// A snapshot from after the transaction's end has the deferred rows.
    ///
    /// # Errors
    /// Those of [`range`](Self::range).
    pub fn range_within(
        &mut self,
        range: KeyRange<'_>,
        options: &RangeOptions,
        bytes_max: usize,
    ) -> Result<(RangeResult, Option<crate::DeferredRows>)> {
        let current = self.revision();
        let main = readable_in_txn(options.revision, current, self.compacted)?;
        self.materialize();
        self.view();
        let index = match &self.changes {
            Changes::Many(index) => index,
            Changes::Few(_) => &self.view.as_ref().expect("taken above").index,
        };
        let read = range::read(index, &self.rows()?, range, main, current, options, bytes_max);
        self.check_index()?;
        read.map_err(|error| named(error, index, range))
    }

    /// Fails if a part of the key index is lost. Call this after [`meta`](Self::meta), which has no errors.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    #[inline]
    pub fn check_index(&self) -> Result<()> {
        self.store.file.reports.check_index()
    }

    /// Metadata of a key in the current state of the transaction; `None` if the key does not exist.
    #[must_use]
    pub fn meta(&self, key: &[u8]) -> Option<KeyMeta> {
        match &self.changes {
            Changes::Many(index) => index.meta(key, i64::MAX),
            Changes::Few(pending) => match pending.iter().rev().find(|pending| pending.key == key) {
                Some(pending) => pending.meta,
                None => match &self.view {
                    Some(view) => view.index.meta(key, i64::MAX),
                    None => self.store.published.read().index.meta(key, i64::MAX),
                },
            },
        }
    }

    /// The encoded `KeyValue` of a key, including the transaction's own changes.
    ///
    /// # Errors
    /// An error of the file.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        let meta = self.meta(key);
        self.check_index()?;
        meta.map(|meta| self.stored(key, meta.revision)).transpose()
    }

    /// Tells from the [checksum](crate::StoreSettings::checksums) of its row whether `key` has this value and lease. It does not read
    /// the row, so it also works after [`Error::DamagedKey`]. Another pair matches with a probability of 2^-25.
    ///
    /// Returns `None` if the file has no such row with a checksum, or if a row up to the compact revision does not match.
    pub fn matches_checksum(&mut self, key: &[u8], value: &[u8], lease: i64) -> Option<bool> {
        let KeyMeta { create_revision, revision, version } = self.meta(key)?;
        let pair = KeyValueRef { key, create_revision, mod_revision: revision.main, version, value, lease };
        let rows = &self.view().rows;
        let checksums = rows.image.checksums().filter(|_| revision.main < rows.buffered_from())?;
        checksums.matches(RowKey::put(revision), &pair.encode())
    }

    /// Sets the raft entry that this transaction applies. Its index and term are written to the file in the same
    /// commit as the changes.
    pub fn set_applied(&mut self, applied: Applied) {
        self.applied = Some(applied);
    }

    /// Accepts a compaction at `revision`. After [`end`](Self::end), older revisions cannot be read.
    /// [`Store::compaction_step`] removes their rows.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `revision` is not above that of the last compaction, or [`Error::Future`].
    pub fn compact(&mut self, revision: i64) -> Result<()> {
        self.store.check_compaction(revision)?;
        if let Some(compacted) = self.compaction.filter(|compacted| revision <= *compacted) {
            return Err(Error::Compacted { requested: revision, compacted });
        }
        schema::put_scheduled_compaction(&mut self.records.sink(), revision);
        self.compaction = Some(revision);
        Ok(())
    }

    /// Publishes all changes at once. Returns them for the notification of watchers and leases.
    #[must_use = "watchers and leases must be told"]
    pub fn end(mut self) -> Written {
        let revision = self.revision();
        // Drop the transaction's own snapshot. If the index is shared, the writer must copy nodes.
        self.view = None;
        let records = std::mem::take(&mut self.records);
        let events = std::mem::take(&mut self.events);
        let pending = events.len() + records.len();
        if pending == 0 {
            if let Some(applied) = self.applied {
                self.store.published.write().applied = applied;
            }
            return Written { revision, events };
        }
        // Readers access only rows of published revisions, so the rows can be added before taking the lock. The active
        // buffer cannot be frozen meanwhile, because that requires the writer's lock.
        let active = self.store.published.read().rows.active.clone();
        active.push_rows(events.iter().map(Event::row));
        let changes = std::mem::replace(&mut self.changes, Changes::Few(SmallVec::new()));
        let mut published = self.store.published.write();
        active.push_records(records);
        let replaced = match changes {
            Changes::Many(index) => Some(std::mem::replace(&mut published.index, index)),
            Changes::Few(pending) => {
                for Pending { key, change, .. } in &pending {
                    published.index.apply(key, *change);
                }
                None
            }
        };
        published.current = revision;
        published.pending += pending;
        published.recent_bytes += events.iter().map(|event| event.kv.len() as u64).sum::<u64>();
        if let Some(applied) = self.applied {
            published.applied = applied;
        }
        if let Some(compacted) = self.compaction {
            (published.compacted, published.recent_bytes) = (compacted, 0);
        }
        drop(published);
        drop(replaced);
        if let Some(compacted) = self.compaction {
            self.store.queue_compaction(compacted);
        }
        Written { revision, events }
    }

    fn next_change(&self, tombstone: bool) -> Result<Change> {
        let sub = u32::try_from(self.events.len()).map_err(|_| Error::TooManyChanges { max: u32::MAX })?;
        Ok(Change { main: self.base + 1, sub, tombstone })
    }

    /// Reserves space for exactly one event, because most transactions have one. Otherwise the vector would allocate
    /// space for four.
    fn reserve_event(&mut self) {
        if self.events.is_empty() {
            self.events.reserve_exact(1);
        }
    }

    fn record_change(&mut self, key: &Bytes, change: Change, meta: Option<KeyMeta>) {
        match &mut self.changes {
            Changes::Many(index) => index.apply(key, change),
            Changes::Few(pending) => {
                pending.push(Pending { key: key.clone(), change, meta });
                if pending.len() > PENDING_MAX {
                    self.materialize();
                }
            }
        }
    }

    /// Gives the transaction its own copy of the index, if it has made changes.
    fn materialize(&mut self) {
        if let Changes::Few(pending) = &mut self.changes
            && !pending.is_empty()
        {
            let pending = std::mem::take(pending);
            let mut index = self.view().index.clone();
            for Pending { key, change, .. } in &pending {
                index.apply(key, *change);
            }
            self.changes = Changes::Many(index);
        }
    }

    fn view(&mut self) -> &ReadTxn {
        self.view.get_or_insert_with(|| self.store.read())
    }

    fn live_keys(&mut self, range: KeyRange<'_>) -> Vec<(Vec<u8>, Revision)> {
        if range.end == crate::RangeEnd::Single {
            return self
                .meta(range.start)
                .map(|meta| (range.start.to_vec(), meta.revision))
                .into_iter()
                .collect();
        }
        self.materialize();
        self.view();
        let index = match &self.changes {
            Changes::Many(index) => index,
            Changes::Few(_) => &self.view.as_ref().expect("taken above").index,
        };
        let mut keys = Vec::new();
        index.walk(range, i64::MAX, false, |key, at| {
            keys.push((key.to_vec(), at));
            std::ops::ControlFlow::Continue(())
        });
        keys
    }

    /// Access to the rows of the transaction and of the snapshot from before.
    fn rows(&self) -> Result<TxnRows<'_>> {
        let view = self.view.as_ref().expect("whoever reads rows takes an image first");
        Ok(TxnRows { base: self.base, events: &self.events, stored: view.rows.reader()? })
    }

    /// The stored bytes of a row of `key`, including rows of the transaction.
    fn stored(&mut self, key: &[u8], revision: Revision) -> Result<Bytes> {
        self.view();
        let row = self.rows()?.row(revision).map(Bytes::from);
        self.view().checked(KeyRange::single(key), row)
    }
}

/// The rows that a [`WriteTxn`] sees.
struct TxnRows<'t> {
    /// Revision of the store before the transaction.
    base: i64,
    events: &'t [Event],
    stored: RowReader<'t>,
}

impl RowSource for TxnRows<'_> {
    fn row(&self, revision: Revision) -> Result<RowBytes<'_>> {
        if revision.main <= self.base {
            return self.stored.row(revision);
        }
        let own = usize::try_from(revision.sub).ok().and_then(|sub| self.events.get(sub));
        let own = own.ok_or(Error::MissingRow { revision })?;
        Ok(RowBytes::Buffered(own.row().value))
    }

    fn each_row(&self, revisions: &[Revision], mut visit: impl FnMut(RowBytes<'_>) -> bool) -> Result<bool> {
        if revisions.iter().all(|revision| revision.main <= self.base) {
            return self.stored.each_row(revisions, visit);
        }
        revisions.iter().try_fold(true, |goes_on, &revision| Ok(goes_on && visit(self.row(revision)?)))
    }
}

impl ReadRecords for WriteTxn<'_> {
    fn record(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>> {
        match self.records.get(table, key) {
            Some(own) => Ok(own),
            None => {
                let rows = self.store.published.read().rows.clone();
                rows.record(table, key)
            }
        }
    }

    fn records(&self, table: Table) -> Result<Vec<(Bytes, Bytes)>> {
        let rows = self.store.published.read().rows.clone();
        Ok(self.records.apply(table, rows.records(table)?))
    }
}

impl WriteRecords for WriteTxn<'_> {
    fn put_record(&mut self, table: Table, key: &[u8], value: Bytes) {
        self.records.put_checked(table, key, value);
    }

    fn delete_record(&mut self, table: Table, key: &[u8]) {
        self.records.delete_checked(table, key);
    }

    fn set_storage_version(&mut self, version: Option<&str>) {
        self.records.set_storage_version(version);
    }
}
