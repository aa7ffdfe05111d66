//! Server addresses: `127.0.0.1:2379`, `http://etcd-0:2379`, `https://[::1]:2379`, `unix:///run/etcd.sock`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use stanchion_api::url::{join_host_port, split_host_port, split_scheme};

use crate::error::Error;

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    text: String,
    pub(crate) place: Place,
    pub(crate) security: Security,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Place {
    Tcp {
        host: String,
        port: u16,
    },
    Unix(PathBuf),
    /// A server in this process.
    Local,
}

/// Whether connections use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Security {
    /// `https://` and `unixs://`: always.
    Required,
    /// No scheme, or a Unix socket: only if the client has TLS settings.
    Optional,
    /// `http://`: never.
    None,
}

impl Endpoint {
    /// The server of [`Options::local`](crate::Options::local).
    pub(crate) fn local() -> Endpoint {
        Endpoint { text: "local".to_owned(), place: Place::Local, security: Security::None }
    }

    /// Returns host and port, or `None` for a Unix socket and a server in this process.
    #[must_use]
    pub fn host_and_port(&self) -> Option<(&str, u16)> {
        match &self.place {
            Place::Tcp { host, port } => Some((host, *port)),
            Place::Unix(_) | Place::Local => None,
        }
    }

    /// Returns host and port as written in URLs. A Unix socket gets the name that the Go client uses.
    pub(crate) fn authority(&self) -> String {
        match &self.place {
            Place::Tcp { host, port } => join_host_port(host, *port),
            Place::Unix(_) | Place::Local => "localhost".to_owned(),
        }
    }
}

/// Prints the endpoint as the user wrote it.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Endpoint {
    type Err = Error;

    fn from_str(text: &str) -> Result<Endpoint, Error> {
        let text = text.trim();
        let invalid = |why: &str| {
            Error::Invalid(format!("endpoint {text:?} {why}; write HOST:PORT, http://HOST:PORT or unix:PATH"))
        };
        let (scheme, rest) = split_scheme(text);
        let security = match scheme.to_ascii_lowercase().as_str() {
            "http" => Security::None,
            "https" | "unixs" => Security::Required,
            "" | "unix" => Security::Optional,
            _ => return Err(invalid("has an unknown scheme")),
        };
        if scheme.to_ascii_lowercase().starts_with("unix") {
            if rest.is_empty() {
                return Err(invalid("has no path"));
            }
            return Ok(Endpoint { text: text.to_owned(), place: Place::Unix(rest.into()), security });
        }
        // As in etcd's client, the path of a URL has no effect.
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if scheme.is_empty() && !path.trim_matches('/').is_empty() {
            return Err(invalid("has a path but no scheme"));
        }
        if authority.contains('@') {
            return Err(invalid("contains a user, which belongs into the client's options"));
        }
        let (host, port) = split_host_port(authority).map_err(invalid)?;
        let port = port.parse().map_err(|_| invalid("has an invalid port"))?;
        if host.is_empty() || host.contains(' ') {
            return Err(invalid("has no usable host"));
        }
        let place = Place::Tcp { host: host.to_owned(), port };
        Ok(Endpoint { text: text.to_owned(), place, security })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_like_those_of_the_go_client() {
        for (text, authority, security) in [
            ("127.0.0.1:2379", "127.0.0.1:2379", Security::Optional),
            (" http://etcd-0:2379/ ", "etcd-0:2379", Security::None),
            ("HTTPS://[::1]:2379", "[::1]:2379", Security::Required),
            ("http://etcd-0:2379/v3", "etcd-0:2379", Security::None),
            ("https://etcd-0:2379?a=b:1", "etcd-0:2379", Security::Required),
            ("unix:/run/etcd.sock", "localhost", Security::Optional),
            ("unixs:///run/etcd.sock", "localhost", Security::Required),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!((endpoint.authority().as_str(), endpoint.security), (authority, security), "{text}");
        }
        for (text, reason) in [
            ("", "has no port"),
            ("localhost", "has no port"),
            (":2379", "has no usable host"),
            ("a b:2379", "has no usable host"),
            ("ftp://a:1", "has an unknown scheme"),
            ("::1:2379", "has an IPv6 address without brackets"),
            ("[::1:2379", "lacks a bracket"),
            ("a:70000", "has an invalid port"),
            ("a:2379/v3", "has a path but no scheme"),
            ("http://a/b:1", "has no port"),
            ("http://root:pw@a:1", "contains a user"),
            ("unix:", "has no path"),
        ] {
            let error = text.parse::<Endpoint>().unwrap_err().to_string();
            let expected = format!("endpoint {text:?} {reason}");
            assert!(error.starts_with(&expected) && error.contains("write HOST:PORT"), "{error}");
        }
    }
}
