//! Files that change while their content is in use.

use std::fs;
use std::time::{Duration, SystemTime};

use rcgen::SerialNumber;
use stanchion_tls::{Refresh as _, Settings};
use time::OffsetDateTime;

use crate::authority::Authority;
use crate::handshake::{acceptor, connector, meet, talk};

const HOME: &[&str] = &["127.0.0.1"];

#[tokio::test]
async fn certificates_bundles_and_lists_take_effect_and_open_connections_stay() {
    let (old, new) = (Authority::new(), Authority::new());
    old.issue("server", HOME, |_| {});
    old.issue("client", &[], |params| params.serial_number = Some(SerialNumber::from(7)));
    new.issue("server", HOME, |_| {});
    new.issue("client", &[], |_| {});
    fs::write(old.path("crl"), old.revoke(&[]).der()).unwrap();
    let server = acceptor(Settings { crl_file: old.path("crl"), ..old.settings("server") });
    let client = connector(old.settings("client"));
    let first = meet(&server, &client).await;

    // Both authorities are trusted for a while.
    fs::write(old.path("ca.pem"), format!("{}{}", old.pem(), new.pem())).unwrap();
    server.refresh(SystemTime::now());
    let of_new = connector(Settings { trusted_ca_file: old.path("ca.pem"), ..new.settings("client") });
    talk(meet(&server, &of_new).await).await;
    talk(meet(&server, &client).await).await;

    fs::write(old.path("crl"), old.revoke(&[7]).der()).unwrap();
    server.refresh(SystemTime::now());
    assert_eq!(meet(&server, &client).await.rejected(), "transport: certificate serial 07 revoked");

    for name in ["server.pem", "server-key.pem"] {
        fs::copy(new.path(name), old.path(name)).unwrap();
    }
    server.refresh(SystemTime::now());
    talk(meet(&server, &connector(new.settings("client"))).await).await;
    talk(first).await;
}

#[tokio::test]
async fn unusable_files_change_nothing() {
    let ours = Authority::new();
    ours.issue("server", HOME, |_| {});
    let server = acceptor(ours.settings("server"));
    let client = connector(ours.settings("server"));
    let certificate = server.certificate();
    let now = SystemTime::now();
    let good = fs::read(ours.path("server.pem")).unwrap();
    let key = fs::read(ours.path("server-key.pem")).unwrap();

    ours.issue("server", HOME, |params| {
        params.not_after = OffsetDateTime::now_utc() - Duration::from_secs(60)
    });
    server.refresh(now);
    fs::write(ours.path("server-key.pem"), "nonsense").unwrap();
    server.refresh(now);
    fs::remove_file(ours.path("server.pem")).unwrap();
    for _ in 0..3 {
        server.refresh(now);
        assert_eq!(server.certificate(), certificate);
        talk(meet(&server, &client).await).await;
    }

    fs::write(ours.path("server.pem"), good).unwrap();
    fs::write(ours.path("server-key.pem"), key).unwrap();
    server.refresh(now);
    talk(meet(&server, &client).await).await;
}
