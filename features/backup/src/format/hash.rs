//! Content of a note with a hash: the leader's result of `HashKV`.

use bytes::Bytes;
use prost::Message as _;
use stanchion_mvcc::KvHash;

use super::object::Damage;

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct HashMessage {
    #[prost(uint32, tag = "1")]
    hash: u32,
    #[prost(int64, tag = "2")]
    revision: i64,
    #[prost(int64, tag = "3")]
    compact_revision: i64,
}

/// Encodes the content.
#[must_use]
pub fn encode_hash(KvHash { hash, revision, compact_revision }: KvHash) -> Vec<u8> {
    HashMessage { hash, revision, compact_revision }.encode_to_vec()
}

/// Decodes the content.
///
/// # Errors
/// [`Damage::Content`].
pub fn decode_hash(content: Bytes) -> Result<KvHash, Damage> {
    let HashMessage { hash, revision, compact_revision } =
        HashMessage::decode(content).map_err(|cause| Damage::Content(cause.to_string()))?;
    Ok(KvHash { hash, revision, compact_revision })
}
