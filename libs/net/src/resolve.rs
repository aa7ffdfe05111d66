//! Addresses of a host, from the system's resolver.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use tokio::sync::watch;

/// Result of a lookup; `None` while it runs.
type Answer = Option<Result<Vec<SocketAddr>, Arc<io::Error>>>;

/// Running lookups by host and port.
type Lookups = BTreeMap<(String, u16), watch::Receiver<Answer>>;

static LOOKUPS: LazyLock<Mutex<Lookups>> = LazyLock::new(|| Mutex::new(Lookups::new()));

/// Returns all addresses of a host, in the order that the system prefers.
///
/// A lookup cannot be interrupted, and takes many seconds if the DNS server is silent. It therefore runs on a detached thread,
/// for which the shutdown of a runtime does not wait. Calls for the same host share it, so a caller that repeats its call
/// after a timeout gets a late answer.
///
/// # Errors
/// The host has no address, or the lookup has failed.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match host.parse::<IpAddr>() {
        Ok(ip) => Ok(vec![SocketAddr::new(ip, port)]),
        Err(_) => shared(host, port, resolve_blocking).await,
    }
}

/// Does the same as [`resolve`] on the calling thread.
///
/// # Errors
/// As [`resolve`].
pub fn resolve_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = match host.split_once("%25") {
        Some((address, zone)) if !zone.is_empty() => &format!("{address}%{zone}"),
        _ => host,
    };
    Ok((host, port).to_socket_addrs()?.collect())
}

async fn shared(
    host: &str,
    port: u16,
    lookup: impl FnOnce(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let mut answer = {
        let (mut lookups, key) = (LOOKUPS.lock(), (host.to_owned(), port));
        if !lookups.contains_key(&key) {
            let ((sender, receiver), own) = (watch::channel(None), key.clone());
            stanchion_pool::spawn(move || {
                let found = lookup(&own.0, port);
                LOOKUPS.lock().remove(&own);
                sender.send_replace(Some(found.map_err(Arc::new)));
            })?;
            lookups.insert(key.clone(), receiver);
        }
        lookups[&key].clone()
    };
    loop {
        if let Some(found) = answer.borrow_and_update().clone() {
            return found.map_err(|error| io::Error::new(error.kind(), error));
        }
        answer.changed().await.map_err(io::Error::other)?;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use tokio::runtime::Builder;
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn a_silent_lookup_outlives_its_runtime_and_answers_the_next_caller() {
        let runtime = || Builder::new_current_thread().enable_time().build().unwrap();
        let (answer, answered) = channel();
        let first = shared("slow.test", 1, move |_, _| answered.recv().unwrap());
        runtime().block_on(async { timeout(Duration::from_millis(1), first).await.unwrap_err() });
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let second = shared("slow.test", 1, |_, _| Err(io::Error::other("a second lookup")));
        let (found, ()) = runtime().block_on(async {
            tokio::join!(biased; second, async { answer.send(Ok(vec![address])).unwrap() })
        });
        assert_eq!(found.unwrap(), [address]);
        let third = shared("slow.test", 1, |_, _| Err(io::Error::other("no cache")));
        assert_eq!(runtime().block_on(third).unwrap_err().to_string(), "no cache");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_zone_may_be_escaped() {
        for host in ["fe80::1%25lo", "fe80::1%lo", "fe80::1%251", "fe80::1%1"] {
            assert_eq!(resolve(host, 7).await.unwrap(), ["[fe80::1%1]:7".parse().unwrap()], "{host}");
        }
    }
}
