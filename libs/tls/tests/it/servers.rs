//! The requirements of a client for a server, and the parameters that they negotiate.

use std::future::{Future as _, poll_fn};
use std::net::IpAddr;
use std::pin::pin;
use std::task::Poll;
use std::thread;

use stanchion_tls::{Acceptor, Connector, Protocol, Settings, self_signed};
use tokio::io::{AsyncWriteExt as _, duplex};
use tokio::task::JoinSet;

use crate::authority::Authority;
use crate::handshake::{acceptor, connector, meet, meet_as, talk};

#[tokio::test]
async fn a_server_must_be_valid_for_the_dialled_name() {
    let ours = Authority::new();
    ours.issue("server", &["127.0.0.1", "db.example.com"], |_| {});
    let server = acceptor(ours.settings("server"));
    let client = ours.settings("server");
    let dialler = connector(client.clone());
    talk(meet_as(&server, &dialler, "db.example.com", None).await).await;
    let refused = meet_as(&server, &dialler, "10.0.0.1", None).await.refused().await;
    assert!(refused.contains("x509: certificate is valid for "), "{refused}");
    assert!(refused.ends_with(", not 10.0.0.1"), "{refused}");
    let renamed = Settings { server_name: Some("db.example.com".to_owned()), ..client };
    let met = meet_as(&server, &connector(renamed), "10.0.0.1", None).await;
    talk(met).await;
}

#[tokio::test]
async fn suites_and_versions_without_overlap_fail() {
    let ours = Authority::new();
    ours.issue("server", &["127.0.0.1"], |_| {});
    let with = |suite: &str, version: &str| {
        let suites: Vec<String> =
            Some(suite.to_owned()).into_iter().filter(|suite| !suite.is_empty()).collect();
        Settings { protocol: Protocol::new(&suites, version, version).unwrap(), ..ours.settings("server") }
    };
    let aes = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let chacha = "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256";
    talk(meet(&acceptor(with(aes, "TLS1.2")), &connector(with(aes, "TLS1.2"))).await).await;
    let met = meet(&acceptor(with(aes, "TLS1.2")), &connector(with(chacha, "TLS1.2"))).await;
    assert_eq!(met.rejected(), "tls: no cipher suite supported by both client and server");
    let met = meet(&acceptor(with("", "TLS1.3")), &connector(with("", "TLS1.2"))).await;
    assert_eq!(met.rejected(), "tls: client offered only unsupported versions");
}

#[tokio::test]
async fn other_protocols_and_closed_connections_have_different_reasons() {
    let ours = Authority::new();
    ours.issue("server", &["127.0.0.1"], |_| {});
    let server = acceptor(ours.settings("server"));
    let (near, mut far) = duplex(1024);
    far.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let rejected = server.accept(near, None).await.unwrap_err();
    assert_eq!(rejected.error, "tls: first record does not look like a TLS handshake");
    assert!(!rejected.has_hung_up);
    let (near, far) = duplex(1024);
    drop(far);
    assert!(server.accept(near, None).await.unwrap_err().has_hung_up);
}

#[tokio::test]
async fn clients_that_stop_after_their_first_message_delay_no_others() {
    let ours = Authority::new();
    ours.issue("server", &["127.0.0.1"], |_| {});
    let (server, client) = (acceptor(ours.settings("server")), connector(ours.settings("server")));
    // More clients than there are processors, as each of these may start one handshake.
    let mut silent = JoinSet::new();
    for _ in 0..thread::available_parallelism().unwrap().get() * 2 {
        let (near, far) = duplex(1 << 16);
        let (server, client) = (server.clone(), client.clone());
        silent.spawn(async move { server.accept(near, None).await.map(drop) });
        silent.spawn(async move {
            let mut hello = pin!(client.connect(far, "127.0.0.1"));
            // Sends the first message only.
            assert!(poll_fn(|context| Poll::Ready(hello.as_mut().poll(context).is_pending())).await);
            std::future::pending().await
        });
    }
    tokio::task::yield_now().await;
    talk(meet(&server, &client).await).await;
    assert!(silent.try_join_next().is_none());
}

#[tokio::test]
async fn automatic_certificates_are_made_once_and_name_their_hosts() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().join("fixtures/client");
    let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
    let pair = self_signed(&home, &hosts, 1).unwrap();
    let content = std::fs::read(&pair.key_file).unwrap();
    assert_eq!(self_signed(&home, &[], 1).unwrap(), pair);
    assert_eq!(std::fs::read(&pair.key_file).unwrap(), content);
    assert!(content.starts_with(b"-----BEGIN EC PRIVATE KEY-----"));
    let mode = |path: &std::path::Path| {
        std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(path).unwrap().permissions()) & 0o777
    };
    assert_eq!((mode(&pair.key_file), mode(&home)), (0o600, 0o700));

    let server = Settings {
        cert_file: pair.cert_file.clone(),
        key_file: pair.key_file.clone(),
        ..Settings::default()
    };
    let trusting = Settings { trusted_ca_file: pair.cert_file, ..Settings::default() };
    let (server, client) = (acceptor(server), connector(trusting));
    for host in &hosts {
        talk(meet_as(&server, &client, host, None).await).await;
    }
    assert!(self_signed(&folder.path().join("other"), &hosts, 0).is_err());
}

#[tokio::test]
async fn an_authority_for_trials_issues_for_both_ends() {
    let folder = tempfile::tempdir().unwrap();
    let authority = stanchion_tls::Authority::new(folder.path()).unwrap();
    let settings = |name: &str, hosts: &[String]| {
        let pair = authority.issue(name, hosts).unwrap();
        Settings {
            cert_file: pair.cert_file,
            key_file: pair.key_file,
            trusted_ca_file: authority.certificate(),
            ..Settings::default()
        }
    };
    let server = Acceptor::new(settings("member", &["127.0.0.1".to_owned()]), &["h2"]).unwrap();
    let client = Connector::new(settings("client", &[])).unwrap();
    let accepted = talk(meet(&server, &client).await).await;
    assert_eq!(accepted.common_name.as_deref(), Some("client"));
    assert!(!accepted.is_http2, "nobody has asked for it");
    let modern = Connector::offering(settings("modern", &[]), &["http/1.1", "h2"]).unwrap();
    assert!(talk(meet(&server, &modern).await).await.is_http2);
    assert!(meet_as(&server, &client, "::1", Some(IpAddr::from([0; 16]))).await.client.is_err());
}
