//! Format of the checkpoint file.
//!
//! | section | contents |
//! |---|---|
//! | header | magic number, position and checksum of the table |
//! | parts | the index in encoded parts, in key order |
//! | table | the state: its ID and revision; first key, length and checksum of each part; all keys with leases |
//! | changes, repeated | the changes since the previous state, with the ID and revision of the new one |
//!
//! Format 2 is that of a store with checksums. Each state has the sum over all added rows. The table has the checksums of all
//! rows, and each section of changes has those of its rows. A store uses only the format that it writes.
//!
//! The header and the parts never change. New changes are appended. Each section has a CRC-32C, and each section of
//! changes names the state that it continues.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::File;

use crate::LeaseKey;
use crate::checksums::{RowSums, put_sums, take_sums};
use crate::index::stored::{EncodedPart, Invalid, put_bytes, put_number, take_bytes, take_number};

/// The magic number, which ends with the number of the format.
fn magic(has_checksums: bool) -> &'static [u8; 8] {
    if has_checksums { b"stanidx2" } else { b"stanidx1" }
}

const HEADER_LEN: u64 = 32;
/// Length and checksum of a section of changes.
const PREFIX_LEN: u64 = 12;
/// Written data is synced in pieces of this size. Otherwise a sync of the log would have to wait for all of it.
const PIECE: usize = 4 << 20;

/// A state of the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    /// Random number that the database also contains.
    pub(super) id: u64,
    /// Current revision of the store.
    pub(super) revision: i64,
    /// Sum of the checksums of all rows that were added up to this revision; `None` in format 1.
    pub(super) added: Option<u32>,
}

/// Position of a stored part.
#[derive(Clone, Debug)]
pub(super) struct PartEntry {
    pub(super) first: Vec<u8>,
    pub(super) live: u64,
    pub(super) offset: u64,
    pub(super) len: u64,
    pub(super) checksum: u32,
}

/// The contents of the table.
#[derive(Debug, Default)]
pub(super) struct TableOfParts {
    pub(super) state: State,
    pub(super) parts: Vec<PartEntry>,
    pub(super) sums: RowSums,
    pub(super) leases: Vec<LeaseKey>,
}

/// A section of changes.
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) state: State,
    pub(super) bytes: Vec<u8>,
    /// The checksum of each changed row.
    pub(super) sums: Vec<u32>,
    /// Position of the end of the section.
    pub(super) end: u64,
}

/// Reason why a checkpoint cannot be read.
#[derive(Debug)]
pub(super) enum Fault {
    Io(io::Error),
    Invalid(&'static str),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<Invalid> for Fault {
    fn from(Invalid(what): Invalid) -> Self {
        Self::Invalid(what)
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::Invalid(what) => f.write_str(what),
        }
    }
}

/// Reads a section. Its position is valid if it is within the file.
pub(super) fn read_section(file: &dyn File, offset: u64, len: u64, checksum: u32) -> Result<Vec<u8>, Fault> {
    if offset.checked_add(len).is_none_or(|end| end > file.len().unwrap_or(0)) {
        return Err(Fault::Invalid("a section ends beyond the file"));
    }
    let mut bytes = vec![0; usize::try_from(len).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, offset)?;
    if crc32c::crc32c(&bytes) == checksum { Ok(bytes) } else { Err(Fault::Invalid("a checksum is wrong")) }
}

fn number_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the position is within the header")
}

/// Reads the table. Also returns the position of the first section of changes.
pub(super) fn read_table(file: &dyn File, has_checksums: bool) -> Result<(TableOfParts, u64), Fault> {
    let mut header = [0; HEADER_LEN as usize];
    file.read_exact_at(&mut header, 0)?;
    if crc32c::crc32c(&header[..28]) != u32::from_le_bytes(number_at(&header, 28)) {
        return Err(Fault::Invalid("the header is invalid"));
    }
    if &header[..8] != magic(has_checksums) {
        return Err(Fault::Invalid("it has another format"));
    }
    let (offset, len) =
        (u64::from_le_bytes(number_at(&header, 8)), u64::from_le_bytes(number_at(&header, 16)));
    let bytes = read_section(file, offset, len, u32::from_le_bytes(number_at(&header, 24)))?;
    let mut rest = &bytes[..];
    let state = take_state(&mut rest, has_checksums)?;
    let sums = if has_checksums { RowSums::take(&mut rest)? } else { RowSums::default() };
    let mut table = TableOfParts { state, sums, ..TableOfParts::default() };
    let mut at = HEADER_LEN;
    for _ in 0..take_number(&mut rest)? {
        let first = take_bytes(&mut rest)?.to_vec();
        let (live, len) = (take_number(&mut rest)?, take_number(&mut rest)?);
        let checksum = take_number(&mut rest)? as u32;
        if live > len {
            return Err(Fault::Invalid("a part has more keys than bytes"));
        }
        table.parts.push(PartEntry { first, live, offset: at, len, checksum });
        at = at.checked_add(len).ok_or(Invalid("a part is too long"))?;
    }
    if at != offset {
        return Err(Fault::Invalid("the parts do not end at the table"));
    }
    while !rest.is_empty() {
        let key = Bytes::copy_from_slice(take_bytes(&mut rest)?);
        table.leases.push(LeaseKey { lease: take_number(&mut rest)?.cast_signed(), key });
    }
    Ok((table, offset + len))
}

