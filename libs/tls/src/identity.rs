//! A certificate chain with its private key.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};

use crate::error::{LoadError, Problem};
use crate::files::Files;
use crate::x509::{Certificate, PublicKey, SmallRsaKey};
use crate::{p521, pem};

/// A certificate chain with its private key.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) file: PathBuf,
    pub(crate) certificate: Certificate,
    pub(crate) key: Arc<CertifiedKey>,
}

impl Identity {
    /// Reads a certificate and its key. An expired certificate is accepted: a member with it can still serve clients that do not verify it.
    pub(crate) fn read(certificate: &Path, key: &Path, files: &mut Files) -> Result<Identity, LoadError> {
        let in_certificate = |problem| LoadError { file: certificate.to_owned(), problem };
        let in_key = |problem| LoadError { file: key.to_owned(), problem };
        let chain = pem::certificates(&files.read(certificate)?).map_err(in_certificate)?;
        let forms = pem::private_key(&files.read(key)?).map_err(in_key)?;
        let first = Certificate::decode(&chain[0]).map_err(|error| {
            in_certificate(Problem::MalformedCertificate { number: 1, reason: error.to_string() })
        })?;
        let signing = forms.iter().find_map(signing_key).ok_or_else(|| in_key(Problem::UnsupportedKey))?;
        let public = signing.public_key().and_then(|key| PublicKey::decode(&key).ok());
        if public.as_ref() != Some(&first.key) {
            return Err(in_key(Problem::KeyMismatch { certificate: certificate.to_owned() }));
        }
        let key = Arc::new(CertifiedKey::new(chain, signing));
        Ok(Identity { file: certificate.to_owned(), certificate: first, key })
    }
}

fn signing_key(der: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    let known = any_supported_type(der).ok();
    let known = known.or_else(|| p521::Key::read(der).map(|key| Arc::new(key) as Arc<dyn SigningKey>));
    known.or_else(|| SmallRsaKey::read(der).map(|key| Arc::new(key) as Arc<dyn SigningKey>))
}
