//! Frame of every object: a header, the compressed and optionally encrypted content, and a CRC-32.
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 8 | `STNCHNBK` |
//! | 8 | 1 | version: 1 |
//! | 9 | 1 | encryption: 0 = none, 1 = AES-256-GCM |
//! | 10 | 2 | 0 |
//! | 12 | 4 | id of the key, or 0 |
//! | 16 | 8 | length of the content before compression, little-endian |
//! | 24 | 32 | salt of the key, or 0 |
//! | 56 | … | body: SHA-256 of the content, then the content in DEFLATE form |
//! | end − 4 | 4 | CRC-32 of everything before, little-endian |

use std::io::{Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use ring::digest::{SHA256, digest};

use super::keys::{Key, Keys};

const MAGIC: &[u8; 8] = b"STNCHNBK";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 56;
const CRC_BYTES: usize = 4;
const HASH_BYTES: usize = 32;
/// Maximum length of an object's content. It bounds the memory that an object can occupy.
const MAX_CONTENT_BYTES: usize = 1 << 28;
/// Maximum length of an object. Compression makes incompressible content slightly longer.
pub(crate) const MAX_OBJECT_BYTES: usize = MAX_CONTENT_BYTES + (1 << 20);

/// Reason why an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The object does not begin like one of an archive.
    #[error("it is not an object of an archive")]
    Foreign,
    /// A newer release has written the object.
    #[error(
        "its format has version {0}, and this release reads version {VERSION}; use the release that wrote it"
    )]
    Version(u8),
    /// The CRC-32 is wrong.
    #[error("it is damaged: its CRC-32 is {found:08x} instead of {expected:08x}")]
    Checksum {
        /// Recorded value.
        expected: u32,
        /// Computed value.
        found: u32,
    },
    /// The object is encrypted with an unknown key.
    #[error("it is encrypted with the key {0:08x}, which the key file lacks, or no key file is given")]
    MissingKey(u32),
    /// The decryption failed: the object was changed or renamed.
    #[error("it was changed or renamed after it had been encrypted")]
    Forged,
    /// The SHA-256 is wrong.
    #[error("it is damaged: its SHA-256 is wrong")]
    Hash,
    /// The content is invalid.
    #[error("it is damaged: {0}")]
    Content(String),
}

impl Damage {
    /// Whether the object is unusable with all keys and releases.
    pub(crate) fn is_damage(&self) -> bool {
        !matches!(self, Damage::MissingKey(_) | Damage::Version(_))
    }
}

/// Creates the object called `name` from its content.
#[must_use]
pub fn seal(name: &str, content: &[u8], keys: &Keys) -> Bytes {
    let key = keys.first().map(|key| (key, Key::salt()));
    let mut object = Vec::with_capacity(HEADER_BYTES + content.len() / 2);
    object.extend_from_slice(MAGIC);
    object.extend_from_slice(&[VERSION, u8::from(key.is_some()), 0, 0]);
    object.extend_from_slice(&key.as_ref().map_or([0; 4], |(key, _)| key.id()));
    object.extend_from_slice(&(content.len() as u64).to_le_bytes());
    object.extend_from_slice(&key.as_ref().map_or([0; 32], |(_, salt)| *salt));

    let mut body = Vec::with_capacity(HASH_BYTES + content.len() / 2);
    body.extend_from_slice(digest(&SHA256, content).as_ref());
    let mut encoder = DeflateEncoder::new(body, Compression::fast());
    let packed = encoder.write_all(content).and_then(|()| encoder.finish());
    let mut body = packed.expect("memory takes all bytes");
    if let Some((key, salt)) = key {
        key.encrypt(&salt, &context(&object, name), &mut body);
    }
    object.extend_from_slice(&body);
    object.extend_from_slice(&crc32fast::hash(&object).to_le_bytes());
    object.into()
}

