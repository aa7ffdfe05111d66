//! Client for the requests between members that are not raft messages: members, versions, leases, hashes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use prost::Message as _;
use stanchion_api::report::MemberReport;
use stanchion_api::{etcdserverpb as pb, leasepb};
use tokio::time::timeout;

use crate::client::{Connection, Waits, Whole, empty, read_whole, timed_out};
use crate::database::{self, Download};
use crate::dialler::Dialler;
use crate::handler::{HashKv, MemberInfo, VersionInfo};
use crate::identity::{CLUSTER_ID, PEER_URLS};
use crate::idle::{Idle, Question, Reuse};
use crate::serve::{DESCRIPTOR, HashAnswer, RENEWALS, decode_numbers, encode_numbers, parse_members};
use crate::tunnel::{self, Tunnel};
use crate::url::{PeerUrl, PeerUrlError};

/// Largest response in bytes. The keys of a lease can be many.
const ANSWER_LIMIT: usize = 100 << 20;

/// Path of the only request that must not be repeated.
const PROMOTE: &str = "/members/promote/";

/// Reason for a failed request.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// The URL is invalid.
    #[error(transparent)]
    Url(#[from] PeerUrlError),
    /// The member was not reachable within the time limit.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The member refused the request.
    #[error("refused with {status}: {text}")]
    Refused {
        /// HTTP status.
        status: StatusCode,
        /// Reason, truncated to 256 bytes.
        text: String,
    },
    /// The response is invalid.
    #[error("the answer to {path} cannot be read: {what}")]
    Garbled {
        /// Path of the request.
        path: &'static str,
        /// Cause.
        what: String,
    },
}

/// Sends requests to other members, with a time limit per request. Clones share idle connections.
#[derive(Clone, Debug)]
pub struct Asker {
    limit: Duration,
    dialler: Dialler,
    idle: Arc<Idle>,
}

