//! TLS settings from the flags of one side (clients or peers), and the rustls configurations that follow from them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};

use crate::allowed::Allowed;
use crate::error::ConfigError;
use crate::files::Files;
use crate::identity::Identity;
use crate::live::Built;
use crate::protocol::{ByKeyExchange, Protocol};
use crate::revocation::Revoked;
use crate::trust::Trust;
use crate::verifiers::{OfClients, OfServer};

/// TLS flags of one side, clients or peers. An empty path means that the flag is not set.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Certificate of the server, with those of its issuers behind it.
    pub cert_file: PathBuf,
    /// Its private key.
    pub key_file: PathBuf,
    /// Certificate for outgoing connections; that of the server if there is none.
    pub client_cert_file: PathBuf,
    /// Its private key.
    pub client_key_file: PathBuf,
    /// Authorities, or certificates, that are trusted. Those of the system if there is none.
    pub trusted_ca_file: PathBuf,
    /// Clients must have a certificate. A file of trusted authorities demands that as well.
    pub client_cert_auth: bool,
    /// Serial numbers of certificates that are refused.
    pub crl_file: PathBuf,
    /// Common names of which the other end must have one.
    pub allowed_cns: Vec<String>,
    /// Host names or addresses of which the other end must have one.
    pub allowed_hostnames: Vec<String>,
    /// Accept any certificate of a server, as between members with [`self_signed`](crate::self_signed) certificates.
    pub skips_verification: bool,
    /// The name that a dialled server must have instead of the one in its URL.
    pub server_name: Option<String>,
    /// Versions and cipher suites.
    pub protocol: Protocol,
}

/// As etcd's log has it.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            self.cert_file.display(),
            self.key_file.display(),
            self.client_cert_file.display(),
            self.client_key_file.display(),
            self.trusted_ca_file.display(),
            self.client_cert_auth,
            self.crl_file.display()
        )
    }
}

impl Settings {
    /// Whether there is neither certificate nor key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        is_empty(&self.cert_file) && is_empty(&self.key_file)
    }

    fn complete(&self) -> Result<(), ConfigError> {
        let text = |path: &Path| path.display().to_string();
        if is_empty(&self.cert_file) || is_empty(&self.key_file) {
            return Err(ConfigError::Incomplete { key: text(&self.key_file), cert: text(&self.cert_file) });
        }
        if is_empty(&self.client_cert_file) != is_empty(&self.client_key_file) {
            let (key, cert) = (text(&self.client_key_file), text(&self.client_cert_file));
            return Err(ConfigError::ClientIncomplete { key, cert });
        }
        Ok(())
    }

    fn trust(&self, files: &mut Files) -> Result<Trust, ConfigError> {
        if is_empty(&self.trusted_ca_file) {
            return Ok(Trust::of_system(files));
        }
        Ok(Trust::read(&self.trusted_ca_file, files)?)
    }

    fn allowed(&self) -> Result<Allowed, ConfigError> {
        Allowed::new(&self.allowed_cns, &self.allowed_hostnames)
    }
}

fn is_empty(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

fn library(error: rustls::Error) -> ConfigError {
    ConfigError::Library(error.to_string())
}

/// The configuration of a listener.
pub(crate) struct ServerSide {
    identity: Identity,
    pub(crate) configs: ByKeyExchange<Arc<ServerConfig>>,
    pub(crate) revoked: Revoked,
}

impl Built for ServerSide {
    fn identity(&self) -> Option<&Identity> {
        Some(&self.identity)
    }
}

impl ServerSide {
    /// `application_protocols` are names of ALPN, the preferred one first.
    pub(crate) fn build(
        settings: &Settings,
        application_protocols: &[&str],
        files: &mut Files,
    ) -> Result<ServerSide, ConfigError> {
        settings.complete()?;
        let identity = Identity::read(&settings.cert_file, &settings.key_file, files)?;
        let protocol = &settings.protocol;
        if application_protocols.contains(&"h2") {
            protocol.check_http2()?;
        }
        let has_bundle = !is_empty(&settings.trusted_ca_file);
        let verifier = if has_bundle || settings.client_cert_auth {
            let trust = settings.trust(files)?;
            // Clients choose their certificate by these names.
            let hints = if has_bundle { trust.names() } else { Vec::new() };
            Some(Arc::new(OfClients { trust, hints, allowed: settings.allowed()? }))
        } else {
            None
        };
        let configs = ByKeyExchange::new(protocol, |provider| {
            let builder = ServerConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&protocol.versions)
                .map_err(library)?;
            let builder = match &verifier {
                Some(verifier) => builder.with_client_cert_verifier(verifier.clone()),
                None => builder.with_no_client_auth(),
            };
            let resolver = SingleCertAndKey::from(identity.key.clone());
            let mut config = builder.with_cert_resolver(Arc::new(resolver));
            config.alpn_protocols =
                application_protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            // A resumed session would keep a certificate in use that is not trusted any more.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok(Arc::new(config))
        })?;
        let revoked = if is_empty(&settings.crl_file) {
            Revoked::default()
        } else {
            Revoked::read(&settings.crl_file, files)?
        };
        Ok(ServerSide { identity, configs, revoked })
    }
}

/// The configuration for outgoing connections.
pub(crate) struct ClientSide {
    identity: Option<Identity>,
    pub(crate) config: Arc<ClientConfig>,
}

impl Built for ClientSide {
    fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }
}

impl ClientSide {
    /// `application_protocols` are names of ALPN, the preferred one first.
    pub(crate) fn build(
        settings: &Settings,
        application_protocols: &[&str],
        files: &mut Files,
    ) -> Result<ClientSide, ConfigError> {
        let identity = if settings.is_empty() {
            None
        } else {
            settings.complete()?;
            let (certificate, key) = if is_empty(&settings.client_cert_file) {
                (&settings.cert_file, &settings.key_file)
            } else {
                (&settings.client_cert_file, &settings.client_key_file)
            };
            Some(Identity::read(certificate, key, files)?)
        };
        let trust = if settings.skips_verification { None } else { Some(settings.trust(files)?) };
        let verifier = OfServer { trust, allowed: settings.allowed()? };
        let builder = ClientConfig::builder_with_provider(settings.protocol.provider.clone())
            .with_protocol_versions(&settings.protocol.versions)
            .map_err(library)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &identity {
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key.clone())))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = application_protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        config.resumption = Resumption::disabled();
        Ok(ClientSide { identity, config: Arc::new(config) })
    }
}
