//! The console: pages for operators in a browser, served under `/console/` on the client port.
//!
//! The pages in `pages/` are static and call the JSON API (`/v3/…`) with the user's token. [`Console`] serves these
//! files and answers questions that the JSON API has no call for. `--console-writes` adds paths that forward changes to the JSON API.
//! Permissions are therefore those of the API.
//!
//! # Design
//!
//! - `keys.rs` lists one level of the tree. After the first key of a child it jumps behind the child, so the number of keys
//!   does not matter.
//! - `scan.rs` reads ranges in parts for the search, sizes and locks. Each read is a call of the user (`Pass::call`), and a
//!   pause follows it.
//! - `reports.rs` asks all members for their states on the peer port. `load.rs` keeps samples of them for a day.
//! - Changes are forwarded to the JSON API (`HttpService::forwards`), which checks permissions and writes the audit log.
//! - Keys and values become text nodes, and a refresh changes only the nodes that differ (`pages/dom.js`).
//! - `origin.rs` recognizes requests of foreign pages.

mod backup;
mod clients;
mod cluster;
mod files;
mod keys;
mod leases;
mod load;
mod locks;
mod origin;
mod reports;
mod scan;
mod search;
mod usage;
mod users;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use http::header::{self, HeaderValue};
use http::{Method, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use stanchion_front::{Entrance, HttpAnswer, HttpRequest, HttpResponse, HttpService, Need, Pass};
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Caller, Identity, MemberHandle};
use stanchion_observe::audit::{Effect, Facts};
use stanchion_observe::metrics::Metrics;
use tokio::runtime::Handle;
use tonic::Code;
use tonic::body::Body;

pub use crate::backup::Backup;
use crate::load::Load;
use crate::reports::Reports;
use crate::scan::Pacer;

/// Path of the first page.
const ROOT: &str = "/console/";
/// Prefix of the endpoints that answer the pages.
const DATA: &str = "/console/data/";
/// Paths of the JSON API that the pages use for changes.
const CHANGING: [&str; 15] = [
    "/v3/kv/txn",
    "/v3/kv/deleterange",
    "/v3/lease/revoke",
    "/v3/maintenance/transfer-leadership",
    "/v3/maintenance/defragment",
    "/v3/maintenance/snapshot",
    "/v3/auth/user/add",
    "/v3/auth/user/changepw",
    "/v3/auth/user/delete",
    "/v3/auth/user/grant",
    "/v3/auth/user/revoke",
    "/v3/auth/role/add",
    "/v3/auth/role/delete",
    "/v3/auth/role/grant",
    "/v3/auth/role/revoke",
];
/// Largest request for data in bytes: three keys and a text in Base64. It limits the memory of clients that do not finish.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Settings of a [`Console`].
#[derive(Debug, Default)]
pub struct Settings {
    /// Whether the paths for changes exist.
    pub allows_changes: bool,
    /// Whether clients need a certificate. The commands on the pages then have flags for it.
    pub needs_certificate: bool,
    /// The member's continuous backup.
    pub backup: Option<Backup>,
}

/// The console of one member.
pub struct Console {
    shared: Arc<Shared>,
    /// Requests run here, because a long one would delay the other calls of its connection.
    workers: Handle,
}

struct Shared {
    member: MemberHandle,
    metrics: Arc<Metrics>,
    settings: Settings,
    load: Load,
    reports: Reports,
    pacer: Pacer,
}

impl Console {
    /// Creates the console and starts to record the cluster's load. Must be called
    /// on the tokio runtime for long computations.
    #[must_use]
    pub fn start(member: MemberHandle, metrics: Arc<Metrics>, settings: Settings) -> Arc<Console> {
        let shared = Arc::new(Shared {
            member,
            metrics,
            settings,
            load: Load::default(),
            reports: Reports::default(),
            pacer: Pacer::default(),
        });
        tokio::spawn(load::record(Arc::downgrade(&shared)));
        Arc::new(Console { shared, workers: Handle::current() })
    }
}

/// Returns the path of the JSON API in a path that forwards changes, such as `/console/change/v3/kv/txn`.
fn changing(path: &str) -> Option<&str> {
    path.strip_prefix("/console/change").filter(|rest| rest.starts_with('/'))
}

impl HttpService for Console {
    fn serves(&self, path: &str) -> bool {
        path == "/console" || path.starts_with(ROOT)
    }

    fn forwards(&self, request: &HttpRequest) -> Option<Uri> {
        let path = changing(request.uri().path())?;
        let path = CHANGING.into_iter().find(|known| *known == path)?;
        (self.shared.settings.allows_changes && origin::is_own(request)).then(|| Uri::from_static(path))
    }

    fn answer(&self, request: HttpRequest, entrance: Entrance) -> HttpAnswer {
        let path = request.uri().path();
        if !path.starts_with(DATA) && changing(path).is_none() {
            return Box::pin(std::future::ready(files::answer(&request)));
        }
        let shared = self.shared.clone();
        let answering = self.workers.spawn(async move {
            match shared.data(request, entrance).await {
                Ok(answer) => reply(StatusCode::OK, &answer),
                Err(error) => refuse(&error),
            }
        });
        Box::pin(async { answering.await.unwrap_or_else(|_| refuse(&refusal::STOPPED)) })
    }
}

