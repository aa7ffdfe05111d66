//! Both ends of one connection in memory.

use std::io;
use std::net::IpAddr;

use stanchion_tls::{Accepted, Acceptor, Connector, Rejected, Settings, TlsStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

/// The results of a handshake at both ends.
pub(crate) struct Met {
    pub(crate) server: Result<Accepted<DuplexStream>, Rejected>,
    pub(crate) client: io::Result<TlsStream<DuplexStream>>,
}

impl Met {
    /// The error of the server.
    pub(crate) fn rejected(self) -> String {
        self.server.map(|_| ()).unwrap_err().error
    }

    /// The error of the client: of the handshake, or of the first look at the connection.
    pub(crate) async fn refused(self) -> String {
        drop(self.server);
        match self.client {
            Ok(mut stream) => stream.read_u8().await.unwrap_err().to_string(),
            Err(error) => error.to_string(),
        }
    }
}

pub(crate) async fn meet(server: &Acceptor, client: &Connector) -> Met {
    meet_as(server, client, "127.0.0.1", Some(IpAddr::from([127, 0, 0, 1]))).await
}

/// The client dials `host` from the address `remote`.
pub(crate) async fn meet_as(
    server: &Acceptor,
    client: &Connector,
    host: &str,
    remote: Option<IpAddr>,
) -> Met {
    let (near, far) = duplex(1 << 16);
    let (server, client) = tokio::join!(server.accept(near, remote), client.connect(far, host));
    Met { server, client }
}

/// Sends a word in each direction.
pub(crate) async fn talk(met: Met) -> Accepted<DuplexStream> {
    let (mut server, mut client) = (met.server.unwrap(), met.client.unwrap());
    client.write_all(b"ping").await.unwrap();
    client.flush().await.unwrap();
    let mut word = [0; 4];
    server.stream.read_exact(&mut word).await.unwrap();
    assert_eq!(&word, b"ping");
    server.stream.write_all(b"pong").await.unwrap();
    server.stream.flush().await.unwrap();
    client.read_exact(&mut word).await.unwrap();
    assert_eq!(&word, b"pong");
    server
}

pub(crate) fn acceptor(settings: Settings) -> Acceptor {
    Acceptor::new(settings, &["h2", "http/1.1"]).unwrap()
}

pub(crate) fn connector(settings: Settings) -> Connector {
    Connector::new(settings).unwrap()
}
