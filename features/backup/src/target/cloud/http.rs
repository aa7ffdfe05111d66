//! HTTP client for `object_store`, with the TLS of the other components.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use http::uri::{PathAndQuery, Uri};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use stanchion_sync::Mutex;
use stanchion_tls::{Connector, Settings};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::proxy::{Proxies, Proxy, is_secure, server};
use crate::format::MAX_OBJECT_BYTES;

type Sender = SendRequest<HttpRequestBody>;
type Cause = Box<dyn Error + Send + Sync>;

/// Time limit for a new connection.
const DIAL: Duration = Duration::from_secs(10);
/// Time after which an unused connection is closed. A firewall may forget it without notice.
const IDLE: Duration = Duration::from_secs(15);

/// A client with one connection for each request that runs at the same time.
#[derive(Clone, Debug)]
pub(super) struct Http {
    tls: Connector,
    proxies: Proxies,
    idle: Arc<Mutex<Vec<Idle>>>,
}

/// A connection between two requests.
#[derive(Debug)]
struct Idle {
    /// Scheme, host and port.
    origin: String,
    sender: Sender,
    since: Instant,
}

impl Http {
    /// Reads the certificates that the system trusts.
    pub(super) fn new(proxies: Proxies) -> Result<Http, String> {
        let tls = Connector::new(Settings::default()).map_err(|error| error.to_string())?;
        Ok(Http { tls, proxies, idle: Arc::default() })
    }

    async fn connection(&self, origin: &str, uri: &Uri, proxy: Option<&Proxy>) -> Result<Sender, Cause> {
        while let Some(mut sender) = self.take_idle(origin) {
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        let dialled = tokio::time::timeout(DIAL, self.dial(uri, proxy)).await;
        let dialled = dialled.unwrap_or_else(|_| Err(format!("no connection within {DIAL:?}").into()));
        match proxy {
            Some(Proxy { host, port, .. }) => {
                dialled.map_err(|cause| format!("through the proxy {host}:{port}: {cause}").into())
            }
            None => dialled,
        }
    }

    fn take_idle(&self, origin: &str) -> Option<Sender> {
        let mut idle = self.idle.lock();
        idle.retain(|idle| idle.since.elapsed() < IDLE);
        let newest = idle.iter().rposition(|idle| idle.origin == origin)?;
        Some(idle.remove(newest).sender)
    }

    async fn dial(&self, uri: &Uri, proxy: Option<&Proxy>) -> Result<Sender, Cause> {
        let (host, port) = server(uri);
        let stream =
            TcpStream::connect(proxy.map_or((host, port), |proxy| (&proxy.host, proxy.port))).await?;
        stream.set_nodelay(true)?;
        if !is_secure(uri) {
            return begin(stream).await;
        }
        let Some(proxy) = proxy else { return begin(self.tls.connect(stream, host).await?).await };
        let server = format!("{}:{port}", uri.host().unwrap_or_default());
        let mut request = Request::connect(&server).header(HOST, &server).body(HttpRequestBody::empty())?;
        authorize(&mut request, proxy);
        let response = begin(stream).await?.send_request(request).await?;
        if !response.status().is_success() {
            return Err(format!("it answers {}", response.status()).into());
        }
        let tunnel = TokioIo::new(hyper::upgrade::on(response).await?);
        begin(self.tls.connect(tunnel, host).await?).await
    }
}

async fn begin(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Sender, Cause> {
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

fn authorize(request: &mut HttpRequest, proxy: &Proxy) {
    if let Some(authorization) = &proxy.authorization {
        request.headers_mut().insert(PROXY_AUTHORIZATION, authorization.clone());
    }
}

fn is_listing(uri: &Uri) -> bool {
    uri.query().unwrap_or_default().split('&').any(|pair| matches!(pair, "list-type=2" | "comp=list"))
}

fn is_web_page(body: &[u8]) -> bool {
    let start = String::from_utf8_lossy(&body[..body.len().min(1000)]).to_lowercase();
    start.contains("<html") || start.contains("<!doctype html")
}

fn failed<E: Into<Cause>>(kind: HttpErrorKind) -> impl Fn(E) -> HttpError {
    move |cause| HttpError::new(kind, io::Error::other(cause))
}

impl HttpConnector for Http {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        let origin = format!("{}://{authority}", uri.scheme_str().unwrap_or("https"));
        let proxy = self.proxies.select(&uri);
        let mut sender =
            self.connection(&origin, &uri, proxy).await.map_err(failed(HttpErrorKind::Connect))?;
        let host = HeaderValue::try_from(authority).map_err(failed(HttpErrorKind::Unknown))?;
        request.headers_mut().insert(HOST, host);
        // The first line has the whole URL for a proxy, and only the path for a server.
        match proxy.filter(|_| !is_secure(&uri)) {
            Some(proxy) => authorize(&mut request, proxy),
            None => {
                *request.uri_mut() =
                    uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/")).into()
            }
        }
        let (head, body) =
            sender.send_request(request).await.map_err(failed(HttpErrorKind::Request))?.into_parts();
        let body = Limited::new(body, MAX_OBJECT_BYTES).collect().await;
        let body = body.map_err(failed(HttpErrorKind::Interrupted))?.to_bytes();
        self.idle.lock().push(Idle { origin, sender, since: Instant::now() });
        // `object_store` would repeat the request, as after a passing failure of the server.
        if head.status == StatusCode::NOT_IMPLEMENTED {
            let text = String::from_utf8_lossy(&body[..body.len().min(1000)]);
            return Err(failed(HttpErrorKind::Unknown)(format!("{}: {text}", head.status)));
        }
        // `object_store` would take the page for an empty listing.
        if head.status.is_success() && is_listing(&uri) && is_web_page(&body) {
            let text = "the answer is a web page; the endpoint must be the service's API, not its console";
            return Err(failed(HttpErrorKind::Unknown)(text));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
