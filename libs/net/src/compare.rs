//! Whether URLs with different hosts mean the same places.

use std::io;
use std::net::SocketAddr;

use stanchion_api::url::Endpoint;

use crate::resolve;

/// A URL with its addresses. A Unix socket has none.
pub type Place = (Endpoint, Vec<SocketAddr>);

/// Resolves the host of a URL.
///
/// # Errors
/// Those of [`resolve`].
pub async fn place_of(url: &Endpoint) -> io::Result<Place> {
    let addresses = match url.tcp_address() {
        Some((host, port)) => resolve(host, port).await?,
        None => Vec::new(),
    };
    Ok((url.clone(), addresses))
}

/// Returns whether each URL has a counterpart in the other list: the same URL, or one with a
/// common address. etcd compares only the first addresses, but their order may change between lookups.
#[must_use]
pub fn are_same_places(left: &[Place], right: &[Place]) -> bool {
    let canonical = |address: &SocketAddr| (address.ip().to_canonical(), address.port());
    let are_in = |these: &[Place], those: &[Place]| {
        these.iter().all(|(url, addresses)| {
            let is_own = |address| addresses.iter().any(|own| canonical(own) == canonical(address));
            those.iter().any(|(other, others)| {
                url.canonical() == other.canonical()
                    || url.scheme == other.scheme && others.iter().any(is_own)
            })
        })
    };
    are_in(left, right) && are_in(right, left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_common_address_is_enough() {
        let urls = [
            "http://name:1",
            "http://10.0.0.1:1",
            "http://10.0.0.2:1",
            "https://name:1",
            "unix://a",
            "unix://b",
        ];
        let urls = urls.map(|url| Endpoint::parse(url).unwrap());
        let of = |at: usize, addresses: &[&str]| {
            (urls[at].clone(), addresses.iter().map(|one| one.parse().unwrap()).collect())
        };
        let name = || of(0, &["[fd00::1]:1", "[::ffff:10.0.0.1]:1"]);
        assert!(are_same_places(&[name(), of(4, &[])], &[of(4, &[]), of(1, &["10.0.0.1:1"])]));
        assert!(!are_same_places(&[name()], &[of(2, &["10.0.0.2:1"])]));
        assert!(!are_same_places(&[name()], &[name(), of(2, &["10.0.0.2:1"])]));
        assert!(!are_same_places(&[name()], &[of(3, &["[fd00::1]:1"])]));
        assert!(!are_same_places(&[of(4, &[])], &[of(5, &[])]));
    }
}
