//! HTTP requests for health and promotion.

use std::sync::Arc;

use http::header::ORIGIN;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use serde::{Deserialize, Serialize};
use serde_json::json;
use stanchion_backup::when::time_text;
use stanchion_front::{Entrance, HttpAnswer, HttpRequest, HttpResponse, HttpService, Need, http_response};
use stanchion_node::runtime::ReadReplica;
use stanchion_observe::audit::{Effect, Facts};

use crate::service::{Condition, Standby};

/// Path of the request that promotes a standby.
pub const PROMOTE: &str = "/standby/promote";
/// Maximum size of a request in bytes.
const REQUEST_BYTES_MAX: usize = 4096;

/// Body of the request [`PROMOTE`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PromoteRequest {
    /// Number of revisions that the new cluster skips.
    pub bump_revision: u32,
    /// Promote the standby also if it cannot read the rest of the archive.
    pub force: bool,
}

/// The pages `/health` and `/readyz`, which replace those of a member.
#[derive(Clone, Debug)]
pub struct Health {
    /// The standby.
    pub standby: Standby,
    /// The member that serves its state.
    pub member: Arc<ReadReplica>,
}

impl Health {
    fn check(&self) -> HttpResponse {
        let lag = self.member.lag_seconds();
        let Condition { error, is_damaged, .. } = self.standby.condition.borrow().clone();
        let reason = if is_damaged {
            format!("STANDBY DAMAGED: {}", error.as_deref().unwrap_or("it is reading the archive"))
        } else if self.member.is_current() {
            String::new()
        } else {
            let error = error.as_deref().unwrap_or("the cluster writes nothing to the archive");
            format!("STANDBY {lag} s BEHIND: {error}")
        };
        let is_healthy = reason.is_empty();
        let status = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        response(status, &json!({ "health": is_healthy.to_string(), "reason": reason }))
    }
}

impl HttpService for Health {
    fn serves(&self, path: &str) -> bool {
        ["/health", "/readyz"].contains(&path)
    }

    fn serves_metrics(&self) -> bool {
        true
    }

    fn answer(&self, _: HttpRequest, _: Entrance) -> HttpAnswer {
        let response = self.check();
        Box::pin(async { response })
    }
}

/// The request [`PROMOTE`], for users with the role `root`.
#[derive(Clone, Debug)]
pub struct Promotion {
    /// The standby.
    pub standby: Standby,
}

impl Promotion {
    async fn promote(&self, request: HttpRequest, entrance: Entrance) -> HttpResponse {
        if request.method() != Method::POST {
            return refuse(StatusCode::METHOD_NOT_ALLOWED, "use POST");
        }
        let headers = request.headers();
        // Only browsers send these headers, and a page of another site must not promote a standby.
        if headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site") {
            return refuse(StatusCode::FORBIDDEN, "browsers cannot promote a standby");
        }
        let (caller, facts) = (entrance.caller(headers), || Facts::new(PROMOTE));
        match entrance.admit(Ok(caller), Need::Root, Effect::Administration, facts).await {
            Ok(pass) => {
                let response = self.promote_admitted(request).await;
                pass.end_with_status(response.status());
                response
            }
            Err(refusal) => refuse(StatusCode::FORBIDDEN, &refusal.message),
        }
    }

    async fn promote_admitted(&self, request: HttpRequest) -> HttpResponse {
        let body = match Limited::new(request.into_body(), REQUEST_BYTES_MAX).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) => return refuse(StatusCode::BAD_REQUEST, &error.to_string()),
        };
        let parsed =
            if body.is_empty() { Ok(PromoteRequest::default()) } else { serde_json::from_slice(&body) };
        let PromoteRequest { bump_revision, force } = match parsed {
            Ok(parsed) => parsed,
            Err(error) => return refuse(StatusCode::BAD_REQUEST, &error.to_string()),
        };
        match self.standby.promote(bump_revision.into(), force).await {
            Ok(promotion) => {
                let warning = promotion.alive_ms.map(|alive_ms| {
                    format!(
                        "the old cluster wrote to the archive a moment ago, at {}; if it still runs, stop it now: the new cluster \
                         lacks its further writes",
                        time_text(alive_ms)
                    )
                });
                let time = time_text(promotion.time_ms);
                response(
                    StatusCode::OK,
                    &json!({ "revision": promotion.revision, "time": time, "warning": warning }),
                )
            }
            Err(reason) => refuse(StatusCode::CONFLICT, &reason),
        }
    }
}

impl HttpService for Promotion {
    fn serves(&self, path: &str) -> bool {
        path == PROMOTE
    }

    fn answer(&self, request: HttpRequest, entrance: Entrance) -> HttpAnswer {
        let promotion = self.clone();
        Box::pin(async move { promotion.promote(request, entrance).await })
    }
}

fn refuse(status: StatusCode, reason: &str) -> HttpResponse {
    response(status, &json!({ "error": reason }))
}

fn response(status: StatusCode, body: &serde_json::Value) -> HttpResponse {
    http_response(status, "application/json", format!("{body}\n"))
}
