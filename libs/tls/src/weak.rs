//! Warnings about certificates that are accepted, as by etcd, although they are weak.

use std::collections::HashSet;
use std::sync::LazyLock;

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::x509::Certificate;

/// RSA keys below this length can be broken with much effort.
const RSA_BITS_SOUND: usize = 2048;
/// Maximum number of remembered warnings, 32 bytes each. Further certificates cause no warning.
const REMEMBERED_MAX: usize = 10_000;

/// Digests of the certificates that this process has warned about.
static REPORTED: LazyLock<Mutex<HashSet<[u8; 32]>>> = LazyLock::new(|| Mutex::new(HashSet::new()));

/// Logs the weaknesses of a chain that was accepted, once for each certificate. The first certificate is that of the
/// other side.
pub(crate) fn report(chain: &[&Certificate]) {
    for (certificate, weakness) in new_weaknesses(chain) {
        tracing::warn!(certificate = certificate.label(), weakness, "accepted a weak certificate");
    }
}

/// The weak certificates that this process has not warned about, each with its weakness.
fn new_weaknesses<'a>(chain: &[&'a Certificate]) -> Vec<(&'a Certificate, &'static str)> {
    // Otherwise it is trusted itself, and was installed as an authority.
    let has_issuer = chain.len() > 1;
    let weak = chain.iter().enumerate().filter_map(|(place, certificate)| {
        let may_sign = place == 0 && has_issuer && certificate.may_sign_below(chain);
        weakness(certificate, may_sign).map(|weakness| (*certificate, weakness))
    });
    weak.filter(|(certificate, _)| is_new(certificate)).collect()
}

fn weakness(certificate: &Certificate, may_sign: bool) -> Option<&'static str> {
    if may_sign {
        return Some("its owner can sign certificates with any name; issue it again with CA:FALSE");
    }
    if certificate.key.rsa_bits().is_some_and(|bits| bits < RSA_BITS_SOUND) {
        return Some("its RSA key has less than 2048 bits; issue it again with a new key");
    }
    let has_no_extensions = certificate.version < 3;
    has_no_extensions.then_some("it has no limits, because its X.509 version is below 3; issue it again")
}

/// Whether there was no warning about the certificate yet.
fn is_new(certificate: &Certificate) -> bool {
    let mut reported = REPORTED.lock();
    reported.len() < REMEMBERED_MAX && reported.insert(Sha256::digest(&certificate.encoded).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pem;

    fn read(file: &[u8]) -> Certificate {
        Certificate::decode(&pem::certificates(file).unwrap()[0]).unwrap()
    }

    #[test]
    fn there_is_one_warning_for_each_weak_certificate() {
        let root = read(include_bytes!("../tests/certificates/accepted/ca.pem"));
        for (file, weakness) in [
            (&include_bytes!("../tests/certificates/accepted/authority.pem")[..], "CA:FALSE"),
            (include_bytes!("../tests/certificates/accepted/rsa1024.pem"), "2048 bits"),
            (include_bytes!("../tests/certificates/accepted/version-1.pem"), "version is below 3"),
            (include_bytes!("../tests/certificates/accepted/any-purpose.pem"), ""),
        ] {
            let certificate = read(file);
            let found = new_weaknesses(&[&certificate, &root]);
            assert_eq!(found.is_empty(), weakness.is_empty());
            assert!(found.iter().all(|(_, text)| text.contains(weakness)), "{found:?}");
            assert!(new_weaknesses(&[&certificate, &root]).is_empty());
        }
    }
}
