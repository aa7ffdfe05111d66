//! Encodes a certificate with its key as PKCS #12 (RFC 7292), the form that browsers import.

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Encode as _, Tag, TagNumber};
use p256::pkcs8::EncodePrivateKey as _;
use ring::digest::{SHA256, digest};
use ring::hmac;

use super::{Credential, IssueError, random_bytes};

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const KEY_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.1");
const CERTIFICATE_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.3");
const X509: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.22.1");
const FRIENDLY_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.20");
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
const ID_SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
/// The tag `[0] EXPLICIT`.
const CONTENT: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };

impl Credential {
    /// Returns the content of a `.p12` file with an empty password. The key in it is not encrypted.
    ///
    /// # Errors
    /// [`IssueError::Content`] if a part is malformed, or the key belongs to another certificate.
    pub fn to_pkcs12(&self) -> Result<Vec<u8>, IssueError> {
        let (certificate, key) = self.parse()?;
        let key = key.to_pkcs8_der().map_err(|error| IssueError::Content(error.to_string()))?;
        let name = certificate.tbs_certificate().subject().to_string();
        Ok(encode(&name, &certificate.to_der()?, key.as_bytes(), &random_bytes()?)?)
    }
}

fn encode(name: &str, certificate: &[u8], key: &[u8], salt: &[u8; 16]) -> der::Result<Vec<u8>> {
    // An equal attribute connects the key with its certificate.
    let id = tagged(Tag::Set, &octets(&digest(&SHA256, certificate).as_ref()[..20])?)?;
    let name: Vec<u8> = name.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let name = tagged(Tag::Set, &tagged(Tag::BmpString, &name)?)?;
    let mut attributes =
        [sequence(&[LOCAL_KEY_ID.to_der()?, id])?, sequence(&[FRIENDLY_NAME.to_der()?, name])?];
    // DER sorts the elements of a set.
    attributes.sort();
    let attributes = tagged(Tag::Set, &attributes.concat())?;
    let bag = |kind: ObjectIdentifier, value: &[u8]| {
        sequence(&[kind.to_der()?, tagged(CONTENT, value)?, attributes.clone()])
    };
    let bags = sequence(&[bag(CERTIFICATE_BAG, &typed(X509, certificate)?)?, bag(KEY_BAG, key)?])?;
    let content = sequence(&[typed(DATA, &bags)?])?;

    let mac = hmac::sign(&mac_key(salt), &content);
    let algorithm = sequence(&[ID_SHA256.to_der()?, tagged(Tag::Null, &[])?])?;
    let mac = sequence(&[sequence(&[algorithm, octets(mac.as_ref())?])?, octets(salt)?])?;
    sequence(&[3u8.to_der()?, typed(DATA, &content)?, mac])
}

/// Derives the key of the MAC from the empty password in one iteration (appendix B.2). The input has three blocks: the
/// purpose, the repeated salt and the repeated password.
fn mac_key(salt: &[u8; 16]) -> hmac::Key {
    let input = [vec![3; 64], salt.repeat(4), vec![0; 64]].concat();
    hmac::Key::new(hmac::HMAC_SHA256, digest(&SHA256, &input).as_ref())
}

/// Encodes bytes with the identifier of their type.
fn typed(kind: ObjectIdentifier, bytes: &[u8]) -> der::Result<Vec<u8>> {
    sequence(&[kind.to_der()?, tagged(CONTENT, &octets(bytes)?)?])
}

fn sequence(parts: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    tagged(Tag::Sequence, &parts.concat())
}

fn octets(bytes: &[u8]) -> der::Result<Vec<u8>> {
    tagged(Tag::OctetString, bytes)
}

fn tagged(tag: Tag, value: &[u8]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, value)?.to_der()
}
