//! Membership of the restored cluster, from the flags that also configure its servers.

use std::collections::BTreeSet;

use stanchion_config::initial::{Match, compare, entries, mismatch};
use stanchion_replica::boot::NewCluster;
use stanchion_replica::membership::{Endpoint, parse_urls};

use crate::failure::Failure;
use crate::util::error;

/// Parses the flags and checks their consistency. Errors have etcd's text.
pub(super) fn founders(
    name: &str,
    initial_cluster: &str,
    token: &str,
    advertised: &str,
) -> Result<NewCluster, Failure> {
    let advertised: Vec<String> = advertised.split(',').map(str::to_owned).collect();
    let advertised = parse_urls(&advertised).map_err(error)?;
    let entries = entries(initial_cluster).map_err(error)?;
    let own: Vec<Endpoint> =
        entries.iter().filter(|(member, _)| member == name).map(|(_, url)| url.clone()).collect();
    if own.is_empty() {
        return Err(error(format_args!(
            "couldn't find local name {name:?} in the initial cluster configuration\nName it there with --initial-cluster."
        )));
    }
    if entries.iter().map(|(_, url)| url.canonical()).collect::<BTreeSet<_>>().len() < entries.len() {
        return Err(error(format_args!("initial cluster {initial_cluster} has duplicated url")));
    }
    match compare(name, &own, &advertised) {
        Match::Same => {}
        Match::Unresolved if have_same_addresses(&own, &advertised) => {}
        Match::Unresolved => return Err(error(mismatch(name, &own, &advertised))),
        Match::Different(what) => return Err(error(what)),
    }
    let mut members: Vec<(String, Vec<String>)> = Vec::new();
    for (member, url) in entries {
        match members.iter_mut().find(|(known, _)| *known == member) {
            Some((_, urls)) => urls.push(url.to_string()),
            None => members.push((member, vec![url.to_string()])),
        }
    }
    Ok(NewCluster { token: token.to_owned(), members, name: name.to_owned() })
}

/// Resolves the hosts of two lists of URLs. Tells whether each URL has an address in common with the other
/// list.
fn have_same_addresses(own: &[Endpoint], advertised: &[Endpoint]) -> bool {
    let addresses = |url: &Endpoint| {
        url.tcp_address()
            .and_then(|(host, port)| stanchion_net::resolve_blocking(host, port).ok())
            .unwrap_or_default()
    };
    let [own, advertised] = [own, advertised]
        .map(|urls| urls.iter().map(|url| (url.clone(), addresses(url))).collect::<Vec<_>>());
    stanchion_net::are_same_places(&own, &advertised)
}

#[cfg(test)]
mod tests {
    use super::founders;

    #[test]
    fn founders_are_read_from_the_flags() {
        let list = "a=http://127.0.0.1:1, b=HTTP://127.0.0.1:2,a=http://127.0.0.1:3";
        let cluster = founders("a", list, "t", "http://127.0.0.1:3,http://127.0.0.1:1").unwrap();
        let member =
            |name: &str, urls: &[&str]| (name.to_owned(), urls.iter().map(|url| (*url).to_owned()).collect());
        let expected = [
            member("a", &["http://127.0.0.1:1", "http://127.0.0.1:3"]),
            member("b", &["http://127.0.0.1:2"]),
        ];
        assert_eq!(cluster.members, expected);
    }

    #[test]
    fn flags_that_do_not_fit_are_refused() {
        for (name, list, advertised, reason) in [
            ("b", "a=http://127.0.0.1:1", "http://127.0.0.1:1", "couldn't find local name \"b\""),
            (
                "a",
                "a=http://127.0.0.1:1",
                "http://127.0.0.1:2",
                "but missing from --initial-advertise-peer-urls=",
            ),
            ("a", "a=http://127.0.0.1:1,b=http://127.0.0.1:1", "http://127.0.0.1:1", "has duplicated url"),
            ("a", "a=", "http://127.0.0.1:1", "empty URL given for \"a\""),
            (
                "a",
                "a=ftp://127.0.0.1:1",
                "http://127.0.0.1:1",
                "URL scheme must be http, https, unix, or unixs",
            ),
            ("a", "a=http://127.0.0.1", "http://127.0.0.1:1", "does not have the form \"host:port\""),
            ("a", "a=http://127.0.0.1:1/x", "http://127.0.0.1:1", "URL must not contain a path"),
        ] {
            let refused = founders(name, list, "t", advertised).unwrap_err().to_string();
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
