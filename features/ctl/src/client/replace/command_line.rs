//! The command that starts the new member of a replacement.

use std::net::IpAddr;

use stanchion_api::url::{join_host_port, split_scheme};
use stanchion_checks::address::{host_and_port, is_local};
use stanchion_client::proto::Member;
use stanchion_replica::membership::replacement::Replacement;

use crate::output::shell_word;

const DEFAULT_CLIENT_PORT: u16 = 2379;

/// Returns the command for the member `new` of `members`. `old` is the replaced member, if it is still known.
pub(super) fn command_line(
    members: &[Member],
    old: Option<&Member>,
    new: u64,
    request: Replacement<'_>,
) -> String {
    let peers = members.iter().flat_map(|member| {
        let name = match member.name.as_str() {
            _ if member.id == new => request.name.to_owned(),
            // The list joins equal names to one member. Only the URLs of the other members matter.
            name if name.is_empty() || name == request.name => format!("{:x}", member.id),
            name => name.to_owned(),
        };
        member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    let clients = client_urls(members, old, request.peer_urls);
    let flag = |name: &str, values: &[String]| format!("--{name}={}", shell_word(&values.join(",")));
    let urls = |advertised: &str, listen: &str, urls: &[String]| {
        let mut listened: Vec<String> = urls.iter().map(|url| listen_url(url)).collect();
        listened.sort();
        listened.dedup();
        format!("{} {}", flag(advertised, urls), flag(listen, &listened))
    };
    [
        format!("stanchion --name={}", shell_word(request.name)),
        "--initial-cluster-state=existing".to_owned(),
        flag("initial-cluster", &peers.collect::<Vec<_>>()),
        urls("initial-advertise-peer-urls", "listen-peer-urls", request.peer_urls),
        urls("advertise-client-urls", "listen-client-urls", &clients),
    ]
    .join(" \\\n    ")
}

/// Returns the client URLs of the new member: those of the old one if it had the same peer URL. Otherwise the new host
/// with the scheme of another member, and with its port or the next one that no member uses there.
fn client_urls(members: &[Member], old: Option<&Member>, peer_urls: &[String]) -> Vec<String> {
    let is_same_place = |old: &&Member| old.peer_ur_ls.iter().any(|url| peer_urls.contains(url));
    if let Some(old) = old.filter(is_same_place).filter(|old| !old.client_ur_ls.is_empty()) {
        return old.client_ur_ls.clone();
    }
    let host = peer_urls.iter().find_map(|url| host_and_port(url)).map_or("localhost", |(host, _)| host);
    let mut known = old.into_iter().chain(members).flat_map(|member| &member.client_ur_ls);
    let known = known.find_map(|url| Some((split_scheme(url).0, host_and_port(url)?.1)));
    let (scheme, first) = known.unwrap_or(("http", DEFAULT_CLIENT_PORT));
    // Members with loopback addresses share one machine with the new one.
    let urls = members.iter().flat_map(|member| member.client_ur_ls.iter().chain(&member.peer_ur_ls));
    let taken =
        urls.filter_map(|url| host_and_port(url).filter(|(other, _)| *other == host || is_local(url)));
    let taken: Vec<u16> = taken.map(|(_, port)| port).collect();
    let port = (first..=u16::MAX).find(|port| !taken.contains(port)).unwrap_or(first);
    vec![format!("{scheme}://{}", join_host_port(host, port))]
}

/// Returns the URL to listen on. A server refuses host names there, and only its own machine knows its addresses.
fn listen_url(url: &str) -> String {
    match host_and_port(url) {
        Some((host, port)) if host != "localhost" && host.parse::<IpAddr>().is_err() => {
            format!("{}://0.0.0.0:{port}", split_scheme(url).0)
        }
        _ => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec![format!("https://10.0.0.{id}:2380")],
            client_ur_ls: vec![format!("https://10.0.0.{id}:2379")],
            ..Default::default()
        }
    }

    /// Returns the command for the member 4 at `url`, next to a, b and `more`.
    fn line(url: &str, old: Option<&Member>, more: Option<Member>) -> String {
        let peer_urls = [url.to_owned()];
        let new = Member { id: 4, peer_ur_ls: peer_urls.to_vec(), ..Default::default() };
        let members: Vec<Member> = [member(1, "a"), member(2, "b"), new].into_iter().chain(more).collect();
        command_line(&members, old, 4, Replacement { old: "c", name: "d", peer_urls: &peer_urls })
    }

    #[test]
    fn the_command_line_lists_all_members() {
        assert_eq!(
            line("https://10.0.0.4:2380", None, None),
            "stanchion --name=d \\\n    --initial-cluster-state=existing \\\n    \
             --initial-cluster=a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,d=https://10.0.0.4:2380 \\\n    \
             --initial-advertise-peer-urls=https://10.0.0.4:2380 --listen-peer-urls=https://10.0.0.4:2380 \\\n    \
             --advertise-client-urls=https://10.0.0.4:2379 --listen-client-urls=https://10.0.0.4:2379"
        );
        let unstarted = line("https://10.0.0.4:2380", None, Some(member(10, "")));
        assert!(unstarted.contains(",a=https://10.0.0.10:2380 "), "{unstarted}");
        assert_eq!(line("https://10.0.0.4:2380", None, Some(member(10, "d"))), unstarted);
    }

    #[test]
    fn the_new_member_can_listen_on_its_urls() {
        let old = Member { client_ur_ls: vec!["http://c.example:4001".to_owned()], ..member(3, "c") };
        for (url, old, words) in [
            (
                "https://d.example:2380",
                None,
                "=https://d.example:2380 --listen-peer-urls=https://0.0.0.0:2380",
            ),
            (
                "https://d.example:2380",
                None,
                "=https://d.example:2379 --listen-client-urls=https://0.0.0.0:2379",
            ),
            ("https://[fd00::4]:2380", None, "--listen-client-urls='https://[fd00::4]:2379'"),
            ("https://10.0.0.1:2381", None, "--listen-client-urls=https://10.0.0.1:2382"),
            (
                "https://10.0.0.3:2380",
                Some(&old),
                "=http://c.example:4001 --listen-client-urls=http://0.0.0.0:4001",
            ),
        ] {
            let line = line(url, old, None);
            assert!(line.contains(words), "{line}");
        }
    }
}
