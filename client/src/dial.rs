//! Connection setup for one endpoint: TCP or a Unix socket, optional TLS, then HTTP/2.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::uri::Scheme;
use tokio::net::{TcpStream, UnixStream};

use crate::endpoint::{Endpoint, Place, Security};
use crate::error::Error;
use crate::grpc::{Connection, KeepAlive, Terms};
use crate::options::Options;
use crate::random::random;

/// Opens connections with the settings of a client.
pub(crate) struct Dialer {
    options: Options,
    /// Number of the next connection; see [`connect_tcp`](Self::connect_tcp).
    turn: AtomicUsize,
    #[cfg(feature = "tls")]
    connector: Option<stanchion_tls::Connector>,
}

impl Dialer {
    pub(crate) fn new(options: &Options) -> Result<Dialer, Error> {
        #[cfg(feature = "tls")]
        let connector = {
            let wanted = options.endpoints.iter().any(|endpoint| endpoint.security == Security::Required);
            let settings = options.tls.clone().or_else(|| wanted.then(Default::default));
            match (&options.connector, settings) {
                (Some(connector), _) => Some(connector.clone()),
                (None, Some(settings)) => {
                    let connector = stanchion_tls::Connector::offering(settings, &["h2"]);
                    Some(connector.map_err(|error| Error::Invalid(error.to_string()))?)
                }
                (None, None) => None,
            }
        };
        #[cfg(not(feature = "tls"))]
        if let Some(endpoint) = options.endpoints.iter().find(|one| one.security == Security::Required) {
            return Err(Error::Invalid(format!(
                "{endpoint}: TLS needs the feature `tls` of stanchion-client"
            )));
        }
        Ok(Dialer {
            options: options.clone(),
            turn: AtomicUsize::new(random() as usize),
            #[cfg(feature = "tls")]
            connector,
        })
    }

    /// Connects within the dial timeout.
    pub(crate) async fn dial(&self, endpoint: &Endpoint) -> Result<Connection, Error> {
        let limit = self.options.dial_timeout;
        match tokio::time::timeout(limit, self.connect(endpoint)).await {
            Ok(connected) => connected,
            Err(_) => Err(Error::Unreachable { reason: format!("{endpoint}: no answer within {limit:?}") }),
        }
    }

    async fn connect(&self, endpoint: &Endpoint) -> Result<Connection, Error> {
        let unreachable = |error| Error::Unreachable { reason: format!("{endpoint}: {error}") };
        match &endpoint.place {
            Place::Tcp { host, port } => {
                let addresses = stanchion_net::resolve(host, *port).await.map_err(unreachable)?;
                let stream = self.connect_tcp(addresses).await.map_err(unreachable)?;
                self.secure(stream, endpoint, host).await
            }
            Place::Unix(path) => {
                let stream = UnixStream::connect(path).await.map_err(unreachable)?;
                self.secure(stream, endpoint, "localhost").await
            }
            Place::Local => {
                let connect = self.options.connect_locally.as_ref().expect("`Options::local` sets both");
                let stream = connect()?;
                stream.set_nonblocking(true).map_err(unreachable)?;
                self.begin(UnixStream::from_std(stream).map_err(unreachable)?, endpoint, Scheme::HTTP).await
            }
        }
    }

    /// Connects to one of the addresses of a name. Each call starts with the next one, because the first may belong
    /// to a server that accepts connections but does not answer.
    async fn connect_tcp(&self, mut addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let first = turn % addresses.len().max(1);
        addresses.rotate_left(first);
        stanchion_net::connect_any(addresses, None).await
    }

    #[cfg_attr(not(feature = "tls"), expect(unused_variables, reason = "only TLS checks the host"))]
    async fn secure<IO>(&self, stream: IO, endpoint: &Endpoint, host: &str) -> Result<Connection, Error>
    where
        IO: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        #[cfg(feature = "tls")]
        if let Some(connector) = &self.connector
            && endpoint.security != Security::None
        {
            let stream = connector.connect(stream, host).await;
            let stream =
                stream.map_err(|error| Error::Unreachable { reason: format!("{endpoint}: {error}") })?;
            return self.begin(stream, endpoint, Scheme::HTTPS).await;
        }
        self.begin(stream, endpoint, Scheme::HTTP).await
    }

    async fn begin<IO>(&self, stream: IO, endpoint: &Endpoint, scheme: Scheme) -> Result<Connection, Error>
    where
        IO: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let terms = Terms {
            endpoint: &endpoint.to_string(),
            scheme,
            authority: &endpoint.authority(),
            windows: self.options.windows,
            message_bytes_max: self.options.response_bytes_max,
            keep_alive: Some(KeepAlive {
                interval: self.options.keep_alive_interval,
                timeout: self.options.keep_alive_timeout,
            }),
        };
        Connection::begin(stream, &terms).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_retry_uses_another_address_of_the_same_name() {
        let dialer = Dialer::new(&Options::new(["name:1"]).unwrap()).unwrap();
        let one = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = vec![one.local_addr().unwrap(), other.local_addr().unwrap()];
        let first = dialer.connect_tcp(addresses.clone()).await.unwrap();
        let second = dialer.connect_tcp(addresses).await.unwrap();
        assert_ne!(first.peer_addr().unwrap(), second.peer_addr().unwrap());
    }

    #[cfg(feature = "tls")]
    #[tokio::test]
    async fn a_server_that_refuses_the_client_certificate_says_why() {
        use stanchion_tls::{Acceptor, Authority, Settings};

        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new(folder.path()).unwrap();
        let own = authority.issue("server", &["127.0.0.1".to_owned()]).unwrap();
        let nobody = Settings { trusted_ca_file: authority.certificate(), ..Settings::default() };
        let server = Settings { cert_file: own.cert_file, key_file: own.key_file, ..nobody.clone() };
        let acceptor = Acceptor::new(server, &["h2"]).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options =
            Options::new([format!("https://{}", listener.local_addr().unwrap())]).unwrap().tls(nobody);
        let dialer = Dialer::new(&options).unwrap();
        let (refused, dialled) = tokio::join!(
            async { acceptor.accept(listener.accept().await.unwrap().0, None).await.map(drop) },
            dialer.dial(&options.endpoints[0])
        );
        assert_eq!(refused.unwrap_err().error, "tls: client didn't provide a certificate");
        let error = dialled.unwrap_err().to_string();
        assert!(error.ends_with("remote error: tls: certificate required"), "{error}");
    }
}
