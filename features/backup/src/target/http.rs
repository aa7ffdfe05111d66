//! HTTP client for `object_store`, with the TLS of the other components.
//!
//! A client has one connection for each request that runs at the same time, and keeps them for later requests.

use std::fmt;
use std::sync::Arc;

use http::header::{HOST, HeaderValue};
use http::uri::{PathAndQuery, Uri};
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use stanchion_tls::{Connector, Settings};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

type Sender = SendRequest<HttpRequestBody>;

/// Creates clients.
#[derive(Clone, Debug)]
pub(super) struct Http {
    tls: Connector,
}

impl Http {
    /// Reads the certificates that the system trusts.
    pub(super) fn new() -> Result<Http, String> {
        let tls = Connector::new(Settings::default()).map_err(|error| error.to_string())?;
        Ok(Http { tls })
    }
}

impl HttpConnector for Http {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Client { tls: self.tls.clone(), idle: Arc::default() }))
    }
}

struct Client {
    tls: Connector,
    /// The connections between two requests, with the scheme and host of their server.
    idle: Arc<Mutex<Vec<(String, Sender)>>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

fn failed(kind: HttpErrorKind) -> impl Fn(std::io::Error) -> HttpError {
    move |cause| HttpError::new(kind, cause)
}

impl Client {
    /// Takes a connection to `server` that has delivered its last response.
    async fn reuse(&self, server: &str) -> Option<Sender> {
        let mut idle = self.idle.lock().await;
        idle.retain(|(_, sender)| !sender.is_closed());
        let place = idle.iter().rposition(|(known, sender)| known == server && sender.is_ready())?;
        Some(idle.remove(place).1)
    }

    async fn dial(&self, uri: &Uri) -> Result<Sender, HttpError> {
        let is_secure = uri.scheme_str() != Some("http");
        let host = uri.host().unwrap_or_default();
        let port = uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let connect = failed(HttpErrorKind::Connect);
        let name = host.trim_start_matches('[').trim_end_matches(']');
        let stream = TcpStream::connect((name, port)).await.map_err(&connect)?;
        let _ = stream.set_nodelay(true);
        let broken = |cause| HttpError::new(HttpErrorKind::Connect, cause);
        if is_secure {
            let stream = self.tls.connect(stream, name).await.map_err(&connect)?;
            let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(broken)?;
            tokio::spawn(connection);
            return Ok(sender);
        }
        let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(broken)?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

#[async_trait::async_trait]
impl HttpService for Client {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        let server = format!("{}://{authority}", uri.scheme_str().unwrap_or("https"));
        let mut sender = match self.reuse(&server).await {
            Some(sender) => sender,
            None => self.dial(&uri).await?,
        };
        // A server takes its name from the header, and only the path from the first line.
        let host = HeaderValue::try_from(authority)
            .map_err(|cause| HttpError::new(HttpErrorKind::Unknown, cause))?;
        request.headers_mut().insert(HOST, host);
        let path = uri.path_and_query().cloned().unwrap_or_else(|| PathAndQuery::from_static("/"));
        *request.uri_mut() = path.into();
        let broken = |cause| HttpError::new(HttpErrorKind::Request, cause);
        let response = sender.send_request(request).await.map_err(broken)?;
        self.idle.lock().await.push((server, sender));
        Ok(response.map(|body| {
            HttpResponseBody::new(body.map_err(|cause| HttpError::new(HttpErrorKind::Interrupted, cause)))
        }))
    }
}
