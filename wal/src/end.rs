//! The durable end of a log. A copy outside the log reveals the loss of its last records, which otherwise looks like a torn
//! write.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::Disk;

use crate::error::{Damage, Error, Result};
use crate::record::HardState;
use crate::records::{Position, Records};

/// Number of the format of [`DurableEnd::encode`].
const FORMAT: u64 = 1;
/// Number of bytes after which a check asks whether to go on.
const STEP_BYTES: u64 = 256 << 10;

/// The state of a log after a sync; see [`Wal::end`](crate::Wal::end).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurableEnd {
    /// Sequence number of the last segment, and the offset of the next record in it.
    pub(crate) place: (u64, u64),
    pub(crate) crc: u32,
    pub(crate) last_index: u64,
    pub(crate) state: HardState,
    pub(crate) metadata: Bytes,
}

impl DurableEnd {
    /// Encodes the end with a checksum, in 76 bytes plus the metadata.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { place: (seq, offset), crc, last_index, state: HardState { term, vote, commit }, metadata } =
            self;
        let numbers = [
            FORMAT,
            *seq,
            *offset,
            u64::from(*crc),
            *last_index,
            *term,
            *vote,
            *commit,
            metadata.len() as u64,
        ];
        let mut bytes = Vec::with_capacity(size_of_val(&numbers) + metadata.len() + 4);
        bytes.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
        bytes.extend_from_slice(metadata);
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Decodes the first bytes. Returns `None` if they are damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (numbers, rest) = bytes.split_first_chunk::<72>()?;
        let number = |i: usize| u64::from_le_bytes(numbers.as_chunks().0[i]);
        let (metadata, rest) = rest.split_at_checked(usize::try_from(number(8)).ok()?)?;
        let crc = crc32c::crc32c_append(crc32c::crc32c(numbers), metadata);
        (number(0) == FORMAT && *rest.first_chunk()? == crc.to_le_bytes()).then(|| Self {
            place: (number(1), number(2)),
            crc: number(3) as u32,
            last_index: number(4),
            state: HardState { term: number(5), vote: number(6), commit: number(7) },
            metadata: Bytes::copy_from_slice(metadata),
        })
    }

    /// Whether the records before `position` include all durable ones.
    fn is_reached(&self, position: Position) -> bool {
        (position.segment.seq, position.offset) >= self.place
    }

    /// Fails if `records` have ended before this end. The end of another log has no meaning.
    pub(crate) fn check_reached(&self, records: &Records) -> Result<()> {
        let position = records.next_position();
        if self.is_reached(position) || records.metadata() != Some(&self.metadata) {
            return Ok(());
        }
        let damage = Damage::Lost { last_index: self.last_index };
        Err(Error::Damaged { path: records.path().to_owned(), offset: position.offset, damage })
    }

    /// Reads all segments of the log up to this end, while another thread may append. Calls `go_on` regularly, which may
    /// sleep. Returns false if it does.
    ///
    /// # Errors
    /// [Damage](Error::is_damage). Other errors can result from the removal of a segment meanwhile.
    pub fn check(
        &self,
        disk: Arc<dyn Disk>,
        dir: impl Into<PathBuf>,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<bool> {
        let (mut records, mut step) = (Records::open(disk, dir)?, 0);
        while !self.is_reached(records.next_position()) {
            let Some((position, _)) = records.next_record()? else {
                return self.check_reached(&records).map(|()| true);
            };
            if std::mem::replace(&mut step, position.offset / STEP_BYTES) != step && !go_on() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
