//! Certificates that may not sign others, and unfit authorities. Both ends of a connection refuse certificates of them.

use std::fs;

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};
use stanchion_tls::Settings;
use time::{Duration, OffsetDateTime};

use crate::authority::Authority;
use crate::handshake::{acceptor, connector, meet, talk};

const HOME: &[&str] = &["127.0.0.1"];

/// Connects a client and a server with certificates of `issuer`, each to another side that trusts `trusted`. Returns both
/// errors.
async fn refusals(issuer: &Authority, trusted: &str) -> [String; 2] {
    let ours = Authority::new();
    ours.issue("both", HOME, |_| {});
    issuer.issue("root", HOME, |_| {});
    fs::write(ours.path("bundle"), format!("{}{trusted}", ours.pem())).unwrap();
    let careful = Settings { trusted_ca_file: ours.path("bundle"), ..ours.settings("both") };
    let foreign = Settings { trusted_ca_file: ours.path("ca.pem"), ..issuer.settings("root") };
    let as_client = meet(&acceptor(careful.clone()), &connector(foreign.clone())).await.rejected();
    let as_server = meet(&acceptor(foreign), &connector(careful)).await.refused().await;
    [as_client, as_server]
}

#[tokio::test]
async fn a_trusted_certificate_without_the_right_to_sign_vouches_only_for_itself() {
    let leaf = |params: &mut CertificateParams| {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    };
    let parent = Authority::new();
    for alice in [
        parent.below(|params| {
            leaf(params);
            params.is_ca = IsCa::ExplicitNoCa;
        }),
        parent.below(|params| {
            leaf(params);
            params.is_ca = IsCa::NoCa;
        }),
        parent.below(leaf),
        Authority::with(|params| {
            params.key_usages.clear();
            params.is_ca = IsCa::ExplicitNoCa;
        }),
    ] {
        for error in refusals(&alice, &alice.pem()).await {
            assert!(error.contains("x509: certificate signed by unknown authority"), "{error}");
            assert!(error.contains("parent certificate cannot sign this kind of certificate"), "{error}");
        }
        // Alice herself needs no authority.
        let ours = Authority::new();
        ours.issue("server", HOME, |_| {});
        let server = Settings { trusted_ca_file: alice.path("ca.pem"), ..ours.settings("server") };
        let client = Settings {
            cert_file: alice.path("ca.pem"),
            key_file: alice.path("ca-key.pem"),
            trusted_ca_file: ours.path("ca.pem"),
            ..Settings::default()
        };
        let accepted = talk(meet(&acceptor(server), &connector(client)).await).await;
        assert!(accepted.common_name.is_some_and(|name| name.starts_with("authority ")));
    }
}

#[tokio::test]
async fn authorities_that_have_expired_or_may_not_sign_are_refused() {
    let expired = |params: &mut CertificateParams| {
        params.not_after = OffsetDateTime::now_utc() - Duration::hours(1);
    };
    let only_lists = |params: &mut CertificateParams| params.key_usages = vec![KeyUsagePurpose::CrlSign];
    for (unfit, reason) in [
        (Authority::with(expired), "certificate has expired or is not yet valid"),
        (Authority::with(only_lists), "parent certificate cannot sign this kind of certificate"),
    ] {
        for error in refusals(&unfit, &unfit.pem()).await {
            assert!(error.contains(reason) && error.contains("candidate authority certificate"), "{error}");
        }
    }
    let root = Authority::new();
    let narrow = Authority::with(|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)));
    for (intermediate, root, reason) in [
        (root.below(expired), &root, "certificate has expired or is not yet valid"),
        (root.below(only_lists), &root, "parent certificate cannot sign this kind of certificate"),
        (narrow.below(|_| {}), &narrow, "too many intermediates for path length constraint"),
    ] {
        for error in refusals(&intermediate, &root.pem()).await {
            assert!(error.contains(reason), "{error}");
        }
    }
    // The same authorities without a fault are accepted.
    let intermediate = root.below(|_| {});
    intermediate.issue("both", HOME, |_| {});
    let settings = Settings { trusted_ca_file: root.path("ca.pem"), ..intermediate.settings("both") };
    talk(meet(&acceptor(settings.clone()), &connector(settings)).await).await;
}
