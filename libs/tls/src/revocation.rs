//! Certificate revocation lists.

use std::collections::HashSet;
use std::path::Path;

use der::asn1::{Any, BitString, Int};
use der::{Decode as _, Sequence};
use rustls::pki_types::CertificateDer;
use x509_cert::ext::Extensions;
use x509_cert::name::Name;
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::time::Time;

use crate::error::{LoadError, Problem};
use crate::files::Files;
use crate::pem;
use crate::x509::Certificate;

/// A list as RFC 5280 defines it, of version 1 or 2.
#[derive(Sequence)]
struct CertificateList {
    body: ListBody,
    _signature_algorithm: AlgorithmIdentifierOwned,
    _signature: BitString,
}

#[derive(Sequence)]
struct ListBody {
    _version: Option<u8>,
    _signature: AlgorithmIdentifierOwned,
    _issuer: Name,
    _this_update: Time,
    _next_update: Option<Time>,
    revoked: Option<Vec<Entry>>,
    #[asn1(context_specific = "0", tag_mode = "EXPLICIT", optional = "true")]
    _extensions: Option<Any>,
}

#[derive(Sequence)]
struct Entry {
    serial: Int,
    _date: Time,
    _extensions: Option<Extensions>,
}

/// Serial numbers of the certificates that are refused. As in etcd, neither their issuer nor the list's signature counts.
#[derive(Debug, Default)]
pub(crate) struct Revoked {
    serials: HashSet<Vec<u8>>,
}

impl Revoked {
    pub(crate) fn read(list: &Path, files: &mut Files) -> Result<Revoked, LoadError> {
        let error = |problem| LoadError { file: list.to_owned(), problem };
        let mut serials = HashSet::new();
        for der in pem::revocation_lists(files.read(list)?).map_err(error)? {
            let list = CertificateList::from_der(&der)
                .map_err(|cause| error(Problem::MalformedCrl(cause.to_string())))?;
            let entries = list.body.revoked.unwrap_or_default().into_iter();
            serials.extend(entries.map(|entry| without_leading_zeros(entry.serial.as_bytes()).to_vec()));
        }
        Ok(Revoked { serials })
    }

    /// The serial number of the first certificate of a chain that was revoked, or cannot be read.
    pub(crate) fn find(&self, chain: &[CertificateDer<'_>]) -> Option<String> {
        if self.serials.is_empty() {
            return None;
        }
        let mut serials = chain.iter().map(|der| Certificate::decode(der).ok().map(|known| known.serial));
        let revoked =
            serials.find(|serial| serial.as_ref().is_none_or(|known| self.serials.contains(known)))?;
        Some(hex::encode(revoked.unwrap_or_default()))
    }
}

/// The bytes of a serial number as certificates have them.
fn without_leading_zeros(bytes: &[u8]) -> &[u8] {
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    &bytes[zeros..]
}
