//! Responses to requests about members, versions, leases and hashes.

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use prost::Message as _;
use stanchion_api::{etcdserverpb as pb, leasepb};

use super::reply;
use crate::client::{Body, collect};
use crate::database::{self, DonationError};
use crate::handler::{Endpoints, HashError, LeaseError, MemberInfo, PromoteError};
use crate::identity::CLUSTER_ID;
use crate::transport::Transport;
use crate::tunnel::{self, Tunnel};

/// Path of the descriptor of a process.
pub(crate) const DESCRIPTOR: &str = "/members/card";
/// Largest request body in bytes.
const BODY_LIMIT: usize = 64 << 10;
/// Path for renewals of many leases, which etcd lacks. The request has their ids, and the response their TTLs or 0.
pub(crate) const RENEWALS: &str = "/leases/batch";
/// Maximum number of leases that one request renews.
pub const RENEWALS_PER_REQUEST_MAX: usize = BODY_LIMIT / size_of::<i64>();
pub(super) const JSON: &str = "application/json";
const PROTOBUF: &str = "application/protobuf";

/// Responds to a request with a valid method. Promotions are handled elsewhere.
pub(super) async fn answer(
    transport: &Transport,
    endpoints: &dyn Endpoints,
    path: &str,
    request: Request<Incoming>,
) -> Response<Body> {
    let identity = transport.identity();
    match path {
        "/version" => json(&endpoints.version(), ""),
        "/members" => reply::of_cluster(json(&endpoints.members(), "\n"), identity),
        "/downgrade/enabled" => reply::of_cluster(downgrade_enabled(endpoints).await, identity),
        "/members/hashkv" => {
            let own = identity.cluster_header();
            if request.headers().get(CLUSTER_ID).is_some_and(|cluster| cluster != own) {
                return reply::error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
            }
            let response = hash_kv(endpoints, request).await;
            let answered = response.status() == StatusCode::OK;
            if answered { reply::of_cluster(response, identity) } else { response }
        }
        "/members/status" => reply::of_cluster(report(endpoints).await, identity),
        "/members/digest" => match endpoints.digest() {
            Some(digest) => match digest.await {
                Ok(digest) => reply::with_type(StatusCode::OK, JSON, digest),
                Err(error) => reply::error(StatusCode::INTERNAL_SERVER_ERROR, &error),
            },
            None => reply::not_found(),
        },
        "/members/flows" => endpoints
            .flows()
            .map_or_else(reply::not_found, |flows| reply::with_type(StatusCode::OK, PROTOBUF, flows)),
        "/members/latencies" => endpoints
            .latencies()
            .map_or_else(reply::not_found, |latencies| reply::with_type(StatusCode::OK, JSON, latencies)),
        DESCRIPTOR => endpoints
            .card()
            .map_or_else(reply::not_found, |descriptor| reply::with_type(StatusCode::OK, JSON, descriptor)),
        "/leases" => renew_lease(endpoints, request).await,
        RENEWALS => renew_leases(endpoints, request).await,
        "/leases/internal" => lease_time_to_live(endpoints, request).await,
        _ if path.starts_with(tunnel::PATH) => open_tunnel(transport, endpoints, path, request),
        _ if path.starts_with(database::REPAIRING) => note_repair(transport, endpoints, path, &request),
        _ if path.starts_with(database::PATH) => donate(transport, endpoints, path, request).await,
        _ => match path.strip_prefix("/members/promote/") {
            Some(_) if request.method() != Method::POST => reply::not_allowed(Some("POST")),
            Some(id) => reply::of_cluster(promote(endpoints, id, request.headers()).await, identity),
            None => reply::not_found(),
        },
    }
}

