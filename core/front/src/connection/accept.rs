//! Accepts client connections: the socket, its first bytes, and the TLS handshake.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{RecvFlags, recv};
use socket2::{SockRef, TcpKeepalive};
use stanchion_member::SeenRevision;
use stanchion_tls::TlsStream;
use tokio::io::{AsyncRead, AsyncWrite, Interest};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc};
use tokio_util::either::Either::{self, Left, Right};

use crate::connection::handshakes::Handshakes;
use crate::connection::origin::Origin;

/// A listening socket for clients.
#[derive(Debug)]
pub enum Listener {
    /// A TCP address.
    Tcp(TcpListener),
    /// A Unix socket.
    Unix(UnixListener),
    /// Clients in this process.
    Local(LocalListener),
}

/// Receiver of connections from clients in this process. It has no address. Clones share the connections.
#[derive(Clone, Debug)]
pub struct LocalListener(Arc<Mutex<mpsc::Receiver<StdUnixStream>>>);

impl LocalListener {
    /// Accepts the sockets that arrive in `connections`.
    #[must_use]
    pub fn new(connections: mpsc::Receiver<StdUnixStream>) -> LocalListener {
        LocalListener(Arc::new(Mutex::new(connections)))
    }

    async fn accept(&self) -> io::Result<UnixStream> {
        let Some(stream) = self.0.lock().await.recv().await else { return std::future::pending().await };
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream)
    }
}

/// Encryption of a listener's connections.
#[derive(Clone, Debug, Default)]
pub enum Security {
    /// Without TLS.
    #[default]
    Plain,
    /// With TLS.
    Tls(Handshakes),
    /// The client's first byte selects TLS or plain text.
    Either(Handshakes),
}

/// A connection of any kind.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Idle time before the first TCP keep-alive probe, and interval between probes. They close connections to
/// hosts that have vanished.
const TCP_KEEP_ALIVE: Duration = Duration::from_secs(30);

/// Bytes that a socket holds before it can send them. A small response waits behind them, and the system's default of several
/// megabytes takes longer on a slow link than a lease lasts.
#[cfg(target_os = "linux")]
const SOCKET_UNSENT_BYTES: u32 = 128 << 10;

/// The socket of a client.
pub(crate) type Socket = Either<TcpStream, UnixStream>;

/// A new connection, before the first read. Clients of a Unix socket have no address.
pub(crate) type Arrival = (Socket, Option<SocketAddr>);

impl Listener {
    pub(crate) async fn accept(&self) -> io::Result<Arrival> {
        Ok(match self {
            Listener::Tcp(listener) => {
                let (stream, remote) = listener.accept().await?;
                stream.set_nodelay(true)?;
                let keep_alive = TcpKeepalive::new().with_time(TCP_KEEP_ALIVE).with_interval(TCP_KEEP_ALIVE);
                SockRef::from(&stream).set_tcp_keepalive(&keep_alive)?;
                // Some sandboxes lack this option. The connection works without it.
                #[cfg(target_os = "linux")]
                let _ = SockRef::from(&stream).set_tcp_notsent_lowat(SOCKET_UNSENT_BYTES);
                (Left(stream), Some(remote))
            }
            Listener::Unix(listener) => (Right(listener.accept().await?.0), None),
            Listener::Local(listener) => (Right(listener.accept().await?), None),
        })
    }
}

/// The type of a TLS handshake record. No method of HTTP/1.1 begins like it, or like the preface of HTTP/2.
const TLS_HANDSHAKE: u8 = 0x16;

/// Waits for the client's first bytes, which stay in the receive buffer.
async fn first_bytes(socket: &Socket) -> io::Result<[u8; 2]> {
    let mut bytes = [0; 2];
    let mut peek = |socket: BorrowedFd<'_>| Ok(recv(socket, &mut bytes, RecvFlags::PEEK)?);
    match socket {
        Left(stream) => stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await?,
        Right(stream) => stream.async_io(Interest::READABLE, || peek(stream.as_fd())).await?,
    };
    Ok(bytes)
}

/// Registers a socket with the event loop of `runtime`. A TLS session keeps its socket, so a duplicate replaces it in place.
pub(super) fn move_to(socket: &mut Socket, runtime: &Handle) -> io::Result<()> {
    let _guard = runtime.enter();
    match socket {
        Left(stream) => *stream = TcpStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?,
        Right(stream) => *stream = UnixStream::from_std(stream.as_fd().try_clone_to_owned()?.into())?,
    }
    Ok(())
}

/// An accepted client.
pub(crate) struct Client {
    pub(crate) connection: Connection,
    pub(crate) is_http2: bool,
    pub(crate) client_info: ClientInfo,
}

/// A connection after the optional TLS handshake.
pub(crate) enum Connection {
    Plain(Socket),
    Secure(Box<TlsStream<Socket>>),
}

/// Common name of the verified client certificate. It is attached to each request of the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommonName(pub Arc<str>);

/// Facts about the client that apply to each request of its connection.
#[derive(Clone)]
pub(crate) struct ClientInfo {
    pub(crate) is_secure: bool,
    pub(crate) common_name: Option<CommonName>,
    pub(crate) origin: Origin,
    /// Only for connections to a proxy.
    pub(crate) seen: Option<SeenRevision>,
}

impl Connection {
    /// Registers the connection with the event loop of `runtime`.
    pub(crate) fn move_to(self, runtime: &Handle) -> io::Result<Box<dyn Stream>> {
        match self {
            Connection::Plain(mut socket) => move_to(&mut socket, runtime).map(|()| Box::new(socket) as _),
            Connection::Secure(mut stream) => move_to(stream.io_mut(), runtime).map(|()| stream as _),
        }
    }
}

/// Waits for the client's first bytes and for the TLS handshake. Returns `None` if the handshake fails.
pub(crate) async fn accept((socket, remote): Arrival, security: &Security) -> io::Result<Option<Client>> {
    let handshakes = match security {
        Security::Tls(handshakes) => handshakes,
        Security::Plain | Security::Either(_) => match (first_bytes(&socket).await?, security) {
            ([TLS_HANDSHAKE, _], Security::Either(handshakes)) => handshakes,
            (bytes, _) => {
                let (connection, origin) = (Connection::Plain(socket), Origin::new(remote, None));
                let client_info = ClientInfo { is_secure: false, common_name: None, origin, seen: None };
                return Ok(Some(Client { connection, is_http2: bytes == *b"PR", client_info }));
            }
        },
    };
    Ok(handshakes.accept(socket, remote).await.map(|accepted| Client {
        connection: Connection::Secure(Box::new(accepted.stream)),
        is_http2: accepted.is_http2,
        client_info: ClientInfo {
            is_secure: true,
            origin: Origin::new(remote, accepted.common_name.as_ref()),
            common_name: accepted.common_name.map(CommonName),
            seen: None,
        },
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_are_probed_every_30_seconds() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (Left(stream), _) = Listener::Tcp(listener).accept().await.unwrap() else {
            panic!("it is a TCP listener");
        };
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        let every = Duration::from_secs(30);
        assert_eq!(
            (socket.tcp_keepalive_time().unwrap(), socket.tcp_keepalive_interval().unwrap()),
            (every, every)
        );
    }
}
