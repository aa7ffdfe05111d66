//! HTTP client for `object_store`, with the TLS of the other components.

use std::io;
use std::time::Duration;

use http::uri::PathAndQuery;
use http::{HeaderValue, StatusCode, Uri};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use stanchion_http::{CONNECT_TIMEOUT, Error, is_secure};
use stanchion_tls::{Connector, Settings};

use super::failure::UNFIT;
use super::proxy::Proxies;
use crate::format::MAX_OBJECT_BYTES;

/// Time in which a metadata service must answer. Four attempts fit into the time limit of an operation.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// A client with one connection for each request that runs at the same time.
#[derive(Clone, Debug)]
pub(super) struct Http {
    client: stanchion_http::Http<HttpRequestBody>,
    needs_tls: bool,
    is_for_metadata: bool,
}

impl Http {
    /// Reads the certificates that the system trusts.
    pub(super) fn new(proxies: Proxies) -> Result<Http, String> {
        let tls = Connector::new(Settings::default()).map_err(|error| error.to_string())?;
        let client = stanchion_http::Http::with_proxies(Some(tls), move |uri| proxies.select(uri).cloned());
        Ok(Http { client, needs_tls: false, is_for_metadata: false })
    }
}

fn is_listing(uri: &Uri) -> bool {
    uri.query().unwrap_or_default().split('&').any(|pair| matches!(pair, "list-type=2" | "comp=list"))
}

fn is_web_page(body: &[u8]) -> bool {
    let start = String::from_utf8_lossy(&body[..body.len().min(1000)]).to_lowercase();
    start.contains("<html") || start.contains("<!doctype html")
}

/// Whether `body` is an answer of EC2's metadata service that `object_store` cannot put into its next request: a token
/// or the name of a role with invalid characters.
fn is_unfit_for_request(uri: &Uri, body: &[u8]) -> bool {
    match uri.path() {
        "/latest/api/token" => HeaderValue::from_bytes(body).is_err(),
        "/latest/meta-data/iam/security-credentials/" => {
            PathAndQuery::try_from([b"/", body].concat()).is_err()
        }
        _ => false,
    }
}

fn failed(kind: HttpErrorKind, cause: String) -> HttpError {
    HttpError::new(kind, io::Error::other(cause))
}

impl HttpConnector for Http {
    /// `object_store` asks for a shorter timeout for metadata services, and for TLS where a token of the pod is sent.
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let timeout = options.get_config_value(&ClientConfigKey::ConnectTimeout);
        let timeout = timeout.and_then(|text| humantime::parse_duration(&text).ok());
        Ok(HttpClient::new(Http {
            client: self.client.connecting_within(timeout.unwrap_or(CONNECT_TIMEOUT)),
            needs_tls: options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() != Some("true"),
            is_for_metadata: timeout.is_some_and(|timeout| timeout < CONNECT_TIMEOUT),
        }))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        if self.needs_tls && !is_secure(&uri) {
            return Err(failed(HttpErrorKind::Unknown, "this service needs an https URL".to_owned()));
        }
        let response = self.client.send(request, MAX_OBJECT_BYTES);
        let response = if self.is_for_metadata {
            let silent = |_| failed(HttpErrorKind::Timeout, "the metadata service is silent".to_owned());
            tokio::time::timeout(METADATA_TIMEOUT, response).await.map_err(silent)?
        } else {
            response.await
        };
        let response = response.map_err(|error| match error {
            Error::Connect(cause) => failed(HttpErrorKind::Connect, cause),
            Error::Closed(cause) | Error::Request(cause) => failed(HttpErrorKind::Request, cause),
            Error::Body(cause) => failed(HttpErrorKind::Interrupted, cause),
        });
        let (head, body) = response?.into_parts();
        // `object_store` would repeat the request, as after a passing failure of the server.
        if head.status == StatusCode::NOT_IMPLEMENTED {
            let text = String::from_utf8_lossy(&body[..body.len().min(1000)]);
            return Err(failed(HttpErrorKind::Unknown, format!("{}: {text}", head.status)));
        }
        // `object_store` would take the page for an empty listing.
        if head.status.is_success() && is_listing(&uri) && is_web_page(&body) {
            let text = "the answer is a web page; the endpoint must be the service's API, not its console";
            return Err(failed(HttpErrorKind::Unknown, text.to_owned()));
        }
        if head.status.is_success() && is_unfit_for_request(&uri, &body) {
            return Err(failed(HttpErrorKind::Unknown, UNFIT.to_owned()));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
