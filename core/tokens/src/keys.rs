//! Keys that sign and verify tokens.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use p521::ecdsa::signature::{Signer as _, Verifier as _};
use p521::pkcs8::{PrivateKeyInfoRef, SubjectPublicKeyInfoRef};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, Ed25519KeyPair, KeyPair as _,
    RsaEncoding, RsaKeyPair, RsaParameters, UnparsedPublicKey, VerificationAlgorithm,
};
use sec1::EcPrivateKey;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

/// Why a key cannot be used. The texts are etcd's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Neither a private nor a public key is given.
    #[error("auth: missing key data")]
    Missing,
    /// The two keys belong to different pairs.
    #[error("auth: public and private keys don't match")]
    Mismatch,
    /// The content is not a key for the signing method.
    #[error("the {which} is no key for {method}: {reason}")]
    Unusable {
        /// `priv-key` or `pub-key`.
        which: &'static str,
        /// The signing method.
        method: &'static str,
        /// The defect.
        reason: String,
    },
}

/// How a signing method is computed.
#[derive(Clone, Copy)]
enum Algorithm {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static RsaParameters),
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static EcdsaVerificationAlgorithm),
    EcdsaP521,
    Ed25519,
}

/// All signing methods, by the names of the option `sign-method` and of the header `alg`.
const METHODS: [(&str, Algorithm); 13] = [
    ("HS256", Algorithm::Hmac(hmac::HMAC_SHA256)),
    ("HS384", Algorithm::Hmac(hmac::HMAC_SHA384)),
    ("HS512", Algorithm::Hmac(hmac::HMAC_SHA512)),
    ("RS256", Algorithm::Rsa(&signature::RSA_PKCS1_SHA256, &signature::RSA_PKCS1_2048_8192_SHA256)),
    ("RS384", Algorithm::Rsa(&signature::RSA_PKCS1_SHA384, &signature::RSA_PKCS1_2048_8192_SHA384)),
    ("RS512", Algorithm::Rsa(&signature::RSA_PKCS1_SHA512, &signature::RSA_PKCS1_2048_8192_SHA512)),
    ("PS256", Algorithm::Rsa(&signature::RSA_PSS_SHA256, &signature::RSA_PSS_2048_8192_SHA256)),
    ("PS384", Algorithm::Rsa(&signature::RSA_PSS_SHA384, &signature::RSA_PSS_2048_8192_SHA384)),
    ("PS512", Algorithm::Rsa(&signature::RSA_PSS_SHA512, &signature::RSA_PSS_2048_8192_SHA512)),
    (
        "ES256",
        Algorithm::Ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, &signature::ECDSA_P256_SHA256_FIXED),
    ),
    (
        "ES384",
        Algorithm::Ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, &signature::ECDSA_P384_SHA384_FIXED),
    ),
    ("ES512", Algorithm::EcdsaP521),
    ("EdDSA", Algorithm::Ed25519),
];

/// A key that verifies signatures and, if it is private, makes them.
pub(super) struct Key {
    /// Name of the signing method.
    pub(super) method: &'static str,
    signer: Option<Signer>,
    verifier: Verifier,
}

enum Signer {
    Hmac(hmac::Key),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    EcdsaP521(p521::ecdsa::SigningKey),
    Ed25519(Ed25519KeyPair),
}

