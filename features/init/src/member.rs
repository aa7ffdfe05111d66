//! Names and hosts of members. Both appear in paths, certificates and shell commands, so few characters are allowed.

use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Context as _, Result, anyhow, ensure};

use crate::cluster::{ADMIN, CLIENTS, DEPLOY};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// Longest name. A certificate's common name has at most 64 characters.
const NAME_MAX: usize = 63;

/// A member with the address of its machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    /// An IP address without brackets, or a host name in small letters.
    pub(crate) host: String,
}

/// Checks the name of a member or client.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let is_valid = text.len() <= NAME_MAX
        && text.starts_with(|letter: char| letter.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
    if !is_valid {
        return Err(format!(
            "a name has 1 to {NAME_MAX} letters, digits, '-', '_' and '.', and begins with a letter or digit"
        ));
    }
    Ok(text.to_owned())
}

/// Checks an IP address or host name, and returns it in the form of [`Member::host`].
pub(crate) fn host(text: &str) -> Result<String, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    if let Ok(address) = bare.parse::<IpAddr>().map(|address| address.to_canonical()) {
        if address.is_unspecified() || address.is_multicast() {
            return Err(format!(
                "{address} is no address of one machine; write the one that the others reach"
            ));
        }
        return Ok(address.to_string());
    }
    if text.contains([':', '/']) {
        return Err(format!(
            "write the host without scheme and port; members use {CLIENT_PORT} and {PEER_PORT}"
        ));
    }
    if text.contains(',') {
        return Err("write one argument for each host, not commas".to_owned());
    }
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-')
    };
    // A number at the end is a mistyped address.
    let ends_in_number = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    if text.len() > 253 || ends_in_number || !text.split('.').all(is_label) {
        return Err(format!("{text:?} is neither an IP address nor a host name"));
    }
    Ok(text.to_ascii_lowercase())
}

impl FromStr for Member {
    type Err = String;

    fn from_str(text: &str) -> Result<Member, String> {
        let (own_name, own_host) = text.split_once('=').ok_or(
            "expected a member such as a=10.0.0.1, or one of the commands client, member, backup and renew",
        )?;
        if [ADMIN, CLIENTS, DEPLOY].iter().any(|folder| folder.eq_ignore_ascii_case(own_name)) {
            return Err(format!("{own_name} is the name of another folder or script; choose another one"));
        }
        Ok(Member { name: name(own_name)?, host: host(own_host)? })
    }
}

impl Member {
    pub(crate) fn client_url(&self) -> String {
        url(&self.host, CLIENT_PORT)
    }

    pub(crate) fn peer_url(&self) -> String {
        url(&self.host, PEER_PORT)
    }

    /// Returns the URLs on which the member listens for clients and for peers. A host name has no known address, so
    /// its member listens on all.
    pub(crate) fn listen_urls(&self) -> (String, String) {
        match self.host.parse::<IpAddr>() {
            Ok(address) if address.is_loopback() => (self.client_url(), self.peer_url()),
            Ok(_) => (format!("{},{}", self.client_url(), url("127.0.0.1", CLIENT_PORT)), self.peer_url()),
            Err(_) => (url("0.0.0.0", CLIENT_PORT), url("0.0.0.0", PEER_PORT)),
        }
    }
}

fn url(host: &str, port: u16) -> String {
    if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") }
}

/// Refuses equal names, equal hosts, and addresses from which two members cannot connect to each other. Some file systems do not
/// distinguish capital letters.
pub(crate) fn check_distinct(members: &[Member]) -> Result<()> {
    for (place, Member { name, host }) in members.iter().enumerate() {
        for other in &members[..place] {
            ensure!(
                !other.name.eq_ignore_ascii_case(name),
                "two members have the name {name}; choose another"
            );
            ensure!(
                other.host != *host,
                "{} and {name} have the host {host}; each needs its own machine",
                other.name
            );
            if let (Some(kind), Some(other_kind)) = (kind(host), kind(&other.host)) {
                ensure!(
                    kind == other_kind,
                    "{} has {other_kind} and {name} {kind}, but members accept each other only from the named addresses; \
                     write one kind for all",
                    other.name
                );
            }
        }
    }
    Ok(())
}

/// Describes the kind of an address. That of a host name is unknown.
fn kind(host: &str) -> Option<&'static str> {
    Some(match host.parse::<IpAddr>().ok()? {
        address if address.is_loopback() => "a loopback address",
        IpAddr::V4(_) => "an IPv4 address",
        IpAddr::V6(_) => "an IPv6 address",
    })
}

/// Returns the content of `--initial-cluster-file`.
pub(crate) fn list(members: &[Member]) -> String {
    members.iter().map(|member| format!("{}={}\n", member.name, member.peer_url())).collect()
}

/// Parses the result of [`list`], which the administrator may have edited.
pub(crate) fn parse_list(text: &str) -> Result<Vec<Member>> {
    let parse = |line: &str| -> Result<Member> {
        let entry = line.strip_suffix(&format!(":{PEER_PORT}")).and_then(|rest| rest.split_once("=https://"));
        let (name, host) = entry.with_context(|| format!("expected NAME=https://HOST:{PEER_PORT}"))?;
        format!("{name}={host}").parse().map_err(|reason: String| anyhow!(reason))
    };
    let members = (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(|(number, line)| parse(line).with_context(|| format!("line {number}")))
        .collect::<Result<Vec<Member>>>()?;
    ensure!(!members.is_empty(), "it names no member");
    check_distinct(&members)?;
    Ok(members)
}
