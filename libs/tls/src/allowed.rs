//! Name restrictions (`--peer-cert-allowed-cn` and similar): a certificate must have one of the given names.

use rustls::pki_types::ServerName;
use rustls::{CertificateError, Error};

use crate::error::ConfigError;
use crate::x509::{Certificate, verify_host};

/// The permitted names.
#[derive(Clone, Debug)]
pub(crate) enum Allowed {
    Everybody,
    CommonNames(Vec<String>),
    HostNames(Vec<String>),
}

impl Allowed {
    pub(crate) fn new(common_names: &[String], host_names: &[String]) -> Result<Allowed, ConfigError> {
        match (common_names, host_names) {
            ([], []) => Ok(Allowed::Everybody),
            (names, []) => Ok(Allowed::CommonNames(names.to_vec())),
            ([], names) => names
                .iter()
                .map(|name| match ServerName::try_from(name.as_str()) {
                    Ok(_) => Ok(name.clone()),
                    Err(_) => Err(ConfigError::HostName(name.clone())),
                })
                .collect::<Result<_, _>>()
                .map(Allowed::HostNames),
            (cns, hostnames) => {
                Err(ConfigError::AmbiguousNames { cns: cns.to_vec(), hostnames: hostnames.to_vec() })
            }
        }
    }

    /// Refuses a certificate without one of the names. The other side receives the alert "bad certificate", as from etcd.
    pub(crate) fn check(&self, certificate: &Certificate) -> Result<(), Error> {
        let is_allowed = match self {
            Allowed::Everybody => true,
            Allowed::CommonNames(names) => {
                certificate.common_name.as_ref().is_some_and(|name| names.contains(name))
            }
            Allowed::HostNames(names) => names.iter().any(|name| verify_host(certificate, name).is_ok()),
        };
        if is_allowed { Ok(()) } else { Err(CertificateError::NotValidForName.into()) }
    }
}
