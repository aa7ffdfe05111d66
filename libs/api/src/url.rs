//! URLs of members with the schemes `http`, `https`, `unix` and `unixs`, in etcd's syntax.

use std::fmt;
use std::net::IpAddr;

/// Splits a URL into its scheme and the rest. The scheme is empty if there is none. As in Go, the path of a Unix socket may
/// follow the colon directly.
#[must_use]
pub fn split_scheme(url: &str) -> (&str, &str) {
    let socket = || url.split_once(':').filter(|(scheme, _)| matches!(*scheme, "unix" | "unixs"));
    url.split_once("://").or_else(socket).unwrap_or(("", url))
}

/// Splits `host:port`, and removes the brackets of an IPv6 address. The port is not checked.
///
/// # Errors
/// The defect, as the end of a sentence.
pub fn split_host_port(authority: &str) -> Result<(&str, &str), &'static str> {
    let (host, port) = authority.rsplit_once(':').ok_or("has no port")?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']').ok_or("lacks a bracket")?,
        None if host.contains(':') => return Err("has an IPv6 address without brackets"),
        None => host,
    };
    Ok((host, port))
}

/// Writes a host and a port as in URLs, with brackets around an IPv6 address.
#[must_use]
pub fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Removes the zone from an IPv6 address such as `fe80::1%25eth0`.
#[must_use]
pub fn without_zone(host: &str) -> &str {
    host.split_once('%').map_or(host, |(address, _)| address)
}

/// Parsed URL of a listener or peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// `http`, `https`, `unix` or `unixs`.
    pub scheme: String,
    /// `host:port`. For unix sockets, the part before the path, which may be empty.
    pub host: String,
    /// Path of a unix socket after the host; empty for `http` and `https`.
    pub path: String,
}

impl Endpoint {
    /// Parses a URL. Error messages are those of etcd.
    ///
    /// # Errors
    /// An unsupported scheme, a missing port, or a path.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let socket = || {
            text.split_once(':').filter(|(scheme, path)| scheme.starts_with("unix") && path.starts_with('/'))
        };
        let Some((scheme, rest)) = text.split_once("://").or_else(socket) else {
            return Err(format!("URL scheme must be http, https, unix, or unixs: {text}"));
        };
        let scheme = scheme.to_ascii_lowercase();
        let (host, path) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (rest, ""),
        };
        let url = Self { scheme, host: host.to_owned(), path: path.to_owned() };
        match url.scheme.as_str() {
            "unix" | "unixs" => return Ok(url),
            "http" | "https" => {}
            _ => return Err(format!("URL scheme must be http, https, unix, or unixs: {text}")),
        }
        if url.host_and_port().is_none() {
            return Err(format!("URL address does not have the form \"host:port\": {text}"));
        }
        if !path.is_empty() {
            return Err(format!("URL must not contain a path: {text}"));
        }
        Ok(url)
    }

    /// Splits the host from the port and removes the brackets of an IPv6 address. Returns `None` for unix
    /// sockets and invalid hosts.
    #[must_use]
    pub fn host_and_port(&self) -> Option<(&str, &str)> {
        if self.is_unix() { None } else { split_host_port(&self.host).ok() }
    }

    /// Returns the host and the port that a client can connect to. Returns `None` for unix sockets, without a host, and
    /// for an invalid port.
    #[must_use]
    pub fn tcp_address(&self) -> Option<(&str, u16)> {
        let (host, port) = self.host_and_port().filter(|(host, _)| !host.is_empty())?;
        Some((host, port.parse().ok()?))
    }

    /// Returns the normalized URL: `[::1]` for `[0:0:0:0:0:0:0:1]`, lower-case host names, and ports without
    /// leading zeros. URLs with equal results address the same endpoint.
    #[must_use]
    pub fn canonical(&self) -> Endpoint {
        let Some((host, port)) = self.host_and_port() else { return self.clone() };
        let port = port.parse::<u16>().map_or_else(|_| port.to_owned(), |port| port.to_string());
        let (address, zone) = host.split_at(without_zone(host).len());
        let host = match address.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(IpAddr::V6(ip)) => format!("[{ip}{zone}]"),
            Ok(ip) => ip.to_string(),
            Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
        };
        Endpoint { host: format!("{host}:{port}"), ..self.clone() }
    }

    /// Returns whether two different URLs may have the same address after a DNS lookup.
    #[must_use]
    pub fn may_equal(&self, other: &Endpoint) -> bool {
        let (left, right) = (self.canonical(), other.canonical());
        let is_name = |host: &str| host.parse::<IpAddr>().is_err();
        match (left.host_and_port(), right.host_and_port()) {
            (Some((a, a_port)), Some((b, b_port))) => {
                left.scheme == right.scheme && a_port == b_port && (is_name(a) || is_name(b))
            }
            _ => false,
        }
    }

    /// Returns whether this is a unix socket.
    #[must_use]
    pub fn is_unix(&self) -> bool {
        self.scheme.starts_with("unix")
    }

    /// Returns whether the scheme requires TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        matches!(self.scheme.as_str(), "https" | "unixs")
    }

    /// Returns the file of a unix socket: an absolute path, or `name:1` in the working directory.
    #[must_use]
    pub fn socket_path(&self) -> Option<String> {
        self.is_unix().then(|| format!("{}{}", self.host, self.path))
    }

    /// Checks that a listener can bind the URL: an IP address, `localhost` or a unix socket.
    ///
    /// # Errors
    /// etcd's message for a host name.
    pub fn check_bindable(&self) -> Result<(), String> {
        let Some((host, _)) = self.host_and_port() else { return Ok(()) };
        if host.is_empty() || host == "localhost" || host.parse::<IpAddr>().is_ok() {
            return Ok(());
        }
        Err(format!("expected IP in URL for binding ({self})"))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.host, self.path)
    }
}

