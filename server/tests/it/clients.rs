//! The table of flows and the limits file, against a real member.

use std::path::Path;
use std::time::Instant;

use serde_json::Value;

use crate::ctl_more::{ctl, done};
use crate::system::process::{Server, TIMEOUT, command};

/// Replaces the limits file in one step.
fn write_limits(dir: &Path, text: &str) -> String {
    let (new, path) = (dir.join("limits.new"), dir.join("limits.yaml"));
    std::fs::write(&new, text).unwrap();
    std::fs::rename(&new, &path).unwrap();
    format!("--limits-file={}", path.display())
}

/// Repeats `load` and `ctl top` until its JSON is as wanted. The table forgets a flow after 5 to 10 s.
fn top_until(server: &Server, flags: &[&str], load: impl Fn(), is_wanted: impl Fn(&Value) -> bool) -> Value {
    let began = Instant::now();
    loop {
        load();
        let top = serde_json::from_str(&done(server, &[flags, &["top", "-w", "json"]].concat(), "")).unwrap();
        if is_wanted(&top) {
            return top;
        }
        assert!(began.elapsed() < TIMEOUT, "{top}");
    }
}

fn has(top: &Value, client: &str, prefix: &str, field: &str) -> bool {
    let is_it =
        |row: &Value| row["client"] == client && row["prefix"] == prefix && row[field].as_f64() > Some(0.0);
    top["flows"].as_array().unwrap().iter().any(is_it)
}

fn metric(server: &Server, name: &str) -> u64 {
    server
        .get("/metrics")
        .1
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
        .unwrap_or(0)
}

fn v2(server: &Server, method: &str, path: &str) -> u16 {
    server.send(method, &format!("/v2/keys{path}"), "").0
}

#[test]
fn all_entrances_count_and_users_see_only_their_own_flows() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(
        dir.path(),
        &["--enable-v2", "--bcrypt-cost=4", "--warning-unary-request-duration=1ns"],
    );
    let load = || {
        done(&server, &["put", "/grpc/a/b/c", "value"], "");
        done(&server, &["get", "/grpc/a/", "--prefix"], "");
        // The key is /json/a.
        assert_eq!(server.send("POST", "/v3/kv/put", r#"{"key":"L2pzb24vYQ=="}"#).0, 200);
        assert!(v2(&server, "PUT", "/old/a?value=1") < 300);
    };
    top_until(&server, &[], load, |top| {
        has(top, "127.0.0.1", "/grpc/a/", "rows_per_second")
            && has(top, "127.0.0.1", "/json/", "received_bytes_per_second")
            && has(top, "127.0.0.1", "/old/", "requests_per_second")
    });
    let line: Value = serde_json::from_str(&server.wait_for_line(r#""range_end":"/grpc/a0""#)).unwrap();
    assert_eq!([&line["msg"], &line["client"], &line["key"]], ["request stats", "127.0.0.1", "/grpc/a/"]);
    assert!(line["remote"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
    assert!(line["response_count"] == 1 && line["response_size"].as_u64() > Some(16), "{line}");

    for words in ["user add root:pw", "user grant-role root root", "user add ann:pw", "auth enable"] {
        assert_eq!(ctl(&server, &words.split(' ').collect::<Vec<_>>(), "").0, 0, "{words}");
    }
    let load = || {
        ["--user=root:pw", "--user=ann:pw"]
            .into_iter()
            .for_each(|user| _ = ctl(&server, &[user, "--command-timeout=60s", "get", "/secret/a"], ""))
    };
    let of = |top: &Value, user| has(top, user, "/secret/", "requests_per_second");
    top_until(&server, &["--user=root:pw"], load, |top| of(top, "root") && of(top, "ann"));
    let own = top_until(&server, &["--user=ann:pw"], load, |top| of(top, "ann"));
    assert!(own["is_partial"] == true && own["clients"].as_array().unwrap().len() == 1, "{own}");
}

#[test]
fn a_prefix_keeps_its_size_and_the_file_is_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let flag = write_limits(dir.path(), "prefixes:\n  /t/: {size: 1XB}\n");
    let refused = Server::try_start(command(dir.path(), &[&flag])).err().unwrap().output;
    assert!(["limits.yaml", "line 2", "1XB"].iter().all(|word| refused.contains(word)), "{refused}");

    write_limits(dir.path(), "prefixes:\n  /t/: {size: 100}\n");
    let start = || Server::start(dir.path(), &[&flag, "--enable-v2"]);
    let put = |server: &Server, key, bytes: usize| ctl(server, &["put", key, &"v".repeat(bytes - 4)], "");
    let server = start();
    assert_eq!([put(&server, "/t/a", 60).0, put(&server, "/t/b", 40).0, put(&server, "/u/a", 500).0], [0; 3]);
    drop(server);
    let server = start();
    let (_, _, error) = put(&server, "/t/c", 5);
    assert!(error.contains(r#"prefix is at its size limit: "/t/" may have 100 bytes"#), "{error}");
    assert_ne!(ctl(&server, &["txn"], "\nput /u/b v\nput /t/c v\n\n\n").0, 0);
    assert_eq!(v2(&server, "PUT", "/t/c?value=1"), 400, "clients would repeat status 500 at all members");
    let other_branch = format!("value(\"/t/a\") = \"\"\n\nput /t/a {}\n\nput /t/c v\n\n", "v".repeat(56));
    assert!(ctl(&server, &["txn"], &other_branch).2.contains("prefix is at its size limit"));
    assert_eq!([put(&server, "/t/a", 60).0, put(&server, "/t/a", 61).0], [0, 1], "only growth is refused");
    done(&server, &["del", "/t/b"], "");
    assert_eq!(put(&server, "/t/c", 40).0, 0);

    write_limits(dir.path(), "prefixes: [");
    server.wait_for_line("the limits file is not loaded");
    assert_eq!(put(&server, "/t/d", 5).0, 1, "the previous limits remain");
    assert!(ctl(&server, &["doctor", "--skip-data"], "").1.contains("its limits file is not in force"));

    write_limits(dir.path(), "mode: count\nprefixes:\n  /t/: {size: 50}\n");
    let top = top_until(&server, &[], || {}, |top| top["only_counts"] == true);
    assert_eq!(top["sizes"], serde_json::json!([{"prefix": "/t/", "bytes": 100, "limit_bytes": 50}]));
    let limited = || metric(&server, r#"stanchion_client_limited_requests_total{limit="size"}"#);
    let before = limited();
    assert_eq!((put(&server, "/t/d", 5).0, limited()), (0, before + 1));
}

#[test]
fn a_client_far_above_its_rate_can_still_delete() {
    let dir = tempfile::tempdir().unwrap();
    let flag = write_limits(dir.path(), "clients:\n  127.0.0.1: {bytes-per-second: 1}\n");
    let server = Server::start(dir.path(), &[&flag, "--enable-v2"]);
    // It uses the rate of an hour.
    done(&server, &["put", "/a", &"v".repeat(3600)], "");
    assert!(ctl(&server, &["get", "/a"], "").2.contains("too many requests"));
    assert!(server.send("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#).1.contains("too many requests"));
    assert!(v2(&server, "GET", "/a") >= 500);
    assert_eq!(done(&server, &["del", "/a"], ""), "1\n");
    assert_eq!(v2(&server, "DELETE", "/a"), 404);
    done(&server, &["endpoint", "status"], "");
    assert!(metric(&server, r#"stanchion_client_refused_requests_total{reason="rate"}"#) >= 3);
}
