//! Verification of signatures.
//!
//! `ring` verifies most of them. It lacks SHA-512 with P-256 and P-384, P-521, and RSA keys of less than 2048 bits.

use p256::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};

use super::key::{Kind, PublicKey};
use super::scheme::{Hash, Padding, Scheme};
use super::small_rsa;

/// Largest RSA key. Go's TLS library has the same limit, because large keys take much time.
const RSA_BITS_MAX: usize = 8192;
/// Smallest RSA key. Go refuses smaller ones.
const RSA_BITS_MIN: usize = 1024;
/// Smallest RSA key that `ring` accepts.
const RSA_BITS_OF_RING: usize = 2048;

/// Verifies an ECDSA signature with a crate of RustCrypto.
macro_rules! verify_ecdsa {
    ($curve:ident, $key:expr, $digest:expr, $signature:expr) => {{
        let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes($key);
        let signature = $curve::ecdsa::DerSignature::from_bytes($signature);
        matches!((key, signature), (Ok(key), Ok(signature)) if key.verify_prehash($digest, &signature).is_ok())
    }};
}

impl PublicKey {
    /// Whether the owner of this key has signed the message.
    pub(crate) fn has_signed(&self, scheme: Scheme, message: &[u8], signature: &[u8]) -> bool {
        let (key, Some(kind)) = (&self.octets, self.kind) else { return false };
        let with_ring = |algorithm: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
        };
        match (kind, scheme) {
            (Kind::Ed25519, Scheme::Ed25519) => with_ring(&signature::ED25519),
            (Kind::P256, Scheme::Ecdsa(Hash::Sha256)) => with_ring(&signature::ECDSA_P256_SHA256_ASN1),
            (Kind::P256, Scheme::Ecdsa(Hash::Sha384)) => with_ring(&signature::ECDSA_P256_SHA384_ASN1),
            (Kind::P384, Scheme::Ecdsa(Hash::Sha256)) => with_ring(&signature::ECDSA_P384_SHA256_ASN1),
            (Kind::P384, Scheme::Ecdsa(Hash::Sha384)) => with_ring(&signature::ECDSA_P384_SHA384_ASN1),
            (Kind::P256, Scheme::Ecdsa(hash)) => verify_ecdsa!(p256, key, &hash.digest(message), signature),
            (Kind::P384, Scheme::Ecdsa(hash)) => verify_ecdsa!(p384, key, &hash.digest(message), signature),
            (Kind::P521, Scheme::Ecdsa(hash)) => verify_ecdsa!(p521, key, &hash.digest(message), signature),
            (Kind::Rsa, Scheme::Rsa(padding, hash)) => match self.rsa_bits() {
                // `ring` would accept exponents of 33 bits.
                _ if !self.rsa_parts().is_some_and(|(_, exponent)| is_usable(exponent)) => false,
                Some(RSA_BITS_OF_RING..=RSA_BITS_MAX) => with_ring(rsa_of_ring(padding, hash)),
                Some(RSA_BITS_MIN..RSA_BITS_OF_RING) => {
                    small_rsa::has_signed(self, padding, hash, message, signature)
                }
                _ => false,
            },
            _ => false,
        }
    }
}

/// Whether Go accepts a public exponent: it must be odd, and have less than 32 bits.
fn is_usable(exponent: &[u8]) -> bool {
    let value = exponent.iter().fold(0_u64, |value, byte| value << 8 | u64::from(*byte));
    exponent.len() <= 4 && (3..1 << 31).contains(&value) && value % 2 == 1
}

/// The algorithm of `ring` for an RSA scheme.
fn rsa_of_ring(padding: Padding, hash: Hash) -> &'static dyn VerificationAlgorithm {
    match (padding, hash) {
        (Padding::Pkcs1, Hash::Sha256) => &signature::RSA_PKCS1_2048_8192_SHA256,
        (Padding::Pkcs1, Hash::Sha384) => &signature::RSA_PKCS1_2048_8192_SHA384,
        (Padding::Pkcs1, Hash::Sha512) => &signature::RSA_PKCS1_2048_8192_SHA512,
        (Padding::Pss, Hash::Sha256) => &signature::RSA_PSS_2048_8192_SHA256,
        (Padding::Pss, Hash::Sha384) => &signature::RSA_PSS_2048_8192_SHA384,
        (Padding::Pss, Hash::Sha512) => &signature::RSA_PSS_2048_8192_SHA512,
    }
}