/// Verifies the object called `name` and returns its content.
///
/// # Errors
/// [`Damage`].
pub fn open(name: &str, object: &[u8], keys: &Keys) -> Result<Bytes, Damage> {
    if object.len() < HEADER_BYTES + HASH_BYTES + CRC_BYTES || !object.starts_with(MAGIC) {
        return Err(Damage::Foreign);
    }
    if object[8] != VERSION {
        return Err(Damage::Version(object[8]));
    }
    let (rest, crc) = object.split_at(object.len() - CRC_BYTES);
    let (expected, found) = (u32::from_le_bytes(array(crc)), crc32fast::hash(rest));
    if expected != found {
        return Err(Damage::Checksum { expected, found });
    }
    let (header, body) = rest.split_at(HEADER_BYTES);
    let len = u64::from_le_bytes(array(&header[16..24]));
    let wrong = |what: &str| Damage::Content(what.to_owned());
    let len = usize::try_from(len).ok().filter(|len| *len <= MAX_CONTENT_BYTES);
    let len = len.ok_or_else(|| wrong("its content is longer than 256 MiB"))?;
    let mut decrypted;
    let body = match header[9] {
        0 => body,
        1 => {
            let id: [u8; 4] = array(&header[12..16]);
            let key = keys.find(id).ok_or(Damage::MissingKey(u32::from_be_bytes(id)))?;
            decrypted = body.to_vec();
            key.decrypt(&array(&header[24..56]), &context(header, name), &mut decrypted)?
        }
        _ => return Err(wrong("its encryption is unknown")),
    };
    let (hash, packed) = body.split_at_checked(HASH_BYTES).ok_or(Damage::Hash)?;
    // Memory grows with the decompressed bytes, not with the recorded length.
    let mut content = Vec::new();
    let read = DeflateDecoder::new(packed).take(len as u64 + 1).read_to_end(&mut content);
    read.map_err(|cause| Damage::Content(cause.to_string()))?;
    if content.len() != len || digest(&SHA256, &content).as_ref() != hash {
        return Err(Damage::Hash);
    }
    Ok(content.into())
}

/// Whether an object has the key that [`seal`] uses now. Without keys, every object has.
pub(crate) fn has_first_key(object: &[u8], keys: &Keys) -> bool {
    keys.first().is_none_or(|key| object.get(12..16) == Some(&key.id()))
}

/// Data that the encryption authenticates together with the body: header and name.
fn context(header: &[u8], name: &str) -> Vec<u8> {
    [header, name.as_bytes()].concat()
}

fn array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.try_into().expect("the caller passes N bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(digits: &str) -> Keys {
        Keys::parse(&digits.repeat(32)).unwrap()
    }

    #[test]
    fn content_comes_back() {
        let long = vec![7; 1 << 20];
        for keys in [Keys::default(), keys("0a")] {
            for content in [&b""[..], b"some bytes", &long] {
                let object = seal("a", content, &keys);
                assert_eq!(open("a", &object, &keys).unwrap(), content);
            }
        }
        assert!(seal("a", &long, &Keys::default()).len() < 10_000, "it is compressed");
    }

    #[test]
    fn every_changed_byte_is_noticed() {
        for keys in [Keys::default(), keys("0a")] {
            let object = seal("a", b"some bytes", &keys);
            for at in 0..object.len() {
                let mut changed = object.to_vec();
                changed[at] ^= 0x10;
                assert!(open("a", &changed, &keys).is_err(), "byte {at}");
                assert!(open("a", &object[..at], &keys).is_err(), "cut at {at}");
            }
        }
    }

    #[test]
    fn encrypted_objects_need_their_key_and_their_name() {
        let object = seal("a", b"a secret", &keys("0a"));
        assert!(matches!(open("a", &object, &keys("0b")), Err(Damage::MissingKey(_))));
        assert!(matches!(open("a", &object, &Keys::default()), Err(Damage::MissingKey(_))));
        assert_eq!(open("b", &object, &keys("0a")), Err(Damage::Forged));
        // After a rotation, the new key is first.
        let rotated = Keys::parse(&format!("{}\n{}", "0b".repeat(32), "0a".repeat(32))).unwrap();
        assert_eq!(open("a", &object, &rotated).unwrap(), &b"a secret"[..]);
        assert!(open("c", &seal("c", b"", &rotated), &keys("0b")).is_ok());
    }

    #[test]
    fn a_length_in_the_header_reserves_no_memory() {
        let mut object = seal("a", b"x", &Keys::default()).to_vec();
        object[16..24].copy_from_slice(&(1_u64 << 27).to_le_bytes());
        let end = object.len() - CRC_BYTES;
        let crc = crc32fast::hash(&object[..end]).to_le_bytes();
        object[end..].copy_from_slice(&crc);
        assert_eq!(open("a", &object, &Keys::default()), Err(Damage::Hash));
    }
}
