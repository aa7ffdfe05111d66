//! A certificate authority that issues and renews certificates in memory.

use std::fmt;
use std::str::FromStr as _;
use std::time::{Duration, SystemTime};

use der::oid::db::rfc5280::{ID_CE_SUBJECT_ALT_NAME, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use der::{Decode as _, DecodePem as _, Encode as _};
use p256::SecretKey;
use p256::ecdsa::signature::Verifier as _;
use p256::ecdsa::{Signature, SigningKey};
use p256::elliptic_curve::Generate as _;
use x509_cert::Certificate;
use x509_cert::builder;
use x509_cert::builder::profile::BuilderProfile;
use x509_cert::certificate::TbsCertificate;
use x509_cert::ext::pkix::{KeyUsages, SubjectAltName};
use x509_cert::ext::{Extension, ToExtension as _};
use x509_cert::name::Name;
use x509_cert::spki::SubjectPublicKeyInfoRef;
use x509_cert::time::Validity;

use super::{IssueError, Profile, alternative_name, pem_of, public_key, sign};

/// Certificates begin this long before their issue, so that machines with a slower clock accept them.
const BACKDATED: Duration = Duration::from_secs(3600);

/// A certificate and its private key of type P-256, in PEM form.
#[derive(Clone)]
pub struct Credential {
    /// The certificate.
    pub certificate: String,
    /// The private key, without encryption. New ones are in PKCS #8; SEC 1 is read too.
    pub key: String,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

impl Credential {
    /// Parses both parts, and checks that they belong together.
    pub(super) fn parse(&self) -> Result<(Certificate, SecretKey), IssueError> {
        let certificate = parse(&self.certificate)?;
        let key = SecretKey::from_pem(&self.key)
            .map_err(|error| IssueError::Content(format!("the key is no P-256 key in PEM form: {error}")))?;
        if *certificate.tbs_certificate().subject_public_key_info() != public_key(&key)? {
            return Err(IssueError::Content("the key belongs to another certificate".to_owned()));
        }
        Ok((certificate, key))
    }
}

/// What the holder of a certificate may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose<'a> {
    /// Connect to servers.
    Client,
    /// Serve at these addresses and host names, and connect to servers.
    Server(&'a [String]),
}

/// A certificate authority with its private key. Subjects are distinguished names such as `CN=root`.
pub struct Issuer {
    name: Name,
    key: SigningKey,
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issuer").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Issuer {
    /// Generates the key and the self-signed certificate of a new authority.
    ///
    /// # Errors
    /// [`IssueError::Content`] for an invalid subject or clock.
    pub fn generate(subject: &str, valid_for: Duration) -> Result<Credential, IssueError> {
        let profile = Profile {
            subject: Name::from_str(subject)?,
            issuer: None,
            hosts: Vec::new(),
            is_authority: true,
            usages: KeyUsages::KeyCertSign | KeyUsages::CRLSign,
            purposes: Vec::new(),
        };
        let key = SecretKey::generate();
        let certificate = sign(profile, public_key(&key)?, &key.clone().into(), validity(valid_for)?)?;
        Ok(Credential { certificate, key: pem_of(&key)?.clone() })
    }

    /// Opens an authority that [`Issuer::generate`] has made.
    ///
    /// # Errors
    /// [`IssueError::Content`] if a part is malformed, or the key belongs to another certificate.
    pub fn open(authority: &Credential) -> Result<Issuer, IssueError> {
        let (certificate, key) = authority.parse()?;
        Ok(Issuer { name: certificate.tbs_certificate().subject().clone(), key: key.into() })
    }

    /// Generates a key and signs its certificate.
    ///
    /// # Errors
    /// [`IssueError::Content`] for an invalid subject, host name or clock.
    pub fn issue(
        &self,
        subject: &str,
        purpose: Purpose<'_>,
        valid_for: Duration,
    ) -> Result<Credential, IssueError> {
        let (hosts, purposes) = match purpose {
            Purpose::Client => (Vec::new(), vec![ID_KP_CLIENT_AUTH]),
            Purpose::Server(hosts) => (hosts.to_vec(), vec![ID_KP_SERVER_AUTH, ID_KP_CLIENT_AUTH]),
        };
        let profile = Profile {
            subject: Name::from_str(subject)?,
            issuer: Some(self.name.clone()),
            hosts,
            is_authority: false,
            usages: KeyUsages::DigitalSignature.into(),
            purposes,
        };
        let key = SecretKey::generate();
        let certificate = sign(profile, public_key(&key)?, &self.key, validity(valid_for)?)?;
        Ok(Credential { certificate, key: pem_of(&key)?.clone() })
    }

    /// Signs a certificate again, with a new serial number and period. Key, names and purposes stay. The certificate may
    /// have expired, and may be that of the authority. One that names hosts also gets those `further_hosts` that it lacks.
    ///
    /// # Errors
    /// [`IssueError::Content`] if the certificate or a host is malformed, or this authority has not signed it.
    pub fn renew(
        &self,
        certificate: &str,
        further_hosts: &[String],
        valid_for: Duration,
    ) -> Result<String, IssueError> {
        let certificate = parse(certificate)?;
        let body = certificate.tbs_certificate();
        let signed = body.to_der()?;
        Signature::from_der(certificate.signature().raw_bytes())
            .and_then(|signature| self.key.verifying_key().verify(&signed, &signature))
            .map_err(|_| IssueError::Content(format!("{} has not signed the present one", self.name)))?;
        sign(
            Renewal(body, further_hosts),
            body.subject_public_key_info().clone(),
            &self.key,
            validity(valid_for)?,
        )
    }
}

fn parse(certificate: &str) -> Result<Certificate, IssueError> {
    Certificate::from_pem(certificate)
        .map_err(|error| IssueError::Content(format!("expected one certificate in PEM form: {error}")))
}

fn validity(valid_for: Duration) -> Result<Validity, IssueError> {
    let now = SystemTime::now();
    let end = now.checked_add(valid_for).ok_or(IssueError::Content("its period is too long".to_owned()))?;
    Ok(Validity::new((now - BACKDATED).try_into()?, end.try_into()?))
}

/// The content of an existing certificate, and further hosts.
struct Renewal<'a>(&'a TbsCertificate, &'a [String]);

impl BuilderProfile for Renewal<'_> {
    fn get_issuer(&self, _: &Name) -> Name {
        self.0.issuer().clone()
    }

    fn get_subject(&self) -> Name {
        self.0.subject().clone()
    }

    fn build_extensions(
        &self,
        _: SubjectPublicKeyInfoRef<'_>,
        _: SubjectPublicKeyInfoRef<'_>,
        _: &TbsCertificate,
    ) -> builder::Result<Vec<Extension>> {
        let mut extensions = self.0.extensions().cloned().unwrap_or_default();
        for extension in extensions.iter_mut().filter(|extension| extension.extn_id == ID_CE_SUBJECT_ALT_NAME)
        {
            let mut names = SubjectAltName::from_der(extension.extn_value.as_bytes())?;
            for host in self.1 {
                let name = alternative_name(host)?;
                if !names.0.contains(&name) {
                    names.0.push(name);
                }
            }
            *extension = (extension.critical, &names).to_extension(self.0.subject(), &[])?;
        }
        Ok(extensions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    #[test]
    fn a_renewal_changes_only_period_and_serial_number() {
        let issuer = Issuer::open(&Issuer::generate("CN=ca", DAY).unwrap()).unwrap();
        let expired =
            issuer.issue("CN=a", Purpose::Server(&["a.example".to_owned()]), Duration::ZERO).unwrap();
        let renewed =
            parse(&issuer.renew(&expired.certificate, &["a.example".to_owned()], 9 * DAY).unwrap()).unwrap();
        let expired = parse(&expired.certificate).unwrap();
        let (old, new) = (expired.tbs_certificate(), renewed.tbs_certificate());
        assert_eq!((old.subject(), old.issuer()), (new.subject(), new.issuer()));
        assert_eq!(old.subject_public_key_info(), new.subject_public_key_info());
        assert_eq!(old.extensions(), new.extensions());
        assert_ne!(old.serial_number(), new.serial_number());
        assert!(new.validity().not_after.to_system_time() > SystemTime::now() + 8 * DAY);
        assert!(new.validity().not_before.to_system_time() < SystemTime::now() - BACKDATED / 2);
    }

    #[test]
    fn keys_are_written_in_pkcs8_and_also_read_in_sec1() {
        let new = Issuer::generate("CN=ca", DAY).unwrap();
        let client = Issuer::open(&new).unwrap().issue("CN=app", Purpose::Client, DAY).unwrap();
        assert!([&new, &client].iter().all(|it| it.key.starts_with("-----BEGIN PRIVATE KEY-----")));
        let key = new.parse().unwrap().1.to_sec1_pem(der::pem::LineEnding::LF).unwrap().to_string();
        let former = Credential { key, ..new };
        Issuer::open(&former).unwrap().renew(&client.certificate, &[], DAY).unwrap();
        former.to_pkcs12().unwrap();
    }

    #[test]
    fn files_of_an_authority_with_the_same_name_are_refused() {
        let [own, other] = [(); 2].map(|()| Issuer::generate("CN=ca", DAY).unwrap());
        let foreign = Issuer::open(&other).unwrap().issue("CN=root", Purpose::Client, DAY).unwrap();
        let refusal = Issuer::open(&own).unwrap().renew(&foreign.certificate, &[], DAY).unwrap_err();
        assert!(refusal.to_string().contains("CN=ca has not signed"), "{refusal}");
        let refusal = Issuer::open(&Credential { key: other.key, ..own }).unwrap_err();
        assert!(refusal.to_string().contains("another certificate"), "{refusal}");
    }
}
