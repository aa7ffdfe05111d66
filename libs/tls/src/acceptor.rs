//! TLS handshakes on the server side.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::thread::available_parallelism;
use std::time::{Duration, Instant, SystemTime};

use rustls::pki_types::CertificateDer;
use rustls::server::Acceptor as HelloReader;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;

use crate::address::{self, Names};
use crate::clients::Clients;
use crate::error::ConfigError;
use crate::live::Live;
use crate::reason::explained;
use crate::rejections::Rejections;
use crate::settings::{ServerSide, Settings};
use crate::stream::TlsStream;
use crate::x509::Certificate;

/// Longest time for a handshake, and for the check of an address after it.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);

/// Accepts TLS connections with the current certificates.
#[derive(Clone)]
pub struct Acceptor {
    pub(crate) side: Arc<Live<ServerSide>>,
    names: Option<Arc<dyn Names>>,
    limit: Duration,
    /// Has a permit for every processor. See [`Self::shake`].
    starts: Arc<Semaphore>,
    rejections: Arc<Rejections>,
    clients: Arc<Clients>,
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").field("certificate", &self.side.certificate()).finish_non_exhaustive()
    }
}

/// An accepted connection.
#[derive(Debug)]
pub struct Accepted<IO> {
    /// The connection.
    pub stream: TlsStream<IO>,
    /// The client has asked for HTTP/2.
    pub is_http2: bool,
    /// The common name in the client's certificate, which was verified.
    pub common_name: Option<Arc<str>>,
}

/// A refused connection: the reason, and the names that the client gave.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejected {
    /// The reason, in the words of Go's TLS library.
    pub error: String,
    /// The server name for which the client has asked.
    pub server_name: String,
    /// Names in the client's certificate, if that was verified.
    pub names: Option<(Vec<IpAddr>, Vec<String>)>,
    /// The client has closed the connection. Port scanners and health checks do so all the time.
    pub has_hung_up: bool,
    /// This address was rejected for the same reason less than a minute ago, and that was reported.
    pub is_repeated: bool,
    /// Number of repeated rejections since the last one that was reported.
    pub suppressed: u64,
}

impl Rejected {
    /// Logs the rejection as etcd does, unless it is a repeated one. `message` names the endpoint, `remote` is where the
    /// connection came from.
    pub fn log(&self, message: &'static str, remote: Option<SocketAddr>) {
        if self.is_repeated {
            return;
        }
        let remote = remote.map(|remote| remote.to_string()).unwrap_or_default();
        let Rejected { error, server_name, names, .. } = self;
        let suppressed = (self.suppressed > 0).then_some(self.suppressed);
        let (addresses, dns_names) = names.clone().unwrap_or_default();
        let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        if self.has_hung_up {
            tracing::debug!("remote-addr" = remote, "server-name" = server_name, error, "{message}");
        } else if names.is_none() {
            tracing::warn!(
                "remote-addr" = remote,
                "server-name" = server_name,
                suppressed,
                error,
                "{message}"
            );
        } else {
            tracing::warn!(
                "remote-addr" = remote,
                "server-name" = server_name,
                "ip-addresses" = ?addresses,
                "dns-names" = ?dns_names,
                suppressed,
                error,
                "{message}"
            );
        }
    }
}

