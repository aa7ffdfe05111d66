//! Copies the data of one connection in both directions.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::ready;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

/// Maximum size of one read. Each direction keeps this much memory while its receiver is slow.
const BUFFER_BYTES: usize = 8 << 10;

/// Interval of TCP probes on idle connections, as in Go. They end a connection after the other end has disappeared.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// Copies data until both ends have closed their direction, or until one resets the connection.
pub(super) async fn relay(mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
    for stream in [&client, &server] {
        stream.set_nodelay(true)?;
        let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
        SockRef::from(stream).set_tcp_keepalive(&probes)?;
    }
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    tokio::try_join!(copy(from_client, to_server), copy(from_server, to_client))?;
    Ok(())
}

/// Copies one direction to its end. The other direction stays open.
async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
    loop {
        let data = receive(&mut from).await?;
        if data.is_empty() {
            return to.shutdown().await;
        }
        to.write_all(&data).await?;
    }
}

/// Returns the next data, or an empty buffer at the end of the stream. An idle connection has no buffer: each poll allocates
/// one and drops it if nothing has arrived.
async fn receive(from: &mut ReadHalf<'_>) -> io::Result<Vec<u8>> {
    poll_fn(|context| {
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        ready!(pin!(from.read_buf(&mut data)).poll(context))?;
        Ok(data).into()
    })
    .await
}
