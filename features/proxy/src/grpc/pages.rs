//! HTTP pages of the proxy: its own metrics and health, and the metrics and version of a member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use stanchion_api::url::join_host_port;
use stanchion_client::proto::RangeRequest;
use stanchion_client::{Client, Endpoint, Reason};
use stanchion_front::{Entrance, HttpAnswer, HttpRequest, HttpResponse, HttpService, http_response};
use stanchion_observe::metrics::CONTENT_TYPE as METRICS;
use tokio::time::timeout;

use super::Shared;

/// Time limit for the answer of a member.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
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

    fn answer(&self, request: HttpRequest, _: Entrance) -> HttpAnswer {
        let shared = self.0.clone();
        Box::pin(async move {
            match request.uri().path() {
                "/metrics" => shared.member_page("/metrics", "text/plain; version=0.0.4").await,
                // Clients of the JSON API choose its path by the version.
                "/version" => shared.member_page("/version", "application/json").await,
                "/proxy/metrics" => {
                    shared.feeds.refresh();
                    match shared.metrics.render() {
                        Ok(page) => http_response(StatusCode::OK, METRICS, page),
                        Err(error) => {
                            http_response(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, error.to_string())
                        }
                    }
                }
                "/health" => health(shared.unhealthy().await),
                "/proxy/health" => {
                    let leaderless =
                        || (shared.cluster.standing().leader == 0).then(|| "WATCH TIMEOUT".to_owned());
                    health(shared.unhealthy().await.or_else(leaderless))
                }
                _ => http_response(StatusCode::NOT_FOUND, PLAIN, "404 page not found\n"),
            }
        })
    }
}

impl Shared {
    /// Reads a key. Returns the reason if the cluster does not answer. A refusal for lack of permission is an answer.
    async fn unhealthy(&self) -> Option<String> {
        let request = RangeRequest { key: self.cluster.prefix.add(b"a"), ..Default::default() };
        match timeout(ANSWER_TIMEOUT, self.cluster.client.call(&request)).await {
            Ok(Ok(_)) => None,
            Ok(Err(error)) if matches!(error.reason(), Some(Reason::PermissionDenied | Reason::NoUser)) => {
                None
            }
            Ok(Err(error)) => Some(format!("GET ERROR:{error}")),
            Err(_) => {
                let cause = self.cluster.outage().map(|error| format!(": {error}")).unwrap_or_default();
                Some(format!("GET ERROR:context deadline exceeded{cause}"))
            }
        }
    }

    /// Returns a page of the first member that answers.
    async fn member_page(&self, path: &str, kind: &'static str) -> HttpResponse {
        let client = self.cluster.client.with_timeout(ANSWER_TIMEOUT);
        let mut reasons = Vec::new();
        for endpoint in client.endpoints() {
            let page = timeout(ANSWER_TIMEOUT, page(&client, &endpoint, path)).await;
            match page.unwrap_or_else(|_| Err(format!("no answer within {ANSWER_TIMEOUT:?}").into())) {
                Ok(page) if page.status().is_success() => {
                    return http_response(StatusCode::OK, kind, page.into_body());
                }
                Ok(page) => reasons.push(format!("{endpoint}: {}", page.status())),
                Err(error) => reasons.push(format!("{endpoint}: {error}")),
            }
        }
        tracing::warn!(path, error = reasons.join("; "), "no member has returned the page");
        http_response(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, "Internal server error\n")
    }
}

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Reads a page of a member. Without TLS, members offer pages only over HTTP/1.1.
async fn page(client: &Client, endpoint: &str, path: &str) -> Result<Response<Bytes>, AnyError> {
    if let Some(page) = client.at(endpoint)?.page(path).await? {
        return Ok(page);
    }
    let endpoint: Endpoint = endpoint.parse()?;
    let (host, port) = endpoint.host_and_port().ok_or("pages are not read over Unix sockets")?;
    Ok(stanchion_http::page(&join_host_port(host, port), path).await?)
}

/// Returns the response of etcd's health pages.
fn health(reason: Option<String>) -> HttpResponse {
    let (status, is_healthy) = match reason {
        None => (StatusCode::OK, "true"),
        Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "false"),
    };
    let body = serde_json::json!({"health": is_healthy, "reason": reason.unwrap_or_default()});
    http_response(status, PLAIN, body.to_string())
}
