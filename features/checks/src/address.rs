//! Helpers for hosts in URLs, which tell whether other machines can reach them.

use std::net::IpAddr;

use stanchion_api::url::{split_host_port, split_scheme};

/// Returns host and port of `http://HOST:PORT`, or `None` for a Unix socket.
pub fn host_and_port(url: &str) -> Option<(&str, u16)> {
    let (scheme, rest) = split_scheme(url);
    let authority = rest.split('/').next()?;
    let (host, port) = split_host_port(authority).ok()?;
    if scheme.starts_with("unix") {
        return None;
    }
    Some((host, port.parse().ok()?))
}

/// Tells whether only this machine can reach the URL.
pub fn is_local(url: &str) -> bool {
    let Some((host, _)) = host_and_port(url) else { return true };
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Tells whether the host is `0.0.0.0` or `::`. A server can listen on these addresses, but clients cannot
/// connect to them.
pub fn is_unspecified(url: &str) -> bool {
    let host = host_and_port(url).map_or("", |(host, _)| host);
    host.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
}

/// Tells whether a process on this machine listens on `port` of all addresses. `sockets` is the text of
/// `/proc/net/tcp` or `/proc/net/tcp6`.
pub(crate) fn listens_everywhere(sockets: &str, port: u16) -> bool {
    const LISTEN: &str = "0A";
    sockets.lines().skip(1).any(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (Some(local), Some(state)) = (fields.next(), fields.nth(1)) else { return false };
        let Some((address, local_port)) = local.split_once(':') else { return false };
        state == LISTEN && address.chars().all(|digit| digit == '0') && local_port == format!("{port:04X}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_classified() {
        for (url, local, unspecified) in [
            ("http://127.0.0.1:2379", true, false),
            ("http://localhost:2379", true, false),
            ("https://[::1]:2379/", true, false),
            ("unix:///run/etcd.sock", true, false),
            ("http://10.0.0.1:2379", false, false),
            ("http://etcd-0.etcd:2379", false, false),
            ("http://0.0.0.0:2379", false, true),
            ("http://[::]:2379", false, true),
        ] {
            assert_eq!((is_local(url), is_unspecified(url)), (local, unspecified), "{url}");
        }
        assert_eq!((host_and_port("http://a:1/"), host_and_port("unix:/x")), (Some(("a", 1)), None));
        assert_eq!(host_and_port("[::1]:2379"), Some(("::1", 2379)));
    }

    #[test]
    fn listeners_are_found_in_the_table_of_sockets() {
        let sockets = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:094B 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1 0
   1: 0100007F:094C 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 2 1 0
   2: 00000000:094D 00000000:0000 01 00000000:00000000 00:00000000 00000000     0        0 3 1 0
";
        assert_eq!([2379, 2380, 2381].map(|port| listens_everywhere(sockets, port)), [true, false, false]);
    }
}
