//! Signature schemes: kind of key, padding and digest.

use der::Tag;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5912::{
    ECDSA_WITH_SHA_256, ECDSA_WITH_SHA_384, ECDSA_WITH_SHA_512, ID_MGF_1, ID_RSASSA_PSS, ID_SHA_256,
    ID_SHA_384, ID_SHA_512, SHA_256_WITH_RSA_ENCRYPTION, SHA_384_WITH_RSA_ENCRYPTION,
    SHA_512_WITH_RSA_ENCRYPTION,
};
use der::oid::db::rfc8410::ID_ED_25519;
use sha2::{Digest as _, Sha256, Sha384, Sha512};

use super::values::{Values, field};

/// A digest that signatures may have. MD5 and SHA-1 are refused, as in Go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    pub(super) fn digest(self, message: &[u8]) -> Vec<u8> {
        match self {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        }
    }

    /// Length of the digest in bytes.
    pub(super) fn len(self) -> usize {
        match self {
            Hash::Sha256 => 32,
            Hash::Sha384 => 48,
            Hash::Sha512 => 64,
        }
    }

    pub(super) fn identifier(self) -> ObjectIdentifier {
        match self {
            Hash::Sha256 => ID_SHA_256,
            Hash::Sha384 => ID_SHA_384,
            Hash::Sha512 => ID_SHA_512,
        }
    }
}

/// How a digest is extended to the length of an RSA key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Padding {
    Pkcs1,
    /// The mask has the same digest, and the salt its length.
    Pss,
}

/// A signature scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Rsa(Padding, Hash),
    Ecdsa(Hash),
    Ed25519,
}

/// Schemes with an identifier of their own. As in Go, parameters are ignored.
const BY_IDENTIFIER: [(ObjectIdentifier, Scheme); 6] = [
    (SHA_256_WITH_RSA_ENCRYPTION, Scheme::Rsa(Padding::Pkcs1, Hash::Sha256)),
    (SHA_384_WITH_RSA_ENCRYPTION, Scheme::Rsa(Padding::Pkcs1, Hash::Sha384)),
    (SHA_512_WITH_RSA_ENCRYPTION, Scheme::Rsa(Padding::Pkcs1, Hash::Sha512)),
    (ECDSA_WITH_SHA_256, Scheme::Ecdsa(Hash::Sha256)),
    (ECDSA_WITH_SHA_384, Scheme::Ecdsa(Hash::Sha384)),
    (ECDSA_WITH_SHA_512, Scheme::Ecdsa(Hash::Sha512)),
];

impl Scheme {
    /// The scheme that an `AlgorithmIdentifier` of a certificate names, if it is known.
    pub(super) fn of_certificate(algorithm: &[u8]) -> Option<Scheme> {
        let mut values = Values::new(algorithm, "signature algorithm").ok()?;
        let identifier = values.take(Tag::ObjectIdentifier).ok()?;
        if identifier == ID_RSASSA_PSS.as_bytes() {
            return pss(values);
        }
        if identifier == ID_ED_25519.as_bytes() {
            return values.is_empty().then_some(Scheme::Ed25519);
        }
        let known = BY_IDENTIFIER.iter().find(|(known, _)| known.as_bytes() == identifier);
        known.map(|(_, scheme)| *scheme)
    }
}

/// Reads `RSASSA-PSS-params` (RFC 4055, section 3.1). Only the three usual combinations are accepted.
fn pss(mut algorithm: Values<'_>) -> Option<Scheme> {
    let mut fields = algorithm.inside(Tag::Sequence).ok()?;
    let hash = hash(&mut fields.inside(field(0, true)).ok()?)?;
    let mut mask = fields.inside(field(1, true)).ok()?.inside(Tag::Sequence).ok()?;
    let is_mgf1 = mask.take(Tag::ObjectIdentifier).ok()? == ID_MGF_1.as_bytes();
    let has_same_hash = self::hash(&mut mask)? == hash;
    let salt = fields.inside(field(2, true)).ok()?.number().ok()?;
    let trailer = match fields.take_if(field(3, true)).ok()? {
        Some(content) => Values::new(content, "trailer").ok()?.number().ok()?,
        None => 1,
    };
    let is_usual = is_mgf1 && has_same_hash && salt == hash.len() as u64 && trailer == 1;
    is_usual.then_some(Scheme::Rsa(Padding::Pss, hash))
}

/// Reads the `AlgorithmIdentifier` of a digest. It has no parameters, or a null value.
fn hash(values: &mut Values<'_>) -> Option<Hash> {
    let mut algorithm = values.inside(Tag::Sequence).ok()?;
    let identifier = algorithm.take(Tag::ObjectIdentifier).ok()?;
    algorithm.take_if(Tag::Null).ok()?.is_none_or(<[u8]>::is_empty).then_some(())?;
    algorithm.end().ok()?;
    let known = [Hash::Sha256, Hash::Sha384, Hash::Sha512];
    known.into_iter().find(|hash| hash.identifier().as_bytes() == identifier)
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::alg_id;

    use super::*;

    #[test]
    fn identifiers_of_certificates_are_known() {
        for (algorithm, scheme) in [
            (alg_id::RSA_PKCS1_SHA384, Some(Scheme::Rsa(Padding::Pkcs1, Hash::Sha384))),
            (alg_id::RSA_PSS_SHA256, Some(Scheme::Rsa(Padding::Pss, Hash::Sha256))),
            (alg_id::RSA_PSS_SHA384, Some(Scheme::Rsa(Padding::Pss, Hash::Sha384))),
            (alg_id::RSA_PSS_SHA512, Some(Scheme::Rsa(Padding::Pss, Hash::Sha512))),
            (alg_id::ECDSA_SHA512, Some(Scheme::Ecdsa(Hash::Sha512))),
            (alg_id::ED25519, Some(Scheme::Ed25519)),
            (alg_id::ED448, None),
        ] {
            assert_eq!(Scheme::of_certificate(&algorithm), scheme, "{algorithm:?}");
        }
        let other_salt = {
            let mut algorithm = alg_id::RSA_PSS_SHA256.to_vec();
            *algorithm.last_mut().unwrap() = 20;
            algorithm
        };
        assert_eq!(Scheme::of_certificate(&other_salt), None);
    }
}
