//! Public keys of certificates.

use der::Tag;
use der::oid::db::rfc5912::{ID_DSA, ID_EC_PUBLIC_KEY, RSA_ENCRYPTION};
use der::oid::db::rfc8410::ID_ED_25519;
use rustls::pki_types::{AlgorithmIdentifier, alg_id};

use super::curves;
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

/// Each kind and its identifier with the parameters.
const KINDS: [(Kind, AlgorithmIdentifier); 5] = [
    (Kind::Rsa, alg_id::RSA_ENCRYPTION),
    (Kind::P256, alg_id::ECDSA_P256),
    (Kind::P384, alg_id::ECDSA_P384),
    (Kind::P521, alg_id::ECDSA_P521),
    (Kind::Ed25519, alg_id::ED25519),
];

/// Identifier of keys on the curve P-224. Go accepts certificates with such keys.
const P224: &[u8] = &[0x06, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 0x06, 5, 0x2b, 0x81, 4, 0, 33];

/// Length of an Ed25519 key in bytes.
const ED25519_LEN: usize = 32;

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
        let kind = KINDS.iter().find(|(_, id)| id.as_ref() == algorithm).map(|(kind, _)| *kind);
        let key = PublicKey { kind, octets: octets.to_vec() };
        let is_valid = match kind {
            Some(Kind::Rsa) => key.rsa_parts().is_some_and(|(_, exponent)| exponent.len() < size_of::<i64>()),
            Some(Kind::Ed25519) => octets.len() == ED25519_LEN,
            Some(curve) => curves::is_point(curve, octets),
            None => check_unsupported(algorithm, octets).is_some(),
        };
        if is_valid { Ok(key) } else { Err(fields.error()) }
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

/// Checks a key of an unsupported kind as far as Go does. Absent if it is malformed.
fn check_unsupported(algorithm: &[u8], key: &[u8]) -> Option<()> {
    let mut fields = Values::new(algorithm, "public key").ok()?;
    let id = fields.identifier().ok()?;
    let is_valid = if algorithm == P224 {
        curves::is_point_of_p224(key)
    } else if id == ID_DSA.as_bytes() {
        let is_positive = |values: &mut Values<'_>| values.unsigned().is_ok_and(|number| !number.is_empty());
        let mut parameters = fields.inside(Tag::Sequence).ok()?;
        (0..3).all(|_| is_positive(&mut parameters)) && is_positive(&mut Values::new(key, "public key").ok()?)
    } else {
        // A supported kind has wrong parameters, such as an unknown curve.
        [RSA_ENCRYPTION, ID_EC_PUBLIC_KEY, ID_ED_25519].iter().all(|known| known.as_bytes() != id)
    };
    is_valid.then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(algorithm: &[u8], key: &[u8]) -> Result<Option<Kind>, Malformed> {
        let wrap = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
        let fields = [wrap(0x30, algorithm), wrap(0x03, &[&[0], key].concat())].concat();
        PublicKey::decode(&wrap(0x30, &fields)).map(|key| key.kind)
    }

    #[test]
    fn keys_are_points_of_known_curves() {
        // The base points.
        let p224 = "04b70e0cbd6bb4bf7f321390b94a03c1d356c21122343280d6115c1d21\
                    bd376388b5f723fb4c22dfe6cd4375a05a07476444d5819985007e34";
        let p256 = "046b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296\
                    4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5";
        for (algorithm, hex, kind) in [(P224, p224, None), (&*alg_id::ECDSA_P256, p256, Some(Kind::P256))] {
            let octet = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let mut point: Vec<u8> = (0..hex.len()).step_by(2).map(octet).collect();
            assert_eq!(decode(algorithm, &point), Ok(kind));
            let other_curve = [&algorithm[..algorithm.len() - 1], &[3]].concat();
            decode(&other_curve, &point).unwrap_err();
            point[5] ^= 1;
            decode(algorithm, &point).unwrap_err();
        }
    }

    #[test]
    fn known_kinds_need_their_parameters() {
        let (rsa, key) = (&*alg_id::RSA_ENCRYPTION, [0x30, 6, 2, 1, 77, 2, 1, 3]);
        assert_eq!(decode(rsa, &key), Ok(Some(Kind::Rsa)));
        decode(&rsa[..rsa.len() - 2], &key).unwrap_err();
        decode(&[&*alg_id::ED25519, &[5, 0]].concat(), &[1; 32]).unwrap_err();
        assert_eq!(decode(&alg_id::ED448, &[1; 57]), Ok(None));
    }
}
