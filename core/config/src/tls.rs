//! Converts the TLS flags to settings of `stanchion-tls`. Files are not read here.

use stanchion_tls::{Protocol, Settings as TlsSettings};

use super::InvalidConfig;
use super::settings::Settings;

/// Returns the TLS settings for client connections.
pub(super) fn of_clients(s: &Settings) -> Result<TlsSettings, InvalidConfig> {
    Ok(TlsSettings {
        cert_file: s.text("cert-file").into(),
        key_file: s.text("key-file").into(),
        client_cert_file: s.text("client-cert-file").into(),
        client_key_file: s.text("client-key-file").into(),
        trusted_ca_file: s.text("trusted-ca-file").into(),
        client_cert_auth: s.bool("client-cert-auth"),
        crl_file: s.text("client-crl-file").into(),
        allowed_hostnames: s.list("client-cert-allowed-hostname"),
        protocol: protocol(s)?,
        ..TlsSettings::default()
    })
}

/// Returns the TLS settings for peer connections.
pub(super) fn of_peers(s: &Settings) -> Result<TlsSettings, InvalidConfig> {
    let domain = s.text("discovery-srv");
    let trusted_ca_file = s.text("peer-trusted-ca-file");
    Ok(TlsSettings {
        cert_file: s.text("peer-cert-file").into(),
        key_file: s.text("peer-key-file").into(),
        client_cert_file: s.text("peer-client-cert-file").into(),
        client_key_file: s.text("peer-client-key-file").into(),
        client_cert_auth: s.bool("peer-client-cert-auth"),
        crl_file: s.text("peer-crl-file").into(),
        allowed_cns: s.list("peer-cert-allowed-cn"),
        allowed_hostnames: s.list("peer-cert-allowed-hostname"),
        // With DNS discovery and without a configured CA, certificates of peers must be valid for the
        // discovery domain.
        server_name: Some(domain).filter(|domain| !domain.is_empty() && trusted_ca_file.is_empty()),
        trusted_ca_file: trusted_ca_file.into(),
        protocol: protocol(s)?,
        ..TlsSettings::default()
    })
}

/// Parses cipher suites and TLS versions.
fn protocol(s: &Settings) -> Result<Protocol, InvalidConfig> {
    let suites: Vec<String> = s.list("cipher-suites").into_iter().filter(|name| !name.is_empty()).collect();
    Protocol::new(&suites, &s.text("tls-min-version"), &s.text("tls-max-version"))
        .map_err(|error| InvalidConfig::verify(error.to_string()))
}
