//! Opens a listening socket for every configured URL, before the data directory is touched.

use std::io;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail};
use socket2::{Domain, Protocol, Socket, Type};
use stanchion_config::{Config, Endpoint};
use stanchion_front::{Listener, Offer};
use stanchion_peer::{PeerListener, PeerUrl};

use crate::announce;

/// Maximum number of connections waiting to be accepted. The kernel may lower it.
const BACKLOG: i32 = 4096;

/// Open listener for clients.
#[derive(Debug)]
pub struct Bound {
    /// Listening socket.
    pub listener: Listener,
    /// Protocols and services of this listener.
    pub offer: Offer,
    /// Bound address, including the port that the system assigned for port 0.
    pub address: String,
    /// Whether clients may connect without TLS.
    pub is_plain: bool,
    /// Whether clients may connect with TLS.
    pub is_tls: bool,
}

/// Binds all client URLs. Must be called within a tokio runtime.
///
/// # Errors
/// The URL that cannot be bound, with the cause and a remedy.
pub fn bind(config: &Config) -> Result<Vec<Bound>> {
    let separate = !config.listen_client_http_urls.is_empty();
    let client = if separate { Offer::Grpc } else { Offer::Everything };
    let wanted = config.listen_client_urls.iter().map(|url| (url, client, "--listen-client-urls"));
    let http =
        config.listen_client_http_urls.iter().map(|url| (url, Offer::Http, "--listen-client-http-urls"));
    let metrics = config.listen_metrics_urls.iter().map(|url| (url, Offer::Metrics, "--listen-metrics-urls"));
    let mut bound: Vec<Bound> = Vec::new();
    let mut places = Vec::new();
    for (url, offer, flag) in wanted.chain(http).chain(metrics) {
        let refused = || format!("cannot listen on {url} ({flag})");
        let place = Place::of(url).with_context(refused)?;
        if let Some(earlier) = place.known(&places, offer) {
            // `http` and `https` URLs with the same address share a socket.
            bound[earlier].is_plain |= !url.is_tls();
            bound[earlier].is_tls |= url.is_tls();
            continue;
        }
        let (listener, address) = place.listen(config).with_context(refused)?;
        places.push((place, offer));
        bound.push(Bound { listener, offer, address, is_plain: !url.is_tls(), is_tls: url.is_tls() });
    }
    Ok(bound)
}

/// Binds the `HOST:PORT` of a proxy. Must be called within a tokio runtime.
///
/// # Errors
/// The address is invalid or cannot be bound.
pub fn bind_proxy(address: &str) -> Result<tokio::net::TcpListener> {
    let url = Endpoint::parse(&format!("http://{address}"))
        .map_err(|error| anyhow!("{error}; write HOST:PORT, such as 0.0.0.0:23790"))?;
    let Place::Tcp(address) = Place::of(&url)? else { bail!("the address is no HOST:PORT") };
    let listener = tcp(false, address).map_err(explained)?;
    Ok(tokio::net::TcpListener::from_std(listener)?)
}

/// Binds all peer URLs. Rejects initial members whose URL cannot be dialled. Must be called within a tokio
/// runtime.
///
/// # Errors
/// The same errors as [`bind`].
pub fn bind_for_peers(config: &Config) -> Result<Vec<PeerListener>> {
    let members = config.initial_cluster.split(',').filter_map(|item| item.split_once('='));
    for (name, url) in members {
        let parsed: Result<PeerUrl, _> = url.trim().parse();
        parsed.with_context(|| format!("--initial-cluster names member {}", name.trim()))?;
    }
    let mut places = Vec::new();
    let mut bind_one = |url: &Endpoint| -> Result<Option<PeerListener>> {
        let place = Place::of(url)?;
        if place.known(&places, url.is_tls()).is_some() {
            return Ok(None);
        }
        let (listener, address) = place.listen(config)?;
        places.push((place, url.is_tls()));
        let listener = match listener {
            Listener::Tcp(listener) => PeerListener::Tcp(listener),
            Listener::Unix(listener) => PeerListener::Unix(listener),
            Listener::Local(_) => unreachable!("no URL names it"),
        };
        if url.is_tls() {
            return Ok(Some(PeerListener::Tls(Box::new(listener))));
        }
        tracing::info!(address, "listening for peer traffic{}", announce::insecurely(config, &address));
        Ok(Some(listener))
    };
    let bound = config.listen_peer_urls.iter().filter_map(|url| {
        bind_one(url).with_context(|| format!("cannot listen on {url} (--listen-peer-urls)")).transpose()
    });
    bound.collect()
}

