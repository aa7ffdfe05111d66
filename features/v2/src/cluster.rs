//! Requests about members and statistics.

use http::request::Parts;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::url::split_scheme;
use stanchion_front::{Entrance, HttpRequest, HttpResponse, Need, Pass};
use stanchion_member::refusal::{MEMBER_NOT_FOUND, PEER_URL_EXISTS, RpcError};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tonic::body::Body;
use url::Url;

use crate::access::is_read;
use crate::answers::{empty, json_of, message, method_not_allowed, text};
use crate::error::{Code, Error};
use crate::service::Service;

/// Maximum size of a JSON request.
const JSON_MAX: usize = 1 << 20;

#[derive(Serialize)]
struct Member {
    id: String,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Vec<String>,
}

impl From<pb::Member> for Member {
    fn from(mut member: pb::Member) -> Member {
        member.peer_ur_ls.sort();
        member.client_ur_ls.sort();
        Member {
            id: format!("{:x}", member.id),
            name: member.name,
            peer_urls: member.peer_ur_ls,
            client_urls: member.client_ur_ls,
        }
    }
}

/// Reads a request in JSON. Returns `None` if it is invalid.
pub(crate) async fn read_json<T: DeserializeOwned>(body: Body) -> Option<T> {
    let body = Limited::new(body, JSON_MAX).collect().await.ok()?;
    serde_json::from_slice(&body.to_bytes()).ok()
}

/// Answer to a request that failed.
pub(crate) fn failed(error: RpcError) -> HttpResponse {
    let text = error.message.clone().into_owned();
    match Error::from(error).code {
        Code::Unauthorized => message(StatusCode::UNAUTHORIZED, "Insufficient credentials"),
        code => message(code.status(), &text),
    }
}

impl Service {
    /// Answers a request to `/v2/members` or below it.
    pub(crate) async fn members(
        &self,
        path: &str,
        request: HttpRequest,
        entrance: &Entrance,
    ) -> HttpResponse {
        if !matches!(*request.method(), Method::GET | Method::POST | Method::PUT | Method::DELETE) {
            return method_not_allowed("GET,POST,DELETE,PUT");
        }
        let (head, body) = request.into_parts();
        let need = if is_read(&head) { Need::Nothing } else { Need::Root };
        let mut pass = match self.access.admit(entrance, &head, "/v2/members", need).await {
            Ok(pass) => pass,
            Err(error) => return failed(error),
        };
        let mut response = match self.try_members(&mut pass, path, &head, body).await {
            Ok(response) => response,
            Err(error) if error == MEMBER_NOT_FOUND => {
                message(StatusCode::NOT_FOUND, &format!("No such member: {path}"))
            }
            Err(error) if error == PEER_URL_EXISTS => {
                message(StatusCode::CONFLICT, "membership: peerURL exists")
            }
            Err(error) => failed(error),
        };
        pass.end_with_status(response.status());
        if response.status() != StatusCode::UNAUTHORIZED {
            self.identify_cluster(response.headers_mut());
        }
        response
    }

