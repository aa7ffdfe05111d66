//! Admission of calls while authentication is on.

use std::sync::Arc;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_auth::AuthStore;
use tonic::{Code, Request};

use super::wire::{self, ANY, END_STREAM, Frames, HEADERS, RST_STREAM};
use super::{Running, put, start};

pub(super) fn users() -> Arc<AuthStore> {
    let mut auth = AuthStore::default();
    for user in ["root", "ann"] {
        auth.add_user(user, "hash".into(), false).unwrap();
    }
    auth.grant_role("root", "root").unwrap();
    auth.enable().unwrap();
    Arc::new(auth)
}

async fn guarded() -> Running {
    let server = start().await;
    server.fake.0.lock().unwrap().auth = users();
    server
}

#[tokio::test]
async fn permissions_are_checked_before_the_member_is_called() {
    let server = guarded().await;
    let mut client = pb::maintenance_client::MaintenanceClient::new(server.channel.clone());
    for (token, refused) in [
        (None, Some(Code::InvalidArgument)),
        (Some("ann"), Some(Code::PermissionDenied)),
        (Some("root"), None),
    ] {
        let mut request = Request::new(pb::HashRequest::default());
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        assert_eq!(client.hash(request).await.err().map(|status| status.code()), refused, "{token:?}");
    }
}

/// The permission check uses the method that is served, regardless of the form of the path.
#[tokio::test]
async fn a_path_without_its_slash_reaches_no_method() {
    let server = guarded().await;
    let mut connection = wire::connect(&server.address, ANY).await;
    let mut frames = Frames::default();
    frames.call(1, "etcdserverpb.KV/Put");
    frames.message(END_STREAM, 1, &put("k", "v").encode_to_vec());
    frames.send(&mut connection).await;
    while !matches!(wire::receive(&mut connection).await, (HEADERS | RST_STREAM, _, 1, _)) {}
    assert!(server.fake.0.lock().unwrap().proposed.is_empty());
}
