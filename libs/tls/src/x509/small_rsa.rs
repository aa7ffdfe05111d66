//! RSA keys of 1024 to 2047 bits, with the crate `rsa`. `ring` refuses them, and etcd accepts them.

use std::fmt;
use std::sync::Arc;

use rsa::pkcs1::{DecodeRsaPrivateKey as _, DecodeRsaPublicKey as _};
use rsa::pkcs8::{DecodePrivateKey as _, EncodePublicKey as _};
use rsa::traits::PublicKeyParts as _;
use rsa::{Pkcs1v15Sign, PrivateKey, Pss};
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::Signer;
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Sha256, Sha384, Sha512};

use super::key::PublicKey;
use super::scheme::{Hash, Padding};

/// Schemes in the order of preference. TLS 1.3 permits only PSS.
const SCHEMES: [(SignatureScheme, Padding, Hash); 4] = [
    (SignatureScheme::RSA_PSS_SHA256, Padding::Pss, Hash::Sha256),
    (SignatureScheme::RSA_PSS_SHA384, Padding::Pss, Hash::Sha384),
    (SignatureScheme::RSA_PKCS1_SHA256, Padding::Pkcs1, Hash::Sha256),
    (SignatureScheme::RSA_PKCS1_SHA384, Padding::Pkcs1, Hash::Sha384),
];

/// Calls `sign` or `verify` of a key with the library's type for a padding and a digest.
macro_rules! with_scheme {
    ($padding:expr, $hash:expr, $key:ident.$method:ident($($argument:expr),*)) => {
        match ($padding, $hash) {
            (Padding::Pkcs1, Hash::Sha256) => $key.$method(Pkcs1v15Sign::new::<Sha256>(), $($argument),*),
            (Padding::Pkcs1, Hash::Sha384) => $key.$method(Pkcs1v15Sign::new::<Sha384>(), $($argument),*),
            (Padding::Pkcs1, Hash::Sha512) => $key.$method(Pkcs1v15Sign::new::<Sha512>(), $($argument),*),
            (Padding::Pss, Hash::Sha256) => $key.$method(Pss::<Sha256>::new(), $($argument),*),
            (Padding::Pss, Hash::Sha384) => $key.$method(Pss::<Sha384>::new(), $($argument),*),
            (Padding::Pss, Hash::Sha512) => $key.$method(Pss::<Sha512>::new(), $($argument),*),
        }
    };
}

/// Whether the owner of the key has signed the message.
pub(super) fn has_signed(
    key: &PublicKey,
    padding: Padding,
    hash: Hash,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(key) = rsa::PublicKey::from_pkcs1_der(&key.octets) else { return false };
    signature.len() == key.size()
        && with_scheme!(padding, hash, key.verify(&hash.digest(message), signature)).is_ok()
}

/// A private key.
#[derive(Clone)]
pub(crate) struct SmallRsaKey {
    private: Arc<PrivateKey>,
    public: SubjectPublicKeyInfoDer<'static>,
}

impl SmallRsaKey {
    /// The key, if it is an RSA key of this length.
    pub(crate) fn read(der: &PrivateKeyDer<'_>) -> Option<SmallRsaKey> {
        let private = match der {
            PrivateKeyDer::Pkcs1(der) => PrivateKey::from_pkcs1_der(der.secret_pkcs1_der()).ok()?,
            PrivateKeyDer::Pkcs8(der) => PrivateKey::from_pkcs8_der(der.secret_pkcs8_der()).ok()?,
            _ => return None,
        };
        let public = private.as_public_key().to_public_key_der().ok()?.into_vec().into();
        (1024..2048)
            .contains(&private.n().bit_width())
            .then(|| SmallRsaKey { private: Arc::new(private), public })
    }
}

impl fmt::Debug for SmallRsaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SmallRsaKey")
    }
}

impl rustls::sign::SigningKey for SmallRsaKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let chosen = SCHEMES.iter().find(|(scheme, ..)| offered.contains(scheme))?;
        Some(Box::new(SmallRsaSigner { key: self.clone(), chosen }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

#[derive(Debug)]
struct SmallRsaSigner {
    key: SmallRsaKey,
    chosen: &'static (SignatureScheme, Padding, Hash),
}

impl Signer for SmallRsaSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let (_, padding, hash) = *self.chosen;
        let key = &self.key.private;
        let signature = with_scheme!(padding, hash, key.sign(&hash.digest(message)));
        signature.map_err(|error| Error::General(format!("the RSA key cannot sign: {error}")))
    }

    fn scheme(&self) -> SignatureScheme {
        self.chosen.0
    }
}