enum Verifier {
    Hmac(hmac::Key),
    Public(&'static dyn VerificationAlgorithm, Vec<u8>),
    EcdsaP521(p521::ecdsa::VerifyingKey),
}

const ENCRYPTED: &str = "it is encrypted; give a key without passphrase";

/// The content of the first PEM block of a file that is a key or certificate.
fn pem(text: &[u8]) -> Result<Vec<u8>, String> {
    let text = std::str::from_utf8(text).map_err(|_| "it is not in PEM format".to_owned())?;
    let text = text.trim_start_matches('\u{feff}');
    // `openssl ecparam -genkey` writes the name of the curve as a block before the key.
    let begins = |line: &str| line.starts_with("-----BEGIN ") && !line.ends_with(" PARAMETERS-----");
    let mut lines = text.lines().map(str::trim).skip_while(|line| !begins(line));
    let first = lines.next().ok_or("it has no PEM block")?;
    if first.contains(" ENCRYPTED ") {
        return Err(ENCRYPTED.to_owned());
    }
    let mut body = String::new();
    for line in lines {
        if line.starts_with("-----END ") {
            return STANDARD.decode(body).map_err(|e| format!("its PEM block is damaged: {e}"));
        }
        // Headers such as `Proc-Type: 4,ENCRYPTED` announce an encrypted key.
        if line.contains(':') {
            return Err(ENCRYPTED.to_owned());
        }
        body.push_str(line);
    }
    Err("its PEM block has no end".to_owned())
}

/// The public key in a file: in a `SubjectPublicKeyInfo`, in a certificate, or an RSA key alone.
fn public_key(text: &[u8]) -> Result<Vec<u8>, String> {
    let key = pem(text)?;
    if let Ok(info) = SubjectPublicKeyInfoRef::from_der(&key) {
        return Ok(info.subject_public_key.raw_bytes().to_vec());
    }
    let Ok(certificate) = Certificate::from_der(&key) else { return Ok(key) };
    let info = certificate.tbs_certificate().subject_public_key_info();
    Ok(info.subject_public_key.raw_bytes().to_vec())
}

/// The private key inside of a PKCS #8 `PrivateKeyInfo`, or `key` itself if it has another format.
fn private_key(key: &[u8]) -> &[u8] {
    PrivateKeyInfoRef::from_der(key).map_or(key, |info| info.private_key.as_bytes())
}

/// The secret number and the public point of an elliptic key, in PKCS #8 or SEC 1 format.
fn elliptic_key(key: &[u8]) -> Result<(&[u8], Option<&[u8]>), String> {
    let key = EcPrivateKey::from_der(private_key(key)).map_err(|e| e.to_string())?;
    Ok((key.private_key, key.public_key))
}

impl Signer {
    /// Reads a private key. Returns it with its public key.
    fn read(algorithm: Algorithm, text: &[u8]) -> Result<(Signer, Vec<u8>), String> {
        let rejected = |error: ring::error::KeyRejected| match error.to_string().as_str() {
            "InvalidEncoding" | "VersionNotSupported" | "WrongAlgorithm" => {
                "it is a key of another type, or damaged".to_owned()
            }
            reason => reason.to_owned(),
        };
        if let Algorithm::Hmac(algorithm) = algorithm {
            // The secret is the whole file, in any format.
            return Ok((Signer::Hmac(hmac::Key::new(algorithm, text)), Vec::new()));
        }
        let key = pem(text)?;
        Ok(match algorithm {
            Algorithm::Hmac(_) => unreachable!("handled before"),
            Algorithm::Rsa(encoding, _) => {
                let pair = RsaKeyPair::from_der(private_key(&key)).map_err(rejected)?;
                let public = pair.public().as_ref().to_vec();
                (Signer::Rsa(pair, encoding), public)
            }
            Algorithm::Ecdsa(algorithm, _) => {
                let (secret, point) = elliptic_key(&key)?;
                let point = point.ok_or("it has no public part")?;
                let random = SystemRandom::new();
                let pair = EcdsaKeyPair::from_private_key_and_public_key(algorithm, secret, point, &random);
                (Signer::Ecdsa(pair.map_err(rejected)?), point.to_vec())
            }
            Algorithm::EcdsaP521 => {
                let (secret, _) = elliptic_key(&key)?;
                let pair = p521::ecdsa::SigningKey::from_slice(secret).map_err(|e| e.to_string())?;
                let public = pair.verifying_key().to_sec1_point(false).as_bytes().to_vec();
                (Signer::EcdsaP521(pair), public)
            }
            Algorithm::Ed25519 => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&key).map_err(rejected)?;
                let public = pair.public_key().as_ref().to_vec();
                (Signer::Ed25519(pair), public)
            }
        })
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, ring::error::Unspecified> {
        let random = SystemRandom::new();
        Ok(match self {
            Signer::Hmac(key) => hmac::sign(key, message).as_ref().to_vec(),
            Signer::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(*encoding, &random, message, &mut signature)?;
                signature
            }
            Signer::Ecdsa(pair) => pair.sign(&random, message)?.as_ref().to_vec(),
            Signer::EcdsaP521(pair) => {
                let signature: p521::ecdsa::Signature =
                    pair.try_sign(message).map_err(|_| ring::error::Unspecified)?;
                signature.to_bytes().to_vec()
            }
            Signer::Ed25519(pair) => pair.sign(message).as_ref().to_vec(),
        })
    }
}

impl Key {
    /// Reads the keys for a signing method from the content of their files. `None` for an unknown method.
    pub(super) fn read(
        method: &str,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
    ) -> Option<Result<Key, KeyError>> {
        let (method, algorithm) = METHODS.into_iter().find(|(name, _)| *name == method)?;
        Some(Key::read_for(method, algorithm, private, public))
    }

    fn read_for(
        method: &'static str,
        algorithm: Algorithm,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
    ) -> Result<Key, KeyError> {
        let unusable = |which| move |reason| KeyError::Unusable { which, method, reason };
        let pair = private.map(|text| Signer::read(algorithm, text)).transpose();
        let pair = pair.map_err(unusable("priv-key"))?;
        if let Algorithm::Hmac(_) = algorithm {
            // The method has no public keys; as in etcd, a given one is ignored.
            return match pair {
                Some((Signer::Hmac(key), _)) => {
                    Ok(Key { method, signer: Some(Signer::Hmac(key.clone())), verifier: Verifier::Hmac(key) })
                }
                _ => Err(KeyError::Missing),
            };
        }
        let given = public.map(public_key).transpose().map_err(unusable("pub-key"))?;
        let (signer, public) = match (pair, given) {
            (None, None) => return Err(KeyError::Missing),
            (None, Some(given)) => (None, given),
            (Some((_, own)), Some(given)) if own != given => return Err(KeyError::Mismatch),
            (Some((signer, own)), _) => (Some(signer), own),
        };
        let verifier = match algorithm {
            Algorithm::Rsa(_, how) => Verifier::Public(how, public),
            Algorithm::Ecdsa(_, how) => Verifier::Public(how, public),
            Algorithm::Ed25519 => Verifier::Public(&signature::ED25519, public),
            Algorithm::EcdsaP521 | Algorithm::Hmac(_) => {
                let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(&public);
                Verifier::EcdsaP521(key.map_err(|e| unusable("pub-key")(e.to_string()))?)
            }
        };
        Ok(Key { method, signer, verifier })
    }

    /// Signs a message. `None` if the key is public.
    pub(super) fn sign(&self, message: &[u8]) -> Option<Result<Vec<u8>, ring::error::Unspecified>> {
        self.signer.as_ref().map(|signer| signer.sign(message))
    }

    /// Whether the signature of a message is right.
    pub(super) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.verifier {
            Verifier::Hmac(key) => hmac::verify(key, message, signature).is_ok(),
            Verifier::Public(how, key) => {
                UnparsedPublicKey::new(*how, key).verify(message, signature).is_ok()
            }
            Verifier::EcdsaP521(key) => p521::ecdsa::Signature::from_slice(signature)
                .is_ok_and(|signature| key.verify(message, &signature).is_ok()),
        }
    }
}
