//! TLS configuration of a member, for its listeners and its connections to other members.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use stanchion_config::{Config, Endpoint};
use stanchion_discovery::names::SystemNames;
use stanchion_front::{Handshakes, Security};
use stanchion_observe::metrics::Metrics;
use stanchion_peer::{Asker, Dialler, PeerServer};
use stanchion_tls::{Acceptor, Certificate, Connector, Keeper, Refresh, Settings, self_signed};

use crate::listeners::Bound;

/// ALPN protocols for clients in order of preference.
const CLIENT_PROTOCOLS: &[&str] = &["h2", "http/1.1"];
/// ALPN protocols for peers, which use only HTTP/1.1.
const PEER_PROTOCOLS: &[&str] = &["http/1.1"];

/// TLS configurations of a member. [`follow`](Self::follow) reloads changed files.
#[derive(Debug)]
pub struct Tls {
    /// Configuration of the client listeners; `None` if no URL requires TLS.
    clients: Option<Handshakes>,
    /// Configuration of the peer listeners; `None` if no URL requires TLS.
    peers: Option<Acceptor>,
    /// Connector for other members.
    pub dialler: Dialler,
    /// The acceptor of `clients`.
    client_acceptor: Option<Acceptor>,
}

impl Tls {
    /// Loads certificates, keys and revocation lists, and generates the certificates for `--auto-tls` and
    /// `--peer-auto-tls`.
    ///
    /// # Errors
    /// A file cannot be used or written.
    pub fn load(config: &Config) -> Result<Tls> {
        let settings = Side::peers(config).settings().context("TLS for peers")?;
        let peers = if config.listen_peer_urls.iter().any(Endpoint::is_tls) {
            let acceptor = Acceptor::new(settings.clone(), PEER_PROTOCOLS).context("TLS for peers")?;
            Some(if config.peer_skip_client_san_verification {
                acceptor
            } else {
                acceptor.checking_addresses(Arc::new(SystemNames))
            })
        } else {
            None
        };
        // Members that join later may use `https`, so a trusted CA is enough to enable TLS.
        let dials_tls = !settings.is_empty()
            || settings.trusted_ca_file != PathBuf::new()
            || config.initial_cluster.contains("https://");
        let connector = dials_tls.then(|| Connector::new(settings)).transpose().context("TLS for peers")?;

        let all = [&config.listen_client_urls, &config.listen_client_http_urls, &config.listen_metrics_urls];
        let settings = Side::clients(config).settings().context("TLS for clients")?;
        let serves_tls = all.into_iter().flatten().any(Endpoint::is_tls);
        let client_acceptor = serves_tls
            .then(|| Acceptor::new(settings, CLIENT_PROTOCOLS))
            .transpose()
            .context("TLS for clients")?;
        let clients = client_acceptor
            .clone()
            .map(Handshakes::start)
            .transpose()
            .context("no thread for TLS handshakes")?;
        let dialler = Dialler { tls: connector, local_address: config.local_address() };
        Ok(Tls { clients, peers, dialler, client_acceptor })
    }

    /// Reloads changed files until the result is dropped. Must be called within a tokio runtime.
    #[must_use]
    pub fn follow(&self, metrics: &Metrics) -> Option<Keeper> {
        let acceptors = self.peers.iter().chain(&self.client_acceptor);
        let mut parts: Vec<Box<dyn Refresh>> = acceptors.map(|it| Box::new(it.clone()) as _).collect();
        parts.extend(self.dialler.tls.clone().map(|it| Box::new(it) as _));
        let expiry = metrics.server.certificate_expiry.clone();
        let (acceptor, of_clients) =
            (self.client_acceptor.clone(), metrics.server.client_certificate_expiry.clone());
        let shown = RefCell::new(BTreeMap::new());
        let observe = move |certificate: &Certificate| {
            let file = certificate.file.display().to_string();
            expiry.with_label_values(&[&file]).set(unix_seconds(certificate.not_after));
            let ending = acceptor.as_ref().map(|it| it.ending_clients(SystemTime::now())).unwrap_or_default();
            if shown.replace(ending.clone()) != ending {
                of_clients.reset();
                for (name, end) in ending {
                    of_clients.with_label_values(&[&*name]).set(unix_seconds(end));
                }
            }
        };
        (!parts.is_empty()).then(|| Keeper::spawn(parts, observe))
    }

