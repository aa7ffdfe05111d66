//! Upload of a base, one part at a time.

use std::fmt;

use ring::digest::{Context, SHA256};

use super::{Failure, Image, Source};
use crate::format::{Complete, PART_BYTES};
use crate::name::{Base, History, Name, Position};
use crate::objects::Objects;

/// A base that is being written.
pub(super) struct Upload {
    pub(super) base: Base,
    image: Image,
    hash: Context,
    /// Content that is not written yet.
    waiting: Vec<u8>,
    is_read: bool,
    parts: u64,
    size: u64,
    /// Time of the last success in milliseconds since 1970.
    pub(super) active_ms: u64,
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload").field("base", &self.base).field("parts", &self.parts).finish_non_exhaustive()
    }
}

impl Upload {
    /// Opens the database. `newest` is an entry that it contains, and its time the earliest one of the base.
    pub(super) fn begin(
        history: History,
        newest: Position,
        source: &dyn Source,
        now_ms: u64,
    ) -> Result<Upload, Failure> {
        let image = source.image().map_err(Failure::Image)?;
        let at = Position { revision: image.revision, time_ms: image.time_ms.max(newest.time_ms), ..newest };
        Ok(Upload {
            base: Base { history, at },
            image,
            hash: Context::new(&SHA256),
            waiting: Vec::new(),
            is_read: false,
            parts: 0,
            size: 0,
            active_ms: now_ms,
        })
    }

    /// Writes the next part. Returns `false` if all parts are written.
    pub(super) fn write_part(&mut self, objects: &Objects) -> Result<bool, Failure> {
        while self.waiting.len() < PART_BYTES && !self.is_read {
            match self.image.pieces.next() {
                Some(piece) => {
                    let piece = piece.map_err(Failure::Image)?;
                    self.hash.update(&piece);
                    self.size += piece.len() as u64;
                    self.waiting.extend_from_slice(&piece);
                }
                None => self.is_read = true,
            }
        }
        if self.is_read && self.size != self.image.size {
            return Err(Failure::Image(format!("it ended after {} of {} bytes", self.size, self.image.size)));
        }
        if self.waiting.is_empty() {
            return Ok(false);
        }
        let part = self.waiting.len().min(PART_BYTES);
        objects.write(Name::Part(self.base, self.parts), &self.waiting[..part])?;
        self.waiting.drain(..part);
        self.parts += 1;
        Ok(true)
    }

    /// Writes the object that completes the base.
    pub(super) fn complete(&self, objects: &Objects) -> Result<(), Failure> {
        let hash = self.hash.clone().finish().as_ref().try_into().expect("SHA-256 has 32 bytes");
        let complete = Complete { parts: self.parts, size: self.size, hash };
        Ok(objects.write(Name::Complete(self.base), &complete.encode())?)
    }
}
