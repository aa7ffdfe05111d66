//! Addresses of members, with the certificates for TLS connections to them.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use stanchion_api::url::split_scheme;
use stanchion_tls::{Connector, Settings};

use crate::error::Failure;

/// Certificate files of a client. The flags have the names of those of `etcdctl`.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct TlsFiles {
    /// File with trusted authorities for https:// endpoints; default: those of the system
    #[arg(long, global = true)]
    cacert: Option<PathBuf>,
    /// File with the client's certificate
    #[arg(long, global = true)]
    cert: Option<PathBuf>,
    /// File with the private key of the client's certificate
    #[arg(long, global = true)]
    key: Option<PathBuf>,
}

impl TlsFiles {
    pub(crate) fn new(cacert: PathBuf, cert: PathBuf, key: PathBuf) -> TlsFiles {
        TlsFiles { cacert: Some(cacert), cert: Some(cert), key: Some(key) }
    }

    /// Returns the flags that name these files.
    pub(crate) fn flags(&self) -> Vec<String> {
        let files = [("cacert", &self.cacert), ("cert", &self.cert), ("key", &self.key)];
        let flag = |(name, file): (&str, &Option<PathBuf>)| {
            file.as_ref().map(|file| format!("--{name}={}", file.display()))
        };
        files.into_iter().filter_map(flag).collect()
    }

    fn are_given(&self) -> bool {
        self.cacert.is_some() || self.cert.is_some() || self.key.is_some()
    }

    fn connector(&self) -> Result<Connector, Failure> {
        let path = |file: &Option<PathBuf>| file.clone().unwrap_or_default();
        let settings = Settings {
            trusted_ca_file: path(&self.cacert),
            cert_file: path(&self.cert),
            key_file: path(&self.key),
            ..Settings::default()
        };
        Connector::offering(settings, &["h2"])
            .map_err(|error| Failure::Settings(format!("--cacert, --cert and --key: {error}")))
    }
}

/// Client address of a member. Clones share the certificates.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// `host:port`
    place: Arc<str>,
    tls: Option<Connector>,
}

impl Address {
    /// Parses client URLs. Like `etcdctl`, it uses TLS for `https://`, and for URLs without a scheme if there
    /// are certificate files.
    pub(crate) fn parse(urls: &[String], files: &TlsFiles) -> Result<Vec<Address>, Failure> {
        let places: Vec<&str> = urls.iter().map(|url| host_and_port(url)).collect::<Result<_, _>>()?;
        let is_secure = |url: &String| match split_scheme(url).0 {
            "" => files.are_given(),
            scheme => scheme == "https",
        };
        let connector = urls.iter().any(is_secure).then(|| files.connector()).transpose()?;
        let address = |(url, place): (&String, &str)| Address {
            place: place.into(),
            tls: connector.clone().filter(|_| is_secure(url)),
        };
        Ok(urls.iter().zip(places).map(address).collect())
    }

    /// `host:port`
    pub(crate) fn place(&self) -> &str {
        &self.place
    }

    /// Host name or IP address that the server's certificate must contain.
    pub(crate) fn host(&self) -> &str {
        let host = self.place.rsplit_once(':').map_or(&*self.place, |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }

    /// Performs TLS handshakes; `None` for connections without TLS.
    pub(crate) fn tls(&self) -> Option<&Connector> {
        self.tls.as_ref()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.place)
    }
}

fn host_and_port(url: &str) -> Result<&str, Failure> {
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://")).unwrap_or(url);
    let rest = rest.trim_end_matches('/');
    match rest.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok() => {
            Ok(rest)
        }
        _ => Err(Failure::Settings(format!(
            "{url}: not an endpoint; it wants http://HOST:PORT or https://HOST:PORT"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, files: &TlsFiles) -> Result<Address, Failure> {
        Address::parse(&[url.to_owned()], files).map(|mut addresses| addresses.remove(0))
    }

    #[test]
    fn endpoints_are_hosts_with_ports() {
        for (url, text, host) in [
            ("http://127.0.0.1:2379/", "http://127.0.0.1:2379", "127.0.0.1"),
            ("localhost:1", "http://localhost:1", "localhost"),
            ("http://[::1]:2379", "http://[::1]:2379", "::1"),
        ] {
            let address = parse(url, &TlsFiles::default()).unwrap();
            assert_eq!((address.to_string().as_str(), address.host()), (text, host));
        }
        for wrong in ["", "localhost", ":1", "http://a:b", "https://a", "ftp://a:1", "a:70000"] {
            assert!(matches!(parse(wrong, &TlsFiles::default()), Err(Failure::Settings(_))), "{wrong}");
        }
    }

    #[test]
    fn the_scheme_and_the_files_decide_about_tls() {
        let folder = tempfile::tempdir().unwrap();
        let authority = stanchion_tls::Authority::new(folder.path()).unwrap();
        let pair = authority.issue("client", &[]).unwrap();
        let files = TlsFiles::new(authority.certificate(), pair.cert_file, pair.key_file);
        for (url, text) in [
            ("https://a:1", "https://a:1"),
            ("a:1", "https://a:1"),
            // The files may be meant for other endpoints.
            ("http://a:1", "http://a:1"),
        ] {
            assert_eq!(parse(url, &files).unwrap().to_string(), text);
        }
    }

    #[test]
    fn unusable_files_are_named() {
        let missing = TlsFiles { cacert: Some("/no/such/ca.pem".into()), ..TlsFiles::default() };
        let alone = TlsFiles { cert: Some("/no/such/cert.pem".into()), ..TlsFiles::default() };
        for (files, file) in [(missing, "/no/such/ca.pem"), (alone, "/no/such/cert.pem")] {
            let error = parse("https://a:1", &files).unwrap_err();
            assert!(matches!(error, Failure::Settings(_)));
            assert!(error.to_string().contains(file), "{error}");
        }
    }
}