/// Parses a list of URLs, sorts it and removes duplicates. etcd sorts every URL list.
///
/// # Errors
/// As [`Endpoint::parse`].
pub fn parse_urls(texts: &[String]) -> Result<Vec<Endpoint>, String> {
    let mut list = texts.iter().map(|t| Endpoint::parse(t)).collect::<Result<Vec<_>, _>>()?;
    list.sort();
    list.dedup();
    Ok(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_with_etcds_words() {
        for (text, error) in [
            ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
            ("localhost:2379", "URL scheme must be http, https, unix, or unixs: localhost:2379"),
            ("http://localhost", "URL address does not have the form \"host:port\": http://localhost"),
            ("http://localhost:1/x", "URL must not contain a path: http://localhost:1/x"),
        ] {
            assert_eq!(Endpoint::parse(text).unwrap_err(), error);
        }
    }

    #[test]
    fn schemes_may_have_capitals() {
        assert_eq!(Endpoint::parse("HTTP://10.0.0.1:1").unwrap().to_string(), "http://10.0.0.1:1");
        assert!(Endpoint::parse("Unix:///run/X").unwrap().is_unix());
    }

    #[test]
    fn the_name_of_a_zone_keeps_its_case() {
        let url = Endpoint::parse("http://[FE80:0::1%25enP1]:80").unwrap();
        assert_eq!(url.canonical().to_string(), "http://[fe80::1%25enP1]:80");
    }

    #[test]
    fn splits_hosts_and_sockets() {
        assert_eq!(Endpoint::parse("http://[::1]:80").unwrap().host_and_port(), Some(("::1", "80")));
        assert_eq!(Endpoint::parse("unix:///tmp/s.sock").unwrap().socket_path().unwrap(), "/tmp/s.sock");
        assert_eq!(Endpoint::parse("unix:/tmp/s.sock").unwrap().socket_path().unwrap(), "/tmp/s.sock");
        assert_eq!(Endpoint::parse("unix://name:1").unwrap().socket_path().unwrap(), "name:1");
        assert!(Endpoint::parse("http://example.com:2379").unwrap().check_bindable().is_err());
        assert!(Endpoint::parse("http://127.0.0.1:2379").unwrap().check_bindable().is_ok());
        assert_eq!(Endpoint::parse("http://[::1]:80").unwrap().tcp_address(), Some(("::1", 80)));
        assert_eq!(Endpoint::parse("http://:80").unwrap().tcp_address(), None);
        assert_eq!(Endpoint::parse("http://a:x").unwrap().tcp_address(), None);
    }
}
