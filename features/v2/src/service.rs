//! Dispatch of requests.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{Method, StatusCode};
use stanchion_front::{Entrance, HttpAnswer, HttpRequest, HttpResponse, HttpService, Need};
use stanchion_member::MemberHandle;
use stanchion_observe::metrics::Metrics;
use tokio::task::JoinSet;

use crate::access::Access;
use crate::answers::{method_not_allowed, moved, not_found, text};
use crate::cluster::failed;
use crate::figures::Figures;
use crate::follow::Follower;
use crate::leases::Leases;
use crate::path::{Location, Path, locate};
use crate::record::RESERVED;
use crate::retention::Retention;
use crate::store::Store;
use crate::unsent::Unsent;

/// Number of locks that order the writes of this member.
const TURNS: usize = 1024;

/// Configured limits.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Memory for large events that wait for their readers, in bytes.
    pub memory: usize,
    /// Maximum duration of a write.
    pub request_timeout: Duration,
    /// Whether the service compacts the history of the store.
    pub compacts: bool,
}

/// The v2 API of a member, as a service on its client port.
pub struct V2 {
    service: Arc<Service>,
    /// Dropping it ends the background tasks.
    _tasks: JoinSet<()>,
}

pub(crate) struct Service {
    pub(crate) store: Store,
    pub(crate) access: Access,
    pub(crate) follower: Arc<Follower>,
    pub(crate) figures: Figures,
    pub(crate) settings: Settings,
    pub(crate) began: SystemTime,
    pub(crate) leases: stanchion_sync::Mutex<Leases>,
    /// Locks by hash of a path.
    pub(crate) turns: Vec<tokio::sync::Mutex<()>>,
}

impl V2 {
    /// Creates the service and starts its background tasks. Must be called on a tokio runtime.
    #[must_use]
    pub fn start(member: MemberHandle, metrics: Arc<Metrics>, settings: Settings) -> V2 {
        let store = Store { member: member.clone(), unsent: Unsent::new(settings.memory) };
        let retention = settings.compacts.then(|| Retention::new(member.space().quota));
        if let Some(Retention { kept_bytes, .. }) = retention {
            tracing::info!(
                kept_bytes,
                "--enable-v2 compacts the history; --auto-compaction-retention replaces this rule"
            );
        }
        let follower = Follower::new(store.clone(), metrics, retention);
        let mut tasks = JoinSet::new();
        let (following, sweeping) = (follower.clone(), follower.clone());
        tasks.spawn(async move { following.follow().await });
        tasks.spawn(async move { sweeping.sweep().await });
        let service = Arc::new(Service {
            store,
            access: Access::new(member),
            follower,
            figures: Figures::default(),
            settings,
            began: SystemTime::now(),
            leases: stanchion_sync::Mutex::default(),
            turns: std::iter::repeat_with(tokio::sync::Mutex::default).take(TURNS).collect(),
        });
        V2 { service, _tasks: tasks }
    }
}

impl HttpService for V2 {
    fn serves(&self, path: &str) -> bool {
        path.starts_with("/v2/")
    }

    fn answer(&self, request: HttpRequest, entrance: Entrance) -> HttpAnswer {
        let service = self.service.clone();
        Box::pin(async move { service.answer(request, entrance).await })
    }

    fn reserved(&self) -> Option<&'static [u8]> {
        Some(RESERVED)
    }

    fn described_end(&self) -> &'static [u8] {
        // All paths begin with `/`, and `0` follows it.
        b"0"
    }

    fn end_streams(&self) {
        self.service.follower.end();
    }
}

impl Service {
    async fn answer(&self, request: HttpRequest, entrance: Entrance) -> HttpResponse {
        let path = match locate(request.uri().path()) {
            Location::Path(path) => path,
            Location::Malformed => return text(StatusCode::BAD_REQUEST, "400 Bad Request"),
            Location::Moved(path) => {
                let query = request.uri().query().map(|query| format!("?{query}"));
                return moved(request.method(), &(path + &query.unwrap_or_default()));
            }
        };
        if let Some(key) =
            path.strip_prefix(b"/v2/keys").filter(|key| matches!(key.first(), None | Some(b'/')))
        {
            let path =
                if key.is_empty() { Some(Path::root()) } else { Path::of_key(Bytes::copy_from_slice(key)) };
            return match (request.method(), path) {
                (
                    &Method::GET | &Method::HEAD | &Method::PUT | &Method::POST | &Method::DELETE,
                    Some(path),
                ) => self.keys(path, request, &entrance).await,
                (_, Some(_)) => method_not_allowed("HEAD,GET,PUT,POST,DELETE"),
                (_, None) => text(StatusCode::BAD_REQUEST, "the path has too many parts\n"),
            };
        }
        let Ok(path) = str::from_utf8(&path) else { return not_found() };
        if let Some(path) = path.strip_prefix("/v2/auth/") {
            return self.auth(path, request, &entrance).await;
        }
        if let Some(id) = path.strip_prefix("/v2/members").filter(|id| id.is_empty() || id.starts_with('/')) {
            return self.members(id.trim_start_matches('/'), request, &entrance).await;
        }
        let allowed = if path == "/v2/machines" { "GET,HEAD" } else { "GET" };
        let is_read =
            *request.method() == Method::GET || *request.method() == Method::HEAD && allowed != "GET";
        if !matches!(path, "/v2/machines" | "/v2/stats/self" | "/v2/stats/leader" | "/v2/stats/store") {
            return not_found();
        }
        if !is_read {
            return method_not_allowed(allowed);
        }
        let (head, _) = request.into_parts();
        let pass = match self.access.admit(&entrance, &head, "/v2/stats", Need::Nothing).await {
            Ok(pass) => pass,
            Err(error) => return failed(error),
        };
        let response = match path {
            "/v2/machines" => self.machines().await,
            "/v2/stats/self" => self.self_statistics().await,
            "/v2/stats/leader" => self.leader_statistics().await,
            _ => self.store_statistics(),
        };
        pass.end_with_status(response.status());
        response
    }
}
