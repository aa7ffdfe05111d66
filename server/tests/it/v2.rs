//! Tests of the v2 API with a running member.

use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::ctl_more::{ctl, done};
use crate::system::process::{Server, TIMEOUT};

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

/// Starts a member with access control. The user `ann` may read and write the keys of these patterns.
fn with_role(dir: &Path, patterns: &[&str]) -> Server {
    let server = Server::start(dir, &["--enable-v2", "--bcrypt-cost=4"]);
    for (path, change) in [
        ("users/root", json!({"user": "root", "password": "r"})),
        ("roles/app", json!({"role": "app", "permissions": {"kv": {"read": patterns, "write": patterns}}})),
        ("users/ann", json!({"user": "ann", "password": "a", "roles": ["app"]})),
        ("enable", json!({})),
    ] {
        let (status, answer) = call(&server, "PUT", &format!("/v2/auth/{path}"), &change.to_string());
        assert!(status < 300, "{path}: {answer}");
    }
    server
}

#[test]
fn a_prefix_allows_all_requests_for_its_directory_and_none_for_the_key_of_that_name() {
    let dir = tempfile::tempdir().unwrap();
    let server = with_role(dir.path(), &["/app/*"]);
    let ann = |method, path: &str| call_as(&server, "ann:a", method, &format!("/v2/keys{path}"), "");
    for (method, path, expected) in [
        ("GET", "/app/?recursive=true", 404),
        ("DELETE", "/app/?recursive=true", 404),
        ("PUT", "/app?value=1", 401),
        ("PUT", "/app/?dir=true", 201),
        ("DELETE", "/app/?dir=true", 200),
        ("POST", "/app/?value=1", 201),
        ("GET", "/app/?wait=true&recursive=true&waitIndex=1", 200),
        ("DELETE", "/app/?recursive=true", 200),
    ] {
        assert_eq!(ann(method, path).0, expected, "{method} {path}");
    }
    let secret = call_as(&server, "root:r", "PUT", "/v2/keys/app", "value=secret").1;
    for (method, path) in [("GET", "/app/"), ("PUT", "/app/?dir=true"), ("DELETE", "/app/?recursive=true")] {
        assert_eq!(ann(method, path).0, 401, "{method} {path}");
    }
    // A key of a v3 client turns `/app` into a directory, which is removed and then expires.
    let index = &secret["node"]["modifiedIndex"];
    for (method, path) in [("DELETE", "/app/?recursive=true"), ("PUT", "/app/?prevExist=true&ttl=0")] {
        done(&server, &["--user=ann:a", "put", "/app/x", "1"], "");
        let (status, changed) = ann(method, path);
        assert_eq!(status, 200, "{method} {path}");
        if method == "PUT" {
            let next = changed["node"]["modifiedIndex"].as_i64().unwrap() + 1;
            assert_eq!(ann("GET", &format!("/app/?wait=true&waitIndex={next}")).1["action"], "expire");
        }
        assert_eq!(call_as(&server, "root:r", "GET", "/v2/keys/app", "").1["node"], secret["node"]);
    }
    let first = ann("GET", &format!("/app/?wait=true&recursive=true&waitIndex={index}")).1;
    assert_eq!(first["node"]["key"], "/app/x", "the event of the file is left out");
}

#[test]
fn changes_of_roles_take_effect_completely_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let server = with_role(dir.path(), &["/a*", "*", "/a!", "/a"]);
    let root = |method, path: &str, change: Value| {
        call_as(&server, "root:r", method, &format!("/v2/auth/{path}"), &change.to_string())
    };
    let write = |path: &str| call_as(&server, "ann:a", "PUT", &format!("/v2/keys{path}"), "value=1").0;
    assert_eq!(write("/b"), 201);
    let change = |how: &str, patterns: &[&str]| {
        let (status, role) =
            root("PUT", "roles/app", json!({"role": "app", how: {"kv": {"write": patterns}}}));
        assert_eq!((status, &role["permissions"]["kv"]["read"]), (200, &json!(["*", "/a", "/a!", "/a*"])));
        role["permissions"]["kv"]["write"].clone()
    };
    assert_eq!(change("revoke", &["*", "/a*"]), json!(["/a", "/a!"]));
    assert_eq!([write("/b"), write("/ab"), write("/a")], [401, 401, 201]);
    assert_eq!(change("grant", &["/a*"]), json!(["/a", "/a!", "/a*"]));
    assert_eq!(change("revoke", &["/a", "/a*"]), json!(["/a!"]));
    assert_eq!([write("/ab"), write("/a")], [401, 401]);
    for (path, change, status) in [
        ("users/bob", json!({"user": "bob", "password": "b", "roles": ["app", "none"]}), 404),
        ("roles/new", json!({"role": "new", "permissions": {"kv": {"read": ["/a", ""]}}}), 400),
    ] {
        assert_eq!([root("PUT", path, change).0, root("GET", path, json!({})).0], [status, 404], "{path}");
    }
    assert_eq!(
        root("PUT", "users/root", json!({"user": "root", "password": "s", "revoke": ["root"]})).0,
        403
    );
    assert_eq!(root("GET", "users/root", json!({})).0, 200, "the password has stayed");
}

