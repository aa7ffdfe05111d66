//! The Cluster service. Its response headers contain revision 0.

use std::sync::Arc;

use stanchion_api::etcdserverpb as pb;
use stanchion_api::url::Endpoint;

use crate::calls::admission::Call;
use crate::{Front, Raw};
use stanchion_member::Encoded;
use stanchion_member::refusal::{BAD_MEMBER_URLS, RpcError};

pub(crate) async fn list(
    front: Arc<Front>,
    _: Call,
    request: Raw<pb::MemberListRequest>,
) -> Result<Encoded<pb::MemberListResponse>, RpcError> {
    let members = front.backend.reader()?.members(request.message.linearizable).await?;
    Ok(pb::MemberListResponse { header: Some(front.backend.header(0)), members }.into())
}

pub(crate) async fn add(
    front: Arc<Front>,
    _: Call,
    request: Raw<pb::MemberAddRequest>,
) -> Result<Encoded<pb::MemberAddResponse>, RpcError> {
    let urls = request.message.peer_ur_ls;
    check_peer_urls(&urls)?;
    let (member, members) = front.backend.member()?.member_add(urls, request.message.is_learner).await?;
    Ok(pb::MemberAddResponse { header: Some(front.backend.header(0)), member: Some(member), members }.into())
}

pub(crate) async fn remove(
    front: Arc<Front>,
    _: Call,
    request: Raw<pb::MemberRemoveRequest>,
) -> Result<Encoded<pb::MemberRemoveResponse>, RpcError> {
    let members = front.backend.member()?.member_remove(request.message.id).await?;
    Ok(pb::MemberRemoveResponse { header: Some(front.backend.header(0)), members }.into())
}

/// Changes a member's peer URLs. Invalid URLs are rejected as in [`add`]. etcd accepts them, and then each
/// member that connects to them stops.
pub(crate) async fn update(
    front: Arc<Front>,
    _: Call,
    request: Raw<pb::MemberUpdateRequest>,
) -> Result<Encoded<pb::MemberUpdateResponse>, RpcError> {
    check_peer_urls(&request.message.peer_ur_ls)?;
    let members =
        front.backend.member()?.member_update(request.message.id, request.message.peer_ur_ls).await?;
    Ok(pb::MemberUpdateResponse { header: Some(front.backend.header(0)), members }.into())
}

pub(crate) async fn promote(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::MemberPromoteRequest>,
) -> Result<Encoded<pb::MemberPromoteResponse>, RpcError> {
    let members = front.backend.member()?.member_promote(call.caller, request.message.id).await?;
    Ok(pb::MemberPromoteResponse { header: Some(front.backend.header(0)), members }.into())
}

fn check_peer_urls(urls: &[String]) -> Result<(), RpcError> {
    if !urls.is_empty() && urls.iter().all(|url| is_peer_url(url)) { Ok(()) } else { Err(BAD_MEMBER_URLS) }
}

fn is_peer_url(text: &str) -> bool {
    Endpoint::parse(text).is_ok_and(|url| url.is_unix() || url.tcp_address().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_have_scheme_host_and_port_but_no_path() {
        for good in ["http://127.0.0.1:2380", "https://a.b:80", "http://[::1]:80", "unix://localhost:0"] {
            assert!(is_peer_url(good), "{good}");
        }
        for bad in [
            "",
            "127.0.0.1:2380",
            "http://a",
            "http://a:1/",
            "http://a:1/p",
            "ftp://a:1",
            "http://:1",
            "http://a:x",
        ] {
            assert!(!is_peer_url(bad), "{bad}");
        }
        assert_eq!(check_peer_urls(&[]), Err(BAD_MEMBER_URLS));
    }
}
