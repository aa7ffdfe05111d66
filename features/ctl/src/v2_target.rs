//! The v2 API of a running cluster, over HTTP/1.1.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use http::{Method, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;
use stanchion_api::url::split_scheme;
use stanchion_http::{Error, Http};
use stanchion_tls::Connector;

/// Time limit for one attempt.
const PATIENCE: Duration = Duration::from_secs(10);
/// Pause after all endpoints have failed.
const PAUSE: Duration = Duration::from_secs(1);
/// Number of attempts at each endpoint. A wrong endpoint is reported soon; later, the cluster may lose its leader for a
/// minute.
const FIRST_ATTEMPTS: usize = 3;
const ATTEMPTS: usize = 60;
/// Maximum size of an answer in bytes. A value has at most 10 MiB, and escaping lengthens it up to six times.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// Bytes of a key that are escaped in a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/');

/// Endpoints of a cluster, and the connections to them.
pub(crate) struct Target {
    endpoints: Vec<Endpoint>,
    http: Http,
    /// Value of the header `Authorization`.
    authorization: Option<HeaderValue>,
    has_answered: AtomicBool,
}

struct Endpoint {
    url: String,
    /// Scheme, host and port.
    origin: String,
}

/// Answer of a member: `error_code` is 0 after a success.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Answer {
    #[serde(default, rename = "errorCode")]
    pub(crate) error_code: u16,
    #[serde(default)]
    message: String,
    #[serde(default)]
    cause: String,
    #[serde(default)]
    pub(crate) node: Option<Found>,
    /// `X-Etcd-Index`.
    #[serde(skip)]
    pub(crate) index: u64,
}

/// A node of the cluster. Children are not read.
#[derive(Debug, Deserialize)]
pub(crate) struct Found {
    #[serde(default)]
    pub(crate) value: String,
    #[serde(default, rename = "dir")]
    pub(crate) is_directory: bool,
    /// Remaining seconds.
    pub(crate) ttl: Option<i64>,
}

impl Answer {
    pub(crate) fn reason(&self) -> String {
        format!("{} ({}) [{}]", self.message, self.cause, self.error_code)
    }
}

impl Target {
    /// `user` is `NAME:PASSWORD`.
    pub(crate) fn new(endpoints: &[String], tls: Connector, user: Option<&str>) -> Result<Target, String> {
        let endpoints = endpoints.iter().map(|url| {
            let (scheme, rest) = split_scheme(url.trim());
            let authority = rest.trim_end_matches('/').to_owned();
            if !["", "http", "https"].contains(&scheme)
                || authority.is_empty()
                || authority.contains(['/', '@'])
            {
                return Err(format!("endpoint {url:?}: expected http://HOST:PORT or https://HOST:PORT"));
            }
            let has_port = authority.rsplit(':').next().is_some_and(|port| port.parse::<u16>().is_ok());
            let authority = if has_port { authority } else { authority + ":2379" };
            let scheme = if scheme.is_empty() { "http" } else { scheme };
            Ok(Endpoint { url: url.trim().to_owned(), origin: format!("{scheme}://{authority}") })
        });
        let authorization = user.map(|user| {
            let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(user)))?;
            value.set_sensitive(true);
            Ok::<_, http::header::InvalidHeaderValue>(value)
        });
        Ok(Target {
            endpoints: endpoints.collect::<Result<_, _>>()?,
            http: Http::new(Some(tls)),
            authorization: authorization.transpose().map_err(|error| error.to_string())?,
            has_answered: AtomicBool::new(false),
        })
    }

    /// Sends a request for the key `path` until a member answers it. `form` has the parameters.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: impl AsRef<[u8]>,
        form: &str,
    ) -> Result<Answer, String> {
        let path = path.as_ref();
        let mut reason = String::new();
        let attempts = if self.has_answered.load(Ordering::Relaxed) { ATTEMPTS } else { FIRST_ATTEMPTS };
        for attempt in 0..attempts * self.endpoints.len() {
            if attempt > 0 && attempt % self.endpoints.len() == 0 {
                tokio::time::sleep(PAUSE).await;
            }
            let endpoint = &self.endpoints[attempt % self.endpoints.len()];
            let exchange = self.exchange(endpoint, method.clone(), path, form);
            reason = match tokio::time::timeout(PATIENCE, exchange).await {
                Ok(Ok(Some(answer))) if answer.error_code == 110 => {
                    return Err(format!(
                        "{}: {}; give --user=NAME:PASSWORD",
                        String::from_utf8_lossy(path),
                        answer.reason()
                    ));
                }
                Ok(Ok(Some(answer))) => {
                    self.has_answered.store(true, Ordering::Relaxed);
                    return Ok(answer);
                }
                Ok(Ok(None)) => {
                    return Err(format!(
                        "{}: the v2 API is off; start the members with --enable-v2",
                        endpoint.url
                    ));
                }
                Ok(Err(error)) => format!("{}: {error}", endpoint.url),
                Err(_) => format!("{}: no answer within {PATIENCE:?}", endpoint.url),
            };
        }
        Err(reason)
    }

    /// Returns `None` if the member has no v2 API.
    async fn exchange(
        &self,
        endpoint: &Endpoint,
        method: Method,
        path: &[u8],
        form: &str,
    ) -> Result<Option<Answer>, Box<dyn std::error::Error + Send + Sync>> {
        let (query, body) = if method == Method::PUT { ("", form) } else { (form, "") };
        let url = format!("{}/v2/keys{}?{query}", endpoint.origin, percent_encode(path, ESCAPED));
        let request = Request::builder()
            .method(method)
            .uri(url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut request = request.body(body.to_owned().into())?;
        request.headers_mut().extend(self.authorization.clone().map(|value| (AUTHORIZATION, value)));
        let (head, body) = match self.http.send(request, ANSWER_BYTES_MAX).await {
            Err(Error::Closed(_)) if endpoint.origin.starts_with("https") => {
                return Err(
                    "the member ended the connection; it may want a certificate: --cert and --key".into()
                );
            }
            response => response?.into_parts(),
        };
        let index = head.headers.get("x-etcd-index").and_then(|index| index.to_str().ok()?.parse().ok());
        if index.is_none() && head.status == 404 {
            return Ok(None);
        }
        let mut answer: Answer = serde_json::from_slice(&body)
            .map_err(|_| format!("status {}: {}", head.status, String::from_utf8_lossy(&body).trim()))?;
        if head.status.is_server_error() {
            return Err(answer.reason().into());
        }
        answer.index = index.unwrap_or_default();
        Ok(Some(answer))
    }
}
