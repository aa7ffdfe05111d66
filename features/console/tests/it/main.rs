//! Tests of the console's paths on a real client port, with the fake member of `front`'s tests.

#[allow(dead_code, reason = "other tests use the rest")]
#[path = "../../../../core/front/tests/it/fake.rs"]
mod fake;

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fake::Fake;
use serde_json::{Value, json};
use stanchion_api::mvccpb::KeyValue;
use stanchion_auth::{AuthStore, Permission, PermissionType};
use stanchion_console::{Console, Settings};
use stanchion_front::{EventLoops, Front, Limits, Listener, Offer, Security, serve};
use stanchion_observe::metrics::Metrics;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

struct Running {
    fake: Fake,
    address: String,
    _stop: tokio::sync::watch::Sender<bool>,
}

async fn start(allows_changes: bool) -> Running {
    let fake = Fake::new();
    let metrics = Arc::new(Metrics::new(false).unwrap());
    let settings = Settings { allows_changes, ..Settings::default() };
    let console = Console::start(Arc::new(fake.clone()), metrics.clone(), settings);
    let member = Arc::new(fake.clone());
    let front = Front::new(
        stanchion_member::Backend::Member(member),
        Limits::default(),
        metrics,
        EventLoops::here(),
        None,
        vec![console],
    );
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    tokio::spawn(serve(front, Listener::Tcp(listener), Security::Plain, Offer::Everything, stopped));
    Running { fake, address, _stop: stop }
}

impl Running {
    /// Sends a request with additional header lines. Returns the status, the head and the body.
    async fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> (u16, String, String) {
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: a\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), head.to_lowercase(), body.to_owned())
    }

    async fn data(&self, name: &str, question: Value) -> Value {
        let (path, question) = (format!("/console/data/{name}"), question.to_string());
        let (status, _, body) = self.send("POST", &path, "Origin: http://a\r\n", &question).await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Asks for all parts of a scan. Returns the results with this name, and the number of parts.
    async fn scan(&self, path: &str, name: &str, mut question: Value) -> (Vec<Value>, usize) {
        let (mut results, mut parts) = (Vec::new(), 0);
        while parts == 0 || !question["from"].is_null() {
            let answer = self.data(path, question.clone()).await;
            results.extend_from_slice(answer[name].as_array().unwrap());
            (question["from"], parts) = (answer["next"].clone(), parts + 1);
        }
        (results, parts)
    }

    fn put(&self, key: &str, value: &str, lease: i64) {
        let (key, value) = (key.to_owned(), value.to_owned());
        let pair = KeyValue { key: key.clone().into(), value: value.into(), lease, ..Default::default() };
        self.fake.0.lock().unwrap().keys.insert(key.into(), pair);
    }

    /// Enables access control. The user `reader` may read the key `a`.
    fn restrict(&self) {
        let mut auth = AuthStore::default();
        for name in ["root", "reader"] {
            auth.add_user(name, "hash".into(), false).unwrap();
            auth.add_role(name).unwrap();
            auth.grant_role(name, name).unwrap();
        }
        let permission = Permission { kind: PermissionType::Read, key: "a".into(), range_end: "".into() };
        auth.grant_permission("reader", permission).unwrap();
        auth.enable().unwrap();
        self.fake.0.lock().unwrap().auth = Arc::new(auth);
    }

    fn fill(&self, keys: impl IntoIterator<Item = String>) {
        keys.into_iter().for_each(|key| self.put(&key, "12345", 0));
    }
}

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

#[tokio::test]
async fn keys_form_a_tree() {
    let server = start(false).await;
    server.fill(["/a/1", "/a/2", "/a/b/3", "/c", "x"].map(str::to_owned));
    let level = async |prefix| {
        let answer = server.data("keys", json!({"prefix": base64(prefix)})).await;
        let child = |child: &Value| {
            let name = STANDARD.decode(child["name"].as_str().unwrap()).unwrap();
            (String::from_utf8(name).unwrap(), child["keys"].as_i64().unwrap())
        };
        answer["children"].as_array().unwrap().iter().map(child).collect::<Vec<_>>()
    };
    let expected = |children: &[(&str, i64)]| -> Vec<(String, i64)> {
        children.iter().map(|(name, keys)| ((*name).to_owned(), *keys)).collect()
    };
    assert_eq!(level("").await, expected(&[("/a/", 3), ("/c", 1), ("x", 1)]));
    assert_eq!(level("/a/").await, expected(&[("/a/1", 1), ("/a/2", 1), ("/a/b/", 1)]));
    assert_eq!(level("/none/").await, expected(&[]));
}

