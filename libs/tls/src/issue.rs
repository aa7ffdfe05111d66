//! Generates certificates for `--auto-tls` and for demo clusters. `issuer` has the authority that keeps its key.

mod issuer;
mod pkcs12;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use std::time::Duration;

use der::EncodePem as _;
use der::asn1::{Ia5String, ObjectIdentifier};
use der::flagset::FlagSet;
use der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use der::pem::LineEnding;
use p256::SecretKey;
use p256::ecdsa::{DerSignature, SigningKey};
use p256::elliptic_curve::Generate as _;
use p256::pkcs8::EncodePrivateKey as _;
use x509_cert::builder::profile::BuilderProfile;
use x509_cert::builder::{self, Builder as _, CertificateBuilder};
use x509_cert::certificate::TbsCertificate;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages, SubjectAltName,
    SubjectKeyIdentifier,
};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::{SubjectPublicKeyInfoOwned, SubjectPublicKeyInfoRef};
use x509_cert::time::Validity;

pub use self::issuer::{Credential, Issuer, Purpose};
use crate::protocol::library;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Why no certificate was made.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// It would never be valid.
    #[error("selfSignedCertValidity is invalid,it should be greater than 0")]
    NoValidity,
    /// A file cannot be written.
    #[error("{}: cannot be written: {cause}", file.display())]
    File {
        /// The file.
        file: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// A name has characters that certificates cannot have, or the clock is wrong.
    #[error("the certificate cannot be made: {0}")]
    Content(String),
}

impl From<builder::Error> for IssueError {
    fn from(error: builder::Error) -> Self {
        Self::Content(error.to_string())
    }
}

impl From<der::Error> for IssueError {
    fn from(error: der::Error) -> Self {
        Self::Content(error.to_string())
    }
}

/// The files of a certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The certificate.
    pub cert_file: PathBuf,
    /// The private key. Only its owner may read it.
    pub key_file: PathBuf,
}

impl Pair {
    fn named(folder: &Path, name: &str) -> Pair {
        let file = |end: &str| folder.join(format!("{name}{end}"));
        Pair { cert_file: file("cert.pem"), key_file: file("key.pem") }
    }

    fn write(&self, certificate: &str, key: &str) -> Result<(), IssueError> {
        write_whole(&self.cert_file, certificate, 0o644)?;
        write_whole(&self.key_file, key, 0o600)
    }
}

/// The certificate of `--auto-tls` in `folder`, for servers that listen on `hosts`. It is made if it is not there, and
/// signed by itself. Its key is of type P-256. etcd generates P-521 keys, with which handshakes take much longer.
///
/// # Errors
/// [`IssueError`].
pub fn self_signed(folder: &Path, hosts: &[String], years: u32) -> Result<Pair, IssueError> {
    if years == 0 {
        return Err(IssueError::NoValidity);
    }
    let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let pair = Pair::named(&folder, "");
    if pair.cert_file.exists() && pair.key_file.exists() {
        return Ok(pair);
    }
    create_folder(&folder)?;
    let profile = Profile {
        subject: Name::from_str("O=etcd")?,
        issuer: None,
        hosts: hosts.to_vec(),
        is_authority: true,
        usages: KeyUsages::DigitalSignature | KeyUsages::KeyEncipherment | KeyUsages::CRLSign,
        purposes: vec![ID_KP_SERVER_AUTH],
    };
    let key = SecretKey::generate();
    let certificate = profile.sign(&key, &key.clone().into(), YEAR * years)?;
    // SEC 1, like the key of etcd.
    let key = key.to_sec1_pem(LineEnding::LF).map_err(|error| IssueError::Content(error.to_string()))?;
    pair.write(&certificate, &key)?;
    tracing::warn!(certificate = %pair.cert_file.display(), "automatically generate certificates");
    Ok(pair)
}

