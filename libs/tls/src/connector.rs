//! The client's end of a handshake.

use std::fmt;
use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::error::{ConfigError, LoadError, Problem};
use crate::live::{Built as _, Live};
use crate::reason::explained;
use crate::settings::{ClientSide, Settings};
use crate::stream::TlsStream;

/// Dials servers with the certificates that are current.
#[derive(Clone)]
pub struct Connector {
    pub(crate) side: Arc<Live<ClientSide>>,
    server_name: Option<String>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("certificate", &self.side.certificate()).finish_non_exhaustive()
    }
}

impl Connector {
    /// Reads the files that `settings` names.
    ///
    /// # Errors
    /// [`ConfigError`]: a file cannot be used, or the settings contradict each other.
    pub fn new(settings: Settings) -> Result<Self, ConfigError> {
        Self::offering(settings, &[])
    }

    /// The same for a protocol that servers must be asked for, such as `h2`.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn offering(
        settings: Settings,
        application_protocols: &'static [&'static str],
    ) -> Result<Self, ConfigError> {
        let server_name = settings.server_name.clone();
        let side = Live::new(move |files| ClientSide::build(&settings, application_protocols, files))?;
        Ok(Self { side: Arc::new(side), server_name })
    }

    /// The same for a proxy. Servers take a common name for a user, so no certificate with one is loaded, now or later.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn anonymous(
        settings: Settings,
        application_protocols: &'static [&'static str],
    ) -> Result<Self, ConfigError> {
        let server_name = settings.server_name.clone();
        let side = Live::new(move |files| {
            let side = ClientSide::build(&settings, application_protocols, files)?;
            if let Some(identity) = side.identity()
                && let Some(name) = identity.certificate.common_name.clone().filter(|name| !name.is_empty())
            {
                return Err(
                    LoadError { file: identity.file.clone(), problem: Problem::CommonName(name) }.into()
                );
            }
            Ok(side)
        })?;
        Ok(Self { side: Arc::new(side), server_name })
    }

    /// The common name in the certificate that is shown to servers.
    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        self.side.get().identity()?.certificate.common_name.clone()
    }

    /// Does the handshake with a server that was dialled as `host`, a name or an address. The caller limits the time.
    ///
    /// # Errors
    /// The connection breaks, or one end refuses the other's certificate.
    pub async fn connect<IO>(&self, io: IO, host: &str) -> io::Result<TlsStream<IO>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let host = self.server_name.as_deref().unwrap_or(host);
        // Certificates have IPv6 addresses without zones.
        let host = host.split_once('%').map_or(host, |(address, _)| address);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("{host:?} is no host name")))?;
        let config = self.side.get().config.clone();
        let stream = explained(TlsConnector::from(config).connect(name, io)).await?;
        Ok(TlsStream::new(stream))
    }
}