fn json(value: &impl serde::Serialize, end: &str) -> Response<Body> {
    match serde_json::to_string(value) {
        Ok(text) => reply::with_type(StatusCode::OK, JSON, text + end),
        Err(error) => reply::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

async fn downgrade_enabled(endpoints: &dyn Endpoints) -> Response<Body> {
    match endpoints.downgrade_enabled().await {
        Ok(enabled) => reply::with_type(StatusCode::OK, "text/plain", enabled.to_string()),
        Err(why) => {
            reply::error(StatusCode::INTERNAL_SERVER_ERROR, &format!("failed linearized read: {why}"))
        }
    }
}

async fn donate(
    transport: &Transport,
    endpoints: &dyn Endpoints,
    path: &str,
    request: Request<Incoming>,
) -> Response<Body> {
    let Ok(member_id) = path[database::PATH.len()..].parse() else { return reply::not_found() };
    if request.method() != Method::GET {
        return reply::not_allowed(Some("GET"));
    }
    if request.headers().get(CLUSTER_ID).is_none_or(|id| id != transport.identity().cluster_header()) {
        return reply::error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    match endpoints.database(member_id).await {
        Ok(donation) => donation.into_response(),
        Err(DonationError::Unsupported) => reply::not_found(),
        Err(error @ DonationError::Busy) => reply::error(StatusCode::TOO_MANY_REQUESTS, &error.to_string()),
        Err(DonationError::Other(why)) => reply::error(StatusCode::SERVICE_UNAVAILABLE, &why),
    }
}

fn note_repair(
    transport: &Transport,
    endpoints: &dyn Endpoints,
    path: &str,
    request: &Request<Incoming>,
) -> Response<Body> {
    let Ok(member_id) = path[database::REPAIRING.len()..].parse() else { return reply::not_found() };
    if request.method() != Method::POST {
        return reply::not_allowed(Some("POST"));
    }
    if request.headers().get(CLUSTER_ID).is_none_or(|id| id != transport.identity().cluster_header()) {
        return reply::error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    endpoints.repairing(member_id);
    reply::with_type(StatusCode::OK, JSON, bytes::Bytes::from_static(b"{}"))
}

fn open_tunnel(
    transport: &Transport,
    endpoints: &dyn Endpoints,
    path: &str,
    request: Request<Incoming>,
) -> Response<Body> {
    let identity = transport.identity();
    if request.headers().get(CLUSTER_ID).is_none_or(|id| id != identity.cluster_header()) {
        return reply::error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    if path[tunnel::PATH.len()..].parse() != Ok(identity.member_id) {
        return reply::error(StatusCode::PRECONDITION_FAILED, "member ID mismatch");
    }
    let Some(sink) = endpoints.tunnel(request.uri().query().unwrap_or_default()) else {
        return reply::not_found();
    };
    // The task ends with the response, or with the connection.
    tokio::spawn(async move { hyper::upgrade::on(request).await.map(Tunnel::new).map(sink) });
    let mut response = Response::new(crate::client::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    tunnel::add_upgrade(response.headers_mut());
    response
}

async fn promote(endpoints: &dyn Endpoints, id: &str, headers: &HeaderMap) -> Response<Body> {
    let Ok(number) = id.parse::<u64>() else {
        let text = format!("member {id} not found in cluster");
        return reply::error(StatusCode::NOT_FOUND, &text);
    };
    let token = headers.get(header::AUTHORIZATION).and_then(|token| token.to_str().ok()).map(str::to_owned);
    match endpoints.promote(number, token).await {
        Ok(members) => json(&members, "\n"),
        Err(error @ PromoteError::NotFound) => reply::error(StatusCode::NOT_FOUND, &error.to_string()),
        Err(error @ (PromoteError::NotALearner | PromoteError::NotReady)) => {
            reply::error(StatusCode::PRECONDITION_FAILED, &error.to_string())
        }
        Err(PromoteError::Timeout | PromoteError::Other(_)) => {
            let body = r#"{"message":"Internal Server Error"}"#;
            reply::with_type(StatusCode::INTERNAL_SERVER_ERROR, JSON, body)
        }
    }
}

#[derive(serde::Deserialize)]
struct HashRequest {
    #[serde(default)]
    revision: i64,
}

#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct HashAnswer {
    pub(crate) header: HashHeader,
    pub(crate) hash: u32,
    #[serde(default)]
    pub(crate) compact_revision: i64,
    #[serde(default)]
    pub(crate) hash_revision: i64,
}

#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct HashHeader {
    #[serde(default)]
    pub(crate) revision: i64,
}

async fn hash_kv(endpoints: &dyn Endpoints, request: Request<Incoming>) -> Response<Body> {
    let Ok(body) = collect(request.into_body(), BODY_LIMIT).await else {
        return reply::error(StatusCode::BAD_REQUEST, "error reading body");
    };
    let Ok(asked) = serde_json::from_slice::<HashRequest>(&body) else {
        return reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match endpoints.hash_kv(asked.revision).await {
        Ok(hash) => json(
            &HashAnswer {
                header: HashHeader { revision: hash.header_revision },
                hash: hash.hash,
                compact_revision: hash.compact_revision,
                hash_revision: hash.hash_revision,
            },
            "",
        ),
        Err(error @ (HashError::Compacted | HashError::Future)) => {
            reply::error(StatusCode::BAD_REQUEST, &error.to_string())
        }
        Err(error) => reply::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// Reads and decodes a request about leases.
async fn lease_question<M>(
    request: Request<Incoming>,
    decode: impl FnOnce(Bytes) -> Option<M>,
) -> Result<M, Response<Body>> {
    let body = match collect(request.into_body(), BODY_LIMIT).await {
        Ok(body) => body,
        Err(error) if error.kind() == std::io::ErrorKind::FileTooLarge => {
            return Err(reply::error(StatusCode::PAYLOAD_TOO_LARGE, "request body too large"));
        }
        Err(_) => return Err(reply::error(StatusCode::BAD_REQUEST, "error reading body")),
    };
    decode(body).ok_or_else(|| reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request"))
}

fn protobuf(message: &impl prost::Message) -> Response<Body> {
    reply::with_type(StatusCode::OK, PROTOBUF, Bytes::from(message.encode_to_vec()))
}

async fn report(endpoints: &dyn Endpoints) -> Response<Body> {
    endpoints.report().await.map_or_else(|_| reply::not_found(), |report| protobuf(&report))
}

async fn renew_lease(endpoints: &dyn Endpoints, request: Request<Incoming>) -> Response<Body> {
    let asked = match lease_question(request, |body| pb::LeaseKeepAliveRequest::decode(body).ok()).await {
        Ok(asked) => asked,
        Err(refusal) => return refusal,
    };
    match endpoints.renew_lease(asked.id).await {
        Ok(ttl) => protobuf(&pb::LeaseKeepAliveResponse { header: None, id: asked.id, ttl }),
        Err(error @ LeaseError::NotPrimary) => reply::error(StatusCode::BAD_REQUEST, &error.to_string()),
        Err(error) => lease_error(&error),
    }
}

async fn renew_leases(endpoints: &dyn Endpoints, request: Request<Incoming>) -> Response<Body> {
    let ids = match lease_question(request, |body| decode_numbers(&body)).await {
        Ok(ids) => ids,
        Err(refusal) => return refusal,
    };
    match endpoints.renew_leases(ids).await {
        Ok(ttls) => {
            let body = encode_numbers(ttls.into_iter().map(Option::unwrap_or_default));
            reply::with_type(StatusCode::OK, "application/octet-stream", body)
        }
        Err(error) => lease_error(&error),
    }
}

/// Encodes a body for [`RENEWALS`]: eight bytes per number, big-endian.
pub(crate) fn encode_numbers(numbers: impl Iterator<Item = i64>) -> Bytes {
    numbers.flat_map(i64::to_be_bytes).collect()
}

/// Decodes such a body.
pub(crate) fn decode_numbers(body: &[u8]) -> Option<Vec<i64>> {
    let (numbers, rest) = body.as_chunks();
    rest.is_empty().then(|| numbers.iter().copied().map(i64::from_be_bytes).collect())
}

async fn lease_time_to_live(endpoints: &dyn Endpoints, request: Request<Incoming>) -> Response<Body> {
    let asked = match lease_question(request, |body| leasepb::LeaseInternalRequest::decode(body).ok()).await {
        Ok(asked) => asked,
        Err(refusal) => return refusal,
    };
    let Some(question) = asked.lease_time_to_live_request else {
        return reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    match endpoints.lease_time_to_live(question).await {
        Ok(mut found) => {
            found.header = Some(pb::ResponseHeader::default());
            protobuf(&leasepb::LeaseInternalResponse { lease_time_to_live_response: Some(found) })
        }
        Err(error) => lease_error(&error),
    }
}

fn lease_error(error: &LeaseError) -> Response<Body> {
    let status = match error {
        LeaseError::NotFound => StatusCode::NOT_FOUND,
        LeaseError::Behind => StatusCode::REQUEST_TIMEOUT,
        LeaseError::NotPrimary | LeaseError::Other(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    reply::error(status, &error.to_string())
}

/// Decodes a response to `/members`.
pub(crate) fn parse_members(body: &[u8]) -> serde_json::Result<Vec<MemberInfo>> {
    serde_json::from_slice(body)
}
