//! Compares a member's URLs in `--initial-cluster` with its advertised ones.
//!
//! The URLs are compared as text. Host names are resolved elsewhere, and only if the result is unclear,
//! because DNS may not be available yet when a container starts.

use std::collections::BTreeSet;

pub use stanchion_replica::membership::initial::entries;

use crate::Endpoint;

/// Normalizes the list: removes blanks and writes schemes in lower case. Member IDs are derived from the
/// result. An invalid list is returned unchanged and rejected later.
#[must_use]
pub fn normalize(list: &str) -> String {
    match entries(list) {
        Ok(entries) => {
            entries.iter().map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(",")
        }
        Err(_) => list.to_owned(),
    }
}

/// Result of comparing this member's URLs in the initial cluster with its advertised URLs.
#[derive(Debug, PartialEq, Eq)]
pub enum Match {
    /// The URLs are equivalent.
    Same,
    /// The result depends on the addresses of host names.
    Unresolved,
    /// The URLs differ; contains etcd's error message.
    Different(String),
}

/// Compares the URLs without a DNS lookup.
#[must_use]
pub fn compare(name: &str, own: &[Endpoint], advertised: &[Endpoint]) -> Match {
    let places = |urls: &[Endpoint]| urls.iter().map(Endpoint::canonical).collect::<BTreeSet<_>>();
    let (own_places, advertised_places) = (places(own), places(advertised));
    let missing: Vec<&Endpoint> = own_places.difference(&advertised_places).collect();
    let surplus: Vec<&Endpoint> = advertised_places.difference(&own_places).collect();
    if missing.is_empty() && surplus.is_empty() {
        return Match::Same;
    }
    let has_twin = |url: &&Endpoint, others: &[&Endpoint]| others.iter().any(|other| url.may_equal(other));
    if missing.iter().all(|url| has_twin(url, &surplus)) && surplus.iter().all(|url| has_twin(url, &missing))
    {
        return Match::Unresolved;
    }
    Match::Different(mismatch(name, own, advertised))
}

/// etcd's message for URLs that differ.
#[must_use]
pub fn mismatch(name: &str, own: &[Endpoint], advertised: &[Endpoint]) -> String {
    let join = |urls: &[Endpoint], prefix: &str| {
        urls.iter().map(|url| format!("{prefix}{url}")).collect::<Vec<_>>().join(",")
    };
    let is_in =
        |url: &Endpoint, urls: &[Endpoint]| urls.iter().any(|other| other.canonical() == url.canonical());
    match own.iter().find(|url| !is_in(url, advertised)) {
        Some(url) => format!(
            "--initial-cluster has {name}={url} but missing from --initial-advertise-peer-urls={}",
            join(advertised, "")
        ),
        None => {
            let url = advertised.iter().find(|url| !is_in(url, own)).map(ToString::to_string);
            format!(
                "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
                url.unwrap_or_default(),
                join(own, &format!("{name}="))
            )
        }
    }
}