impl Asker {
    /// Creates a client without TLS. `limit` is the longest duration of a request, including the connection.
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self::with_dialler(limit, Dialler::default())
    }

    /// Creates a client that connects with `dialler`.
    #[must_use]
    pub fn with_dialler(limit: Duration, dialler: Dialler) -> Self {
        Self { limit, dialler, idle: Arc::default() }
    }

    /// A clone with another time limit.
    #[must_use]
    pub fn within(&self, limit: Duration) -> Self {
        Self { limit, ..self.clone() }
    }

    /// Members that the one at `url` knows, and the id of its cluster.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn members(&self, url: &str) -> Result<(u64, Vec<MemberInfo>), AskError> {
        const PATH: &str = "/members";
        let whole = self.ask(url, Method::GET, PATH, PATH, None, HeaderMap::new()).await?;
        let cluster = whole.headers.get(CLUSTER_ID).and_then(|id| id.to_str().ok());
        let cluster = cluster.and_then(|id| u64::from_str_radix(id, 16).ok());
        let cluster = cluster.ok_or(AskError::Garbled { path: PATH, what: "no cluster ID".to_owned() })?;
        let members =
            parse_members(&whole.body).map_err(|e| AskError::Garbled { path: PATH, what: e.to_string() })?;
        Ok((cluster, members))
    }

    /// Versions of the member at `url` and of its cluster.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn version(&self, url: &str) -> Result<VersionInfo, AskError> {
        const PATH: &str = "/version";
        let whole = self.ask(url, Method::GET, PATH, PATH, None, HeaderMap::new()).await?;
        serde_json::from_slice(&whole.body).map_err(|e| AskError::Garbled { path: PATH, what: e.to_string() })
    }

    /// Whether a downgrade is active.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn downgrade_enabled(&self, url: &str) -> Result<bool, AskError> {
        const PATH: &str = "/downgrade/enabled";
        let whole = self.ask(url, Method::GET, PATH, PATH, None, HeaderMap::new()).await?;
        whole.text().parse().map_err(|_| AskError::Garbled { path: PATH, what: whole.text() })
    }

    /// State of the member at `url`. A member that runs etcd refuses this with status 404.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn report(&self, url: &str) -> Result<MemberReport, AskError> {
        const PATH: &str = "/members/status";
        let whole = self.ask(url, Method::GET, PATH, PATH, None, HeaderMap::new()).await?;
        MemberReport::decode(whole.body).map_err(|e| AskError::Garbled { path: PATH, what: e.to_string() })
    }

    /// The descriptor of the process at `url`; see [`Endpoints::card`](crate::Endpoints::card). `None` for a member without one.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn card(&self, url: &str) -> Result<Option<Bytes>, AskError> {
        self.card_as(url, &[]).await
    }

    /// Same as [`card`](Self::card), for a member with these peer URLs. They tell a waiting process that a cluster exists.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn card_as(&self, url: &str, own_urls: &[String]) -> Result<Option<Bytes>, AskError> {
        let own = HeaderValue::from_str(&own_urls.join(",")).ok().filter(|own| !own.is_empty());
        self.optional(url, DESCRIPTOR, own.into_iter().map(|own| (PEER_URLS, own)).collect()).await
    }

    /// The load of the clients at `url`; see [`Endpoints::flows`](crate::Endpoints::flows). `None` for a member that runs etcd.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn flows(&self, url: &str) -> Result<Option<Bytes>, AskError> {
        self.optional(url, "/members/flows", HeaderMap::new()).await
    }

    /// The digest of the state at `url`; see [`Endpoints::digest`](crate::Endpoints::digest). `None` for a member that runs etcd.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn digest(&self, url: &str) -> Result<Option<Bytes>, AskError> {
        self.optional(url, "/members/digest", HeaderMap::new()).await
    }

    /// The latencies at `url`; see [`Endpoints::latencies`](crate::Endpoints::latencies). `None` for a member without them.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn latencies(&self, url: &str) -> Result<Option<Bytes>, AskError> {
        self.optional(url, "/members/latencies", HeaderMap::new()).await
    }

    /// Tells the member at `url` that `member_id` is away for a repair; see [`Endpoints::repairing`](crate::Endpoints::repairing).
    ///
    /// # Errors
    /// [`AskError`]. etcd and former releases refuse it with status 404.
    pub async fn announce_repair(&self, url: &str, cluster_id: u64, member_id: u64) -> Result<(), AskError> {
        let path = format!("{}{member_id}", database::REPAIRING);
        self.ask(url, Method::POST, database::REPAIRING, &path, None, of_cluster(cluster_id)).await.map(drop)
    }

    async fn optional(
        &self,
        url: &str,
        path: &'static str,
        headers: HeaderMap,
    ) -> Result<Option<Bytes>, AskError> {
        match self.ask(url, Method::GET, path, path, None, headers).await {
            Err(AskError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            asked => Ok(Some(asked?.body)),
        }
    }

    /// Renews a lease at the leader. Returns its granted time to live in seconds. An unknown lease causes
    /// status 404.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn renew_lease(&self, url: &str, lease_id: i64) -> Result<i64, AskError> {
        const PATH: &str = "/leases";
        let request = pb::LeaseKeepAliveRequest { id: lease_id };
        let whole = self.ask_protobuf(url, PATH, &request).await?;
        let answer = pb::LeaseKeepAliveResponse::decode(whole.body)
            .map_err(|e| AskError::Garbled { path: PATH, what: e.to_string() })?;
        if answer.id == lease_id {
            Ok(answer.ttl)
        } else {
            Err(AskError::Garbled { path: PATH, what: format!("it is about lease {:x}", answer.id) })
        }
    }

    /// Renews up to [`RENEWALS_PER_REQUEST_MAX`](crate::RENEWALS_PER_REQUEST_MAX) leases at the leader. Returns a result
    /// for each; see [`Endpoints::renew_leases`](crate::Endpoints::renew_leases). A leader that runs etcd refuses this with
    /// status 404.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn renew_leases(&self, url: &str, lease_ids: &[i64]) -> Result<Vec<Option<i64>>, AskError> {
        let body = Some(encode_numbers(lease_ids.iter().copied()));
        let whole = self.ask(url, Method::POST, RENEWALS, RENEWALS, body, HeaderMap::new()).await?;
        let ttls = decode_numbers(&whole.body).filter(|ttls| ttls.len() == lease_ids.len());
        let what = || format!("it has {} bytes for {} leases", whole.body.len(), lease_ids.len());
        let ttls = ttls.ok_or_else(|| AskError::Garbled { path: RENEWALS, what: what() })?;
        Ok(ttls.into_iter().map(|ttl| (ttl > 0).then_some(ttl)).collect())
    }

    /// Requests the remaining time and the keys of a lease from the leader. An unknown lease causes status
    /// 404.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn lease_time_to_live(
        &self,
        url: &str,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, AskError> {
        const PATH: &str = "/leases/internal";
        let request = leasepb::LeaseInternalRequest { lease_time_to_live_request: Some(request) };
        let whole = self.ask_protobuf(url, PATH, &request).await?;
        let answer = leasepb::LeaseInternalResponse::decode(whole.body)
            .map_err(|e| AskError::Garbled { path: PATH, what: e.to_string() })?;
        let found = answer.lease_time_to_live_response;
        found.ok_or(AskError::Garbled { path: PATH, what: "it is empty".to_owned() })
    }

    /// Promotes a learner at the leader. Returns all members afterwards.
    ///
    /// # Errors
    /// [`AskError`]; a refusal has a text of [`PromoteError`](crate::PromoteError).
    pub async fn promote(
        &self,
        url: &str,
        member_id: u64,
        token: Option<&str>,
    ) -> Result<Vec<MemberInfo>, AskError> {
        const PATH: &str = PROMOTE;
        let mut headers = HeaderMap::new();
        if let Some(token) = token.and_then(|token| HeaderValue::from_str(token).ok()) {
            headers.insert(http::header::AUTHORIZATION, token);
        }
        let path = format!("{PATH}{member_id}");
        let whole = self.ask(url, Method::POST, PATH, &path, Some(Bytes::new()), headers).await?;
        parse_members(&whole.body).map_err(|e| AskError::Garbled { path: PATH, what: e.to_string() })
    }

    /// Hash of a member's keys up to `revision`; 0 = the current revision.
    ///
    /// # Errors
    /// [`AskError`]; a refusal has a text of [`HashError`](crate::HashError).
    pub async fn hash_kv(&self, url: &str, cluster_id: u64, revision: i64) -> Result<HashKv, AskError> {
        const PATH: &str = "/members/hashkv";
        let mut headers = of_cluster(cluster_id);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let body = Bytes::from(format!("{{\"revision\":{revision}}}"));
        let whole = self.ask(url, Method::GET, PATH, PATH, Some(body), headers).await?;
        let answer: HashAnswer = serde_json::from_slice(&whole.body)
            .map_err(|e| AskError::Garbled { path: PATH, what: e.to_string() })?;
        Ok(HashKv {
            header_revision: answer.header.revision,
            hash: answer.hash,
            compact_revision: answer.compact_revision,
            hash_revision: answer.hash_revision,
        })
    }

    /// Requests the database of the member at `url` for the damaged member `member_id`. The time limit applies to each
    /// piece.
    ///
    /// # Errors
    /// [`AskError`]; a refusal has the status of a [`DonationError`](crate::DonationError).
    pub async fn database(&self, url: &str, cluster_id: u64, member_id: u64) -> Result<Download, AskError> {
        const PATH: &str = database::PATH;
        let asking = async {
            let (mut connection, path) = (self.connect(url).await?, format!("{PATH}{member_id}"));
            let response = connection.send(Method::GET, &path, of_cluster(cluster_id), empty()).await?;
            let body = with_status(response, StatusCode::OK).await?.into_body();
            let size = hyper::body::Body::size_hint(&body).exact();
            let size = size.ok_or(AskError::Garbled { path: PATH, what: "no size".to_owned() })?;
            Ok(Download { size, body, limit: self.limit, _connection: connection })
        };
        timeout(self.limit, asking).await.map_err(|_| timed_out(PATH))?
    }

    /// Opens a tunnel to the member `member_id` at `url`. `query` must be valid in a URL. The time limit applies to the
    /// opening, and to each write that makes no progress.
    ///
    /// # Errors
    /// [`AskError`]. A member that takes no tunnel refuses it with status 404.
    pub async fn tunnel(
        &self,
        url: &str,
        cluster_id: u64,
        member_id: u64,
        query: &str,
    ) -> Result<Tunnel, AskError> {
        const PATH: &str = tunnel::PATH;
        let opening = async {
            let (mut connection, mut headers) = (self.connect(url).await?, of_cluster(cluster_id));
            tunnel::add_upgrade(&mut headers);
            let response =
                connection.send(Method::GET, &format!("{PATH}{member_id}?{query}"), headers, empty()).await?;
            let response = with_status(response, StatusCode::SWITCHING_PROTOCOLS).await?;
            Ok(Tunnel::new(hyper::upgrade::on(response).await.map_err(io::Error::other)?))
        };
        timeout(self.limit, opening).await.map_err(|_| timed_out(PATH))?
    }

    async fn connect(&self, url: &str) -> Result<Connection, AskError> {
        let target: PeerUrl = url.parse()?;
        self.dialler.check(&target)?;
        let waits = Waits { dial: self.limit, write: self.limit };
        Ok(Connection::open(&self.dialler, &target, waits).await?)
    }

    async fn ask_protobuf(
        &self,
        url: &str,
        path: &'static str,
        message: &impl prost::Message,
    ) -> Result<Whole, AskError> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/protobuf"));
        self.ask(url, Method::POST, path, path, Some(message.encode_to_vec().into()), headers).await
    }

    /// Sends a request to `path`. Errors name it as `kind`.
    async fn ask(
        &self,
        url: &str,
        method: Method,
        kind: &'static str,
        path: &str,
        body: Option<Bytes>,
        headers: HeaderMap,
    ) -> Result<Whole, AskError> {
        let question = Question {
            method,
            path,
            headers,
            body: body.unwrap_or_default(),
            answer_limit: ANSWER_LIMIT,
            reuse: if kind == PROMOTE { Reuse::Never } else { Reuse::OrRepeat },
        };
        let asked = timeout(self.limit, self.idle.ask(url, &question, self.connect(url))).await;
        let whole = asked.map_err(|_| timed_out(kind))??;
        if whole.status == StatusCode::OK {
            Ok(whole)
        } else {
            Err(AskError::Refused { status: whole.status, text: whole.text() })
        }
    }
}

/// Returns the response if it has the `expected` status, and otherwise its refusal.
async fn with_status(
    response: Response<Incoming>,
    expected: StatusCode,
) -> Result<Response<Incoming>, AskError> {
    if response.status() == expected {
        return Ok(response);
    }
    let whole = read_whole(response, ANSWER_LIMIT).await?;
    Err(AskError::Refused { status: whole.status, text: whole.text() })
}

/// Headers that name the sender's cluster.
fn of_cluster(cluster_id: u64) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Ok(cluster) = HeaderValue::from_str(&format!("{cluster_id:x}")) {
        headers.insert(CLUSTER_ID, cluster);
    }
    headers
}
