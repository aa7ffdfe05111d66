//! Replaces default advertised URLs that other machines cannot use.
//!
//! The default is `http://localhost:2379` for clients. It is wrong for a member that listens on a wildcard
//! address, on a network interface or on another port.

use std::net::IpAddr;

use super::Endpoint;

/// Derives the advertised URLs from the URLs that this member listens on. Returns `None` if the default is
/// correct or no better URL is known. `machine` returns the address to use for a wildcard.
///
/// `explicit` means that the operator set the flag to its default value. Like etcd, the function then
/// replaces only wildcards.
pub(super) fn from_listeners(
    default: &Endpoint,
    explicit: bool,
    listen: &[Endpoint],
    machine: impl FnOnce() -> Option<IpAddr>,
) -> Option<Vec<Endpoint>> {
    let default_port = default.host_and_port().map(|(_, port)| port)?;
    let mut places: Vec<(Host, &str, &Endpoint)> = listen
        .iter()
        .filter_map(|url| url.host_and_port().map(|(host, port)| (Host::of(host), port, url)))
        // The system assigns port 0 later, so the URL is not known yet.
        .filter(|(_, port, _)| *port != "0")
        .collect();
    if let Some((_, port, url)) = places.iter().find(|(host, ..)| *host == Host::Wildcard) {
        let host = match machine() {
            Some(IpAddr::V4(ip)) => ip.to_string(),
            Some(IpAddr::V6(ip)) => format!("[{ip}]"),
            None if *port == default_port => return None,
            None => "localhost".to_owned(),
        };
        return Some(vec![Endpoint { host: format!("{host}:{port}"), ..(*url).clone() }]);
    }
    if explicit || places.iter().any(|(host, port, _)| *host == Host::Loopback && *port == default_port) {
        return None;
    }
    // With other addresses available, a loopback address serves only programs on this machine.
    if places.iter().any(|(host, ..)| *host == Host::Other) {
        places.retain(|(host, ..)| *host == Host::Other);
    }
    Some(places.into_iter().map(|(_, _, url)| url.clone()).collect()).filter(|urls: &Vec<_>| !urls.is_empty())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Host {
    Wildcard,
    Loopback,
    Other,
}

impl Host {
    fn of(host: &str) -> Host {
        match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() => Host::Wildcard,
            Ok(ip) if ip.is_loopback() => Host::Loopback,
            Err(_) if host.is_empty() => Host::Wildcard,
            Err(_) if host == "localhost" => Host::Loopback,
            _ => Host::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(listen: &[&str], explicit: bool, machine: Option<&str>) -> Option<Vec<String>> {
        let default = Endpoint::parse("http://localhost:2379").unwrap();
        let listen: Vec<Endpoint> = listen.iter().map(|url| Endpoint::parse(url).unwrap()).collect();
        let urls = from_listeners(&default, explicit, &listen, || machine.map(|ip| ip.parse().unwrap()));
        urls.map(|urls| urls.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_wildcard_becomes_the_machines_address() {
        for listen in ["http://0.0.0.0:2379", "http://[::]:2379"] {
            for explicit in [false, true] {
                let urls = run(&["http://127.0.0.1:2379", listen], explicit, Some("10.0.0.5"));
                assert_eq!(urls.unwrap(), ["http://10.0.0.5:2379"], "{listen}");
            }
        }
        assert_eq!(run(&["http://0.0.0.0:4001"], false, Some("fd00::5")).unwrap(), ["http://[fd00::5]:4001"]);
        assert_eq!(run(&["http://0.0.0.0:4001"], false, None).unwrap(), ["http://localhost:4001"]);
        assert_eq!(run(&["http://0.0.0.0:2379"], false, None), None);
    }

    #[test]
    fn another_port_or_address_is_advertised_as_it_is() {
        assert_eq!(run(&["http://127.0.0.1:4001"], false, None).unwrap(), ["http://127.0.0.1:4001"]);
        let both = ["http://10.0.0.5:2379", "http://127.0.0.1:4001"];
        assert_eq!(run(&both, false, None).unwrap(), ["http://10.0.0.5:2379"]);
        assert_eq!(run(&["http://127.0.0.1:4001"], true, None), None, "the operator may have a proxy there");
    }

    #[test]
    fn the_default_stays_where_it_is_right_or_nothing_is_known() {
        for listen in
            ["http://localhost:2379", "http://127.0.0.1:2379", "http://127.0.0.1:0", "unix:///run/x"]
        {
            assert_eq!(run(&[listen], false, Some("10.0.0.5")), None, "{listen}");
        }
    }
}
