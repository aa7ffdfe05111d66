//! Passwords and tokens in debug output.

use stanchion_api::etcdserverpb::{
    AuthUserAddRequest, AuthenticateResponse, InternalAuthenticateRequest, InternalRaftRequest,
};

#[test]
fn secrets_do_not_appear() {
    let authenticate = InternalAuthenticateRequest {
        name: "alice".to_owned(),
        password: "secret".to_owned(),
        simple_token: "secret".to_owned(),
    };
    let user = AuthUserAddRequest {
        name: "alice".to_owned(),
        password: "secret".to_owned(),
        hashed_password: String::new(),
        options: None,
    };
    let request = InternalRaftRequest {
        authenticate: Some(authenticate),
        auth_user_add: Some(user),
        ..Default::default()
    };
    let text = format!("{request:?} {:?}", AuthenticateResponse { token: "secret".to_owned(), header: None });
    assert!(text.contains("alice") && text.contains("***") && !text.contains("secret"), "{text}");
}
