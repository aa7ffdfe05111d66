//! Unusual certificates that etcd accepts: both ends accept them, too, in both versions of TLS.

use std::path::{Path, PathBuf};

use stanchion_tls::{Protocol, Settings};

use crate::handshake::{acceptor, connector, meet, talk};

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificates/accepted").join(name)
}

/// Settings with a certificate that an authority has signed with P-384 and SHA-512.
fn settings(name: &str, key: &str, version: &str) -> Settings {
    Settings {
        cert_file: file(&format!("{name}.pem")),
        key_file: file(key),
        trusted_ca_file: file("ca.pem"),
        protocol: Protocol::new(&[], version, version).unwrap(),
        ..Settings::default()
    }
}

#[tokio::test]
async fn servers_and_clients_may_have_unusual_certificates() {
    for (name, key) in [
        ("authority", "key.pem"),
        ("any-purpose", "key.pem"),
        ("policies", "key.pem"),
        ("long-serial", "key.pem"),
        ("rsa1024", "rsa1024-key.pem"),
    ] {
        for version in ["TLS1.2", "TLS1.3"] {
            let settings = settings(name, key, version);
            let met = meet(&acceptor(settings.clone()), &connector(settings)).await;
            assert_eq!(talk(met).await.common_name.as_deref(), Some(name), "{version}");
        }
    }
}

#[tokio::test]
async fn certificates_of_version_1_have_no_host_and_identify_clients() {
    let server = acceptor(settings("any-purpose", "key.pem", ""));
    for (name, common_name) in [("version-1", "version-1"), ("t61", "Müller")] {
        let settings = settings(name, "key.pem", "");
        let accepted = talk(meet(&server, &connector(settings.clone())).await).await;
        assert_eq!(accepted.common_name.as_deref(), Some(common_name));
        let error = meet(&acceptor(settings.clone()), &connector(settings)).await.refused().await;
        assert!(error.contains("certificate is not valid for any names"), "{error}");
    }
}
