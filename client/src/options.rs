//! Settings of a client.

use std::fmt;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::grpc::Windows;

/// Opens a connection to a server in this process.
type ConnectLocally = dyn Fn() -> Result<UnixStream, Error> + Send + Sync;

/// Settings of a [`Client`](crate::Client). The defaults suit a cluster in one data centre.
#[derive(Clone)]
#[must_use]
pub struct Options {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) connect_locally: Option<Arc<ConnectLocally>>,
    pub(crate) request_timeout: Duration,
    pub(crate) dial_timeout: Duration,
    pub(crate) keep_alive_interval: Duration,
    pub(crate) keep_alive_timeout: Duration,
    pub(crate) request_bytes_max: usize,
    pub(crate) response_bytes_max: usize,
    pub(crate) windows: Windows,
    pub(crate) user: Option<(String, String)>,
    pub(crate) token: Option<String>,
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<stanchion_tls::Settings>,
    #[cfg(feature = "tls")]
    pub(crate) connector: Option<stanchion_tls::Connector>,
}

/// Omits the password and the token.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("endpoints", &self.endpoints)
            .field("request_timeout", &self.request_timeout)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .finish_non_exhaustive()
    }
}

impl Options {
    /// Creates settings for one cluster. `endpoints` lists several of its servers, for example
    /// `["10.0.0.1:2379", "10.0.0.2:2379"]`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the list is empty, or an endpoint cannot be parsed.
    pub fn new<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> Result<Options, Error> {
        let endpoints: Vec<Endpoint> =
            endpoints.into_iter().map(|text| text.as_ref().parse()).collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::Invalid("a client needs at least one endpoint".to_owned()));
        }
        Ok(Options::with_endpoints(endpoints))
    }

    /// Creates settings for a server in this process, which needs no address. `connect` returns one end of a new pair of
    /// sockets, and gives the other end to the server. The client repeats it after [`Error::Unreachable`].
    pub fn local(connect: impl Fn() -> Result<UnixStream, Error> + Send + Sync + 'static) -> Options {
        Options {
            connect_locally: Some(Arc::new(connect)),
            ..Options::with_endpoints(vec![Endpoint::local()])
        }
    }

    fn with_endpoints(endpoints: Vec<Endpoint>) -> Options {
        Options {
            endpoints,
            connect_locally: None,
            request_timeout: Duration::from_secs(10),
            dial_timeout: Duration::from_secs(2),
            keep_alive_interval: Duration::from_secs(10),
            keep_alive_timeout: Duration::from_secs(6),
            request_bytes_max: 2 << 20,
            response_bytes_max: i32::MAX as usize,
            windows: Windows::default(),
            user: None,
            token: None,
            #[cfg(feature = "tls")]
            tls: None,
            #[cfg(feature = "tls")]
            connector: None,
        }
    }

    /// Sets the time limit of a call including retries. Default: 10 s.
    pub fn request_timeout(mut self, limit: Duration) -> Options {
        self.request_timeout = limit;
        self
    }

    /// Sets the time limit for connecting to one server. Default: 2 s.
    pub fn dial_timeout(mut self, limit: Duration) -> Options {
        self.dial_timeout = limit;
        self
    }

    /// Sets the ping interval and timeout. While calls are open, the client pings the server every `interval`
    /// and closes the connection if no answer arrives within `timeout`. Defaults: 10 s and 6 s. The minimum
    /// interval is 5 s, because etcd closes connections that ping more often.
    pub fn keep_alive(mut self, interval: Duration, timeout: Duration) -> Options {
        self.keep_alive_interval = interval.max(Duration::from_secs(5));
        self.keep_alive_timeout = timeout;
        self
    }

    /// Sets the maximum size of a request and a response in bytes. Defaults: 2 MiB and 2 GiB. Servers reject
    /// requests above 1.5 MiB unless configured otherwise.
    pub fn message_bytes_max(mut self, request: usize, response: usize) -> Options {
        self.request_bytes_max = request;
        self.response_bytes_max = response;
        self
    }

    /// Authenticates with a name and a password. The client renews its token when the server requires it.
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Options {
        self.user = Some((name.into(), password.into()));
        self
    }

    /// Sends a token that was issued elsewhere, for example a JWT.
    pub fn token(mut self, token: impl Into<String>) -> Options {
        self.token = Some(token.into());
        self
    }

    /// Sets the certificates for `https` endpoints and for endpoints without a scheme.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, settings: stanchion_tls::Settings) -> Options {
        self.tls = Some(settings);
        self
    }

    /// Uses certificates that the caller reloads when their files change. It must offer the protocol `h2`. Otherwise the same
    /// as [`tls`](Self::tls).
    #[cfg(feature = "tls")]
    pub fn connector(mut self, connector: stanchion_tls::Connector) -> Options {
        self.connector = Some(connector);
        self
    }
}
