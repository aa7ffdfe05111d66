//! The check that a peer's certificate fits the address from which the peer comes.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;

use crate::x509::{Names as Sans, for_hosts};

/// An answer of DNS.
pub type Lookup<T> = Pin<Box<dyn Future<Output = io::Result<Vec<T>>> + Send>>;

/// Asks DNS and the hosts file.
pub trait Names: Send + Sync + 'static {
    /// The addresses of a name.
    fn addresses(&self, name: &str) -> Lookup<IpAddr>;
    /// The names of an address.
    fn names(&self, address: IpAddr) -> Lookup<String>;
}

/// Compares the names in a certificate with an address, as etcd does. A certificate without names fits everywhere.
pub(crate) async fn check(certificate: &Sans, remote: IpAddr, names: &dyn Names) -> Result<(), String> {
    let remote = remote.to_canonical();
    let (addresses, dns_names) = (&certificate.ip_addresses, &certificate.dns);
    if addresses.iter().any(|address| address.to_canonical() == remote)
        || (addresses.is_empty() && dns_names.is_empty())
    {
        return Ok(());
    }
    if dns_names.is_empty() {
        let valid: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        return Err(format!("x509: {}", for_hosts(&valid, &remote.to_string())));
    }
    let mut failure = None;
    // The hosts file often knows a name but seldom an address.
    for name in dns_names.iter().filter(|name| !name.starts_with("*.")) {
        match names.addresses(name).await {
            Ok(found) if found.iter().any(|address| address.to_canonical() == remote) => return Ok(()),
            Ok(_) => {}
            Err(error) => failure = Some(error),
        }
    }
    match names.names(remote).await {
        Ok(found) if found.iter().any(|name| is_named(dns_names, name)) => return Ok(()),
        Ok(_) => {}
        Err(error) => failure = Some(error),
    }
    let failure = failure.map(|error| format!(" ({error})")).unwrap_or_default();
    Err(format!("tls: \"{remote}\" does not match any of DNSNames {dns_names:?}{failure}"))
}

/// Whether a name from DNS stands among those of a certificate. A wildcard stands for any number of labels.
fn is_named(dns_names: &[String], name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    dns_names.iter().any(|known| match known.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => name.ends_with(suffix),
        _ => known == name,
    })
}
