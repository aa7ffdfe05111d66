//! Certificates that other programs have made.

use std::path::{Path, PathBuf};

use stanchion_tls::{Acceptor, Connector, Protocol, Settings};

use crate::handshake::{acceptor, connector, meet, talk};

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificates").join(name)
}

fn settings(name: &str) -> Settings {
    Settings {
        cert_file: file(&format!("{name}.pem")),
        key_file: file(&format!("{name}-key.pem")),
        trusted_ca_file: file("ca.pem"),
        ..Settings::default()
    }
}

#[tokio::test]
async fn keys_of_each_kind_and_encoding_serve_both_ends_in_both_versions() {
    for name in [
        "rsa2048-pkcs1",
        "rsa4096-pkcs8",
        "p256-sec1",
        "p256-pkcs8",
        "p384-sec1",
        "p384-pkcs8",
        "p521-sec1",
        "p521-pkcs8",
        "ed25519-pkcs8",
    ] {
        for version in ["TLS1.2", "TLS1.3"] {
            let protocol = Protocol::new(&[], version, version).unwrap();
            let settings = Settings { protocol, ..settings(name) };
            let met = meet(&acceptor(settings.clone()), &connector(settings)).await;
            assert_eq!(talk(met).await.common_name.as_deref(), Some(name), "{version}");
        }
    }
}

#[tokio::test]
async fn the_automatic_certificate_of_etcd_is_usable() {
    let server = Settings {
        cert_file: file("etcd-auto.crt"),
        key_file: file("etcd-auto.key"),
        skips_verification: true,
        ..Settings::default()
    };
    // Clients are not asked for a certificate then, and servers are not verified.
    let met = meet(&acceptor(server.clone()), &connector(server.clone())).await;
    assert_eq!(talk(met).await.common_name, None);
    // A peer that trusts this very certificate verifies it, though it is one of an authority.
    let client = Settings { trusted_ca_file: file("etcd-auto.crt"), ..Settings::default() };
    talk(meet(&acceptor(server.clone()), &connector(client)).await).await;
    let foreign = Settings { trusted_ca_file: file("ca.pem"), ..Settings::default() };
    let refused = meet(&acceptor(server), &connector(foreign)).await.refused().await;
    assert!(refused.starts_with("tls: failed to verify certificate: x509: "), "{refused}");
}

#[test]
fn unusable_files_are_named_with_cause_and_remedy() {
    let with = |cert: &str, key: &str| Settings {
        cert_file: file(cert),
        key_file: file(key),
        trusted_ca_file: file("ca.pem"),
        ..Settings::default()
    };
    for (settings, culprit, cause, remedy) in [
        (with("certificate.der", "key.der"), "certificate.der", "DER", "openssl x509 -inform DER"),
        (with("p256-sec1.pem", "key.der"), "key.der", "DER", "openssl pkey -inform DER"),
        (
            with("p256-sec1.pem", "encrypted-pkcs8-key.pem"),
            "encrypted-pkcs8-key.pem",
            "encrypted",
            "openssl pkey -in",
        ),
        (
            with("p256-sec1.pem", "encrypted-pkcs1-key.pem"),
            "encrypted-pkcs1-key.pem",
            "encrypted",
            "openssl pkey -in",
        ),
        (
            with("p256-sec1.pem", "p384-sec1-key.pem"),
            "p384-sec1-key.pem",
            "does not belong to the first certificate",
            "give the key",
        ),
        (with("p256-sec1.pem", "p256-sec1.pem"), "p256-sec1.pem", "no private key", "must begin it"),
        (with("p256-sec1-key.pem", "p256-sec1-key.pem"), "p256-sec1-key.pem", "no certificate", "must begin"),
        (with("nowhere.pem", "p256-sec1-key.pem"), "nowhere.pem", "cannot be read", "No such file"),
    ] {
        let error = Acceptor::new(settings.clone(), &[]).unwrap_err().to_string();
        for part in [culprit, cause, remedy] {
            assert!(error.contains(part), "{part} is not in: {error}");
        }
        assert_eq!(Connector::new(settings).unwrap_err().to_string(), error);
    }
}
