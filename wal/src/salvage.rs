//! Salvage of a damaged log: drops the entries that a snapshot covers, if the damage has hit nothing else.
//!
//! Each record contains the CRC after its payload, so a reader can resume the chain behind damage. The records after the last
//! damage are sufficient if they contain a hard state, the last entry of the snapshot, and all later entries. Later records
//! override earlier ones, so the lost ones then have no effect. A [`DurableEnd`] can replace the records before it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::{Disk, OpenOptions, SnapshotId};

use crate::dir;
use crate::draft::{Draft, first_records};
use crate::end::DurableEnd;
use crate::entry::{Entry, EntryRef};
use crate::error::{Error, Result};
use crate::frame::{FRAME_ALIGNMENT, LENGTH_FIELD_LEN, LengthField, RawRecord, parse_record, put_frame};
use crate::name::{SegmentName, is_broken};
use crate::order::{Order, TERM_LEAP_MAX};
use crate::record::{HardState, Kind, Record, SnapshotMark};

/// Size of a segment in bytes beyond which it counts as damaged.
const SEGMENT_MAX: u64 = 1 << 30;
/// Number of bytes that one read error loses.
const READ_LEN: usize = 64 << 10;

/// The contents of a damaged log after a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Salvaged {
    metadata: Bytes,
    state: HardState,
    entries: Vec<Entry>,
    /// Sequence number of the segment with the durable end, which may be lost.
    end_seq: Option<u64>,
}

impl Salvaged {
    /// Reads the log, which must not be open. Returns `None` if damage may have hit the last hard state, or an entry after
    /// `snapshot`.
    ///
    /// # Errors
    /// Errors of the file system, except those of reading a segment.
    pub fn read(
        disk: &dyn Disk,
        dir: &Path,
        snapshot: SnapshotId,
        mut end: Option<&DurableEnd>,
    ) -> Result<Option<Self>> {
        let end_seq = end.map(|end| end.place.0);
        let mut reader =
            Reader { snapshot, metadata: end.map(|end| end.metadata.clone()), ..Reader::default() };
        for name in dir::segments(disk, dir)? {
            let bytes = read_segment(disk, &dir.join(name.to_string()))?;
            let mut from = 0;
            if let Some(end) = end.take_if(|end| end.place.0 <= name.seq) {
                let offset = usize::try_from(end.place.1).unwrap_or(usize::MAX);
                from = if end.place.0 == name.seq { offset.min(bytes.len()) } else { 0 };
                if reader.scan(&bytes.slice(..from)) != offset {
                    reader.lose();
                }
                reader.reach(end);
            }
            reader.scan(&bytes.slice(from..));
        }
        if let Some(end) = end {
            reader.lose();
            reader.reach(end);
        }
        Ok(reader.finish(end_seq))
    }

    /// Replaces the log by one segment that begins with `mark`, the record of the snapshot. The former segments get the suffix
    /// `.broken` if `keep` is set, in place of earlier such files.
    ///
    /// After a crash, the log is unchanged or opens at `mark`. Another salvage removes the remaining segments.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn write(&self, disk: &Arc<dyn Disk>, dir: &Path, mark: &SnapshotMark, keep: bool) -> Result<()> {
        let io = |op, path: &Path, result: io::Result<()>| result.map_err(|e| Error::io(op, path, e));
        let (mut records, mut crc) = first_records(&self.metadata);
        put_frame(&mut records, &mut crc, Kind::Snapshot, &mark.encode(), Some(&[]));
        let mut order = Order::after(mark.index, mark.term);
        order.observe_term(self.state.term);
        for entry in &self.entries {
            order.admit(entry.index, entry.term)?;
            EntryRef::new(entry.index, entry.term, entry.kind, &entry.data).put(&mut records, &mut crc);
        }
        if !self.state.is_empty() {
            put_frame(&mut records, &mut crc, Kind::State, &self.state.encode(), Some(&[]));
        }

        let former = dir::segments(&**disk, dir)?;
        // The new segment follows the durable end, which would otherwise report it as too short.
        let last = former.last().map(|last| last.seq).max(self.end_seq);
        let name = SegmentName { seq: last.map_or(0, |seq| seq.saturating_add(1)), index: mark.index };
        Draft::lock(&**disk, dir)?.publish(name, &records, records.len() as u64)?;
        for name in disk.list(dir).map_err(|e| Error::io("list", dir, e))? {
            if is_broken(&name) {
                io("remove", dir, disk.remove_file(&dir.join(name)))?;
            }
        }
        for path in former.iter().map(|name| dir.join(name.to_string())) {
            let removed = if keep {
                disk.rename(&path, &dir::with_suffix(&path, ".broken"))
            } else {
                disk.remove_file(&path)
            };
            io("set aside", &path, removed)?;
        }
        io("sync", dir, disk.sync_dir(dir))
    }
}

/// Reads a whole segment. Unreadable parts become invalid bytes.
fn read_segment(disk: &dyn Disk, path: &Path) -> Result<Bytes> {
    // The lock proves that no process writes the log.
    let file = dir::open_locked(disk, path, OpenOptions::write())?;
    let len = file.len().map_err(|e| Error::io("read the length of", path, e))?;
    if len > SEGMENT_MAX {
        return Ok(Bytes::from_static(&[0xff; LENGTH_FIELD_LEN]));
    }
    let mut bytes = vec![0; len as usize];
    for (part, offset) in bytes.chunks_mut(READ_LEN).zip((0..).step_by(READ_LEN)) {
        match file.read_exact_at(part, offset).map_err(|e| Error::io("read", path, e)) {
            Err(error) if error.is_damage() => part.fill(0xff),
            read => read?,
        }
    }
    Ok(bytes.into())
}

