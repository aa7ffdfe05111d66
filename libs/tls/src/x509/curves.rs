//! Checks that a public key is a point of its elliptic curve. Go refuses other certificates even if the key is never used.

use crypto_bigint::modular::{FixedMontyForm, FixedMontyParams};
use crypto_bigint::{Odd, U256};

use super::key::Kind;

/// First byte of a point with both coordinates. Go supports no other form.
const UNCOMPRESSED: u8 = 4;

/// Prime and coefficient b of P-224 (NIST SP 800-186, section 3.2.1.2).
const P224_PRIME: Odd<U256> =
    Odd::<U256>::from_be_hex("00000000ffffffffffffffffffffffffffffffff000000000000000000000001");
const P224_B: U256 = U256::from_be_hex("00000000b4050a850c04b3abf54132565044b0b7d7bfd8ba270b39432355ffb4");
/// Length of a coordinate of P-224 in bytes.
const P224_LEN: usize = 28;

/// Whether the key is a point of the curve. False for other kinds of keys.
pub(super) fn is_point(curve: Kind, key: &[u8]) -> bool {
    key.first() == Some(&UNCOMPRESSED)
        && match curve {
            Kind::P256 => p256::PublicKey::from_sec1_bytes(key).is_ok(),
            Kind::P384 => p384::PublicKey::from_sec1_bytes(key).is_ok(),
            Kind::P521 => p521::PublicKey::from_sec1_bytes(key).is_ok(),
            Kind::Rsa | Kind::Ed25519 => false,
        }
}

/// Whether the key is a point of P-224: y² = x³ − 3x + b. Such a key may be in a bundle, but its signatures are not supported.
pub(super) fn is_point_of_p224(key: &[u8]) -> bool {
    let [UNCOMPRESSED, coordinates @ ..] = key else { return false };
    let ([x, y], []) = coordinates.as_chunks::<P224_LEN>() else { return false };
    let [x, y] =
        [x, y].map(|octets| U256::from_be_slice(&[&[0; U256::BYTES - P224_LEN][..], octets].concat()));
    if x.max(y) >= *P224_PRIME.as_ref() {
        return false;
    }
    let field = FixedMontyParams::new_vartime(P224_PRIME);
    let [x, y, b] = [x, y, P224_B].map(|number| FixedMontyForm::new(&number, &field));
    y.square() == x.square() * x - (x + x + x) + b
}
