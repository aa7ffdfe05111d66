//! Format of the archive's objects, version 1. `docs/backup.md` describes it for other programs.
//!
//! `object` has the frame of every object: compression, checksums and encryption. `segment` and `base` have the contents.

mod base;
mod keys;
mod object;
mod segment;

pub use base::{Complete, PART_BYTES};
pub use keys::{Key, KeyFileError, Keys};
pub(crate) use object::MAX_OBJECT_BYTES;
pub use object::{Damage, open, seal};
pub use segment::{Batch, decode, encode};