#[test]
fn overwriting_a_key_does_not_fill_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2", "--quota-backend-bytes=8000000"]);
    assert!(server.line("--enable-v2 compacts the history").contains("500000"));
    let form = format!("value={}&noValueOnSuccess=true", "x".repeat(20_000));
    for write in 1..=600 {
        let (status, answer) = call(&server, "PUT", "/v2/keys/leader", &form);
        assert!(status < 300, "write {write}: {answer}");
        // A compaction follows every 25 writes. The removal of its rows may take long on a busy machine.
        if write % 25 == 0 && write >= 75 {
            server.wait_for_line("finished scheduled compaction");
        }
    }
    // 20 revisions are less than the kept size, and the events do not depend on the store's history.
    assert_eq!(server.send("POST", "/v3/kv/range", r#"{"key":"eA==","revision":581}"#).0, 200);
    assert_eq!(
        call(&server, "GET", "/v2/keys/leader?wait=true&waitIndex=2", "").1["node"]["modifiedIndex"],
        2
    );
}

#[test]
fn a_full_database_still_removes_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2"]);
    for path in ["/file", "/directory/file"] {
        assert_eq!(call(&server, "PUT", &format!("/v2/keys{path}"), "value=1").0, 201);
    }
    server.stop(Signal::TERM);
    let flags = ["--enable-v2", "--quota-backend-bytes=1", "--auto-compaction-retention=0"];
    let server = Server::start(dir.path(), &flags);
    assert!(!server.said.contains("compacts the history"), "a given retention counts");
    assert_eq!(call(&server, "DELETE", "/v2/keys/file", "").0, 200);
    assert_eq!(call(&server, "PUT", "/v2/keys/file", "value=1").0, 500);
    assert_eq!(call(&server, "DELETE", "/v2/keys/directory?recursive=true", "").0, 200);
    assert_eq!(call(&server, "GET", "/v2/keys/?recursive=true", "").1["node"], json!({"dir": true}));
}

#[test]
fn a_wait_sees_the_write_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2", "--unsafe-no-fsync"]);
    for round in 0..1100 {
        let (_, written) =
            call(&server, "PUT", "/v2/keys/a", &format!("value={round}&ttl={}", 86_400 + round));
        let index = written["node"]["modifiedIndex"].as_i64().unwrap();
        let wait =
            |index: i64| call(&server, "GET", &format!("/v2/keys/a?wait=true&waitIndex={index}"), "").1;
        // A history that lacks the write would still have the event that the write displaces.
        if round >= 1000 {
            let cause = format!("the requested history has been cleared [{}/{}]", index - 999, index - 1000);
            assert_eq!(wait(index - 1000)["cause"], cause);
            assert_eq!(wait(index)["node"]["value"], round.to_string());
        }
    }
    let leases: Value = serde_json::from_str(&server.send("POST", "/v3/lease/leases", "{}").1).unwrap();
    assert!(leases["leases"].as_array().unwrap().len() <= 2, "all TTLs share them: {leases}");
}

/// A copy from another cluster brings names that the revision has not reached.
#[test]
fn new_names_in_a_queue_follow_all_that_it_has() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2"]);
    let write = |method, path: &str| {
        let (status, answer) = call(&server, method, &format!("/v2/keys{path}"), "");
        assert!(status < 300, "{method} {path}: {answer}");
        answer["node"].clone()
    };
    for (queue, form, ahead) in [
        ("/next", "?value=1", 2),
        ("/file", "?value=1", 900),
        ("/empty", "?dir=true", 900),
        ("/deep", "/a", 900),
    ] {
        write("PUT", &format!("{queue}/0a"));
        let index = write("PUT", &format!("{queue}/0b"))["modifiedIndex"].as_i64().unwrap();
        let mut last = format!("{queue}/{:020}", index + ahead);
        write("PUT", &format!("{last}{form}"));
        for round in 0..4 {
            let name = write("POST", queue)["key"].as_str().unwrap().to_owned();
            assert!(name > last && name.len() == last.len(), "{name} after {last}");
            if round == 1 {
                write("DELETE", &format!("{name}?recursive=true"));
            }
            last = name;
        }
    }
    let plain = write("POST", "/plain");
    assert_eq!(plain["key"], format!("/plain/{:020}", plain["createdIndex"].as_i64().unwrap()));
}

#[test]
fn a_deletion_removes_the_records_only_with_all_files() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--enable-v2"]);
    assert_eq!(call(&server, "PUT", "/v2/keys/lock", "value=a&ttl=3600").0, 201);
    for prefix in [".etcd-v2", "."] {
        let (code, _, errors) = ctl(&server, &["del", prefix, "--prefix"], "");
        assert!(code != 0 && errors.contains("are reserved"), "{prefix}: {errors}");
    }
    assert_eq!(tree(&server), ["/lock=a for 1 h"]);
    done(&server, &["del", "", "--prefix"], "");
    assert!(tree(&server).is_empty());
}