fn take_state(from: &mut &[u8], has_checksums: bool) -> Result<State, Invalid> {
    let (id, revision) = (take_number(from)?, take_number(from)?.cast_signed());
    let added = if has_checksums { Some(take_number(from)? as u32) } else { None };
    Ok(State { id, revision, added })
}

fn put_state(out: &mut Vec<u8>, state: State) {
    put_number(out, state.id);
    put_number(out, state.revision.cast_unsigned());
    if let Some(added) = state.added {
        put_number(out, added.into());
    }
}

/// Reads the changes at `offset` that continue the state `before`. Returns `None` if there are none, or if they were not
/// written completely.
pub(super) fn read_changes(file: &dyn File, offset: u64, before: State) -> Result<Option<Changes>, Fault> {
    let mut prefix = [0; PREFIX_LEN as usize];
    if file.len()? < offset + PREFIX_LEN {
        return Ok(None);
    }
    file.read_exact_at(&mut prefix, offset)?;
    let len = u64::from_le_bytes(number_at(&prefix, 0));
    let Ok(bytes) = read_section(file, offset + PREFIX_LEN, len, u32::from_le_bytes(number_at(&prefix, 8)))
    else {
        return Ok(None);
    };
    let mut rest = &bytes[..];
    let (continued, state) = (take_number(&mut rest)?, take_state(&mut rest, before.added.is_some())?);
    let sums = if state.added.is_some() { take_sums(&mut rest)? } else { Vec::new() };
    let bytes = rest.to_vec();
    Ok((continued == before.id).then_some(Changes { state, bytes, sums, end: offset + PREFIX_LEN + len }))
}

/// Appends changes at `offset` and syncs them. Returns the position of their end.
pub(super) fn write_changes(
    file: &dyn File,
    offset: u64,
    before: State,
    state: State,
    changes: &[u8],
    sums: &[u32],
) -> io::Result<u64> {
    let mut section = vec![0; PREFIX_LEN as usize];
    put_number(&mut section, before.id);
    put_state(&mut section, state);
    if state.added.is_some() {
        put_sums(&mut section, sums);
    }
    section.extend_from_slice(changes);
    let body = &section[PREFIX_LEN as usize..];
    let (len, checksum) = (body.len() as u64, crc32c::crc32c(body));
    section[..8].copy_from_slice(&len.to_le_bytes());
    section[8..PREFIX_LEN as usize].copy_from_slice(&checksum.to_le_bytes());
    file.write_all_at(&section, offset)?;
    file.sync_data()?;
    Ok(offset + PREFIX_LEN + len)
}

/// Writes a new file.
#[derive(Debug)]
pub(super) struct Writer {
    file: Arc<dyn File>,
    buffer: Vec<u8>,
    offset: u64,
    parts: u64,
    table: Vec<u8>,
}

impl Writer {
    pub(super) fn new(file: Arc<dyn File>) -> Self {
        Self { file, buffer: Vec::new(), offset: HEADER_LEN, parts: 0, table: Vec::new() }
    }

    pub(super) fn part(&mut self, part: &EncodedPart) -> io::Result<()> {
        put_bytes(&mut self.table, &part.first);
        put_number(&mut self.table, part.live);
        put_number(&mut self.table, part.bytes.len() as u64);
        put_number(&mut self.table, crc32c::crc32c(&part.bytes).into());
        self.parts += 1;
        self.write(&part.bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= PIECE { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_all_at(&self.buffer, self.offset)?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        self.file.sync_data()
    }

    /// Writes the table and the header. Returns the position for the first changes.
    pub(super) fn finish<'a>(
        mut self,
        state: State,
        sums: Option<&RowSums>,
        leases: impl IntoIterator<Item = (&'a Bytes, &'a i64)>,
    ) -> io::Result<u64> {
        let mut table = Vec::new();
        put_state(&mut table, state);
        if let Some(sums) = sums {
            sums.encode(&mut table);
        }
        put_number(&mut table, self.parts);
        table.append(&mut self.table);
        for (key, lease) in leases {
            put_bytes(&mut table, key);
            put_number(&mut table, lease.cast_unsigned());
        }
        let offset = self.offset + self.buffer.len() as u64;
        let mut header = magic(sums.is_some()).to_vec();
        header.extend(offset.to_le_bytes());
        header.extend((table.len() as u64).to_le_bytes());
        header.extend(crc32c::crc32c(&table).to_le_bytes());
        header.extend(crc32c::crc32c(&header).to_le_bytes());
        self.write(&table)?;
        self.file.write_all_at(&header, 0)?;
        self.flush()?;
        Ok(self.offset)
    }
}
