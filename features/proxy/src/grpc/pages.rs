//! HTTP pages of the proxy: its own metrics and health, and those of the cluster.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http_body_util::Full;
use stanchion_client::proto::RangeRequest;
use stanchion_client::{Endpoint, Error};
use stanchion_front::{Entrance, HttpRequest, HttpResponse, HttpService};
use stanchion_observe::metrics::CONTENT_TYPE as METRICS;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::body::Body;

use super::Shared;

/// Time limit for the answer of a member.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a member's page in bytes. A typical page has about 100 kB.
const PAGE_BYTES_MAX: u64 = 16 << 20;
const PLAIN: &str = "text/plain; charset=utf-8";

/// The pages. They replace those of a member, so that only the JSON gateway remains on other paths.
#[derive(Debug)]
pub(super) struct Pages(pub(super) Arc<Shared>);

impl HttpService for Pages {
    fn serves(&self, path: &str) -> bool {
        !path.starts_with("/v3")
    }

    fn serves_metrics(&self) -> bool {
        true
    }

    fn answer(
        &self,
        request: HttpRequest,
        _: Entrance,
    ) -> Pin<Box<dyn Future<Output = HttpResponse> + Send>> {
        let shared = self.0.clone();
        Box::pin(async move {
            match request.uri().path() {
                "/metrics" => match shared.member_page("/metrics").await {
                    Ok(page) => response(StatusCode::OK, "text/plain; version=0.0.4", page),
                    Err(error) => {
                        tracing::warn!(%error, "no metrics of a member");
                        response(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, "Internal server error\n")
                    }
                },
                "/proxy/metrics" => {
                    shared.feeds.refresh();
                    match shared.metrics.render() {
                        Ok(page) => response(StatusCode::OK, METRICS, page),
                        Err(error) => response(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, error.to_string()),
                    }
                }
                "/health" => health(shared.unhealthy().await),
                "/proxy/health" => {
                    let leaderless =
                        || (shared.cluster.standing().leader == 0).then(|| "WATCH TIMEOUT".to_owned());
                    health(shared.unhealthy().await.or_else(leaderless))
                }
                _ => response(StatusCode::NOT_FOUND, PLAIN, "404 page not found\n"),
            }
        })
    }

    fn end_streams(&self) {}
}

impl Shared {
    /// Reads a key. Returns the reason if the cluster does not answer. A refusal for lack of permission is an answer.
    async fn unhealthy(&self) -> Option<String> {
        let request = RangeRequest { key: self.cluster.prefix.add(b"a"), ..Default::default() };
        match timeout(ANSWER_TIMEOUT, self.cluster.client.call(&request)).await {
            Ok(Ok(_)) => None,
            Ok(Err(Error::Refused { message, .. }))
                if ["permission denied", "user name is empty"].iter().any(|text| message.contains(text)) =>
            {
                None
            }
            Ok(Err(error)) => Some(format!("GET ERROR:{error}")),
            Err(_) => Some("GET ERROR:context deadline exceeded".to_owned()),
        }
    }

    /// Reads a page of the first member that answers.
    async fn member_page(&self, path: &str) -> Result<Vec<u8>, Error> {
        if let Some(page) = self.cluster.client.with_timeout(ANSWER_TIMEOUT).page(path).await? {
            return Ok(page.into_body().into());
        }
        let mut reasons = Vec::new();
        for endpoint in self.cluster.client.endpoints() {
            match timeout(ANSWER_TIMEOUT, plain_page(&endpoint, path)).await {
                Ok(Ok(page)) => return Ok(page),
                Ok(Err(error)) => reasons.push(format!("{endpoint}: {error}")),
                Err(_) => reasons.push(format!("{endpoint}: no answer within {ANSWER_TIMEOUT:?}")),
            }
        }
        Err(Error::Unreachable { reason: reasons.join("; ") })
    }
}

/// Reads a page over HTTP/1.0, which ends with the connection.
async fn plain_page(endpoint: &str, path: &str) -> Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>> {
    let endpoint: Endpoint = endpoint.parse()?;
    let (host, port) = endpoint.host_and_port().ok_or("pages are not read over Unix sockets")?;
    let mut stream = TcpStream::connect((host, port)).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {host}:{port}\r\n\r\n").as_bytes()).await?;
    let mut answer = Vec::new();
    stream.take(PAGE_BYTES_MAX).read_to_end(&mut answer).await?;
    let head_len = answer.windows(4).position(|end| end == b"\r\n\r\n").ok_or("an incomplete answer")?;
    if answer.get(8..12) != Some(b" 200") {
        let status = answer.split(|&byte| byte == b'\r').next().unwrap_or_default();
        return Err(String::from_utf8_lossy(status).into());
    }
    Ok(answer.split_off(head_len + 4))
}

/// Returns the response of etcd's health pages.
fn health(reason: Option<String>) -> HttpResponse {
    let (status, is_healthy) = match reason {
        None => (StatusCode::OK, "true"),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "false"),
    };
    let body = serde_json::json!({"health": is_healthy, "reason": reason.unwrap_or_default()});
    response(status, PLAIN, body.to_string())
}

fn response(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = HttpResponse::new(Body::new(Full::new(body.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static(kind));
    response
}
