//! TCP connections to the first address of a host that answers (RFC 8305).

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::resolve;

/// Time after which the next address is tried while the earlier ones are silent.
const HEAD_START: Duration = Duration::from_millis(250);

/// Resolves a host and connects to it like [`connect_any`].
///
/// # Errors
/// Those of [`resolve`] and [`connect_any`].
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    connect_any(resolve(host, port).await?, None).await
}

/// Connects to one of `addresses`, from the address `local` if that is given. The connection has `TCP_NODELAY`.
///
/// The attempts overlap and alternate between IPv6 and IPv4, because a firewall may drop one family.
///
/// # Errors
/// All attempts have failed. A refusal has priority over other errors, because only it comes from the host.
pub async fn connect_any(mut addresses: Vec<SocketAddr>, local: Option<IpAddr>) -> io::Result<TcpStream> {
    addresses.retain(|remote| local.is_none_or(|local| local.is_ipv4() == remote.is_ipv4()));
    match addresses[..] {
        [remote] => attempt(remote, local).await,
        _ => race(alternating(addresses), |remote| attempt(remote, local)).await,
    }
}

async fn attempt(remote: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if remote.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(local) = local {
        socket.bind(SocketAddr::new(local, 0))?;
    }
    socket.set_nodelay(true)?;
    socket.connect(remote).await
}

/// Alternates the families, and keeps the order within each. The first address stays first.
fn alternating(addresses: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
    let is_ipv4_first = addresses.first().is_some_and(SocketAddr::is_ipv4);
    let (first, second): (Vec<_>, Vec<_>) = addresses.iter().partition(|one| one.is_ipv4() == is_ipv4_first);
    (0..addresses.len()).flat_map(|at| [first.get(at), second.get(at)]).flatten().copied().collect()
}

/// Begins one attempt after the other, and returns the first success. Its return ends the other attempts.
async fn race<T: Send + 'static, F: Future<Output = io::Result<T>> + Send + 'static>(
    mut waiting: VecDeque<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let (mut running, mut failure) = (JoinSet::new(), None);
    loop {
        if let Some(remote) = waiting.pop_front() {
            running.spawn(attempt(remote));
        }
        let ended = tokio::select! {
            ended = running.join_next() => ended,
            () = sleep(HEAD_START), if !waiting.is_empty() => continue,
        };
        let Some(ended) = ended else {
            let none = || io::Error::new(io::ErrorKind::AddrNotAvailable, "no address of the same family");
            return Err(failure.unwrap_or_else(none));
        };
        match ended? {
            Ok(connection) => return Ok(connection),
            Err(error) if failure.is_none() || error.kind() == io::ErrorKind::ConnectionRefused => {
                failure = Some(error);
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{ConnectionRefused, NetworkUnreachable};

    use super::*;

    fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    /// Races attempts. The port is the outcome: 1 is silent, 2 is refused, 3 has no route, and others connect.
    async fn outcome(ports: &[u16]) -> Result<u16, io::ErrorKind> {
        let waiting = ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect();
        let attempt = async |remote: SocketAddr| match remote.port() {
            1 => std::future::pending().await,
            2 => Err(ConnectionRefused.into()),
            3 => Err(NetworkUnreachable.into()),
            port => Ok(port),
        };
        race(waiting, attempt).await.map_err(|error| error.kind())
    }

    #[tokio::test]
    async fn silent_and_failed_addresses_give_way() {
        assert_eq!(outcome(&[1, 2, 3, 4]).await, Ok(4));
        assert_eq!(outcome(&[3, 2, 3]).await, Err(ConnectionRefused));
        assert_eq!(outcome(&[3, 3]).await, Err(NetworkUnreachable));
    }

    #[test]
    fn families_alternate() {
        let given = addresses(&["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1", "127.0.0.2:1"]);
        let expected = addresses(&["[::1]:1", "127.0.0.1:1", "[::2]:1", "127.0.0.2:1", "[::3]:1"]);
        assert_eq!(alternating(given), expected);
    }
}
