//! Signatures with which the two sides of a handshake prove that they have the key of their certificate.

use rustls::{DigitallySignedStruct, SignatureScheme};

use super::certificate::Certificate;
use super::key::Kind;
use super::scheme::{Hash, Padding, Scheme};

/// Schemes in the order of preference. TLS 1.2 names only padding and digest. TLS 1.3 adds the kind of the key, and forbids
/// the scheme if none is given.
const SCHEMES: [(SignatureScheme, Scheme, Option<Kind>); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Scheme::Ecdsa(Hash::Sha256), Some(Kind::P256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Scheme::Ecdsa(Hash::Sha384), Some(Kind::P384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Scheme::Ecdsa(Hash::Sha512), Some(Kind::P521)),
    (SignatureScheme::ED25519, Scheme::Ed25519, Some(Kind::Ed25519)),
    (SignatureScheme::RSA_PSS_SHA256, Scheme::Rsa(Padding::Pss, Hash::Sha256), Some(Kind::Rsa)),
    (SignatureScheme::RSA_PSS_SHA384, Scheme::Rsa(Padding::Pss, Hash::Sha384), Some(Kind::Rsa)),
    (SignatureScheme::RSA_PSS_SHA512, Scheme::Rsa(Padding::Pss, Hash::Sha512), Some(Kind::Rsa)),
    (SignatureScheme::RSA_PKCS1_SHA256, Scheme::Rsa(Padding::Pkcs1, Hash::Sha256), None),
    (SignatureScheme::RSA_PKCS1_SHA384, Scheme::Rsa(Padding::Pkcs1, Hash::Sha384), None),
    (SignatureScheme::RSA_PKCS1_SHA512, Scheme::Rsa(Padding::Pkcs1, Hash::Sha512), None),
];

/// The schemes that are offered to the other side.
pub(crate) fn handshake_schemes() -> Vec<SignatureScheme> {
    SCHEMES.iter().map(|(scheme, ..)| *scheme).collect()
}

/// Whether the owner of a certificate has signed the handshake.
pub(crate) fn has_signed_handshake(
    certificate: &Certificate,
    message: &[u8],
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> bool {
    let known = SCHEMES.iter().find(|(scheme, ..)| *scheme == signed.scheme);
    known.is_some_and(|(_, scheme, kind)| {
        let fits = !is_tls13 || (kind.is_some() && certificate.key.kind == *kind);
        fits && certificate.key.has_signed(*scheme, message, signed.signature())
    })
}