    async fn try_members(
        &self,
        pass: &mut Pass,
        path: &str,
        head: &Parts,
        body: Body,
    ) -> Result<HttpResponse, RpcError> {
        let member = &self.store.member;
        match (&head.method, path) {
            (&Method::GET, "") => {
                let members = member.members(false).await?.into_iter().map(Member::from);
                let members: Vec<_> = members.collect();
                return Ok(json_of(StatusCode::OK, &serde_json::json!({ "members": members })));
            }
            (&Method::GET, "leader") => {
                let leader = member.standing().leader;
                let found = member.members(false).await?.into_iter().find(|member| member.id == leader);
                return Ok(match found {
                    Some(leader) => json_of(StatusCode::OK, &Member::from(leader)),
                    None => message(StatusCode::SERVICE_UNAVAILABLE, "During election"),
                });
            }
            (&Method::GET, _) => return Ok(message(StatusCode::NOT_FOUND, "Not found")),
            _ => {}
        }
        if path.is_empty() && head.method != Method::POST {
            return Ok(text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n"));
        }
        let id = || u64::from_str_radix(path, 16).map_err(|_| MEMBER_NOT_FOUND);
        if head.method == Method::DELETE {
            pass.call("/etcdserverpb.Cluster/MemberRemove", &pb::MemberRemoveRequest { id: id()? }).await?;
            return Ok(empty(StatusCode::NO_CONTENT));
        }
        let is_new = head.method == Method::POST;
        let id = if is_new { 0 } else { id()? };
        let peer_ur_ls = match peer_urls(head, body).await {
            Ok(urls) => urls,
            Err(refused) => return Ok(refused),
        };
        if is_new {
            let request = pb::MemberAddRequest { peer_ur_ls, is_learner: false };
            let added = pass.call("/etcdserverpb.Cluster/MemberAdd", &request).await?;
            let added =
                pb::MemberAddResponse::decode(added).map_err(RpcError::unknown)?.member.unwrap_or_default();
            return Ok(json_of(StatusCode::CREATED, &Member::from(added)));
        }
        pass.call("/etcdserverpb.Cluster/MemberUpdate", &pb::MemberUpdateRequest { id, peer_ur_ls }).await?;
        Ok(empty(StatusCode::NO_CONTENT))
    }

    /// Client URLs of all members, sorted and separated by a comma and a blank.
    pub(crate) async fn machines(&self) -> HttpResponse {
        match self.store.member.members(false).await {
            Ok(members) => {
                let mut urls: Vec<String> =
                    members.into_iter().flat_map(|member| member.client_ur_ls).collect();
                urls.sort();
                text(StatusCode::OK, urls.join(", "))
            }
            Err(error) => failed(error),
        }
    }

    /// State of this member.
    pub(crate) async fn self_statistics(&self) -> HttpResponse {
        let standing = self.store.member.standing();
        let members = match self.store.member.members(false).await {
            Ok(members) => members,
            Err(error) => return failed(error),
        };
        let own = members.into_iter().find(|member| member.id == standing.member_id);
        let time = |time| OffsetDateTime::from(time).format(&Rfc3339).unwrap_or_default();
        let role = self.store.member.raft_status().role;
        let (leader, since) = self.follower.leader();
        let uptime = since.elapsed().unwrap_or_default();
        let mut statistics = serde_json::json!({
            "name": own.map(|member| member.name).unwrap_or_default(),
            "id": format!("{:x}", standing.member_id),
            "state": if role == "StateLeader" { role } else { "StateFollower" },
            "startTime": time(self.began),
            "leaderInfo": {
                "leader": format!("{leader:x}"),
                "uptime": format!("{:.3}s", uptime.as_secs_f64()),
                "startTime": time(since),
            },
        });
        for (name, value) in self.follower.peers.totals() {
            statistics[name] = value;
        }
        json_of(StatusCode::OK, &statistics)
    }

    /// The other members, if this one is the leader.
    pub(crate) async fn leader_statistics(&self) -> HttpResponse {
        let standing = self.store.member.standing();
        if standing.leader != standing.member_id {
            return message(StatusCode::FORBIDDEN, "not current leader");
        }
        let members = match self.store.member.members(false).await {
            Ok(members) => members,
            Err(error) => return failed(error),
        };
        let others = members.into_iter().filter(|member| member.id != standing.member_id);
        let followers: serde_json::Map<_, _> = others
            .map(|member| (format!("{:x}", member.id), self.follower.peers.follower(member.id)))
            .collect();
        let leader = format!("{:x}", standing.leader);
        json_of(StatusCode::OK, &serde_json::json!({ "leader": leader, "followers": followers }))
    }

    /// Numbers of requests to this member.
    pub(crate) fn store_statistics(&self) -> HttpResponse {
        let mut values = self.figures.values();
        values.insert("expireCount".into(), self.follower.expired().into());
        values.insert("watchers".into(), self.follower.history.lock().waiting().into());
        json_of(StatusCode::OK, &values)
    }
}

/// Reads the peer URLs in a request, or returns the answer to an invalid one.
async fn peer_urls(head: &Parts, body: Body) -> Result<Vec<String>, HttpResponse> {
    #[derive(serde::Deserialize)]
    struct Urls {
        #[serde(rename = "peerURLs")]
        peer_urls: Vec<String>,
    }
    let kind = head.headers.get("content-type").map(|kind| String::from_utf8_lossy(kind.as_bytes()));
    let kind = kind.unwrap_or_default().into_owned();
    if kind != "application/json" {
        let text = format!("Bad Content-Type {kind}, accept application/json");
        return Err(message(StatusCode::UNSUPPORTED_MEDIA_TYPE, &text));
    }
    let refuse = |text: &str| message(StatusCode::BAD_REQUEST, text);
    let Some(Urls { peer_urls }) = read_json(body).await else {
        return Err(refuse("invalid JSON in request body"));
    };
    if peer_urls.is_empty() {
        return Err(refuse("no valid URLs given"));
    }
    for text in &peer_urls {
        let url = Url::parse(text).map_err(|error| refuse(&format!("{text}: {error}")))?;
        let authority = split_scheme(text).1;
        let has_port = authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if !matches!(url.scheme(), "http" | "https") || !has_port || url.path() != "/" {
            return Err(refuse(&format!("URL must have the form http://ADDRESS:PORT: {text}")));
        }
    }
    Ok(peer_urls)
}
