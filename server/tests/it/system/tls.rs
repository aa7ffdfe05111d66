//! Tests of TLS on the client port.

use std::time::Duration;

use stanchion_tls::{Authority, Connector, Issuer, Purpose, Settings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::process::{Server, TIMEOUT, command};
use crate::cluster::ports;

/// Sends a GET request over TLS and returns status line and body.
async fn get(address: &str, client: &Connector, path: &str) -> std::io::Result<String> {
    let stream = TcpStream::connect(address).await?;
    let mut stream = client.connect(stream, "127.0.0.1").await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut answer)).await??;
    Ok(answer)
}

#[tokio::test]
async fn one_port_serves_http_and_https_and_checks_hosts_without_tls_alone() {
    let dir = tempfile::tempdir().unwrap();
    let port = ports(1)[0];
    let urls = format!("--listen-client-urls=http://127.0.0.1:{port},https://127.0.0.1:{port}");
    let server = Server::start(dir.path(), &[&urls, "--auto-tls", "--host-whitelist=example.com"]);
    assert_eq!(server.get("/version").0, 421);
    let certificate = dir.path().join("data/fixtures/client/cert.pem");
    let client = Connector::new(Settings { trusted_ca_file: certificate, ..Settings::default() }).unwrap();
    let answer = get(&server.address, &client, "/version").await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK") && answer.contains("etcdserver"), "{answer}");
    server.line("\"serving client traffic securely\"");
}

#[tokio::test]
async fn clients_show_certificates_and_rejections_are_logged() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(&dir.path().join("certificates")).unwrap();
    let own = authority.issue("member", &["127.0.0.1".to_owned()]).unwrap();
    let flags = [
        "--listen-client-urls=https://127.0.0.1:0".to_owned(),
        format!("--cert-file={}", own.cert_file.display()),
        format!("--key-file={}", own.key_file.display()),
        format!("--trusted-ca-file={}", authority.certificate().display()),
    ];
    let server = Server::start(dir.path(), &flags.each_ref().map(String::as_str));
    let pair = authority.issue("client", &[]).unwrap();
    let nobody = Settings { trusted_ca_file: authority.certificate(), ..Settings::default() };
    let client = Settings { cert_file: pair.cert_file, key_file: pair.key_file, ..nobody.clone() };
    let metrics = get(&server.address, &Connector::new(client).unwrap(), "/metrics").await.unwrap();
    assert!(metrics.contains("stanchion_certificate_expiry_timestamp_seconds{file="), "{metrics}");
    let refused = get(&server.address, &Connector::new(nobody).unwrap(), "/metrics").await.unwrap_err();
    assert_eq!(refused.to_string(), "remote error: tls: certificate required");
    let line = server.wait_for_line("rejected connection on client endpoint");
    assert!(line.contains("\"error\":\"tls: client didn't provide a certificate\""), "{line}");
    assert!(line.contains("\"remote-addr\":\"127.0.0.1:"), "{line}");
}

#[tokio::test]
async fn a_metric_names_the_client_whose_certificate_ends_soon() {
    const DAY: Duration = Duration::from_secs(86_400);
    let dir = tempfile::tempdir().unwrap();
    let authority = Issuer::generate("CN=authority", 100 * DAY).unwrap();
    let issuer = Issuer::open(&authority).unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    };
    let trusted_ca_file = write("ca.pem", &authority.certificate);
    let settings = |name: &str, purpose, days: u32| {
        let issued = issuer.issue(&format!("CN={name}"), purpose, days * DAY).unwrap();
        let (cert_file, key_file) =
            (write(name, &issued.certificate), write(&format!("{name}-key"), &issued.key));
        Settings { cert_file, key_file, trusted_ca_file: trusted_ca_file.clone(), ..Settings::default() }
    };
    let hosts = ["127.0.0.1".to_owned()];
    let own = settings("member", Purpose::Server(&hosts), 100);
    let flags = [
        "--listen-client-urls=https://127.0.0.1:0".to_owned(),
        format!("--cert-file={}", own.cert_file.display()),
        format!("--key-file={}", own.key_file.display()),
        format!("--trusted-ca-file={}", trusted_ca_file.display()),
    ];
    let server = Server::start(dir.path(), &flags.each_ref().map(String::as_str));
    let [sound, ending] = [("sound", 100), ("ending", 5)]
        .map(|(name, days)| Connector::new(settings(name, Purpose::Client, days)).unwrap());
    get(&server.address, &sound, "/version").await.unwrap();
    get(&server.address, &ending, "/version").await.unwrap();
    let metrics = crate::cluster::eventually("the metric", async || {
        let metrics = get(&server.address, &sound, "/metrics").await.unwrap();
        metrics.contains("certificate_expiry_timestamp_seconds{name=\"ending\"}").then_some(metrics)
    });
    assert!(!metrics.await.contains("name=\"sound\""));
}

