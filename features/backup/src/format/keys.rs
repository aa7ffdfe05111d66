//! Key files. Each line is a key of 32 bytes in hexadecimal form. The first one encrypts, and all decrypt.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{aead, hkdf};

use super::object::Damage;
use crate::live_file::{self, LiveFile};

const KEY_BYTES: usize = 32;
/// Purpose of the derived keys.
const PURPOSE: &[u8] = b"stanchion backup 1";

/// Random input of the key of one object.
pub(super) type Salt = [u8; 32];

/// A key of the key file.
#[derive(Clone, PartialEq, Eq)]
pub struct Key([u8; KEY_BYTES]);

impl fmt::Debug for Key {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:08x})", u32::from_be_bytes(self.id()))
    }
}

impl Key {
    /// First bytes of the key's SHA-256, by which an object names its key.
    pub(super) fn id(&self) -> [u8; 4] {
        let hash = digest(&SHA256, &self.0);
        [hash.as_ref()[0], hash.as_ref()[1], hash.as_ref()[2], hash.as_ref()[3]]
    }

    /// Derives the key of one object. No key encrypts twice, so the nonce is constant.
    fn of_object(&self, salt: &Salt) -> aead::LessSafeKey {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(&self.0);
        let info = [PURPOSE];
        let key = secret.expand(&info, &aead::AES_256_GCM).expect("the length fits HKDF");
        aead::LessSafeKey::new(aead::UnboundKey::from(key))
    }

    /// Returns a random salt.
    pub(super) fn salt() -> Salt {
        let mut salt = [0; 32];
        SystemRandom::new().fill(&mut salt).expect("the system provides random numbers");
        salt
    }

    /// Encrypts `body` and appends the tag.
    pub(super) fn encrypt(&self, salt: &Salt, context: &[u8], body: &mut Vec<u8>) {
        let nonce = aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN]);
        let encrypted = self.of_object(salt).seal_in_place_append_tag(nonce, aead::Aad::from(context), body);
        encrypted.expect("an object is shorter than the limit of AES-GCM");
    }

    /// Decrypts `body` in place.
    pub(super) fn decrypt<'a>(
        &self,
        salt: &Salt,
        context: &[u8],
        body: &'a mut [u8],
    ) -> Result<&'a [u8], Damage> {
        let nonce = aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN]);
        let opened = self.of_object(salt).open_in_place(nonce, aead::Aad::from(context), body);
        opened.map(|body| &*body).map_err(|_| Damage::Forged)
    }
}

/// The keys of a key file. Without keys, objects are not encrypted.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// The keys that were given as text.
    fixed: Arc<Vec<Key>>,
    file: Option<Arc<LiveFile<Vec<Key>>>>,
}

/// An invalid key file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// A line is not a key.
    #[error("line {line} is not a key of 64 hexadecimal digits; `openssl rand -hex 32` creates one")]
    Line {
        /// Number of the line, from 1.
        line: usize,
    },
    /// The file has no key.
    #[error("it contains no key; `openssl rand -hex 32` creates one")]
    Empty,
}

impl Keys {
    /// Parses a key file. Empty lines and lines that begin with `#` are skipped.
    ///
    /// # Errors
    /// [`KeyFileError`].
    pub fn parse(text: &str) -> Result<Keys, KeyFileError> {
        Ok(Keys { fixed: Arc::new(keys(text)?), file: None })
    }

    /// Reads a key file now, and again before each use. While it is missing or invalid, its last keys stay in use.
    ///
    /// # Errors
    /// The reason why the file cannot be used.
    pub fn of_file(path: &Path) -> Result<Keys, String> {
        let text = live_file::read(path)?;
        let keys = keys(&text).map_err(|error| error.to_string())?;
        Ok(Keys { fixed: Arc::default(), file: Some(Arc::new(LiveFile::new(path, text, keys))) })
    }

    fn all(&self) -> Arc<Vec<Key>> {
        match &self.file {
            None => self.fixed.clone(),
            Some(file) => file.get(|text, previous| {
                let keys = keys(text).map_err(|error| error.to_string())?;
                for key in previous.iter().filter(|key| !keys.contains(key)) {
                    tracing::warn!(
                        ?key,
                        "a key has left the key file; `util backup verify` shows whether states need it"
                    );
                }
                Ok(keys)
            }),
        }
    }

    /// Whether the list of keys is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.first().is_none()
    }

    /// The key that encrypts new objects.
    pub(super) fn first(&self) -> Option<Key> {
        self.all().first().cloned()
    }

    pub(super) fn find(&self, id: [u8; 4]) -> Option<Key> {
        self.all().iter().find(|key| key.id() == id).cloned()
    }
}

fn keys(text: &str) -> Result<Vec<Key>, KeyFileError> {
    let lines = text.lines().map(str::trim).enumerate();
    let keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys: Vec<Key> = keys
        .map(|(at, line)| key(line).ok_or(KeyFileError::Line { line: at + 1 }))
        .collect::<Result<_, _>>()?;
    if keys.is_empty() { Err(KeyFileError::Empty) } else { Ok(keys) }
}

fn key(line: &str) -> Option<Key> {
    let mut key = [0; KEY_BYTES];
    hex::decode_to_slice(line, &mut key).ok()?;
    Some(Key(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_has_one_key_a_line() {
        let (old, new) = ("0a".repeat(32), "F1".repeat(32));
        let keys = Keys::parse(&format!("# new\n{new}\n\n{old}\n")).unwrap();
        assert_eq!(*keys.all(), [Key([0xf1; 32]), Key([0x0a; 32])]);
        assert_eq!(keys.find(Key([0x0a; 32]).id()), Some(Key([0x0a; 32])));
        assert!(!format!("{keys:?}").contains("241, 241"), "no secret in logs");
        assert_eq!(Keys::parse("# none").unwrap_err(), KeyFileError::Empty);
        for wrong in ["0a", &"0g".repeat(32), &"ä".repeat(32)] {
            let text = format!("{old}\n{wrong}");
            assert_eq!(Keys::parse(&text).unwrap_err(), KeyFileError::Line { line: 2 });
        }
    }

    #[test]
    fn a_changed_file_counts_at_once_and_a_broken_one_never() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys");
        let write = |text: &str| std::fs::write(&path, text).unwrap();
        let (old, new) = (Key([0x0a; 32]), Key([0x0b; 32]));
        write(&"0a".repeat(32));
        let keys = Keys::of_file(&path).unwrap();
        for broken in ["", "0b0b"] {
            write(broken);
            assert_eq!(keys.first(), Some(old.clone()));
            assert!(Keys::of_file(&path).is_err());
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(keys.first(), Some(old.clone()));
        write(&format!("{}\n{}", "0b".repeat(32), "0a".repeat(32)));
        assert_eq!((keys.first(), keys.find(old.id())), (Some(new), Some(old.clone())));
        write(&"0b".repeat(32));
        assert_eq!(keys.find(old.id()), None);
    }
}