#[tokio::test]
async fn many_children_arrive_in_parts() {
    let server = start(false).await;
    server.fill((0..450).flat_map(|number| [format!("p/{number:03}/a"), format!("p/{number:03}/b")]));
    let (mut from, mut sizes) = (Value::Null, Vec::new());
    while sizes.is_empty() || !from.is_null() {
        let question = json!({"prefix": base64("p/"), "from": from.as_str().unwrap_or("")});
        let answer = server.data("keys", question).await;
        let children = answer["children"].as_array().unwrap();
        assert!(children.iter().all(|child| child["keys"] == 2), "{children:?}");
        sizes.push(children.len());
        from = answer["next"].clone();
    }
    assert_eq!(sizes, [200, 200, 50]);
}

#[tokio::test]
async fn sizes_are_summed_by_prefix() {
    let server = start(false).await;
    server.fill((0..100).map(|number| format!("a/{number:02}")).chain(["b".to_owned()]));
    let mut sums = BTreeMap::<String, (u64, u64)>::new();
    // A prefix continues in the next part if the time of a part ends within it.
    for part in server.scan("usage", "prefixes", json!({})).await.0 {
        let (keys, bytes) = sums.entry(part["name"].as_str().unwrap().to_owned()).or_default();
        *keys += part["keys"].as_u64().unwrap();
        *bytes += part["bytes"].as_u64().unwrap();
    }
    assert_eq!(sums, BTreeMap::from([(base64("a/"), (100, 900)), (base64("b"), (1, 6))]));
}

#[tokio::test]
async fn a_search_finds_parts_of_keys_and_on_request_of_values() {
    let server = start(false).await;
    for (key, value) in [("a/Needle", ""), ("b/1", "the NEEDLE here"), ("b/2", "hay"), ("b/needles", "")] {
        server.put(key, value, 0);
    }
    let found = |key, excerpt: Option<&str>| json!({"key": base64(key), "excerpt": excerpt.map(base64)});
    let (first, last) = (found("a/Needle", None), found("b/needles", None));
    let in_value = found("b/1", Some("the NEEDLE here"));
    for (mut question, expected) in [
        (json!({}), vec![&first, &last]),
        (json!({"values": true}), vec![&first, &in_value, &last]),
        (json!({"prefix": base64("b/")}), vec![&last]),
        (json!({"values": true, "from": base64("b"), "end": base64("b/3")}), vec![&in_value]),
    ] {
        question["text"] = base64("neeDle").into();
        let (matches, _) = server.scan("search", "matches", question.clone()).await;
        assert_eq!(matches.iter().collect::<Vec<_>>(), expected, "{question}");
    }
}

#[tokio::test]
async fn matches_arrive_in_parts_without_gaps() {
    let server = start(false).await;
    let keys = || (0..3500).map(|number| format!("key{number:04}"));
    server.fill(keys());
    let (matches, parts) = server.scan("search", "matches", json!({"text": base64("key")})).await;
    assert!(matches.iter().map(|found| found["key"].as_str().unwrap()).eq(keys().map(|key| base64(&key))));
    assert!(parts > 1);
}

#[tokio::test]
async fn a_lock_has_a_key_with_the_name_of_its_lease() {
    let server = start(false).await;
    server.fill((0..2500).map(|number| format!("before/{number}")));
    server.put("lock/7", "me", 7);
    server.put("service/a", "", 7);
    let expected = json!({"key": base64("lock/7"), "lease": "7", "revision": 0, "value": base64("me")});
    assert_eq!(server.scan("locks", "clients", json!({})).await.0, [expected]);
}