impl Acceptor {
    /// Reads the files that `settings` names. `application_protocols` are names of ALPN, the preferred one
    /// first.
    ///
    /// # Errors
    /// [`ConfigError`]: a file cannot be used, or the settings contradict each other.
    pub fn new(
        settings: Settings,
        application_protocols: &'static [&'static str],
    ) -> Result<Self, ConfigError> {
        let side = Live::new(move |files| ServerSide::build(&settings, application_protocols, files))?;
        let starts = Arc::new(Semaphore::new(available_parallelism().map_or(1, usize::from)));
        Ok(Self {
            side: Arc::new(side),
            names: None,
            limit: HANDSHAKE_LIMIT,
            starts,
            rejections: Arc::default(),
            clients: Arc::default(),
        })
    }

    /// Refuses certificates that do not fit the address from which the client comes.
    #[must_use]
    pub fn checking_addresses(self, names: Arc<dyn Names>) -> Self {
        Self { names: Some(names), ..self }
    }

    /// Returns the common names of the client certificates that end within 30 days, with that end. A certificate counts for
    /// a day after a call of this function has last found it in use, or after its last handshake.
    #[must_use]
    pub fn ending_clients(&self, now: SystemTime) -> BTreeMap<Arc<str>, SystemTime> {
        self.clients.ending(now)
    }

    /// Does the handshake of a connection that comes from `remote`; a Unix socket has no address.
    ///
    /// # Errors
    /// [`Rejected`]; the connection is closed then.
    pub async fn accept<IO>(&self, io: IO, remote: Option<IpAddr>) -> Result<Accepted<IO>, Rejected>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let side = self.side.get();
        let mut server_name = String::new();
        let done = timeout(self.limit, explained(self.shake(io, &side, &mut server_name))).await;
        let done = done.unwrap_or_else(|_| Err(self.too_slow("TLS handshake")));
        let stream = match done {
            Ok(stream) => stream,
            Err(error) => {
                let has_hung_up = error.kind() == io::ErrorKind::UnexpectedEof;
                let error = error.to_string();
                return Err(
                    self.reject(remote, Rejected { error, server_name, has_hung_up, ..Rejected::default() })
                );
            }
        };
        let (_, session) = stream.get_ref();
        let is_http2 = session.alpn_protocol() == Some(b"h2");
        let chain = session.peer_certificates().unwrap_or_default();
        let certificate = match self.check(chain, &side, remote).await {
            Ok(certificate) => certificate,
            Err((error, certificate)) => {
                let names = certificate.map(|certificate| {
                    let names = certificate.names();
                    (names.ip_addresses.clone(), names.dns.clone())
                });
                return Err(
                    self.reject(remote, Rejected { error, server_name, names, ..Rejected::default() })
                );
            }
        };
        let end = certificate.as_ref().map(Certificate::not_after);
        let common_name: Option<Arc<str>> =
            certificate.and_then(|certificate| certificate.common_name).map(Arc::from);
        let in_use =
            end.map(|end| self.clients.note(common_name.clone().unwrap_or_default(), end, SystemTime::now()));
        Ok(Accepted { stream: TlsStream::new(stream).using(in_use), is_http2, common_name })
    }

    /// Compares a rejection with earlier ones.
    fn reject(&self, remote: Option<IpAddr>, rejected: Rejected) -> Rejected {
        if rejected.has_hung_up {
            return rejected;
        }
        let admitted = self.rejections.admit(Instant::now(), remote, &rejected.error);
        Rejected { is_repeated: admitted.is_none(), suppressed: admitted.unwrap_or(0), ..rejected }
    }

    /// Does the handshake itself.
    ///
    /// A handshake starts only after those that can continue. If thousands of clients
    /// connect to a busy machine at once, the first ones are then served in time. Otherwise all would be
    /// started, and all be too late.
    async fn shake<IO>(
        &self,
        io: IO,
        side: &ServerSide,
        server_name: &mut String,
    ) -> io::Result<tokio_rustls::server::TlsStream<IO>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let hello = LazyConfigAcceptor::new(HelloReader::default(), io).await?;
        hello.client_hello().server_name().unwrap_or_default().clone_into(server_name);
        let config = side.configs.select(hello.client_hello().named_groups().unwrap_or_default()).clone();
        let permit = self.starts.acquire().await.map_err(io::Error::other)?;
        let mut rest = pin!(hello.into_stream(config));
        // Signs the server's answer and sends it.
        if let Poll::Ready(done) = poll_fn(|context| Poll::Ready(rest.as_mut().poll(context))).await {
            return done;
        }
        // The runtime first runs the tasks that have received data.
        yield_now().await;
        drop(permit);
        rest.await
    }

    /// Checks the client's address and the revocation list, which the TLS library does not do.
    async fn check(
        &self,
        chain: &[CertificateDer<'_>],
        side: &ServerSide,
        remote: Option<IpAddr>,
    ) -> Result<Option<Certificate>, (String, Option<Certificate>)> {
        let Some(first) = chain.first() else { return Ok(None) };
        let certificate = Certificate::decode(first)
            .map_err(|error| (format!("tls: failed to parse client certificate: {error}"), None))?;
        if let (Some(names), Some(remote)) = (&self.names, remote) {
            let checking = address::check(certificate.names(), remote, &**names);
            let checked = timeout(self.limit, checking).await;
            if let Err(error) = checked.unwrap_or_else(|_| Err(self.too_slow("lookup of names").to_string()))
            {
                return Err((error, Some(certificate)));
            }
        }
        match side.revoked.find(chain) {
            Some(serial) => {
                Err((format!("transport: certificate serial {serial} revoked"), Some(certificate)))
            }
            None => Ok(Some(certificate)),
        }
    }

    fn too_slow(&self, what: &str) -> io::Error {
        io::Error::new(io::ErrorKind::TimedOut, format!("{what} took longer than {:?}", self.limit))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;
    use crate::self_signed;

    #[tokio::test]
    async fn a_client_without_a_handshake_is_disconnected() {
        let folder = tempfile::tempdir().unwrap();
        let pair = self_signed(folder.path(), &[], 1).unwrap();
        let settings = Settings { cert_file: pair.cert_file, key_file: pair.key_file, ..Settings::default() };
        let acceptor = Acceptor::new(settings, &[]).unwrap();
        assert_eq!(acceptor.limit, Duration::from_secs(10));
        let impatient = Acceptor { limit: Duration::from_millis(1), ..acceptor };
        let (near, _far) = duplex(1024);
        let rejected = impatient.accept(near, None).await.unwrap_err();
        assert_eq!(rejected.error, "TLS handshake took longer than 1ms");
        assert!(!rejected.has_hung_up);
    }
}
