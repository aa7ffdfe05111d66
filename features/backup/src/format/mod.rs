//! Format of the archive's objects, version 1. The crate's `DESIGN.md` describes it for other programs.
//!
//! `object` has the frame of every object: compression, checksums and encryption. `segment`, `base` and `hash` have the contents.

mod base;
mod hash;
mod keys;
mod object;
mod segment;

pub use base::{Complete, PART_BYTES};
pub use hash::{decode_hash, encode_hash};
pub use keys::{Key, KeyFileError, Keys};
pub use object::{Damage, open, seal};
pub(crate) use object::{MAX_OBJECT_BYTES, has_first_key};
pub use segment::{Batch, decode, encode};
