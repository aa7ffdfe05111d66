//! An authority that issues the certificates of tests, in a folder of its own.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};
use stanchion_tls::Settings;
use tempfile::TempDir;
use time::{Duration, OffsetDateTime};

pub(crate) struct Authority {
    pub(crate) folder: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// Its certificate as text, if another authority has signed it. Certificates that it issues need it behind them.
    chain: String,
}

impl Authority {
    pub(crate) fn new() -> Authority {
        Authority::with(|_| {})
    }

    /// An authority that has signed its certificate itself, with the changes of `adapt`.
    pub(crate) fn with(adapt: impl Fn(&mut CertificateParams)) -> Authority {
        let key = KeyPair::generate().unwrap();
        Authority::write(CertifiedIssuer::self_signed(Authority::params(adapt), key).unwrap(), false)
    }

    /// An authority with a certificate that this one has signed.
    pub(crate) fn below(&self, adapt: impl Fn(&mut CertificateParams)) -> Authority {
        let key = KeyPair::generate().unwrap();
        let issuer = CertifiedIssuer::signed_by(Authority::params(adapt), key, &self.issuer).unwrap();
        Authority::write(issuer, true)
    }

    fn params(adapt: impl Fn(&mut CertificateParams)) -> CertificateParams {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let mut params = CertificateParams::new([]).unwrap();
        let name = format!("authority {}", COUNT.fetch_add(1, Ordering::Relaxed));
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        adapt(&mut params);
        params
    }

    /// Writes its certificate to ca.pem and its key to ca-key.pem.
    fn write(issuer: CertifiedIssuer<'static, KeyPair>, is_intermediate: bool) -> Authority {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("ca.pem"), issuer.pem()).unwrap();
        fs::write(folder.path().join("ca-key.pem"), issuer.key().serialize_pem()).unwrap();
        let chain = if is_intermediate { issuer.pem() } else { String::new() };
        Authority { folder, issuer, chain }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The certificate of the authority as text.
    pub(crate) fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues NAME.pem and NAME-key.pem for NAME as common name, valid for `hosts`, with the changes of `adapt`.
    pub(crate) fn issue(&self, name: &str, hosts: &[&str], adapt: impl Fn(&mut CertificateParams)) {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        adapt(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        fs::write(self.path(&format!("{name}.pem")), certificate.pem() + &self.chain).unwrap();
        fs::write(self.path(&format!("{name}-key.pem")), key.serialize_pem()).unwrap();
    }

    /// A revocation list of these serial numbers.
    pub(crate) fn revoke(&self, serials: &[u64]) -> rcgen::CertificateRevocationList {
        let now = OffsetDateTime::now_utc();
        let revoked_certs = serials.iter().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::days(1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked_certs.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap()
    }

    /// Settings with the certificate NAME, which trust this authority.
    pub(crate) fn settings(&self, name: &str) -> Settings {
        Settings {
            cert_file: self.path(&format!("{name}.pem")),
            key_file: self.path(&format!("{name}-key.pem")),
            trusted_ca_file: self.path("ca.pem"),
            ..Settings::default()
        }
    }
}