/// A certificate authority for demo clusters. Its private key stays in memory.
pub struct Authority {
    folder: PathBuf,
    issuer: Issuer,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl Authority {
    /// Makes an authority and writes its certificate to `ca.pem` in `folder`.
    ///
    /// # Errors
    /// [`IssueError`].
    pub fn new(folder: &Path) -> Result<Authority, IssueError> {
        create_folder(folder)?;
        let own = Issuer::generate("CN=Stanchion trial CA", YEAR)?;
        let authority = Authority { folder: folder.to_owned(), issuer: Issuer::open(&own)? };
        write_whole(&authority.certificate(), &own.certificate, 0o644)?;
        Ok(authority)
    }

    /// The file of its certificate.
    #[must_use]
    pub fn certificate(&self) -> PathBuf {
        self.folder.join("ca.pem")
    }

    /// Issues a certificate for servers and clients, in files that begin with its common name.
    ///
    /// # Errors
    /// [`IssueError`].
    pub fn issue(&self, common_name: &str, hosts: &[String]) -> Result<Pair, IssueError> {
        let issued = self.issuer.issue(&format!("CN={common_name}"), Purpose::Server(hosts), YEAR)?;
        let pair = Pair::named(&self.folder, &format!("{common_name}-"));
        pair.write(&issued.certificate, &issued.key)?;
        Ok(pair)
    }
}

/// The content of a new certificate.
struct Profile {
    subject: Name,
    /// Absent if the certificate is signed by itself.
    issuer: Option<Name>,
    hosts: Vec<String>,
    is_authority: bool,
    usages: FlagSet<KeyUsages>,
    purposes: Vec<ObjectIdentifier>,
}

impl Profile {
    /// Signs the certificate of `key`; its PEM form.
    fn sign(self, key: &SecretKey, signer: &SigningKey, valid_for: Duration) -> Result<String, IssueError> {
        sign(self, public_key(key)?, signer, Validity::from_now(valid_for)?)
    }
}

fn public_key(key: &SecretKey) -> Result<SubjectPublicKeyInfoOwned, IssueError> {
    SubjectPublicKeyInfoOwned::from_key(&key.public_key())
        .map_err(|error| IssueError::Content(error.to_string()))
}

fn random_bytes() -> Result<[u8; 16], IssueError> {
    let mut bytes = [0; 16];
    library().secure_random.fill(&mut bytes).map_err(|error| IssueError::Content(format!("{error:?}")))?;
    Ok(bytes)
}

/// Signs a certificate with a random serial number. Returns its PEM form.
fn sign(
    content: impl BuilderProfile,
    key: SubjectPublicKeyInfoOwned,
    signer: &SigningKey,
    validity: Validity,
) -> Result<String, IssueError> {
    let mut serial = random_bytes()?;
    // Neither negative nor shorter than the others.
    serial[0] = serial[0] & 0x7f | 0x40;
    let certificate = CertificateBuilder::new(content, SerialNumber::new(&serial)?, validity, key)?
        .build::<_, DerSignature>(signer)?;
    Ok(certificate.to_pem(LineEnding::LF)?)
}

impl BuilderProfile for Profile {
    fn get_issuer(&self, subject: &Name) -> Name {
        self.issuer.clone().unwrap_or_else(|| subject.clone())
    }

    fn get_subject(&self) -> Name {
        self.subject.clone()
    }

    fn build_extensions(
        &self,
        key: SubjectPublicKeyInfoRef<'_>,
        issuer_key: SubjectPublicKeyInfoRef<'_>,
        body: &TbsCertificate,
    ) -> builder::Result<Vec<Extension>> {
        let subject = body.subject();
        let constraints = BasicConstraints { ca: self.is_authority, path_len_constraint: None };
        // Strict clients look for the two identifiers.
        let mut extensions = vec![
            KeyUsage(self.usages).to_extension(subject, &[])?,
            constraints.to_extension(subject, &[])?,
            SubjectKeyIdentifier::try_from(key)?.to_extension(subject, &[])?,
            AuthorityKeyIdentifier::try_from(issuer_key)?.to_extension(subject, &[])?,
        ];
        if !self.purposes.is_empty() {
            extensions.push(ExtendedKeyUsage(self.purposes.clone()).to_extension(subject, &[])?);
        }
        if !self.hosts.is_empty() {
            let names = self.hosts.iter().map(|host| alternative_name(host)).collect::<der::Result<_>>()?;
            extensions.push(SubjectAltName(names).to_extension(subject, &[])?);
        }
        Ok(extensions)
    }
}

fn alternative_name(host: &str) -> der::Result<GeneralName> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(address.into()),
        Err(_) => Ok(GeneralName::DnsName(Ia5String::new(host)?)),
    }
}

/// Encodes a key in PKCS #8, the only form that Java reads.
fn pem_of(key: &SecretKey) -> Result<impl std::ops::Deref<Target = String> + use<>, IssueError> {
    key.to_pkcs8_pem(LineEnding::LF).map_err(|error| IssueError::Content(error.to_string()))
}

fn create_folder(folder: &Path) -> Result<(), IssueError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|cause| IssueError::File { file: folder.to_owned(), cause })
}

/// Writes a file under its name only when it is complete.
fn write_whole(file: &Path, text: &str, mode: u32) -> Result<(), IssueError> {
    let temporary = file.with_extension("tmp");
    let written = || -> io::Result<()> {
        let _ = fs::remove_file(&temporary);
        let mut new: File = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        new.write_all(text.as_bytes())?;
        stanchion_system::file::sync_all(&new)?;
        fs::rename(&temporary, file)
    };
    written().map_err(|cause| IssueError::File { file: file.to_owned(), cause })
}