/// Java's client pings every 30 s. etcd limits pings only where a gRPC server handles the connection itself.
#[tokio::test]
async fn clients_may_ping_often_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--listen-client-urls=https://127.0.0.1:0", "--auto-tls"]);
    let certificate = dir.path().join("data/fixtures/client/cert.pem");
    let client = Connector::new(Settings { trusted_ca_file: certificate, ..Settings::default() }).unwrap();
    let stream = TcpStream::connect(&server.address).await.unwrap();
    let mut stream = client.connect(stream, "127.0.0.1").await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut received = Vec::new();
    for number in 0..20 {
        let ping = [&b"\0\0\x08\x06\0\0\0\0\0pinging"[..], &[number]].concat();
        stream.write_all(&ping).await.unwrap();
        stream.flush().await.unwrap();
        let answer = [&b"\0\0\x08\x06\x01\0\0\0\0pinging"[..], &[number]].concat();
        while !received.windows(answer.len()).any(|part| part == answer) {
            let mut part = [0; 1000];
            let length = tokio::time::timeout(TIMEOUT, stream.read(&mut part)).await.unwrap().unwrap();
            assert_ne!(length, 0, "closed after ping {number}: {}", received.escape_ascii());
            received.extend_from_slice(&part[..length]);
        }
    }
}

#[tokio::test]
async fn the_names_of_a_refused_peer_are_logged_once_as_lists() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(&dir.path().join("certificates")).unwrap();
    let own = authority.issue("member", &["127.0.0.1".to_owned()]).unwrap();
    let port = ports(1)[0];
    let url = format!("https://127.0.0.1:{port}");
    let server = Server::start(
        dir.path(),
        &[
            &format!("--listen-peer-urls={url}"),
            &format!("--initial-advertise-peer-urls={url}"),
            &format!("--initial-cluster=default={url}"),
            &format!("--peer-cert-file={}", own.cert_file.display()),
            &format!("--peer-key-file={}", own.key_file.display()),
            &format!("--peer-trusted-ca-file={}", authority.certificate().display()),
            "--peer-client-cert-auth",
        ],
    );
    let other = authority.issue("other", &["192.0.2.1".to_owned(), "a.invalid".to_owned()]).unwrap();
    let client = Settings {
        trusted_ca_file: authority.certificate(),
        cert_file: other.cert_file,
        key_file: other.key_file,
        ..Settings::default()
    };
    let client = Connector::new(client).unwrap();
    for _ in 0..5 {
        get(&format!("127.0.0.1:{port}"), &client, "/version").await.unwrap_err();
    }
    let message = "rejected connection on peer endpoint";
    let line = server.wait_for_line(message);
    let line: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert_eq!(line["ip-addresses"], serde_json::json!(["192.0.2.1"]));
    assert_eq!(line["dns-names"], serde_json::json!(["a.invalid"]));
    assert_eq!(line["suppressed"], serde_json::Value::Null);
    // A peer repeats its attempt many times per second.
    let (_, lines) = server.stop(rustix::process::Signal::TERM);
    assert!(!lines.iter().any(|line| line.contains(message)), "{lines:?}");
}

#[test]
fn a_key_of_another_certificate_is_named_at_start() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path()).unwrap();
    let (own, other) = (authority.issue("a", &[]).unwrap(), authority.issue("b", &[]).unwrap());
    let flags = [
        "--listen-client-urls=https://127.0.0.1:0".to_owned(),
        format!("--cert-file={}", own.cert_file.display()),
        format!("--key-file={}", other.key_file.display()),
    ];
    let Err(refused) = Server::try_start(command(dir.path(), &flags.each_ref().map(String::as_str))) else {
        panic!("it serves with the wrong key")
    };
    let culprit = format!("{}: does not belong to the first certificate", other.key_file.display());
    assert!(refused.output.contains(&culprit), "{refused:?}");
}