impl Shared {
    /// Answers a request for data.
    async fn data(self: &Arc<Self>, request: HttpRequest, entrance: Entrance) -> Result<Value, RpcError> {
        if !origin::is_own(&request) {
            return Err(RpcError::fixed(Code::PermissionDenied, "the request comes from another origin"));
        }
        if request.method() != Method::POST {
            return Err(RpcError::fixed(Code::Unimplemented, "this path needs the method POST"));
        }
        let caller = match request.headers().get(header::AUTHORIZATION) {
            // A token that is not UTF-8 remains invalid.
            Some(token) => Caller::from_token(&String::from_utf8_lossy(token.as_bytes())),
            None => Caller::Anonymous,
        };
        let path = request.uri().path().to_owned();
        let name = path.strip_prefix(DATA).unwrap_or_default();
        let facts = || {
            let mut facts = Facts::new("/console/data");
            facts.add("path", &path);
            facts
        };
        let need = if matches!(name, "backup" | "clients") { Need::Root } else { Need::Identity };
        let admitted = entrance.admit(Ok(caller.clone()), need, Effect::Nothing, facts).await;
        if name == "session" {
            let user = admitted.ok().and_then(|pass| {
                let user = pass.identity().ok().flatten();
                pass.end(Code::Ok);
                user
            });
            return self.session(user, entrance.certified()).await;
        }
        let mut pass = admitted?;
        let answer = self.read(name, &caller, &mut pass, request).await;
        pass.end(answer.as_ref().map_or_else(|error| error.code, |_| Code::Ok));
        answer
    }

    /// Answers an admitted request for the data with this name.
    async fn read(
        self: &Arc<Self>,
        name: &str,
        caller: &Caller,
        pass: &mut Pass,
        request: HttpRequest,
    ) -> Result<Value, RpcError> {
        let body = receive(request.into_body()).await?;
        // The other reads of keys are calls of the pass, which count by themselves.
        if matches!(name, "keys" | "leases") {
            pass.count(b"", body.len(), false).await?;
        }
        match name {
            "cluster" => self.cluster().await,
            "load" => Ok(self.load.since(parse(&body)?)),
            "keys" => keys::list(&self.member, caller, parse(&body)?).await,
            "usage" => usage::measure(&self.pacer, pass, parse(&body)?).await,
            "search" => search::find(&self.pacer, pass, parse(&body)?).await,
            "locks" => locks::list(&self.member, &self.pacer, pass, parse(&body)?).await,
            "users" => Ok(users::list(&self.member.auth(), pass.identity()?.as_ref())),
            "backup" => self.backup().await,
            "leases" => leases::list(&self.member, caller, parse(&body)?).await,
            "clients" => clients::list(&self.member).await,
            "checks" => self.checks().await,
            _ => Err(RpcError::fixed(Code::NotFound, "the console has no such path")),
        }
    }

    /// Returns the user with its permissions, and the settings of the console. Needs no token.
    async fn session(&self, user: Option<Identity>, certified: &Caller) -> Result<Value, RpcError> {
        let members_without_leader = self.members_without_leader().await?;
        let access_control = self.member.auth_is_enabled();
        let certificate = match certified {
            Caller::CommonName(name) if !name.is_empty() => Some(name.to_string()),
            _ => None,
        };
        Ok(json!({
            "access_control": access_control,
            "user": user.as_ref().map(|identity| identity.username.to_string()),
            "is_root": user.as_ref().map_or(!access_control, |identity| identity.check_root().is_ok()),
            "permissions": user.as_ref().map(users::permissions).unwrap_or_default(),
            "certificate": certificate,
            "needs_certificate": self.settings.needs_certificate,
            "allows_changes": self.settings.allows_changes,
            "members_without_leader": members_without_leader,
        }))
    }
}

/// Receives the body of a request for data.
async fn receive(mut body: Body) -> Result<Bytes, RpcError> {
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(RpcError::unknown)?.into_data() else { continue };
        if whole.len() + data.len() > REQUEST_BYTES_MAX {
            return Err(RpcError::fixed(Code::InvalidArgument, "the request is larger than 64 KiB"));
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole.freeze())
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, RpcError> {
    let body = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(body)
        .map_err(|error| RpcError { code: Code::InvalidArgument, message: error.to_string().into() })
}

fn unix_seconds() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64())
}

/// Creates an error with the form of the JSON API.
fn refuse(error: &RpcError) -> HttpResponse {
    let status = match error.code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unimplemented => StatusCode::METHOD_NOT_ALLOWED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    reply(status, &json!({"code": error.code as i32, "message": error.message}))
}

fn reply(status: StatusCode, answer: &Value) -> HttpResponse {
    let mut response = HttpResponse::new(Body::new(Full::new(Bytes::from(answer.to_string()))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
