//! Tests of the v2 API with a running member.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::Signal;

use crate::system::process::Server;

/// Sends a request with a form. Returns the status and the JSON.
fn call(server: &Server, method: &str, path: &str, form: &str) -> (u16, serde_json::Value) {
    call_as(server, "", method, path, form)
}

/// Sends a request with the credentials `user:password`, if they are not empty.
fn call_as(
    server: &Server,
    credentials: &str,
    method: &str,
    path: &str,
    form: &str,
) -> (u16, serde_json::Value) {
    let mut head = "Content-Type: application/x-www-form-urlencoded\r\n".to_owned();
    if !credentials.is_empty() {
        head += &format!("Authorization: Basic {}\r\n", STANDARD.encode(credentials));
    }
    head += &format!("Content-Length: {}\r\n\r\n{form}", form.len());
    let (status, _, body) = server.http(method, path, &head);
    // The body has several chunks if the request has waited for an event.
    let from = body.iter().position(|byte| *byte == b'{').unwrap_or(body.len());
    let mut values = serde_json::Deserializer::from_slice(&body[from..]).into_iter();
    (status, values.next().and_then(Result::ok).unwrap_or_default())
}

#[test]
fn without_the_flag_the_paths_are_unknown() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    for path in ["/v2/keys/a", "/v2/members", "/v2/machines"] {
        assert_eq!(server.get(path), (404, "404 page not found\n".to_owned()), "{path}");
    }
}

#[test]
fn both_apis_share_the_keys_and_a_restart_keeps_the_events() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2"]);
    let (status, written) = call(&server, "PUT", "/v2/keys/a/b", "value=1");
    assert_eq!((status, &written["action"]), (201, &"set".into()));
    // `/a/b` and `1` in base64.
    let (_, range) = server.send("POST", "/v3/kv/range", r#"{"key":"L2EvYg=="}"#);
    assert!(range.contains(r#""value":"MQ==""#), "{range}");
    // `.etcd-v2/x` is reserved.
    let (status, refused) = server.send("POST", "/v3/kv/put", r#"{"key":"LmV0Y2QtdjIveA=="}"#);
    assert_eq!(status, 400, "{refused}");
    assert!(refused.contains("are reserved"), "{refused}");
    // `/a/c` is written through v3.
    let (status, _) = server.send("POST", "/v3/kv/put", r#"{"key":"L2EvYw==","value":"Mg=="}"#);
    assert_eq!(status, 200);
    // `x` is not a path, so it causes no event.
    let (status, _) = server.send("POST", "/v3/kv/put", r#"{"key":"eA=="}"#);
    assert_eq!(status, 200);
    server.stop(Signal::TERM);

    let server = Server::start(dir.path(), &["--enable-v2"]);
    let index = written["node"]["modifiedIndex"].as_i64().unwrap();
    for (index, path) in [(index, "/a/b"), (index + 1, "/a/c")] {
        let wait = format!("/v2/keys/a?wait=true&recursive=true&waitIndex={index}");
        assert_eq!(call(&server, "GET", &wait, "").1["node"]["key"], path);
    }
    let (_, listing) = call(&server, "GET", "/v2/keys/a", "");
    assert_eq!(listing["node"]["nodes"].as_array().unwrap().len(), 2);
    let (_, next) = call(&server, "PUT", "/v2/keys/a/d", "value=3");
    assert_eq!(next["node"]["modifiedIndex"], index + 3);
}

/// The rules are those of `docs/v2.md`.
#[test]
fn requests_need_the_permissions_of_v3() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2", "--bcrypt-cost=4"]);
    let manage = |path: &str, change: &str| {
        let (status, answer) = call_as(&server, "root:r", "PUT", &format!("/v2/auth/{path}"), change);
        assert!(matches!(status, 200 | 201), "{path}: {status} {answer}");
    };
    for file in ["/a/b", "/f", "/other"] {
        assert_eq!(call(&server, "PUT", &format!("/v2/keys{file}"), "value=1").0, 201);
    }
    manage("users/root", r#"{"user":"root","password":"r"}"#);
    for (user, read, write) in [
        ("reader", r#""/a/*","/f""#, ""),
        ("writer", "", r#""/a/*","/f""#),
        ("both", r#""/a/*","/f""#, r#""/a/*","/f""#),
    ] {
        let permissions = format!(r#"{{"kv":{{"read":[{read}],"write":[{write}]}}}}"#);
        manage(&format!("roles/{user}"), &format!(r#"{{"role":"{user}","permissions":{permissions}}}"#));
        manage(
            &format!("users/{user}"),
            &format!(r#"{{"user":"{user}","password":"p","roles":["{user}"]}}"#),
        );
    }
    // A user of the v3 API.
    let (status, _) = server.send("POST", "/v3/auth/user/add", r#"{"name":"three","password":"p"}"#);
    assert_eq!(status, 200);
    let (status, _) = server.send("POST", "/v3/auth/user/grant", r#"{"user":"three","role":"reader"}"#);
    assert_eq!(status, 200);
    manage("enable", "");

    let requests = [
        ("GET", "/f", ""),
        ("GET", "/a", ""),
        ("GET", "/a?recursive=true", ""),
        ("GET", "/a/b?wait=true&waitIndex=2", ""),
        ("PUT", "/f", "value=2"),
        ("PUT", "/a/c", "value=2"),
        ("POST", "/a", "value=2"),
        ("DELETE", "/a/c", ""),
        ("GET", "/other", ""),
        ("GET", "/", ""),
        ("GET", "/?wait=true&recursive=true&waitIndex=2", ""),
        ("PUT", "/other", "value=2"),
        ("PUT", "/new", "dir=true"),
        ("DELETE", "/a?recursive=true", ""),
    ];
    // One letter for each request: `y` if it is permitted.
    for (credentials, permitted) in [
        ("", "nnnnnnnnnnnnnn"),
        ("reader:x", "nnnnnnnnnnnnnn"),
        ("reader:p", "yyyynnnnnnnnnn"),
        ("three:p", "yyyynnnnnnnnnn"),
        ("writer:p", "nnnnnnnnnnnnnn"),
        ("both:p", "yyyyyyyynnnnny"),
        ("root:r", "yyyyyyyyyyyyyy"),
    ] {
        // The user `both` has removed the directory.
        call_as(&server, "root:r", "PUT", "/v2/keys/a/b", "value=1");
        for ((method, path, form), permitted) in requests.iter().zip(permitted.chars()) {
            let (status, answer) = call_as(&server, credentials, method, &format!("/v2/keys{path}"), form);
            let refused = status == 401 && answer["errorCode"] == 110;
            assert_eq!(refused, permitted == 'n', "{credentials} {method} {path}: {status} {answer}");
            assert!(refused || status < 300, "{credentials} {method} {path}: {status} {answer}");
        }
    }
}
