//! Tests every route of the JSON gateway with empty, truncated and repeated bodies.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::start;

/// Routes with one request and a response that ends.
const ROUTES: &[&str] = &[
    "/v3/kv/range",
    "/v3/kv/put",
    "/v3/kv/deleterange",
    "/v3/kv/txn",
    "/v3/kv/compaction",
    "/v3/lease/grant",
    "/v3/lease/revoke",
    "/v3/kv/lease/revoke",
    "/v3/lease/timetolive",
    "/v3/kv/lease/timetolive",
    "/v3/lease/leases",
    "/v3/kv/lease/leases",
    "/v3/cluster/member/add",
    "/v3/cluster/member/remove",
    "/v3/cluster/member/update",
    "/v3/cluster/member/list",
    "/v3/cluster/member/promote",
    "/v3/maintenance/alarm",
    "/v3/maintenance/status",
    "/v3/maintenance/defragment",
    "/v3/maintenance/hash",
    "/v3/maintenance/hashkv",
    "/v3/maintenance/transfer-leadership",
    "/v3/maintenance/downgrade",
    "/v3/auth/enable",
    "/v3/auth/disable",
    "/v3/auth/status",
    "/v3/auth/authenticate",
    "/v3/auth/user/add",
    "/v3/auth/user/get",
    "/v3/auth/user/list",
    "/v3/auth/user/delete",
    "/v3/auth/user/changepw",
    "/v3/auth/user/grant",
    "/v3/auth/user/revoke",
    "/v3/auth/role/add",
    "/v3/auth/role/get",
    "/v3/auth/role/list",
    "/v3/auth/role/delete",
    "/v3/auth/role/grant",
    "/v3/auth/role/revoke",
    "/v3/lock/lock",
    "/v3/lock/unlock",
    "/v3/election/campaign",
    "/v3/election/proclaim",
    "/v3/election/leader",
    "/v3/election/resign",
    "/v3/maintenance/snapshot",
];

/// Routes with a response that does not end.
const ENDLESS: &[&str] = &["/v3/watch", "/v3/election/observe"];

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_body_is_an_empty_message_and_what_follows_the_first_message_is_ignored() {
    let routes = ROUTES.iter().map(|path| async move {
        let answer = start().await.http("POST", path, "{}").await;
        for body in ["", " \n", "{}{}", "{} x"] {
            assert_eq!(start().await.http("POST", path, body).await, answer, "{path} with {body:?}");
        }
    });
    routes.collect::<JoinSet<()>>().join_all().await;
}

#[tokio::test]
async fn a_truncated_body_is_refused() {
    let server = start().await;
    for path in ROUTES.iter().chain(ENDLESS).chain(&["/v3/lease/keepalive"]) {
        for body in ["{", "{\"key", "{\"a\":", "{\"a\":1", "{\"a\":\"", "nul"] {
            let (status, answer) = server.http("POST", path, body).await;
            assert_eq!(
                (status, answer.contains("\"code\":3")),
                (400, true),
                "{path} with {body:?}: {answer}"
            );
        }
    }
}

#[tokio::test]
async fn each_message_of_a_keep_alive_is_answered_and_none_is_an_empty_answer() {
    let server = start().await;
    let path = "/v3/lease/keepalive";
    // The final chunk of a chunked body.
    assert_eq!(server.http("POST", path, "").await, (200, "0\r\n\r\n".to_owned()));
    let (status, answer) = server.http("POST", path, r#"{"ID":7}{"ID":7} {"ID":7}"#).await;
    assert_eq!((status, answer.matches(r#""TTL":"30""#).count()), (200, 3), "{answer}");
}

/// A watch continues after the client's last request.
#[tokio::test]
async fn both_messages_of_a_watch_are_answered() {
    let server = start().await;
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    let body = r#"{"create_request":{"key":"Zm9v"}}"#.repeat(2);
    let head = format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
    let mut answer = String::new();
    while answer.matches(r#""created":true"#).count() < 2 {
        let mut piece = [0; 4096];
        let length = stream.read(&mut piece).await.unwrap();
        assert_ne!(length, 0, "{answer}");
        answer.push_str(std::str::from_utf8(&piece[..length]).unwrap());
    }
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
}
