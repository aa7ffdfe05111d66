//! Tunnels: connections on the peer port in which a sick member forwards the calls of one client connection.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

/// The bytes of a tunnel.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// The client at the far end of a tunnel, as the sick member has verified it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TunnelClient {
    /// Its address. Clients of a Unix socket have none.
    pub remote: Option<SocketAddr>,
    /// Common name of its certificate.
    pub common_name: Option<Arc<str>>,
}

/// A tunnel that another member has opened.
pub struct Tunnel {
    /// The client whose calls it carries.
    pub client: TunnelClient,
    /// The connection, which speaks HTTP/2.
    pub stream: Box<dyn Duplex>,
}

/// Reserves a connection for a tunnel, and returns the function that serves it. `None` if connections are scarce.
pub type TunnelAdmission = Box<dyn Fn() -> Option<Box<dyn FnOnce(Tunnel) + Send>> + Send + Sync>;

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tunnel").field("client", &self.client).finish_non_exhaustive()
    }
}
