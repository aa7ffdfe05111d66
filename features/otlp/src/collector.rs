//! The gRPC call to the collector. As in etcd, the connection has TLS only if a variable names a certificate.

use std::io::{self, Write as _};
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use h2::client::SendRequest;
use http::{HeaderValue, Request};
use stanchion_api::url::split_host_port;
use stanchion_tls::Connector;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::options::Options;
use crate::response;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Reason why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Http(#[from] h2::Error),
    #[error("{0}; check OTEL_EXPORTER_OTLP_CERTIFICATE and the variables for the client's certificate")]
    Tls(#[from] stanchion_tls::ConfigError),
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("write --distributed-tracing-address as HOST:PORT or unix:PATH")]
    Address,
    #[error("the collector answers with the gRPC status {code}: {message}")]
    Refused { code: u32, message: String, retry_after: Option<Duration> },
    #[error("the collector has rejected {rejected} spans: {message}")]
    Partial { rejected: u64, message: String },
}

impl ExportError {
    /// The minimum pause before the same request; `None` if it must not be repeated.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            ExportError::Refused { retry_after, .. } => *retry_after,
            ExportError::Address | ExportError::Partial { .. } => None,
            ExportError::Io(_) | ExportError::Http(_) | ExportError::Tls(_) | ExportError::Timeout(_) => {
                Some(Duration::ZERO)
            }
        }
    }
}

/// A collector, with the connection of the last answered request.
pub(crate) struct Collector {
    address: String,
    options: Options,
    connection: Option<Connection>,
}

struct Connection {
    sender: SendRequest<Bytes>,
    url: String,
    /// Dropping the set closes the socket, even if the collector does not read.
    _task: JoinSet<Result<(), h2::Error>>,
}

impl Collector {
    pub(crate) fn new(address: &str, options: Options) -> Collector {
        let schemes = ["dns:///", "dns:", "passthrough:///", "http://"];
        let plain = schemes.iter().find_map(|scheme| address.strip_prefix(scheme));
        Collector { address: plain.unwrap_or(address).to_owned(), options, connection: None }
    }

    /// Sends an encoded request.
    pub(crate) async fn export(&mut self, message: &[u8]) -> Result<(), ExportError> {
        let kept = self.connection.take();
        let exported = async {
            // The collector may have closed an idle connection.
            let is_open = match &kept {
                Some(kept) => kept.sender.clone().ready().await.is_ok(),
                None => false,
            };
            let connection = match kept.filter(|_| is_open) {
                Some(kept) => kept,
                None => self.connect().await?,
            };
            connection.export(message, &self.options).await.map(|answer| (connection, answer))
        };
        let limit = self.options.timeout;
        let (connection, answer) =
            timeout(limit, exported).await.map_err(|_| ExportError::Timeout(limit))??;
        self.connection = Some(connection);
        answer
    }

    async fn connect(&self) -> Result<Connection, ExportError> {
        if let Some(path) = self.address.strip_prefix("unix:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            return self.secure(UnixStream::connect(path).await?, "localhost", "localhost").await;
        }
        let (host, port) = split_host_port(&self.address).map_err(|_| ExportError::Address)?;
        let port = port.parse().map_err(|_| ExportError::Address)?;
        let host = if host.is_empty() { "localhost" } else { host };
        self.secure(stanchion_net::connect(host, port).await?, host, &self.address).await
    }

    /// Begins HTTP/2 on a socket, within TLS if that is configured. Each connection reads the certificates again.
    async fn secure(
        &self,
        socket: impl Socket,
        host: &str,
        authority: &str,
    ) -> Result<Connection, ExportError> {
        let Some(settings) = self.options.tls.clone() else {
            return Connection::begin(Box::new(socket), format!("http://{authority}{EXPORT}")).await;
        };
        let socket = Connector::offering(settings, &["h2"])?.connect(socket, host).await?;
        Connection::begin(Box::new(socket), format!("https://{authority}{EXPORT}")).await
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Socket for T {}

impl Connection {
    async fn begin(socket: Box<dyn Socket>, url: String) -> Result<Connection, ExportError> {
        let (sender, connection) = h2::client::handshake(socket).await?;
        let mut task = JoinSet::new();
        task.spawn(connection);
        Ok(Connection { sender, url, _task: task })
    }

    /// Returns the collector's answer. The outer error means that there is none.
    async fn export(
        &self,
        message: &[u8],
        options: &Options,
    ) -> Result<Result<(), ExportError>, ExportError> {
        let mut request = Request::post(&self.url).body(()).map_err(|_| ExportError::Address)?;
        let headers = request.headers_mut();
        headers.clone_from(&options.headers);
        let own =
            [("content-type", "application/grpc"), ("te", "trailers"), ("grpc-accept-encoding", "gzip")];
        for (name, value) in own.into_iter().chain(options.compresses.then_some(("grpc-encoding", "gzip"))) {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let (response, mut body) = self.sender.clone().ready().await?.send_request(request, false)?;
        body.send_data(framed(message, options.compresses)?.into(), true)?;
        let (head, mut body) = response.await?.into_parts();
        let mut answer = Vec::new();
        while let Some(data) = body.data().await.transpose()? {
            answer.extend(data.iter().take(response::BYTES_MAX - answer.len()));
            body.flow_control().release_capacity(data.len())?;
        }
        // A response without a message has its status in the header.
        Ok(response::judge(head.status, &body.trailers().await?.unwrap_or(head.headers), &answer))
    }
}

/// Adds gRPC's prefix to a message: whether it is compressed, and its length.
pub(crate) fn framed(message: &[u8], compresses: bool) -> io::Result<Vec<u8>> {
    let prefixed =
        |body: &[u8]| [&[u8::from(compresses)][..], &(body.len() as u32).to_be_bytes(), body].concat();
    if !compresses {
        return Ok(prefixed(message));
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message)?;
    Ok(prefixed(&encoder.finish()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_a_scheme_of_grpc() {
        for scheme in ["", "dns:", "dns:///", "passthrough:///", "http://"] {
            assert_eq!(Collector::new(&format!("{scheme}a:1"), Options::read(&|_| None)).address, "a:1");
        }
    }
}
