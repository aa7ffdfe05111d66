//! Private RSA keys of 1024 to 2047 bits for the TLS library. `ring` refuses them, and etcd accepts them.

use std::fmt;
use std::sync::Arc;

use crypto_bigint::modular::{FixedMontyForm, FixedMontyParams};
use crypto_bigint::{Odd, U2048};
use der::asn1::UintRef;
use der::{Encode as _, Sequence, Tag};
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

use super::key::PublicKey;
use super::rsa::{pkcs1, pss, wide};
use super::scheme::{Hash, Padding, Scheme};
use super::values::Values;
use crate::protocol::library;

/// Schemes in the order of preference. TLS 1.3 permits only PSS.
const SCHEMES: [(SignatureScheme, Padding, Hash); 4] = [
    (SignatureScheme::RSA_PSS_SHA256, Padding::Pss, Hash::Sha256),
    (SignatureScheme::RSA_PSS_SHA384, Padding::Pss, Hash::Sha384),
    (SignatureScheme::RSA_PKCS1_SHA256, Padding::Pkcs1, Hash::Sha256),
    (SignatureScheme::RSA_PKCS1_SHA384, Padding::Pkcs1, Hash::Sha384),
];

/// A private key.
#[derive(Clone)]
pub(crate) struct SmallRsaKey(Arc<Numbers>);

struct Numbers {
    public: PublicKey,
    encoded_public: SubjectPublicKeyInfoDer<'static>,
    modulus: FixedMontyParams<{ U2048::LIMBS }>,
    private_exponent: U2048,
}

#[derive(Sequence)]
struct RsaPublicKey<'a> {
    modulus: UintRef<'a>,
    exponent: UintRef<'a>,
}

impl SmallRsaKey {
    /// The key, if it is an RSA key of this length.
    pub(crate) fn read(der: &PrivateKeyDer<'_>) -> Option<SmallRsaKey> {
        let mut fields = match der {
            PrivateKeyDer::Pkcs1(der) => {
                Values::new(der.secret_pkcs1_der(), "key").ok()?.inside(Tag::Sequence).ok()?
            }
            PrivateKeyDer::Pkcs8(der) => {
                let mut outer =
                    Values::new(der.secret_pkcs8_der(), "key").ok()?.inside(Tag::Sequence).ok()?;
                outer.number().ok()?;
                outer.take(Tag::Sequence).ok()?;
                outer.inside(Tag::OctetString).ok()?.inside(Tag::Sequence).ok()?
            }
            _ => return None,
        };
        fields.number().ok()?;
        let (modulus, exponent) = (fields.unsigned().ok()?, fields.unsigned().ok()?);
        let private_exponent = wide(fields.unsigned().ok()?)?;
        let numbers =
            RsaPublicKey { modulus: UintRef::new(modulus).ok()?, exponent: UintRef::new(exponent).ok()? };
        let encoded_public = public_key_to_spki(&alg_id::RSA_ENCRYPTION, numbers.to_der().ok()?);
        let public = PublicKey::decode(&encoded_public).ok()?;
        public.rsa_bits().filter(|bits| (1024..2048).contains(bits))?;
        let modulus = FixedMontyParams::new_vartime(Odd::new(wide(modulus)?).into_option()?);
        Some(SmallRsaKey(Arc::new(Numbers { public, encoded_public, modulus, private_exponent })))
    }

    /// Signs a message. The time of the calculation does not depend on the private exponent.
    fn sign(&self, padding: Padding, hash: Hash, message: &[u8]) -> Option<Vec<u8>> {
        let Numbers { public, modulus, private_exponent, .. } = &*self.0;
        let (bits, digest) = (public.rsa_bits()?, hash.digest(message));
        let len = bits.div_ceil(8);
        let encoded = match padding {
            Padding::Pkcs1 => pkcs1(hash, &digest, len)?,
            Padding::Pss => {
                let mut salt = vec![0; hash.len()];
                library().secure_random.fill(&mut salt).ok()?;
                pss(hash, &digest, &salt, bits - 1)?
            }
        };
        let result = FixedMontyForm::new(&wide(&encoded)?, modulus).pow(private_exponent).retrieve();
        let signature = result.to_be_bytes().as_slice()[U2048::BYTES - len..].to_vec();
        // The signature of a faulty calculation would reveal the key.
        public.has_signed(Scheme::Rsa(padding, hash), message, &signature).then_some(signature)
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
        Some(self.0.encoded_public.clone())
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
        let signature = self.key.sign(padding, hash, message);
        signature.ok_or_else(|| Error::General("the RSA key cannot sign".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.chosen.0
    }
}
