//! Client address of a member, from a list or from DNS.

use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

use stanchion_client::SrvRecord;
use stanchion_tls::{Connector, Settings};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::StartError;

/// Time limit for a connection to an endpoint. The kernel repeats a lost packet after 1 s.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Client address of a member.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    /// Endpoints with a higher number are used only if those with a lower one have failed.
    pub(super) priority: u16,
    /// Share of the connections among endpoints with the same priority.
    pub(super) weight: u16,
    verification: Option<Verification>,
}

/// Verification of a member's certificate before its first connection.
#[derive(Clone, Debug)]
struct Verification {
    connector: Connector,
    domain: String,
    passed: OnceCell<()>,
}

impl Endpoint {
    fn parse(text: &str) -> Result<Endpoint, StartError> {
        let refused = || StartError::Endpoint(text.to_owned());
        let parsed: stanchion_client::Endpoint = text.parse().map_err(|_| refused())?;
        let (host, port) = parsed.host_and_port().ok_or_else(refused)?;
        Ok(Endpoint { host: host.to_owned(), port, priority: 0, weight: 0, verification: None })
    }

    /// Opens a connection within the time limit.
    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        let connect = async {
            if let Some(verification) = &self.verification {
                verification.passed.get_or_try_init(|| self.verify(verification)).await?;
            }
            self.dial().await
        };
        timeout(CONNECT_TIMEOUT, connect).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    async fn dial(&self) -> io::Result<TcpStream> {
        stanchion_net::connect(&self.host, self.port).await
    }

    /// Accepts a certificate for the host or for the domain with the records. etcd's clients expect the domain.
    async fn verify(&self, Verification { connector, domain, .. }: &Verification) -> io::Result<()> {
        if connector.connect(self.dial().await?, &self.host).await.is_err() {
            connector.connect(self.dial().await?, domain).await?;
        }
        Ok(())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Endpoint { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Parses the list of `--endpoints`.
pub(super) fn of_list(list: &[String]) -> Result<Vec<Endpoint>, StartError> {
    let given = list.iter().filter(|text| !text.trim().is_empty());
    let endpoints = given.map(|text| Endpoint::parse(text)).collect::<Result<Vec<_>, _>>()?;
    if endpoints.is_empty() { Err(StartError::None) } else { Ok(endpoints) }
}

/// Returns the endpoints in the records of `domain`: only those with `https`, unless `is_insecure` is true. With a CA file,
/// each member's certificate is verified before its first connection.
pub(super) fn of_records(
    records: &[SrvRecord],
    domain: &str,
    is_insecure: bool,
    ca_file: &Path,
) -> Result<Vec<Endpoint>, StartError> {
    let domain = domain.trim_end_matches('.');
    let verification = if is_insecure || ca_file.as_os_str().is_empty() {
        None
    } else {
        let settings = Settings { trusted_ca_file: ca_file.to_owned(), ..Settings::default() };
        let connector = Connector::new(settings)?;
        Some(Verification { connector, domain: domain.to_owned(), passed: OnceCell::new() })
    };
    let mut endpoints = Vec::new();
    for record in records {
        if !is_insecure && !record.url.starts_with("https://") {
            tracing::warn!(endpoint = record.url, "ignoring discovered insecure endpoint");
            continue;
        }
        let SrvRecord { priority, weight, .. } = *record;
        let verification = verification.clone();
        endpoints.push(Endpoint { priority, weight, verification, ..Endpoint::parse(&record.url)? });
    }
    if endpoints.is_empty() { Err(StartError::Insecure(domain.to_owned())) } else { Ok(endpoints) }
}

#[cfg(test)]
mod tests {
    use stanchion_tls::{Acceptor, Authority};
    use tokio::net::TcpListener;

    use super::*;

    fn record(url: &str) -> SrvRecord {
        SrvRecord { url: url.to_owned(), priority: 1, weight: 2 }
    }

    #[test]
    fn insecure_records_need_the_flag() {
        let records = [record("https://a:1"), record("http://[::1]:2")];
        let found = |is_insecure| {
            let found = of_records(&records, "example.test", is_insecure, Path::new("")).unwrap();
            assert!(found.iter().all(|endpoint| (endpoint.priority, endpoint.weight) == (1, 2)));
            found.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(found(false), ["a:1"]);
        assert_eq!(found(true), ["a:1", "[::1]:2"]);
        let error = of_records(&records[1..], "example.test", false, Path::new("")).unwrap_err();
        assert!(error.to_string().contains("--insecure-discovery"), "{error}");
        let error = of_records(&records, "example.test", false, Path::new("/nonexistent")).unwrap_err();
        assert!(error.to_string().starts_with("--trusted-ca-file "), "{error}");
    }

    #[tokio::test]
    async fn members_from_dns_need_a_trusted_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let [trusted, other] =
            ["trusted", "other"].map(|name| Authority::new(&dir.path().join(name)).unwrap());
        for (name, is_accepted) in [("localhost", true), ("example.test", true), ("other.test", false)] {
            let pair = trusted.issue("member", &[name.to_owned()]).unwrap();
            let settings =
                Settings { cert_file: pair.cert_file, key_file: pair.key_file, ..Settings::default() };
            let acceptor = Acceptor::new(settings, &["h2"]).unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
            let serving = tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let _ = acceptor.accept(stream, None).await;
                }
            });
            let connect = async |authority: &Authority| {
                let ca_file = authority.certificate();
                let endpoints = of_records(&[record(&url)], "example.test.", false, &ca_file).unwrap();
                endpoints[0].connect().await
            };
            assert_eq!(connect(&trusted).await.is_ok(), is_accepted, "{name}");
            let error = connect(&other).await.unwrap_err().to_string();
            assert!(error.contains("certificate"), "{error}");
            serving.abort();
        }
    }
}
