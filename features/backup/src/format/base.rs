//! Content of a base: the database file in parts of equal size, and a last object that completes it.

use bytes::Bytes;
use prost::Message as _;
use ring::digest::SHA256_OUTPUT_LEN;

use super::object::Damage;

/// Size of the parts before compression, except for the last one.
pub const PART_BYTES: usize = 4 << 20;

/// Content of the last object of a base. Without it, the base is unfinished and has no use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Complete {
    /// Number of parts.
    pub parts: u64,
    /// Size of the database in bytes.
    pub size: u64,
    /// SHA-256 of the whole database.
    pub hash: [u8; SHA256_OUTPUT_LEN],
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct CompleteMessage {
    #[prost(uint64, tag = "1")]
    parts: u64,
    #[prost(uint64, tag = "2")]
    size: u64,
    #[prost(bytes = "bytes", tag = "3")]
    hash: Bytes,
}

impl Complete {
    /// Encodes the content.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let hash = Bytes::copy_from_slice(&self.hash);
        CompleteMessage { parts: self.parts, size: self.size, hash }.encode_to_vec()
    }

    /// Decodes the content.
    ///
    /// # Errors
    /// [`Damage::Content`].
    pub fn decode(content: Bytes) -> Result<Complete, Damage> {
        let message = CompleteMessage::decode(content).map_err(|cause| Damage::Content(cause.to_string()))?;
        let hash = message.hash.as_ref().try_into().map_err(|_| Damage::Hash)?;
        Ok(Complete { parts: message.parts, size: message.size, hash })
    }
}
