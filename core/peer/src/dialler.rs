//! Opens connections to other members over TCP or Unix sockets, with or without TLS.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use stanchion_net::{connect_any, resolve};
use stanchion_tls::Connector;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::client::timed_out;
use crate::io::{Stream, limit_unsent};
use crate::url::{PeerUrl, PeerUrlError, Target};

/// Time limit for a TLS handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Interval of TCP keepalives. A machine that loses power closes no connection, and the answer to a snapshot may take minutes.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Lets TCP notice a peer that has left, for example with a reset that was lost.
pub(crate) fn keep_alive(stream: &TcpStream) {
    let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    // Without this option, only the time limit of a request ends its wait.
    let _ = socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

/// Settings for outgoing connections. By default there is no TLS, and the system chooses the local address.
#[derive(Clone, Debug, Default)]
pub struct Dialler {
    /// TLS settings for URLs with the scheme `https` or `unixs`.
    pub tls: Option<Connector>,
    /// Local address of the connections.
    pub local_address: Option<IpAddr>,
}

impl Dialler {
    /// Whether these settings allow a connection to `url`.
    pub(crate) fn check(&self, url: &PeerUrl) -> Result<(), PeerUrlError> {
        if url.is_tls() && self.tls.is_none() {
            return Err(PeerUrlError::Tls { url: url.to_string() });
        }
        Ok(())
    }

    /// Opens a connection, without sending a request.
    pub(crate) async fn dial(&self, url: &PeerUrl) -> io::Result<Box<dyn Stream>> {
        Ok(match url.target() {
            Target::Tcp { host, port } => Box::new(self.dial_tcp(host, *port).await?),
            Target::Unix(path) => Box::new(UnixStream::connect(path).await?),
        })
    }

    async fn dial_tcp(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = connect_any(resolve(host, port).await?, self.local_address).await?;
        limit_unsent(&stream);
        // A request must not arrive after its failure. A late write would undo the next one of its client.
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        keep_alive(&stream);
        Ok(stream)
    }

    /// Performs the TLS handshake if the URL requires it.
    pub(crate) async fn secure(&self, stream: Box<dyn Stream>, url: &PeerUrl) -> io::Result<Box<dyn Stream>> {
        if !url.is_tls() {
            return Ok(stream);
        }
        let tls = self.tls.as_ref().ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, PeerUrlError::Tls { url: url.to_string() })
        })?;
        let done = timeout(HANDSHAKE_LIMIT, tls.connect(stream, url.host())).await;
        Ok(Box::new(done.map_err(|_| timed_out("the TLS handshake"))??))
    }

    /// Whether nothing listens at `url`: its addresses refuse connections, or its socket file is missing. Any other error
    /// may be a fault of the network. Addresses that this machine cannot dial at all, such as IPv6 without an
    /// interface, do not count.
    pub(crate) async fn is_refused(&self, url: &PeerUrl) -> bool {
        use io::ErrorKind::{AddrNotAvailable, ConnectionRefused, NotFound};
        let failure = |error: io::Error| error.kind();
        let (host, port) = match url.target() {
            Target::Unix(path) => {
                let failed = UnixStream::connect(path).await.map_err(failure);
                return matches!(failed, Err(NotFound | ConnectionRefused));
            }
            Target::Tcp { host, port } => (host.as_str(), *port),
        };
        let Ok(addresses) = resolve(host, port).await else { return false };
        let mut is_refused = false;
        for address in addresses {
            match connect_any(vec![address], self.local_address).await.map_err(failure) {
                Err(ConnectionRefused) => is_refused = true,
                Err(AddrNotAvailable) => {}
                _ => return false,
            }
        }
        is_refused
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_connection_holds_few_unsent_bytes_and_sends_keepalives() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let stream = Dialler::default().dial_tcp("127.0.0.1", port).await.unwrap();
        assert_eq!(socket2::SockRef::from(&stream).tcp_notsent_lowat().unwrap(), 128 << 10);
        assert!(socket2::SockRef::from(&stream).keepalive().unwrap());
        assert_eq!(socket2::SockRef::from(&stream).linger().unwrap(), Some(Duration::ZERO));
    }

    #[tokio::test]
    async fn connections_come_from_the_given_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url: PeerUrl = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let local = IpAddr::from([127, 0, 0, 2]);
        let dialler = Dialler { tls: None, local_address: Some(local) };
        let (dialled, accepted) = tokio::join!(dialler.dial(&url), listener.accept());
        dialled.unwrap();
        assert_eq!(accepted.unwrap().1.ip(), local);
        let other_family = Dialler { local_address: Some(IpAddr::from([0; 16])), ..dialler };
        assert_eq!(other_family.dial(&url).await.err().unwrap().kind(), io::ErrorKind::AddrNotAvailable);
    }

    #[tokio::test]
    async fn only_an_address_without_a_listener_refuses() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("peer");
        let urls = [format!("http://{address}"), format!("unix://{}", socket.display())];
        let [tcp, unix]: [PeerUrl; 2] = urls.map(|url| url.parse().unwrap());
        let dialler = Dialler::default();
        assert!(dialler.is_refused(&unix).await, "no file");
        let local = tokio::net::UnixListener::bind(&socket).unwrap();
        assert!(!dialler.is_refused(&tcp).await && !dialler.is_refused(&unix).await);
        drop((listener, local));
        assert!(dialler.is_refused(&tcp).await && dialler.is_refused(&unix).await, "no listener");
        let unknown: PeerUrl = "http://member.invalid:1".parse().unwrap();
        assert!(!dialler.is_refused(&unknown).await);
    }

    #[tokio::test]
    async fn a_url_with_tls_needs_settings_for_it() {
        let url: PeerUrl = "https://127.0.0.1:1".parse().unwrap();
        let error = Dialler::default().check(&url).unwrap_err().to_string();
        assert!(error.contains("--peer-trusted-ca-file"), "{error}");
    }
}
