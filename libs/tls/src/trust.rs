//! Trusted certificate authorities, and single trusted certificates.

use std::collections::{BTreeSet, HashSet};
use std::env::{split_paths, var_os};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustls::DistinguishedName;
use rustls::pki_types::CertificateDer;

use crate::error::{LoadError, Problem};
use crate::files::Files;
use crate::pem;
use crate::x509::{Certificate, Malformed, Pool, Refusal, Role, verify, verify_host};

/// Files in which systems keep the authorities that they trust. As in Go, the first one that exists counts.
const SYSTEM_BUNDLES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Directories with further files. As in Go, all of them count.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// Trusted certificates. Those of authorities vouch for the certificates that they have signed, others only for themselves.
#[derive(Debug, Default)]
pub struct Trust {
    pool: Pool,
}

impl Trust {
    /// Reads a CA bundle in PEM form.
    ///
    /// # Errors
    /// It contains no certificate, or a damaged one.
    pub fn from_pem(bundle: &[u8]) -> Result<Trust, Problem> {
        let mut trust = Trust::default();
        for (at, der) in pem::certificates(bundle)?.iter().enumerate() {
            let reason = |cause: Malformed| cause.to_string();
            let added = trust.add(der).map_err(reason);
            added.map_err(|reason| Problem::MalformedCertificate { number: at + 1, reason })?;
        }
        Ok(trust)
    }

    /// Adds a certificate in DER form.
    ///
    /// # Errors
    /// It is damaged.
    pub fn add(&mut self, der: &[u8]) -> Result<(), Malformed> {
        self.pool.add(Certificate::decode(der)?);
        Ok(())
    }

    pub(crate) fn read(bundle: &Path, files: &mut Files) -> Result<Trust, LoadError> {
        let error = |problem| LoadError { file: bundle.to_owned(), problem };
        Trust::from_pem(&files.read(bundle)?).map_err(error)
    }

    /// Reads the authorities that the system trusts, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Without any, no
    /// certificate is trusted.
    pub(crate) fn of_system(files: &mut Files) -> Trust {
        let configured = |name| var_os(name).filter(|value| !value.is_empty());
        let bundles = match configured("SSL_CERT_FILE") {
            Some(bundle) => vec![PathBuf::from(bundle)],
            None => SYSTEM_BUNDLES.map(PathBuf::from).to_vec(),
        };
        let directories = match configured("SSL_CERT_DIR") {
            Some(list) => split_paths(&list).collect(),
            None => SYSTEM_DIRECTORIES.map(PathBuf::from).to_vec(),
        };
        Trust::of_places(bundles, &directories, files)
    }

    /// Reads the first of the bundles that exists, and all files of the directories.
    fn of_places(bundles: Vec<PathBuf>, directories: &[PathBuf], files: &mut Files) -> Trust {
        let bundle = bundles.into_iter().find(|bundle| bundle.exists());
        let listed: Vec<PathBuf> = directories.iter().flat_map(|directory| files.list(directory)).collect();
        let listed = listed.into_iter().filter(|path| path.is_file() && !is_alias(path));
        let (mut trust, mut seen) = (Trust::default(), HashSet::new());
        for file in bundle.into_iter().chain(listed) {
            let bytes = files.read(&file).unwrap_or_default();
            // An unreadable certificate of the system does not affect the others.
            for der in pem::certificates(&bytes).unwrap_or_default() {
                if seen.insert(der.to_vec()) {
                    let _ = trust.add(&der);
                }
            }
        }
        trust
    }

    /// The names of the certificates.
    pub(crate) fn names(&self) -> Vec<DistinguishedName> {
        let subjects: BTreeSet<&[u8]> = self.pool.certificates().map(Certificate::subject).collect();
        subjects.into_iter().map(DistinguishedName::in_sequence).collect()
    }

    /// Verifies a certificate by the rules of Go, and calls `and_then` with its whole chain.
    pub(crate) fn verify_chain<T>(
        &self,
        certificate: &Certificate,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: SystemTime,
        and_then: impl FnOnce(&[&Certificate]) -> T,
    ) -> Result<T, Refusal> {
        let mut others = Pool::default();
        for der in intermediates {
            others.add(Certificate::decode(der)?);
        }
        Ok(and_then(&verify(certificate, &others, &self.pool, role, now.into())?))
    }

    /// Verifies a certificate by the rules of Go. `chain` begins with it; authorities may follow in any order. A server is
    /// also verified for `host`, a name or an address, if there is one.
    ///
    /// # Errors
    /// The certificate is refused.
    pub fn verify(
        &self,
        chain: &[impl AsRef<[u8]>],
        role: Role,
        host: Option<&str>,
        now: SystemTime,
    ) -> Result<(), Refusal> {
        let chain: Vec<CertificateDer<'_>> = chain.iter().map(|der| der.as_ref().into()).collect();
        let (first, intermediates) = chain.split_first().ok_or(Refusal::UnknownAuthority { unfit: None })?;
        let certificate = Certificate::decode(first)?;
        self.verify_chain(&certificate, intermediates, role, now, |_| ())?;
        host.map_or(Ok(()), |host| verify_host(&certificate, host))
    }
}

/// Whether the path is a link to another file of its directory. OpenSSL finds certificates by such names.
fn is_alias(path: &Path) -> bool {
    fs::read_link(path).is_ok_and(|target| target.components().count() == 1)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn system_certificates_come_from_one_bundle_and_all_directories() {
        let certificates = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificates");
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for name in ["ca.pem", "p256-sec1.pem"] {
            fs::copy(certificates.join(name), path(name)).unwrap();
        }
        fs::write(path("README"), "no certificate").unwrap();
        symlink("ca.pem", path("1234abcd.0")).unwrap();
        symlink(certificates.join("p384-sec1.pem"), path("linked.pem")).unwrap();
        let bundles = vec![path("missing"), certificates.join("ca.pem"), certificates.join("p521-sec1.pem")];
        let mut files = Files::default();
        let trust = Trust::of_places(bundles, &[path("none"), directory.path().to_owned()], &mut files);
        let mut names: Vec<_> = trust.pool.certificates().map(Certificate::label).collect();
        names.sort();
        assert_eq!(names, ["p256-sec1", "p384-sec1", "tests"]);
    }
}