/// The nodes of a member: a path, its value, and whether it expires.
fn tree(server: &Server) -> Vec<String> {
    let (mut nodes, mut lines) =
        (vec![call(server, "GET", "/v2/keys/?recursive=true", "").1["node"].take()], Vec::new());
    while let Some(node) = nodes.pop() {
        nodes.extend(node["nodes"].as_array().into_iter().flatten().cloned());
        let ttl =
            node["ttl"].as_i64().map(|ttl| format!(" for {} h", (ttl + 1800) / 3600)).unwrap_or_default();
        lines.extend(
            node["key"].as_str().map(|key| format!("{key}={}{ttl}", node["value"].as_str().unwrap_or("dir"))),
        );
    }
    lines.sort();
    lines
}

#[test]
fn mirrors_and_imports_copy_nodes_to_another_member_with_the_v2_api() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [source, mirrored, imported] = dirs.each_ref().map(|dir| Server::start(dir.path(), &["--enable-v2"]));
    let change = |requests: &[(&str, &str)]| {
        for (method, path) in requests {
            assert!(call(&source, method, &format!("/v2/keys{path}"), "").0 < 300, "{method} {path}");
        }
    };
    change(&[
        ("PUT", "/app/color?value=red"),
        ("PUT", "/empty/inner?dir=true&ttl=7200"),
        ("PUT", "/lock?value=a&ttl=3600"),
        ("PUT", "/old?value=a&ttl=3600"),
    ]);
    done(&source, &["put", "/old", "v3"], "");
    let (code, _, errors) = ctl(&imported, &["import"], &done(&source, &["export"], ""));
    assert!(code == 0 && errors.contains("reserved and left out"), "{errors}");
    assert_eq!(tree(&imported), ["/app/color=red", "/app=dir", "/lock=a", "/old=v3"]);
    let index = call(&imported, "PUT", "/v2/keys/app/size", "value=1").1["node"]["modifiedIndex"].to_string();
    done(&imported, &["del", "", "--from-key"], "");
    let (code, _, errors) = ctl(&imported, &["undo", "", "--to", &index, "--yes"], "");
    assert!(code == 0 && errors.contains("reserved and left out"), "{errors}");
    assert_eq!(tree(&imported), ["/app/color=red", "/app/size=1", "/app=dir", "/lock=a", "/old=v3"]);

    let mut command = Command::new(env!("CARGO_BIN_EXE_stanchion"));
    let mut mirror = Mirror(
        command
            .args([
                "ctl",
                "--command-timeout=60s",
                "--endpoints",
                &source.address,
                "make-mirror",
                &mirrored.address,
            ])
            .spawn()
            .unwrap(),
    );
    let mut await_copy = |expected: &[&str]| {
        assert_eq!(tree(&source), expected);
        let deadline = Instant::now() + TIMEOUT;
        while tree(&mirrored) != expected {
            assert!(
                mirror.0.try_wait().unwrap().is_none() && Instant::now() < deadline,
                "{:?}",
                tree(&mirrored)
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    await_copy(&[
        "/app/color=red",
        "/app=dir",
        "/empty/inner=dir for 2 h",
        "/empty=dir",
        "/lock=a for 1 h",
        "/old=v3",
    ]);
    change(&[
        ("DELETE", "/app/color"),
        ("PUT", "/app?prevExist=true&ttl=3600"),
        ("DELETE", "/empty?recursive=true"),
        ("PUT", "/lock?value=b&prevValue=a"),
        ("PUT", "/old?dir=true"),
        ("PUT", "/new/file?value=1&ttl=7200"),
    ]);
    await_copy(&["/app=dir for 1 h", "/lock=b", "/new/file=1 for 2 h", "/new=dir", "/old=dir"]);
}

/// A process that ends with the test.
struct Mirror(Child);

impl Drop for Mirror {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn records_of_format_1_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let put = |key: &str, value: &[u8]| json!({"request_put": {"key": STANDARD.encode(key), "value": STANDARD.encode(value)}});
    let success = [
        put(".etcd-v2/node/d", b"\x08\x01"),
        put("/d/f", b"v"),
        // Created at index 1; expires 2^62 ns after 1970.
        put(".etcd-v2/node/d/f", b"\x10\x01\x20\x80\x80\x80\x80\x80\x80\x80\x80\x40"),
        // The creation of `/d/f`.
        put(".etcd-v2/event", b"\x08\x01\x12\x04/d/f\x1a\x00"),
    ];
    assert_eq!(server.send("POST", "/v3/kv/txn", &json!({"success": success}).to_string()).0, 200);
    server.stop(Signal::TERM);
    let server = Server::start(dir.path(), &["--enable-v2"]);
    let file = call(&server, "GET", "/v2/keys/d/f", "").1["node"].take();
    assert_eq!(
        (&file["createdIndex"], &file["expiration"]),
        (&json!(1), &json!("2116-02-20T23:53:38.427387904Z"))
    );
    assert_eq!(call(&server, "GET", "/v2/keys/d/f?wait=true&waitIndex=2", "").1["action"], "create");
    assert_eq!(call(&server, "DELETE", "/v2/keys/d/f", "").0, 200);
    assert_eq!(tree(&server), ["/d=dir"]);
}
