//! Tests of `--root-password-file`.

use rustix::process::Signal;

use crate::system::process::{Server, command};

const FLAGS: [&str; 3] = ["--bcrypt-cost=4", "--root-password-file=password", "--audit-log=audit"];

fn logs_in(server: &Server, password: &str) -> bool {
    let body = format!(r#"{{"name":"root","password":"{password}"}}"#);
    server.send("POST", "/v3/auth/authenticate", &body).0 == 200
}

#[test]
fn the_first_client_needs_the_password_and_a_new_file_does_not_change_it() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("password"), "\u{feff}first secret\r\n").unwrap();
    let server = Server::start(dir.path(), &FLAGS);
    let (_, answer) = server.send("POST", "/v3/kv/range", r#"{"key":"aw=="}"#);
    assert!(answer.contains("user name is empty"), "{answer}");
    assert!(logs_in(&server, "first secret"));
    assert!(!server.said.contains("first secret"));
    server.stop(Signal::TERM);
    let audit = std::fs::read_to_string(dir.path().join("audit")).unwrap();
    assert!(["UserAdd", "UserGrantRole", "AuthEnable"].iter().all(|call| audit.contains(call)), "{audit}");

    std::fs::write(dir.path().join("password"), "second secret").unwrap();
    let server = Server::start(dir.path(), &FLAGS);
    assert!(server.said.contains("root keeps its password"), "{}", server.said);
    assert!(logs_in(&server, "first secret") && !logs_in(&server, "second secret"));
}

#[test]
fn the_file_does_not_bring_a_retired_password_back() {
    for has_role in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(dir.path(), &FLAGS[..1]);
        assert_eq!(
            server.send("POST", "/v3/auth/user/add", r#"{"name":"root","password":"present"}"#).0,
            200
        );
        if has_role {
            assert_eq!(server.send("POST", "/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#).0, 200);
        }
        server.stop(Signal::TERM);

        std::fs::write(dir.path().join("password"), "retired\n").unwrap();
        let server = Server::start(dir.path(), &FLAGS);
        assert!(server.said.contains("root keeps its password"), "{}", server.said);
        assert!(logs_in(&server, "present") && !logs_in(&server, "retired"));
    }
}

#[test]
fn a_blank_around_the_password_causes_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("password"), "pasted \n").unwrap();
    let server = Server::start(dir.path(), &FLAGS);
    assert!(server.said.contains("ends with a blank"), "{}", server.said);
    assert!(logs_in(&server, "pasted "));
}

#[test]
fn an_unusable_file_prevents_the_start() {
    for content in [None, Some(""), Some("\n"), Some("two\nlines"), Some(&*"x".repeat(73))] {
        let dir = tempfile::tempdir().unwrap();
        if let Some(content) = content {
            std::fs::write(dir.path().join("password"), content).unwrap();
        }
        let Err(refused) = Server::try_start(command(dir.path(), &FLAGS)) else { panic!("{content:?}") };
        assert!(refused.output.contains("--root-password-file: password must"), "{}", refused.output);
        assert!(!dir.path().join("data").exists());
    }
}
