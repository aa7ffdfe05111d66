//! The commands of `stanchion ctl` that etcd's tools lack, against a real member.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::system::process::Server;

/// Runs `stanchion ctl` with `input`. Returns the exit code, standard output and standard error.
pub(crate) fn ctl(server: &Server, args: &[&str], input: &str) -> (i32, String, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_stanchion"))
        .args(["ctl", "--endpoints", &server.address])
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Standard output of a command that succeeds.
pub(crate) fn done(server: &Server, args: &[&str], input: &str) -> String {
    let (code, out, errors) = ctl(server, args, input);
    assert_eq!((code, errors.as_str()), (0, ""), "{args:?}");
    out
}

/// Checks of `doctor` that describe the machine on which a test runs.
pub(crate) const OF_THE_MACHINE: [&str; 4] = ["file-system", "disk-space", "slow-disk", "slow-peer"];

#[test]
fn an_export_is_resumed_and_imported() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = (dir.path().join("a"), dir.path().join("b"));
    [&a, &b].into_iter().for_each(|dir| std::fs::create_dir(dir).unwrap());
    let (source, target) = (Server::start(&a, &[]), Server::start(&b, &[]));
    // Several transactions and pages, a binary pair, a lease, and the marks of a Windows editor.
    let mut lines: Vec<String> =
        (0..1000).map(|number| format!(r#"{{"key":"/k/{number:04}","value":"{number}"}}"#)).collect();
    lines.push(r#"{"key":"/lease","value":"a\nb","lease":"7f","lease_ttl":600}"#.to_owned());
    lines.push(r#"{"key_base64":"/wA=","value_base64":"AAEC"}"#.to_owned());
    let input = format!("\u{feff}{}", lines.join("\r\n\r\n"));
    assert_eq!(done(&source, &["import", "--dry-run"], &input), "1002 would be created\n");
    assert_eq!(done(&source, &["import"], &input), "1002 created\n");
    assert_eq!(done(&source, &["import"], &input), "0 created, 1002 unchanged\n");

    let file = dir.path().join("export.jsonl");
    let export = ["export", "--with-leases", "--file", file.to_str().unwrap()];
    done(&source, &export, "");
    let whole = std::fs::read_to_string(&file).unwrap();
    let exported: Vec<&str> = whole.lines().collect();
    assert_eq!(exported[1..1003], lines);
    assert_eq!(exported[1003..], [r#"{"pairs":1002}"#]);

    // An interrupted export is not mistaken for a complete one, and continues at its revision.
    std::fs::write(&file, &whole[..whole.len() / 2]).unwrap();
    let (code, _, errors) = ctl(&target, &["import", "--dry-run", file.to_str().unwrap()], "");
    assert_eq!(code, 3);
    assert!(errors.contains("its export was interrupted"), "{errors}");
    done(&source, &["import", "--overwrite"], r#"{"key":"/k/0999","value":"new"}"#);
    done(&source, &export, "");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), whole);

    assert_eq!(done(&target, &["import", file.to_str().unwrap()], ""), "1002 created\n");
    let copy = done(&target, &["export", "--with-leases"], "");
    assert_eq!(copy.lines().skip(1).collect::<Vec<_>>(), exported[1..]);

    let moved = [&["import", "--prefix-from", "/k/", "--prefix-to", "/m/"][..], &["-"]].concat();
    assert_eq!(done(&target, &moved, &lines[..5].join("\n")), "5 created\n");
    let (code, _, errors) =
        ctl(&target, &["import"], "{\"key\":\"/x\",\"value\":\"\"}\n{\"key\":\"/k/0001\",\"value\":\"x\"}");
    assert_eq!(code, 1);
    assert!(errors.starts_with("Error: line 2: the key /k/0001 exists with another value"), "{errors}");
}

#[test]
fn sizes_load_and_mistakes_are_shown() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let pairs = r#"{"key":"/a/1","value":"12345","lease":"7f","lease_ttl":600}
{"key":"/a/2","value":""}
{"key":"/b/1","value":"1"}"#;
    done(&server, &["import"], pairs);
    assert_eq!(done(&server, &["du"], ""), "13\t5\t2\t/a/\n5\t1\t1\t/b/\n18\t6\t3\ttotal\n");
    let usage: Value = serde_json::from_str(&done(&server, &["du", "/a", "-w", "json"], "")).unwrap();
    assert_eq!(usage["total"], json!({"keys": 2, "key_bytes": 8, "value_bytes": 5}));

    let top: Value = serde_json::from_str(&done(&server, &["top", "-w", "json"], "")).unwrap();
    assert_eq!((&top["members"][0]["role"], &top["members"][0]["watchers"]), (&json!("leader"), &json!(0)));
    assert!(top["members"][0]["requests_per_second"].as_f64().unwrap() > 0.0, "the command itself asks");

    // The key loses its lease, which then has no use.
    done(&server, &["import", "--overwrite"], r#"{"key":"/a/1","value":"1"}"#);
    let found: Value = serde_json::from_str(&done(&server, &["doctor", "-w", "json"], "")).unwrap();
    let mut findings = found["findings"].as_array().unwrap().clone();
    findings.retain(|finding| !OF_THE_MACHINE.contains(&finding["check"].as_str().unwrap()));
    let [finding] = findings.as_slice() else { panic!("{found}") };
    assert_eq!((&finding["check"], &finding["severity"]), (&json!("idle-leases"), &json!("note")));
    assert!(finding["remedy"].as_str().unwrap().ends_with("stanchion ctl lease revoke 7f"));

    let (code, out, errors) = ctl(&server, &["--endpoints", "127.0.0.1:1", "doctor"], "");
    assert_eq!((code, errors.as_str()), (1, ""));
    assert!(out.contains("error    127.0.0.1:1: no server can be reached"), "{out}");
}

#[test]
fn a_full_database_is_repaired_by_three_commands() {
    let dir = tempfile::tempdir().unwrap();
    // The compaction takes longer than the start of the next command.
    let slow = ["--compaction-batch-limit=1", "--compaction-sleep-interval=100ms"];
    let server = Server::start(dir.path(), &[&["--quota-backend-bytes=16777216"], &slow[..]].concat());
    assert!(done(&server, &["status"], "").starts_with("AT RISK: the only member works"));
    let value = "v".repeat(1 << 20);
    while ctl(&server, &["put", "k"], &value).0 == 0 {}
    let (code, out, _) = ctl(&server, &["status"], "");
    assert_eq!(code, 1);
    assert!(out.starts_with("READ-ONLY: ") && out.contains("alarms  NOSPACE of default"), "{out}");

    let status: Value =
        serde_json::from_str(&done(&server, &["endpoint", "status", "-w", "json"], "")).unwrap();
    let revision = status[0]["Status"]["header"]["revision"].to_string();
    done(&server, &["compact", &revision], "");
    done(&server, &["defrag"], "");
    done(&server, &["alarm", "disarm"], "");
    assert_eq!(done(&server, &["put", "k"], &value), "OK\n");
    let report: Value = serde_json::from_str(&done(&server, &["status", "-w", "json"], "")).unwrap();
    assert_eq!((&report["accepts_writes"], &report["leader"]), (&json!(true), &json!("default")));
}

#[test]
fn a_snapshot_is_taken_from_one_of_several_endpoints() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let file = dir.path().join("backup.db");
    let save = ["--endpoints", "127.0.0.1:1", "snapshot", "save", file.to_str().unwrap()];
    let (code, out, errors) = ctl(&server, &save, "");
    assert_eq!(code, 0, "{errors}");
    assert!(out.starts_with("Snapshot saved at "), "{out}");
    assert!(errors.contains(&format!("the snapshot is taken from {}\n", server.address)), "{errors}");
}

#[test]
fn the_json_of_get_is_imported() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let pairs = [
        r#"{"key":"/a/b","value":"8080"}"#,
        r#"{"key":"empty","value":""}"#,
        r#"{"key_base64":"/wA=","value_base64":"AAEC"}"#,
    ];
    done(&server, &["import"], &pairs.join("\n"));
    let response = done(&server, &["get", "", "--prefix", "-w", "json"], "");
    let indented = format!("{:#}", response.parse::<Value>().unwrap()["header"]);
    let indented =
        format!("{{\n  \"header\": {indented},\n  {}", &response[response.find("\"kvs\"").unwrap()..]);
    let elements = response.parse::<Value>().unwrap()["kvs"]
        .as_array()
        .unwrap()
        .iter()
        .map(Value::to_string)
        .collect::<Vec<_>>();
    let export = done(&server, &["export", "--with-revisions"], "");
    let part_of_export = export.lines().skip(1).take(3).collect::<Vec<_>>().join("\n");
    for input in [&response, &indented, &elements.join("\n"), &part_of_export] {
        done(&server, &["del", "", "--prefix"], "");
        assert_eq!(done(&server, &["import"], input), "3 created\n", "{input}");
        assert_eq!(
            done(&server, &["export"], "").lines().skip(1).take(3).collect::<Vec<_>>(),
            pairs,
            "{input}"
        );
    }
    let (code, _, errors) = ctl(&server, &["import"], &response[..response.rfind(']').unwrap()]);
    assert!(code == 3 && errors.contains("is incomplete"), "{errors}");

    done(&server, &["import"], r#"{"key":"lock","value":"","lease":"7f","lease_ttl":600}"#);
    let leased = done(&server, &["get", "lock", "-w", "json"], "");
    let (code, _, errors) = ctl(&server, &["import", "--prefix-from=lock", "--prefix-to=copy"], &leased);
    assert!(code == 0 && errors.contains("1 of the keys had a lease"), "{errors}");
}
