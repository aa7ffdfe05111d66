//! Tests of the v2 API in a cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::system::process::http;

/// Sends a request of a user through a member. Returns the status and the JSON.
fn call(
    member: &Member,
    user: (&str, &str),
    method: &str,
    path: &str,
    body: &str,
) -> (u16, serde_json::Value) {
    let credentials = STANDARD.encode(format!("{}:{}", user.0, user.1));
    let headers = format!(
        "Authorization: Basic {credentials}\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let address = member.client.trim_start_matches("http://");
    let (status, _, body) = http(address, method, path, &headers);
    (status, serde_json::from_slice(&body).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_of_users_apply_to_the_next_write_through_any_member() {
    let dir = tempfile::tempdir().unwrap();
    let members = three_with(dir.path(), &[("enable-v2", "true"), ("bcrypt-cost", "4")]);
    let leader = agreed_leader(&members).await;
    let root = ("root", "r");
    let manage = |path: &str, change: serde_json::Value| {
        let (status, answer) = call(&members[leader], root, "PUT", path, &change.to_string());
        assert!(matches!(status, 200 | 201), "{path}: {status} {answer}");
    };
    put(&members[leader], "/a/b", "0").await;
    manage("/v2/auth/users/root", serde_json::json!({"user": "root", "password": "r"}));
    manage("/v2/auth/users/ann", serde_json::json!({"user": "ann", "password": "0"}));
    let all = serde_json::json!({"kv": {"read": ["/a/*"], "write": ["/a/*"]}});
    manage("/v2/auth/roles/app", serde_json::json!({"role": "app", "permissions": all}));
    manage("/v2/auth/enable", serde_json::json!({}));
    for round in 0..10 {
        let (old, new) = (round.to_string(), (round + 1).to_string());
        manage("/v2/auth/users/ann", serde_json::json!({"user": "ann", "grant": ["app"]}));
        for member in &members {
            assert_eq!(call(member, ("ann", &old), "PUT", "/v2/keys/a/b", "value=1").0, 200);
        }
        manage("/v2/auth/users/ann", serde_json::json!({"user": "ann", "password": new}));
        for member in &members {
            assert_eq!(call(member, ("ann", &old), "PUT", "/v2/keys/a/b", "value=2").0, 401);
            assert_eq!(call(member, ("ann", &new), "PUT", "/v2/keys/a/b", "value=3").0, 200);
        }
        manage("/v2/auth/users/ann", serde_json::json!({"user": "ann", "revoke": ["app"]}));
        for member in &members {
            let (status, refused) = call(member, ("ann", &new), "PUT", "/v2/keys/a/b", "value=4");
            assert_eq!((status, &refused["errorCode"]), (401, &110.into()));
        }
    }
    let (_, read) = call(&members[leader], root, "GET", "/v2/keys/a/b?quorum=true", "");
    assert_eq!(read["node"]["value"], "3");

    let followers = eventually("an append to each follower", async || {
        let (_, statistics) = call(&members[leader], root, "GET", "/v2/stats/leader", "");
        let followers = statistics["followers"].as_object()?.clone();
        let is_known = |follower: &serde_json::Value| follower["counts"]["success"].as_u64() > Some(0);
        followers.values().all(is_known).then_some(followers)
    })
    .await;
    assert_eq!(followers.len(), 2);
    for follower in followers.values() {
        let time = |name: &str| follower["latency"][name].as_f64().unwrap();
        assert!(0.0 < time("minimum") && time("minimum") <= time("average"), "{follower}");
        assert!(time("average") <= time("maximum"), "{follower}");
    }
    for (at, member) in members.iter().enumerate() {
        let (_, own) = call(member, root, "GET", "/v2/stats/self", "");
        let way = if at == leader { "send" } else { "recv" };
        for name in ["AppendRequestCnt", "PkgRate", "BandwidthRate"] {
            assert!(own[format!("{way}{name}")].as_f64() > Some(0.0), "{way}{name} in {own}");
        }
    }
}