/// The frame at the start of `bytes`, with its length. Its CRC is not checked.
fn frame(bytes: &[u8]) -> Option<(RawRecord<'_>, usize)> {
    let (raw, body) = bytes.split_first_chunk()?;
    let field = LengthField::from_raw(u64::from_le_bytes(*raw));
    let body = body.get(..usize::try_from(field.body_len()).ok()?).filter(|_| field.well_formed)?;
    Some((parse_record(&body[..field.record_len as usize]).ok()?, LENGTH_FIELD_LEN + body.len()))
}

/// Follows the records of a log with gaps.
#[derive(Debug, Default)]
struct Reader {
    snapshot: SnapshotId,
    crc: u32,
    metadata: Option<Bytes>,
    /// The last hard state, unless a later one may be lost.
    state: Option<HardState>,
    /// The entries after the snapshot.
    entries: Vec<Entry>,
    /// No entry after the snapshot is lost.
    is_complete: bool,
    /// The log is known to contain the last entry of the snapshot, or to continue from the snapshot.
    is_attached: bool,
    /// Highest index of a snapshot record.
    newest_mark: u64,
}

impl Reader {
    /// Forgets everything that a lost record could have changed.
    fn lose(&mut self) {
        self.entries.clear();
        (self.state, self.is_complete, self.is_attached) = (None, false, false);
    }

    /// Continues at a durable end.
    fn reach(&mut self, end: &DurableEnd) {
        self.crc = end.crc;
        self.state = Some(end.state);
        if !self.is_complete && end.last_index <= self.snapshot.index {
            (self.is_complete, self.is_attached) = (true, true);
        }
    }

    /// Follows the frames in `bytes`. Returns the position after the last one.
    fn scan(&mut self, bytes: &Bytes) -> usize {
        let (mut at, end) = (0, bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
        while at < end {
            let Some((raw, len)) = frame(&bytes[at..]) else {
                self.lose();
                at += FRAME_ALIGNMENT as usize;
                continue;
            };
            let is_valid = crc32c::crc32c_append(self.crc, raw.payload.unwrap_or(&[])) == raw.crc;
            let payload = raw.payload.map(|payload| bytes.slice_ref(payload));
            match Record::from_parts(raw.kind, raw.crc, payload) {
                Ok(record) if is_valid => self.follow(record),
                _ => self.lose(),
            }
            (self.crc, at) = (raw.crc, at + len);
        }
        at
    }

    /// Follows a record. The CRC does not cover its type, so impossible contents are damage.
    fn follow(&mut self, record: Record) {
        match record {
            Record::Entry(entry)
                if (1..=self.snapshot.term.saturating_add(TERM_LEAP_MAX)).contains(&entry.term) =>
            {
                self.follow_entry(entry);
            }
            Record::State(state) if !state.is_empty() => self.state = Some(state),
            Record::Snapshot(mark) if mark.index == 0 && self.is_at_start() => {
                self.entries.clear();
                (self.is_complete, self.is_attached) = (true, self.snapshot.index == 0);
            }
            Record::Snapshot(mark) => {
                self.newest_mark = self.newest_mark.max(mark.index);
                self.is_attached |= mark.id() == self.snapshot;
            }
            Record::Metadata(metadata)
                if *self.metadata.get_or_insert_with(|| metadata.clone()) == metadata => {}
            Record::Crc(_) => {}
            _ => self.lose(),
        }
    }

    /// Whether the next record is the first snapshot record of a log. The CRC then covers only the metadata.
    fn is_at_start(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| crc32c::crc32c(metadata) == self.crc)
    }

    fn follow_entry(&mut self, entry: Entry) {
        let Some(position) = entry.index.checked_sub(self.snapshot.index + 1) else {
            self.entries.clear();
            self.is_complete = true;
            self.is_attached = SnapshotId { index: entry.index, term: entry.term } == self.snapshot;
            return;
        };
        if self.is_attached && position <= self.entries.len() as u64 {
            self.entries.truncate(position as usize);
            self.entries.push(entry);
            self.is_complete = true;
        } else if self.is_attached {
            self.entries.clear();
            self.is_complete = false;
        }
    }

    fn finish(self, end_seq: Option<u64>) -> Option<Salvaged> {
        let (state, index) = (self.state?, self.snapshot.index);
        #[cfg(feature = "mutants")]
        if crate::mutant::active(crate::mutant::Mutant::SalvageDropsEntries) {
            let state = HardState { commit: index, ..state };
            return Some(Salvaged { metadata: self.metadata?, state, entries: Vec::new(), end_seq });
        }
        // A later snapshot or commit index proves that entries are missing.
        let is_behind = self.newest_mark > index || state.commit > index + self.entries.len() as u64;
        let is_sound = self.is_complete && self.is_attached && !is_behind && state.term >= self.snapshot.term;
        let state = HardState { commit: state.commit.max(index), ..state };
        is_sound.then_some(Salvaged { metadata: self.metadata?, state, entries: self.entries, end_seq })
    }
}
