//! Public keys of certificates.

use der::Tag;
use rustls::pki_types::{AlgorithmIdentifier, alg_id};

use super::values::{Malformed, Values};

/// Supported kinds of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
}

/// Each kind, its identifier, and the length of its keys in bytes, unless they have several.
const KINDS: [(Kind, AlgorithmIdentifier, Option<usize>); 5] = [
    (Kind::Rsa, alg_id::RSA_ENCRYPTION, None),
    (Kind::P256, alg_id::ECDSA_P256, Some(65)),
    (Kind::P384, alg_id::ECDSA_P384, Some(97)),
    (Kind::P521, alg_id::ECDSA_P521, Some(133)),
    (Kind::Ed25519, alg_id::ED25519, Some(32)),
];

/// Identifier of keys on elliptic curves. The identifier of the curve follows it.
const ON_A_CURVE: &[u8] = &[0x06, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];

/// Identifier of the curve P-224. Go accepts certificates with such keys.
const P224: &[u8] = &[0x06, 5, 0x2b, 0x81, 4, 0, 33];

/// A public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublicKey {
    /// Absent if the kind is unknown.
    pub(super) kind: Option<Kind>,
    /// The key itself, in the form that its kind has.
    pub(super) octets: Vec<u8>,
}

impl PublicKey {
    /// Reads a `SubjectPublicKeyInfo`.
    pub(crate) fn decode(encoded: &[u8]) -> Result<PublicKey, Malformed> {
        let mut fields = Values::new(encoded, "public key")?.inside(Tag::Sequence)?;
        let algorithm = fields.algorithm()?;
        let octets = fields.octets_of_bits()?;
        let known = KINDS.iter().find(|(_, id, _)| id.as_ref() == algorithm);
        if let Some((_, _, Some(len))) = known
            && octets.len() != *len
        {
            return Err(fields.error());
        }
        // Go, and so etcd, refuses certificates with unknown curves.
        if known.is_none() && algorithm.strip_prefix(ON_A_CURVE).is_some_and(|curve| curve != P224) {
            return Err(fields.error());
        }
        let key = PublicKey { kind: known.map(|(kind, ..)| *kind), octets: octets.to_vec() };
        if key.kind == Some(Kind::Rsa) && key.rsa_bits().is_none() {
            return Err(fields.error());
        }
        Ok(key)
    }

    /// Modulus and exponent of an RSA key.
    pub(super) fn rsa_parts(&self) -> Option<(&[u8], &[u8])> {
        let mut parts = Values::new(&self.octets, "RSA key").ok()?.inside(Tag::Sequence).ok()?;
        let (modulus, exponent) = (parts.unsigned().ok()?, parts.unsigned().ok()?);
        (!modulus.is_empty() && !exponent.is_empty()).then_some((modulus, exponent))
    }

    /// The length of the modulus, if this is an RSA key.
    pub(crate) fn rsa_bits(&self) -> Option<usize> {
        if self.kind != Some(Kind::Rsa) {
            return None;
        }
        let (modulus, _) = self.rsa_parts()?;
        Some(modulus.len() * 8 - modulus.first()?.leading_zeros() as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_curves_are_refused() {
        // 33 is secp224r1, and 3 is sect239k1.
        let key = |curve: u8| {
            let algorithm = [ON_A_CURVE, &P224[..6], &[curve]].concat();
            PublicKey::decode(&[&[0x30, 22, 0x30, 16], &algorithm[..], &[0x03, 2, 0, 4]].concat())
        };
        assert_eq!(key(33).unwrap().kind, None);
        key(3).unwrap_err();
    }
}
