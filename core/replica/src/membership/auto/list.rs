//! The members that a cluster should have, according to the settings of one process.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::membership::initial::entries;
use crate::membership::replacement::{normal, overlap};

/// A member of a [`List`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listed {
    /// Empty if the list comes from DNS, which has no names.
    pub(super) name: String,
    pub(super) peer_urls: Vec<String>,
}

impl Listed {
    /// Whether a process with this name and these URLs is the listed one.
    pub(super) fn is(&self, name: &str, peer_urls: &[String]) -> bool {
        (self.name.is_empty() || self.name == name) && normal(&self.peer_urls) == normal(peer_urls)
    }

    /// The name for messages.
    pub(super) fn called(&self) -> String {
        if self.name.is_empty() { self.peer_urls.join(",") } else { self.name.clone() }
    }
}

/// The members that a cluster should have. Their order in the settings does not matter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct List(Vec<Listed>);

impl List {
    /// Reads the form of `--initial-cluster`.
    ///
    /// # Errors
    /// An entry is invalid, or an error of [`new`](Self::new).
    pub fn parse(text: &str) -> Result<List, String> {
        List::new(entries(text)?.into_iter().map(|(name, url)| (name, url.to_string())))
    }

    /// Creates a list from names and URLs. A repeated name adds a URL to its member. An empty name accepts any.
    ///
    /// # Errors
    /// The list is empty, or a URL occurs twice.
    pub fn new(entries: impl IntoIterator<Item = (String, String)>) -> Result<List, String> {
        let mut members: Vec<Listed> = Vec::new();
        let mut urls = BTreeSet::new();
        for (name, url) in entries {
            if !urls.insert(url.to_lowercase()) {
                return Err(format!("the URL {url} occurs twice"));
            }
            match members.iter_mut().find(|member| !name.is_empty() && member.name == name) {
                Some(member) => member.peer_urls.push(url),
                None => members.push(Listed { name, peer_urls: vec![url] }),
            }
        }
        if members.is_empty() {
            return Err("it names no member".to_owned());
        }
        members.iter_mut().for_each(|member| member.peer_urls.sort_unstable());
        members.sort_by_cached_key(|member| normal(&member.peer_urls));
        Ok(List(members))
    }

    /// Whether the list has a member with this name.
    #[must_use]
    pub fn names(&self, name: &str) -> bool {
        self.named(name).is_some()
    }

    /// The peer URLs of all members but the one at `own`.
    #[must_use]
    pub fn urls_without(&self, own: &[String]) -> Vec<String> {
        let others = self.members().filter(|member| !overlap(&member.peer_urls, own));
        others.flat_map(|member| member.peer_urls.clone()).collect()
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Listed> {
        self.0.iter()
    }

    pub(super) fn urls(&self) -> impl Iterator<Item = &String> {
        self.members().flat_map(|member| &member.peer_urls)
    }

    pub(super) fn named(&self, name: &str) -> Option<&Listed> {
        self.members().find(|member| member.name == name)
    }

    /// Whether a member of the list has one of these URLs.
    pub(super) fn covers(&self, peer_urls: &[String]) -> bool {
        self.members().any(|member| overlap(&member.peer_urls, peer_urls))
    }

    /// Whether a process with this name and these URLs may join.
    pub(super) fn admits(&self, name: &str, peer_urls: &[String]) -> bool {
        self.members().any(|member| member.is(name, peer_urls))
    }

    /// Whether both lists have the same URLs. With DNS, each process knows only its own name.
    pub(super) fn agrees_with(&self, other: &List) -> bool {
        let places = |member: &Listed| normal(&member.peer_urls);
        self.members().map(places).eq(other.members().map(places))
    }
}

/// Shows the names of the members.
impl fmt::Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.members().map(Listed::called).collect::<Vec<_>>().join(", "))
    }
}
