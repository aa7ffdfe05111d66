//! Reads past events between revisions, for watchers that start in the past, and measures their size.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::kv::key_span;
use crate::range::{RowBytes, decode};
use crate::{Error, Event, KeyRange, KeyValueRef, ROW_OVERHEAD, RangeEnd, ReadTxn, Result, RowKey};

/// Maximum size of a piece of history in bytes (256 KiB). The revision that reaches the limit is the last one.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// A piece of history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Events in order. The events of one revision are always in the same piece.
    pub events: Vec<Event>,
    /// The revision at which to continue. Higher than the current revision of the image if everything was read.
    pub next: i64,
}

impl ReadTxn {
    /// Reads the events of `range` from revision `from` on. The result covers at most `revisions` revisions with
    /// events, and fewer if the events are large.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `from` is below the compact revision, or an error of the file. If `from` is in the
    /// future, the result is empty.
    pub fn history(&self, range: KeyRange<'_>, from: i64, revisions: usize) -> Result<History> {
        let (from, compacted) = (from.max(0), self.compacted);
        if from < compacted {
            return Err(Error::Compacted { requested: from, compacted });
        }
        let mut piece = Piece {
            history: History { events: Vec::new(), next: from.max(self.current + 1) },
            room: revisions.max(1),
            bytes: 0,
            last: 0,
        };
        let mut failure = None;
        if range.end == RangeEnd::Single {
            let rows = self.rows.reader()?;
            for key in self.index.changes(range.start, from, self.current) {
                if piece.is_full(key) {
                    break;
                }
                piece.push(event(key, self.checked(range, rows.row_of(key))?)?);
            }
            return self.check_index().map(|()| piece.history);
        }
        self.rows.scan(from, self.current, |key, value| match wanted(range, key, value, &mut piece) {
            Ok(flow) => flow,
            Err(error) => {
                failure = Some(error);
                ControlFlow::Break(())
            }
        })?;
        match failure {
            Some(failure) => Err(failure),
            None => Ok(piece.history),
        }
    }

    /// Measures the history. For each revision from `from` on, returns the bytes of the rows that it has made obsolete: replaced and
    /// deleted pairs, and its tombstones. The list ends at the current revision, or with the one that reaches `changes` changes.
    ///
    /// # Errors
    /// [`Error::Compacted`] unless `from` is above the compact revision, or an error of the file.
    pub fn obsolete_bytes(&self, from: i64, changes: usize) -> Result<Vec<(i64, u64)>> {
        if from <= self.compacted {
            return Err(Error::Compacted { requested: from, compacted: self.compacted });
        }
        let rows = self.rows.reader()?;
        let size = |value: &[u8]| (value.len() + ROW_OVERHEAD) as u64;
        let obsolete = |row: RowKey, value: &[u8]| -> Result<u64> {
            let (key, main) = (decode(value, row.revision)?.key, row.revision.main);
            // One transaction can change a key several times.
            let is_last_put = self.index.get(key, main) == Some(row.revision);
            let is_first = self.index.changes(key, main, main).next() == Some(row);
            let former = self.index.get(key, main - 1).filter(|_| is_first);
            let former = former.map(|revision| rows.row_of(RowKey::put(revision))).transpose()?;
            Ok(former.map_or(0, |former| size(&former)) + if is_last_put { 0 } else { size(value) })
        };
        let (mut sizes, mut seen, mut result) = (Vec::<(i64, u64)>::new(), 0, Ok(()));
        self.rows.scan(from, self.current, |row, value| {
            let (main, bytes) = match sizes.pop_if(|(main, _)| *main == row.revision.main) {
                Some(begun) => begun,
                None if seen < changes.max(1) => (row.revision.main, 0),
                None => return ControlFlow::Break(()),
            };
            seen += 1;
            result = obsolete(row, &value).map(|more| sizes.push((main, bytes + more)));
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.checked(KeyRange::ALL, result.map(|()| sizes))
    }
}

/// A piece of history under construction.
struct Piece {
    history: History,
    /// Remaining number of revisions.
    room: usize,
    /// Total bytes of the rows in the piece.
    bytes: usize,
    /// The last revision with events in the piece.
    last: i64,
}

impl Piece {
    fn push(&mut self, event: Event) {
        self.bytes += event.kv.len();
        self.history.events.push(event);
    }

    /// Whether the change at `key` does not fit into the piece. If so, the piece ends before it.
    fn is_full(&mut self, key: RowKey) -> bool {
        let main = key.revision.main;
        if main == self.last {
            return false;
        }
        if self.room == 0 || self.bytes >= PIECE_BYTES_MAX {
            self.history.next = main;
            return true;
        }
        self.room -= 1;
        self.last = main;
        false
    }
}

fn wanted(
    range: KeyRange<'_>,
    key: RowKey,
    value: RowBytes<'_>,
    piece: &mut Piece,
) -> Result<ControlFlow<()>> {
    let user_key = crate::kv::user_key(&value).map_err(|e| Error::row(&key.encode(), e))?;
    if !range.contains(user_key) {
        return Ok(ControlFlow::Continue(()));
    }
    if piece.is_full(key) {
        return Ok(ControlFlow::Break(()));
    }
    piece.push(event(key, value)?);
    Ok(ControlFlow::Continue(()))
}

/// Converts a stored row to an event.
fn event(key: RowKey, value: RowBytes<'_>) -> Result<Event> {
    let kv = decode(&value, key.revision)?;
    let (created, lease, key_len) = (kv.version == 1, kv.lease, kv.key.len());
    let bytes = if key.tombstone {
        KeyValueRef { key: kv.key, mod_revision: key.revision.main, ..KeyValueRef::default() }.encode()
    } else {
        value.clone().into()
    };
    // The key is normally the first field and can share the buffer. Otherwise copy it.
    let span = key_span(key_len);
    let own_key = match bytes.get(span.clone()) {
        Some(found) if found == kv.key => bytes.slice(span),
        _ => Bytes::copy_from_slice(kv.key),
    };
    Ok(Event { revision: key.revision, delete: key.tombstone, key: own_key, kv: bytes, created, lease })
}
