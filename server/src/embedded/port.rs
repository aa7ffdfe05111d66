//! Reservation of free TCP ports.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};

/// A free TCP port that the system assigns to no other socket until this is dropped.
///
/// The members of a new cluster must know each other's peer URLs before they start, so port 0 cannot serve them. A member
/// listens on a reserved port if it has [`socket_reuse_port`](super::Builder::socket_reuse_port). On Linux, it needs no setting.
#[derive(Debug)]
pub struct FreePort {
    /// Bound, but not listening.
    _socket: Socket,
    address: SocketAddr,
}

impl FreePort {
    /// Reserves a port of 127.0.0.1.
    ///
    /// # Errors
    /// No port or no file descriptor is free.
    pub fn reserve() -> io::Result<FreePort> {
        FreePort::reserve_on(Ipv4Addr::LOCALHOST.into())
    }

    pub(super) fn reserve_on(host: IpAddr) -> io::Result<FreePort> {
        let any = SocketAddr::new(host, 0);
        let socket = Socket::new(Domain::for_address(any), Type::STREAM, Some(Protocol::TCP))?;
        socket.bind(&any.into())?;
        // Only now, so that the assigned port is not shared with an earlier socket.
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(FreePort { _socket: socket, address })
    }

    /// Returns the host and the port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns `http://HOST:PORT`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}
