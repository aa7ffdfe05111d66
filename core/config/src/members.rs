//! Compares this member's entry in `--initial-cluster` with its advertised URLs, with the help of DNS.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use stanchion_net::{Place, are_same_places};

use super::initial::{Match, compare, entries, mismatch};
use super::{Config, Endpoint, InvalidConfig};

/// Maximum number of DNS lookups per URL before the start fails. With one lookup per second, the limit is 30
/// s, as in etcd.
const LOOKUPS: u32 = 30;
/// Interval between lookups.
const PAUSE: Duration = Duration::from_secs(1);

/// Resolves host names if the advertised peer URLs and the member's entry in the initial cluster could still
/// be equivalent. This is the case if one has a name and the other an address. Retries unknown names for up
/// to 30 s.
///
/// # Errors
/// A [`InvalidConfig`] if the addresses differ or a name cannot be resolved.
pub async fn confirm_advertised(config: &Config) -> Result<(), InvalidConfig> {
    confirm(config, PAUSE, async |(host, port)| stanchion_net::resolve(&host, port).await).await
}

async fn confirm(
    config: &Config,
    pause: Duration,
    lookup: impl AsyncFn((String, u16)) -> io::Result<Vec<SocketAddr>>,
) -> Result<(), InvalidConfig> {
    let entries = entries(&config.initial_cluster).unwrap_or_default();
    let own: Vec<Endpoint> =
        entries.into_iter().filter(|(name, _)| *name == config.name).map(|(_, url)| url).collect();
    let advertised = &config.initial_advertise_peer_urls;
    if compare(&config.name, &own, advertised) != Match::Unresolved {
        return Ok(());
    }
    let failed = |error: String| InvalidConfig::verify(error);
    let resolve = async |urls: &[Endpoint]| -> Result<Vec<Place>, InvalidConfig> {
        let mut all = Vec::new();
        for url in urls {
            let Some((host, port)) = url.tcp_address() else {
                all.push((url.clone(), Vec::new()));
                continue;
            };
            let found =
                with_retries(pause, url, || lookup((host.to_owned(), port))).await.map_err(|error| {
                    failed(format!(
                        "failed to resolve {url} to match --initial-cluster={} ({error})",
                        config.initial_cluster
                    ))
                })?;
            all.push((url.clone(), found));
        }
        Ok(all)
    };
    let same = are_same_places(&resolve(&own).await?, &resolve(advertised).await?);
    if same { Ok(()) } else { Err(failed(mismatch(&config.name, &own, advertised))) }
}

async fn with_retries<F: Future<Output = io::Result<Vec<SocketAddr>>>>(
    pause: Duration,
    url: &Endpoint,
    lookup: impl Fn() -> F,
) -> io::Result<Vec<SocketAddr>> {
    for _ in 1..LOOKUPS {
        match lookup().await {
            Ok(found) if !found.is_empty() => return Ok(found),
            Ok(_) => tracing::warn!(%url, "failed to resolve URL Host; it has no address"),
            Err(error) => tracing::warn!(%url, %error, "failed to resolve URL Host"),
        }
        tokio::time::sleep(pause).await;
    }
    lookup().await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::{Command, load};

    fn config(initial_cluster: &str, advertised: &str) -> Result<Config, InvalidConfig> {
        let args = [
            "--name=m".to_owned(),
            "--data-dir=/nonexistent".to_owned(),
            format!("--initial-cluster={initial_cluster}"),
            format!("--initial-advertise-peer-urls={advertised}"),
        ];
        match load(&args, &[])? {
            Command::Serve { config, .. } => Ok(*config),
            Command::Print(text) => panic!("{text}"),
        }
    }

    #[test]
    fn equal_addresses_may_be_spelled_differently() {
        for (initial_cluster, advertised) in [
            ("m=http://[::1]:2380", "http://[0:0:0:0:0:0:0:1]:2380"),
            ("m=http://[0000::0001]:02380", "http://[::1]:2380"),
            ("m=HTTP://Node-1.Example:2380", "http://node-1.example:2380"),
            (" m = http://node-1:2380 , b=http://b:1", "Http://NODE-1:2380"),
            (
                "m=http://[2001:DB8::A]:2380,m=http://127.0.0.1:1",
                "http://127.0.0.1:1,http://[2001:db8::a]:2380",
            ),
        ] {
            let config =
                config(initial_cluster, advertised).unwrap_or_else(|e| panic!("{initial_cluster}: {e}"));
            assert!(!config.initial_cluster.contains([' ', 'H']), "{}", config.initial_cluster);
        }
        for (initial_cluster, advertised) in [
            ("m=http://10.0.0.1:2380", "http://10.0.0.2:2380"),
            ("m=http://node-1:2380", "http://10.0.0.1:2381"),
            ("m=http://node-1:2380,m=http://node-2:2380", "http://node-1:2380"),
        ] {
            let refusal = config(initial_cluster, advertised).unwrap_err();
            assert!(refusal.fields[0].1.contains("but missing from"), "{refusal}");
        }
    }

    /// Runs the check with a name that resolves from the third lookup on.
    async fn confirmed(
        name: &str,
        addresses: &'static [&'static str],
        advertised: &str,
    ) -> Result<(), InvalidConfig> {
        let config = config(&format!("m=http://{name}:2380"), advertised).unwrap();
        let lookups = Cell::new(0);
        confirm(&config, Duration::ZERO, async |(host, port)| {
            if let Ok(ip) = host.parse() {
                return Ok(vec![SocketAddr::new(ip, port)]);
            }
            lookups.set(lookups.get() + 1);
            if lookups.get() < 3 {
                return Err(io::Error::other("no such host"));
            }
            Ok(addresses.iter().map(|address| address.parse().unwrap()).collect())
        })
        .await
    }

    #[tokio::test]
    async fn a_name_equals_its_address() {
        let both: &[&str] = &["[fd00::1]:2380", "10.0.0.1:2380"];
        confirmed("node-1", both, "http://10.0.0.1:2380").await.unwrap();
        confirmed("node-1", both, "http://node-1.example:2380").await.unwrap();
        let refusal = confirmed("node-1", both, "http://10.0.0.2:2380").await.unwrap_err();
        assert_eq!(
            refusal.fields[0].1,
            "--initial-cluster has m=http://node-1:2380 but missing from \
             --initial-advertise-peer-urls=http://10.0.0.2:2380"
        );
        let refusal = confirmed("node-1", &[], "http://10.0.0.1:2380").await.unwrap_err();
        assert!(refusal.fields[0].1.contains("but missing from"), "{refusal}");
    }

    #[tokio::test]
    async fn a_name_without_address_is_refused_after_some_lookups() {
        let config = config("m=http://node-1:2380", "http://10.0.0.1:2380").unwrap();
        let lookups = Cell::new(0);
        let refused = confirm(&config, Duration::ZERO, async |_| {
            lookups.set(lookups.get() + 1);
            Err(io::Error::other("no such host"))
        });
        let refusal = refused.await.unwrap_err();
        assert_eq!(lookups.get(), LOOKUPS);
        assert!(
            refusal.fields[0].1.starts_with("failed to resolve http://node-1:2380 to match"),
            "{refusal}"
        );
    }
}