#[tokio::test]
async fn only_root_sees_other_users_and_the_backup() {
    let server = start(false).await;
    server.restrict();
    let ask = async |user, name| {
        let (path, token) = (format!("/console/data/{name}"), format!("Authorization: {user}\r\n"));
        let (status, _, body) = server.send("POST", &path, &token, "").await;
        (status, serde_json::from_str::<Value>(&body).unwrap())
    };
    let permissions = json!([{"key": base64("a"), "range_end": "", "read": true, "write": false}]);
    let own = json!({
        "users": [{"name": "reader", "roles": ["reader"], "has_password": true}],
        "roles": [{"name": "reader", "permissions": permissions}],
    });
    assert_eq!(ask("reader", "users").await, (200, own));
    assert_eq!(ask("reader", "session").await.1["permissions"], permissions);
    assert_eq!(ask("root", "users").await.1["users"][1]["name"], "root");
    assert_eq!(ask("reader", "backup").await.0, 403);
    assert_eq!(ask("root", "backup").await, (200, json!({"to": null})));
}

#[tokio::test]
async fn members_are_shown_before_the_login_only_without_a_leader() {
    let server = start(false).await;
    server.restrict();
    let lead = |leader| {
        let standing = &mut server.fake.0.lock().unwrap().standing;
        (standing.member_id, standing.leader) = (1, leader);
    };
    lead(2);
    assert_eq!(server.data("session", json!({})).await["members_without_leader"], Value::Null);
    lead(0);
    let expected =
        json!([{"id": "2", "name": "", "is_own": false, "is_learner": false, "is_connected": false}]);
    assert_eq!(server.data("session", json!({})).await["members_without_leader"], expected);
}

#[tokio::test]
async fn other_origins_are_refused() {
    let server = start(true).await;
    for path in ["/console/data/cluster", "/console/data/session", "/console/change/v3/kv/txn"] {
        for headers in ["Origin: http://b\r\n", "Sec-Fetch-Site: cross-site\r\n"] {
            let (status, _, body) = server.send("POST", path, headers, "{}").await;
            assert_eq!(status, 403, "{path} {headers} {body}");
        }
    }
    assert!(server.fake.0.lock().unwrap().proposed.is_empty());
}

#[tokio::test]
async fn changes_need_their_own_flag() {
    let put = json!({"success": [{"request_put": {"key": base64("k"), "value": base64("v")}}]}).to_string();
    for (allows_changes, expected) in [(false, 404), (true, 200)] {
        let server = start(allows_changes).await;
        let (status, _, body) =
            server.send("POST", "/console/change/v3/kv/txn", "Origin: http://a\r\n", &put).await;
        assert_eq!(status, expected, "{body}");
        assert_eq!(server.fake.0.lock().unwrap().proposed.len(), usize::from(allows_changes));
        let other =
            server.send("POST", "/console/change/v3/auth/disable", "Origin: http://a\r\n", "{}").await;
        assert_eq!(other.0, 404, "only the changes of the pages");
    }
}

#[tokio::test]
async fn data_needs_a_user_while_access_control_is_enabled() {
    let server = start(false).await;
    server.restrict();
    for name in [
        "cluster", "load", "keys", "usage", "search", "locks", "leases", "users", "backup", "checks",
        "clients",
    ] {
        let (status, _, body) = server.send("POST", &format!("/console/data/{name}"), "", "{}").await;
        assert_eq!(status, 400, "{name}");
        assert!(body.contains("user name is empty"), "{name}: {body}");
    }
    let session = server.data("session", json!({})).await;
    assert_eq!((&session["access_control"], &session["user"]), (&json!(true), &Value::Null));
    let (status, ..) = server.send("POST", "/console/data/cluster", "Authorization: root\r\n", "").await;
    assert_eq!(status, 200);
}

#[tokio::test]
async fn pages_have_a_strict_policy() {
    let server = start(false).await;
    let (status, head, body) = server.send("GET", "/console/", "", "").await;
    assert_eq!(status, 200);
    for header in [
        "content-security-policy: default-src 'none'; script-src 'self'",
        "frame-ancestors 'none'",
        "x-content-type-options: nosniff",
        "referrer-policy: no-referrer",
        "etag: \"",
    ] {
        assert!(head.contains(header), "{header} is missing: {head}");
    }
    assert!(body.contains("main.js"));
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/pages")).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let expected = if name == "index.html" { 404 } else { 200 };
        assert_eq!(server.send("GET", &format!("/console/{name}"), "", "").await.0, expected, "{name}");
    }
    let (status, head, _) = server.send("GET", "/console", "", "").await;
    assert_eq!(status, 308);
    assert!(head.contains("location: /console/"), "{head}");
    assert_eq!(server.send("GET", "/console/../Cargo.toml", "", "").await.0, 404);
}
