//! Peer URLs, and the choice of the next one after a failure.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use stanchion_api::url::{Endpoint, join_host_port, without_zone};
use stanchion_sync::RwLock;

/// Address of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerUrl {
    text: String,
    target: Target,
    is_tls: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The host has no brackets, even if it is an IPv6 address.
    Tcp {
        host: String,
        port: u16,
    },
    Unix(PathBuf),
}

/// Reason for an invalid peer URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerUrlError {
    /// The URL requires TLS, but this member has no TLS settings.
    #[error(
        "peer URL {url} needs TLS; give this member --peer-cert-file and --peer-key-file, or --peer-trusted-ca-file"
    )]
    Tls {
        /// The URL.
        url: String,
    },
    /// The URL does not consist of scheme, host and port.
    #[error("invalid peer URL {url:?}: {what}")]
    Malformed {
        /// The text.
        url: String,
        /// Cause.
        what: &'static str,
    },
}

impl PeerUrl {
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// Whether the scheme is `https` or `unixs`, which require TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Name or address that the peer's certificate must contain.
    pub(crate) fn host(&self) -> &str {
        match &self.target {
            Target::Tcp { host, .. } => host,
            Target::Unix(_) => "localhost",
        }
    }

    /// Host and port for the `Host` header. A zone has no meaning on the other side.
    #[must_use]
    pub fn authority(&self) -> String {
        match &self.target {
            Target::Tcp { host, port } => join_host_port(without_zone(host), *port),
            Target::Unix(_) => "localhost".to_owned(),
        }
    }
}

impl fmt::Display for PeerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for PeerUrl {
    type Err = PeerUrlError;

    fn from_str(text: &str) -> Result<Self, PeerUrlError> {
        let wrong = |what| PeerUrlError::Malformed { url: text.to_owned(), what };
        let url = Endpoint::parse(text)
            .map_err(|_| wrong("write http://HOST:PORT, https://HOST:PORT or unix://PATH"))?;
        let target = match (url.socket_path(), url.tcp_address()) {
            (Some(path), _) if !path.is_empty() => Target::Unix(path.into()),
            (None, Some((host, port))) => Target::Tcp { host: host.to_owned(), port },
            _ => return Err(wrong("the host or the port is missing or invalid")),
        };
        Ok(Self { text: text.to_owned(), target, is_tls: url.is_tls() })
    }
}

/// Parses all URLs of a peer.
pub(crate) fn parse_all(texts: &[String]) -> Result<Vec<PeerUrl>, PeerUrlError> {
    let urls: Vec<PeerUrl> = texts.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    if urls.is_empty() {
        return Err(PeerUrlError::Malformed { url: String::new(), what: "no URL" });
    }
    Ok(urls)
}

/// URLs of one peer. One is used until it fails.
#[derive(Debug)]
pub(crate) struct UrlPick {
    urls: RwLock<Arc<[PeerUrl]>>,
    picked: AtomicUsize,
}

impl UrlPick {
    pub(crate) fn new(urls: Vec<PeerUrl>) -> Self {
        Self { urls: RwLock::new(urls.into()), picked: AtomicUsize::new(0) }
    }

    pub(crate) fn replace(&self, urls: Vec<PeerUrl>) {
        *self.urls.write() = urls.into();
        self.picked.store(0, Ordering::Relaxed);
    }

    pub(crate) fn all(&self) -> Arc<[PeerUrl]> {
        self.urls.read().clone()
    }

    /// URL in use.
    pub(crate) fn pick(&self) -> PeerUrl {
        let urls = self.urls.read();
        urls[self.picked.load(Ordering::Relaxed) % urls.len()].clone()
    }

    /// Switches to the next URL after a failure of `url`, unless another task has already done so.
    pub(crate) fn failed(&self, url: &PeerUrl) {
        let urls = self.urls.read();
        let picked = self.picked.load(Ordering::Relaxed);
        if &urls[picked % urls.len()] == url {
            self.picked.store((picked + 1) % urls.len(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_or_refused_with_a_reason() {
        let url: PeerUrl = "http://127.0.0.1:2380".parse().unwrap();
        assert_eq!(url.authority(), "127.0.0.1:2380");
        assert_eq!("http://[::1]:80".parse::<PeerUrl>().unwrap().authority(), "[::1]:80");
        assert_eq!("http://[fe80::1%25eth0]:80".parse::<PeerUrl>().unwrap().authority(), "[fe80::1]:80");
        assert_eq!(
            "unix://localhost:0".parse::<PeerUrl>().unwrap().target,
            Target::Unix("localhost:0".into())
        );
        for (text, is_tls) in [("https://a:1", true), ("unixs://a:1", true), ("http://a:1", false)] {
            assert_eq!(text.parse::<PeerUrl>().unwrap().is_tls(), is_tls, "{text}");
        }
        for (text, what) in
            [("a:1", "HOST"), ("ftp://a:1", "HOST"), ("http://a:1/x", "HOST"), ("http://a:x", "port")]
        {
            let error = text.parse::<PeerUrl>().unwrap_err().to_string();
            assert!(error.contains(what), "{error}");
        }
        assert!(parse_all(&[]).is_err());
    }

    #[test]
    fn a_failed_url_gives_way_once() {
        let urls = parse_all(&["http://a:1".into(), "http://b:1".into()]).unwrap();
        let pick = UrlPick::new(urls.clone());
        assert_eq!(pick.pick(), urls[0]);
        pick.failed(&urls[0]);
        pick.failed(&urls[0]);
        assert_eq!(pick.pick(), urls[1]);
        pick.failed(&urls[1]);
        assert_eq!(pick.pick(), urls[0]);
        pick.replace(vec![urls[1].clone()]);
        assert_eq!(pick.pick(), urls[1]);
    }
}
