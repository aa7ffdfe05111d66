//! The requirements of a server for its clients.

use rcgen::{ExtendedKeyUsagePurpose, SerialNumber};
use stanchion_tls::{ConfigError, Connector, Settings};
use time::{Duration, OffsetDateTime};
use tokio::io::AsyncWriteExt as _;

use crate::authority::Authority;
use crate::handshake::{acceptor, connector, meet, talk};

const HOME: &[&str] = &["127.0.0.1"];

#[tokio::test]
async fn a_bundle_alone_demands_certificates_of_its_authorities() {
    let ours = Authority::new();
    ours.issue("server", HOME, |_| {});
    ours.issue("alice", &[], |_| {});
    let server = acceptor(ours.settings("server"));
    let met = meet(&server, &connector(ours.settings("alice"))).await;
    assert_eq!(talk(met).await.common_name.as_deref(), Some("alice"));

    let nobody = Settings { trusted_ca_file: ours.path("ca.pem"), ..Settings::default() };
    let met = meet(&server, &connector(nobody.clone())).await;
    assert_eq!(met.rejected(), "tls: client didn't provide a certificate");
    let reason = meet(&server, &connector(nobody)).await.refused().await;
    assert_eq!(reason, "remote error: tls: certificate required");

    // A client that writes first also learns why the connection has ended.
    let nobody = connector(Settings { trusted_ca_file: ours.path("ca.pem"), ..Settings::default() });
    let met = meet(&server, &nobody).await;
    drop(met.server);
    let mut client = met.client.unwrap();
    let written = match client.write_all(b"ping").await {
        Ok(()) => client.flush().await,
        failed => failed,
    };
    assert_eq!(written.unwrap_err().to_string(), "remote error: tls: certificate required");

    let others = Authority::new();
    others.issue("alice", &[], |_| {});
    let foreign = Settings { trusted_ca_file: ours.path("ca.pem"), ..others.settings("alice") };
    let rejected = meet(&server, &connector(foreign)).await.rejected();
    assert!(rejected.contains("x509: certificate signed by unknown authority"), "{rejected}");
}

#[tokio::test]
async fn expired_certificates_and_those_of_servers_are_refused() {
    let ours = Authority::new();
    let now = OffsetDateTime::now_utc();
    ours.issue("server", HOME, |_| {});
    ours.issue("old", &[], |params| params.not_after = now - Duration::hours(1));
    ours.issue("early", &[], |params| params.not_before = now + Duration::hours(1));
    ours.issue("only-server", &[], |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    let server = acceptor(ours.settings("server"));
    for (name, reason) in [
        ("old", "x509: certificate has expired or is not yet valid"),
        ("early", "x509: certificate has expired or is not yet valid"),
        ("only-server", "x509: certificate specifies an incompatible key usage"),
    ] {
        let rejected = meet(&server, &connector(ours.settings(name))).await.rejected();
        assert!(rejected.contains(reason), "{name}: {rejected}");
    }
}

#[tokio::test]
async fn one_of_the_allowed_names_is_demanded_of_both_ends() {
    let ours = Authority::new();
    ours.issue("a", &["127.0.0.1", "*.example.com"], |_| {});
    ours.issue("b", &["127.0.0.1", "b.example.org"], |_| {});
    let common = |name: &str, allowed: &[&str]| Settings {
        allowed_cns: allowed.iter().map(|name| (*name).to_owned()).collect(),
        ..ours.settings(name)
    };
    let host = |name: &str, allowed: &str| Settings {
        allowed_hostnames: vec![allowed.to_owned()],
        ..ours.settings(name)
    };
    let plain = connector(ours.settings("b"));
    talk(meet(&acceptor(common("a", &["x", "b"])), &plain).await).await;
    talk(meet(&acceptor(host("a", "b.example.org")), &plain).await).await;
    for server in [common("a", &["a"]), host("a", "x.example.com")] {
        let server = acceptor(server);
        assert_eq!(meet(&server, &plain).await.rejected(), "client certificate authentication failed");
        let reason = meet(&server, &plain).await.refused().await;
        assert_eq!(reason, "remote error: tls: bad certificate");
    }
    // The dialled server must have one, too.
    let server = acceptor(ours.settings("a"));
    talk(meet(&server, &connector(host("b", "x.example.com"))).await).await;
    let picky = connector(common("b", &["b"]));
    assert_eq!(meet(&server, &picky).await.rejected(), "remote error: tls: bad certificate");
    assert_eq!(meet(&server, &picky).await.refused().await, "client certificate authentication failed");

    let both = Settings { allowed_cns: vec!["a".to_owned()], ..host("a", "b") };
    assert!(matches!(Connector::new(both), Err(ConfigError::AmbiguousNames { .. })));
}

#[tokio::test]
async fn revoked_serial_numbers_are_refused_in_lists_of_both_forms() {
    let ours = Authority::new();
    ours.issue("server", HOME, |_| {});
    ours.issue("good", &[], |params| params.serial_number = Some(SerialNumber::from(0x80)));
    ours.issue("bad", &[], |params| params.serial_number = Some(SerialNumber::from(0xff17)));
    let list = ours.revoke(&[1, 0xff17]);
    for (name, bytes) in [("list.der", list.der().to_vec()), ("list.pem", list.pem().unwrap().into())] {
        std::fs::write(ours.path(name), bytes).unwrap();
        let server = acceptor(Settings { crl_file: ours.path(name), ..ours.settings("server") });
        talk(meet(&server, &connector(ours.settings("good"))).await).await;
        let rejected = meet(&server, &connector(ours.settings("bad"))).await.rejected();
        assert_eq!(rejected, "transport: certificate serial ff17 revoked");
    }
}