/// Local address of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Tcp(SocketAddr),
    Unix(String),
}

impl Place {
    fn of(url: &Endpoint) -> Result<Place> {
        if let Some(path) = url.socket_path() {
            return Ok(Place::Unix(path));
        }
        let (host, port) = url.host_and_port().context("no host and port")?;
        let host = if host.is_empty() { "0.0.0.0" } else { host };
        let port: u16 = port.parse().context("the port is no number")?;
        let addresses = stanchion_net::resolve_blocking(host, port)?;
        preferred(&addresses).context("the host has no address").map(Place::Tcp)
    }

    /// Returns the index of an earlier URL with the same address and use. For example, `localhost` and
    /// `127.0.0.1` share a socket. Port 0 never matches, because the system assigns a different port each
    /// time.
    fn known<Use: PartialEq>(&self, earlier: &[(Place, Use)], used: Use) -> Option<usize> {
        let chosen_later = matches!(self, Place::Tcp(address) if address.port() == 0);
        let found = earlier.iter().position(|(place, by)| place == self && *by == used);
        found.filter(|_| !chosen_later)
    }

    fn listen(&self, config: &Config) -> Result<(Listener, String)> {
        match self {
            Place::Unix(path) => Ok((Listener::Unix(unix(Path::new(path))?), path.clone())),
            Place::Tcp(address) => {
                let listener = tcp(config.socket_reuse_port, *address).map_err(explained)?;
                let address = listener.local_addr()?.to_string();
                Ok((Listener::Tcp(tokio::net::TcpListener::from_std(listener)?), address))
            }
        }
    }
}

/// Selects the listen address of a host name. Like Go's `net.Listen`, it prefers IPv4: many hosts files list
/// `::1` first for `localhost`, but clients dial 127.0.0.1.
fn preferred(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    addresses.iter().find(|address| address.is_ipv4()).or(addresses.first()).copied()
}

/// Opens a listening TCP socket. A wildcard address accepts both IPv4 and IPv6, as in Go.
fn tcp(reuse_port: bool, address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return tcp_on(reuse_port, address);
    }
    match tcp_on(reuse_port, (Ipv6Addr::UNSPECIFIED, address.port()).into()) {
        Err(error) if address.is_ipv4() && lacks_ipv6(&error) => tcp_on(reuse_port, address),
        opened => opened,
    }
}

fn lacks_ipv6(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error())
}

fn tcp_on(reuse_port: bool, address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    // As in Go, allow binding a port that still has connections in the state TIME-WAIT.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Opens a unix socket. A socket file without a listener is left over from a killed process and is replaced.
fn unix(path: &Path) -> Result<tokio::net::UnixListener> {
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(explained(io::ErrorKind::AddrInUse.into()));
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let listener = UnixListener::bind(path).map_err(explained)?;
    listener.set_nonblocking(true)?;
    Ok(tokio::net::UnixListener::from_std(listener)?)
}

/// Adds a remedy to an error of the operating system.
fn explained(error: io::Error) -> anyhow::Error {
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "another process serves there: stop it (is an etcd running?), or choose another port"
        }
        io::ErrorKind::PermissionDenied => {
            "this user may not: choose a port above 1023, or grant the capability CAP_NET_BIND_SERVICE"
        }
        io::ErrorKind::AddrNotAvailable => {
            "this machine has no such address: give one of its own, or 0.0.0.0"
        }
        _ => return error.into(),
    };
    anyhow!("{error}; {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_prefers_its_ipv4_address() {
        let (v6, v4): (SocketAddr, SocketAddr) =
            ("[::1]:2379".parse().unwrap(), "127.0.0.1:2379".parse().unwrap());
        assert_eq!(preferred(&[v6, v4]), Some(v4));
        assert_eq!(preferred(&[v6]), Some(v6));
        assert_eq!(preferred(&[]), None);
    }

    #[test]
    fn two_names_of_one_address_are_one_listener() {
        let place = |url| Place::of(&Endpoint::parse(url).unwrap()).unwrap();
        let places =
            ["http://127.0.0.1:2379", "http://127.0.0.1:0"].map(|url| (place(url), Offer::Everything));
        assert_eq!(place("https://localhost:2379").known(&places, Offer::Everything), Some(0));
        assert_eq!(place("http://localhost:2379").known(&places, Offer::Metrics), None);
        assert_eq!(place("http://127.0.0.1:0").known(&places, Offer::Everything), None);
    }
}
