//! The gRPC call to the collector, on a connection without TLS, as in etcd.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use http::{HeaderMap, Request};
use stanchion_api::url::split_host_port;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// Time limit for a request, including a new connection.
const TIMEOUT: Duration = Duration::from_secs(10);
/// gRPC codes after which the protocol allows another attempt.
const TEMPORARY: [&str; 6] = ["1", "4", "10", "11", "14", "15"];

/// Reason why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Http(#[from] h2::Error),
    #[error("no answer within {TIMEOUT:?}")]
    Timeout,
    #[error("write --distributed-tracing-address as HOST:PORT or unix:PATH")]
    Address,
    #[error("the collector answers with the gRPC status {code:?}: {message}")]
    Refused { code: String, message: String },
}

impl ExportError {
    /// Whether the same request may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            ExportError::Refused { code, .. } => TEMPORARY.contains(&code.as_str()),
            ExportError::Address => false,
            ExportError::Io(_) | ExportError::Http(_) | ExportError::Timeout => true,
        }
    }
}

/// A collector, with the connection of the last successful request.
pub(crate) struct Collector {
    address: String,
    connection: Option<Connection>,
}

struct Connection {
    sender: SendRequest<Bytes>,
    authority: String,
    /// Dropping the set closes the socket, even if the collector does not read.
    _task: JoinSet<Result<(), h2::Error>>,
}

impl Collector {
    pub(crate) fn new(address: &str) -> Collector {
        let plain = ["dns:///", "http://"].iter().find_map(|scheme| address.strip_prefix(scheme));
        Collector { address: plain.unwrap_or(address).to_owned(), connection: None }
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
            connection.export(message).await.map(|()| connection)
        };
        self.connection = Some(timeout(TIMEOUT, exported).await.map_err(|_| ExportError::Timeout)??);
        Ok(())
    }

    async fn connect(&self) -> Result<Connection, ExportError> {
        if let Some(path) = self.address.strip_prefix("unix:") {
            let path = path.strip_prefix("//").unwrap_or(path);
            return Connection::begin(UnixStream::connect(path).await?, "localhost").await;
        }
        let (host, port) = split_host_port(&self.address).map_err(|_| ExportError::Address)?;
        let port = port.parse().map_err(|_| ExportError::Address)?;
        let host = if host.is_empty() { "localhost" } else { host };
        Connection::begin(stanchion_net::connect(host, port).await?, &self.address).await
    }
}

impl Connection {
    async fn begin(
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        authority: &str,
    ) -> Result<Connection, ExportError> {
        let (sender, connection) = h2::client::handshake(socket).await?;
        let mut task = JoinSet::new();
        task.spawn(connection);
        Ok(Connection { sender, authority: authority.to_owned(), _task: task })
    }

    async fn export(&self, message: &[u8]) -> Result<(), ExportError> {
        let request = Request::post(format!("http://{}{EXPORT}", self.authority))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .map_err(|_| ExportError::Address)?;
        let (response, mut body) = self.sender.clone().ready().await?.send_request(request, false)?;
        // The prefix says that the message is not compressed, and gives its length.
        body.send_data([&[0][..], &(message.len() as u32).to_be_bytes(), message].concat().into(), true)?;
        let (head, mut body) = response.await?.into_parts();
        while let Some(data) = body.data().await {
            body.flow_control().release_capacity(data?.len())?;
        }
        // A response without a message has its status in the header.
        status(&body.trailers().await?.unwrap_or(head.headers))
    }
}

fn status(headers: &HeaderMap) -> Result<(), ExportError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    match text("grpc-status") {
        code if code == "0" => Ok(()),
        code => Err(ExportError::Refused { code, message: text("grpc-message") }),
    }
}