    /// Returns a client for requests to other members, with the timeout `limit`.
    pub fn asker(&self, limit: Duration) -> Asker {
        Asker::with_dialler(limit, self.dialler.clone())
    }

    /// Returns the configuration of the peer listeners, if one of them has TLS.
    pub fn peer_acceptor(&self) -> Option<&Acceptor> {
        self.peers.as_ref()
    }

    /// Configures the TLS listeners of a peer server.
    pub fn for_peers(&self, server: PeerServer) -> PeerServer {
        match &self.peers {
            Some(acceptor) => server.with_tls(acceptor.clone()),
            None => server,
        }
    }

    /// Returns the TLS configuration of a client listener.
    pub fn for_clients(&self, bound: &Bound) -> Result<Security> {
        if !bound.is_tls {
            return Ok(Security::Plain);
        }
        let handshakes = self.clients.clone().context("a listener for TLS has no certificate")?;
        Ok(if bound.is_plain { Security::Either(handshakes) } else { Security::Tls(handshakes) })
    }
}

fn unix_seconds(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()).unwrap_or(i64::MAX)
}

/// TLS flags for either clients or peers.
struct Side<'a> {
    /// Name used in log lines, as in etcd.
    name: &'static str,
    flags: &'a Settings,
    is_automatic: bool,
    listens: Vec<&'a Endpoint>,
    config: &'a Config,
}

impl<'a> Side<'a> {
    fn clients(config: &'a Config) -> Side<'a> {
        Side {
            name: "client",
            flags: &config.client_tls,
            is_automatic: config.client_auto_tls,
            listens: config.listen_client_urls.iter().chain(&config.listen_client_http_urls).collect(),
            config,
        }
    }

    fn peers(config: &'a Config) -> Side<'a> {
        Side {
            name: "peer",
            flags: &config.peer_tls,
            is_automatic: config.peer_auto_tls,
            listens: config.listen_peer_urls.iter().collect(),
            config,
        }
    }

    /// Returns the effective settings. With auto TLS and no configured certificate, they contain a generated
    /// one.
    fn settings(&self) -> Result<Settings> {
        let Side { name, flags, .. } = self;
        if self.is_automatic && !flags.is_empty() {
            tracing::warn!("ignoring {name} auto TLS since certs given");
        }
        let settings =
            if self.is_automatic && flags.is_empty() { self.automatic()? } else { (*flags).clone() };
        if !settings.is_empty() {
            tracing::info!(
                "tls-info" = %settings,
                "cipher-suites" = self.config.cipher_suites.join(","),
                "starting with {name} TLS"
            );
        }
        for url in self.listens.iter().filter(|url| !url.is_tls()) {
            if !settings.is_empty() {
                tracing::warn!(%url, "scheme is HTTP while key and cert files are present; ignoring key and cert files");
            }
            if settings.client_cert_auth {
                let prefix = if self.name == "peer" { "peer-" } else { "" };
                tracing::warn!(%url, "--{prefix}client-cert-auth has no effect on http:// URLs");
            }
        }
        Ok(settings)
    }

    /// Returns settings with a generated certificate. Clients then need no certificate, as in etcd.
    fn automatic(&self) -> Result<Settings> {
        let flags = self.flags;
        if flags.client_cert_auth || flags.trusted_ca_file != PathBuf::new() {
            tracing::warn!(
                "{} certificates are not asked for with an automatic certificate; give --cert-file and --key-file instead",
                self.name
            );
        }
        let hosts =
            self.listens.iter().filter_map(|url| url.host_and_port()).map(|(host, _)| host.to_owned());
        let folder = self.config.data_dir.join("fixtures").join(self.name);
        let pair = self_signed(&folder, &hosts.collect::<Vec<_>>(), self.config.self_signed_cert_validity)
            .with_context(|| format!("failed to get {} self-signed certs", self.name))?;
        Ok(Settings {
            client_cert_file: pair.cert_file.clone(),
            client_key_file: pair.key_file.clone(),
            cert_file: pair.cert_file,
            key_file: pair.key_file,
            skips_verification: true,
            protocol: flags.protocol.clone(),
            ..Settings::default()
        })
    }
}
