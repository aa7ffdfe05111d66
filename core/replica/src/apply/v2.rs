//! v2 requests in logs of etcd 3.5 and older, which published member attributes and the cluster version in
//! this form.
//!
//! All other v2 requests have no effect, because the v2 store no longer exists.

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use stanchion_api::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};

use super::Request;
use super::error::Undecodable;

/// Fields of `etcdserverpb.Request` that are used.
#[derive(Clone, PartialEq, Message)]
struct V2Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
    #[prost(string, tag = "4")]
    value: String,
}

/// Tag of the field `id`, which every release writes first. Most current requests begin differently, which
/// saves a second decoding.
const FIRST_TAG: u8 = 1 << 3;
const METHODS: [&str; 5] = ["PUT", "POST", "DELETE", "QGET", "SYNC"];

/// Decodes a v2 request as the equivalent current one; `None` for other entries. The forms cannot be confused: where a v2 request has its
/// method, a current one has a message, and no method is a valid message.
pub(crate) fn read(data: Bytes) -> Result<Option<Request>, Undecodable> {
    if data.first() != Some(&FIRST_TAG) {
        return Ok(None);
    }
    match V2Request::decode(data).ok().filter(|r| METHODS.contains(&r.method.as_str())) {
        Some(request) => meaning(&request).map(Some),
        None => Ok(None),
    }
}

/// Meaning of an encoded v2 request.
pub(crate) fn meaning_of(request: Bytes) -> Result<Request, Undecodable> {
    let request = V2Request::decode(request);
    meaning(&request.map_err(|e| Undecodable(format!("its v2 request cannot be decoded: {e}")))?)
}

fn meaning(request: &V2Request) -> Result<Request, Undecodable> {
    if request.method != "PUT" {
        return Ok(Request::Nothing);
    }
    if request.path == "/0/version" {
        return Ok(Request::ClusterVersion(ClusterVersionSetRequest { ver: request.value.clone() }));
    }
    let id = request.path.strip_prefix("/0/members/").and_then(|path| path.strip_suffix("/attributes"));
    let Some(id) = id else { return Ok(Request::Nothing) };
    let wrong = || Undecodable(format!("its v2 request publishes {:?} at {}", request.value, request.path));
    let member_id = u64::from_str_radix(id, 16).map_err(|_| wrong())?;
    let member_attributes = Some(attributes(&request.value).ok_or_else(wrong)?);
    Ok(Request::MemberAttributes(ClusterMemberAttrSetRequest { member_id, member_attributes }))
}

/// Decodes the attributes that a member has published as JSON.
pub(crate) fn attributes(json: &str) -> Option<Attributes> {
    #[derive(Deserialize)]
    struct Published {
        #[serde(default)]
        name: String,
        #[serde(rename = "clientURLs", default)]
        client_urls: Option<Vec<String>>,
    }
    let published: Published = serde_json::from_str(json).ok()?;
    Some(Attributes { name: published.name, client_urls: published.client_urls.unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb as pb;
    use stanchion_api::raft_request::{RequestKind, wrap};

    use super::*;

    fn entry(method: &str, path: &str, value: &str) -> Bytes {
        // Encoded like in 3.5: every scalar, with the id first and unused fields last.
        let text = V2Request { method: method.into(), path: path.into(), value: value.into() };
        let mut bytes = vec![0x08, 0x81, 0x9a, 0x9a, 0x28];
        bytes.extend(text.encode_to_vec());
        bytes.extend([0x28, 0, 0x32, 0, 0x38, 0, 0x48, 0, 0x50, 0, 0x80, 0x01, 0]);
        bytes.into()
    }

    #[test]
    fn members_and_versions_are_published_so() {
        let path = "/0/members/249a333af4fe0c78/attributes";
        let value = r#"{"name":"n1","clientURLs":["http://127.0.0.1:24790"]}"#;
        match read(entry("PUT", path, value)).unwrap() {
            Some(Request::MemberAttributes(request)) => {
                assert_eq!(request.member_id, 0x249a_333a_f4fe_0c78);
                assert_eq!(request.member_attributes.unwrap().name, "n1");
            }
            other => panic!("{other:?}"),
        }
        match read(entry("PUT", "/0/version", "3.5.0")).unwrap() {
            Some(Request::ClusterVersion(request)) => assert_eq!(request.ver, "3.5.0"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn other_v2_data_is_nothing_and_requests_of_today_are_none() {
        for (method, path) in [("PUT", "/1/a"), ("SYNC", ""), ("DELETE", "/0/version"), ("QGET", "/1")] {
            assert!(matches!(read(entry(method, path, "v")), Ok(Some(Request::Nothing))), "{method} {path}");
        }
        let put = pb::PutRequest { key: "PUT".into(), value: "PUT".into(), ..Default::default() };
        let header = pb::RequestHeader { id: 7, ..Default::default() };
        assert!(matches!(read(wrap(&header, RequestKind::Put, &put.encode_to_vec())), Ok(None)));
        assert!(matches!(read(Bytes::from_static(b"\xff\xff")), Ok(None)));
        assert!(read(entry("PUT", "/0/members/7/attributes", "{")).is_err());
    }
}
