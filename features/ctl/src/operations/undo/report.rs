//! Counts and names the keys that an undo has examined.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Map, Value, json};

use crate::operations::print::readable;

/// Number of keys of each outcome that a short report names.
const NAMES: usize = 20;

/// The outcome for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    /// The key was missing and comes back.
    Restored,
    /// The key gets its old value and lease again.
    Overwritten,
    /// The key has another value or lease, and overwriting is not requested.
    Different,
    /// The key was written or deleted after the preview.
    ChangedAgain,
    LeaseEnded,
    /// The key had a TTL of the v2 API, which a put cannot set.
    HadTtl,
    /// The server refuses a transaction with only this key.
    TooLarge,
    /// The key did not exist in the old state.
    Created,
    Unchanged,
}

impl Outcome {
    fn field(self) -> &'static str {
        match self {
            Outcome::Restored => "restored",
            Outcome::Overwritten => "overwritten",
            Outcome::Different => "different",
            Outcome::ChangedAgain => "changed_again",
            Outcome::LeaseEnded => "lease_ended",
            Outcome::HadTtl => "had_ttl",
            Outcome::TooLarge => "too_large",
            Outcome::Created => "created",
            Outcome::Unchanged => "unchanged",
        }
    }

    fn text(self, is_preview: bool) -> &'static str {
        match self {
            Outcome::Restored if is_preview => "would be restored",
            Outcome::Restored => "restored",
            Outcome::Overwritten if is_preview => "would be overwritten",
            Outcome::Overwritten => "overwritten",
            Outcome::Different => "kept with a newer value (--overwrite replaces it)",
            Outcome::ChangedAgain => "skipped because of a change after the preview",
            Outcome::LeaseEnded => "skipped because the lease has ended",
            Outcome::HadTtl => "skipped because a TTL of the v2 API cannot be restored",
            Outcome::TooLarge => "skipped because the request is too large",
            Outcome::Created => "created later and kept",
            Outcome::Unchanged => "unchanged",
        }
    }
}

#[derive(Debug, Default)]
struct Group {
    count: u64,
    names: Vec<String>,
}

/// Keys by outcome.
#[derive(Debug)]
pub(super) struct Report {
    groups: BTreeMap<Outcome, Group>,
    names_all: bool,
}

impl Report {
    pub(super) fn new(names_all: bool) -> Report {
        Report { groups: BTreeMap::from([(Outcome::Restored, Group::default())]), names_all }
    }

    pub(super) fn add(&mut self, outcome: Outcome, key: &[u8]) {
        let group = self.groups.entry(outcome).or_default();
        group.count += 1;
        if outcome != Outcome::Unchanged && (self.names_all || group.names.len() < NAMES) {
            group.names.push(readable(key));
        }
    }

    pub(super) fn count(&self, outcome: Outcome) -> u64 {
        self.groups.get(&outcome).map_or(0, |group| group.count)
    }

    /// Number of keys that are written.
    pub(super) fn writes(&self) -> u64 {
        self.count(Outcome::Restored) + self.count(Outcome::Overwritten)
    }

    /// Tells whether all keys of the old state are as they were.
    pub(super) fn has_no_loss(&self) -> bool {
        let is_lost = |outcome: &Outcome| !matches!(outcome, Outcome::Created | Outcome::Unchanged);
        self.groups.iter().all(|(outcome, group)| group.count == 0 || !is_lost(outcome))
    }

    pub(super) fn json(&self) -> Map<String, Value> {
        let field = |(outcome, group): (&Outcome, &Group)| {
            (outcome.field().to_owned(), json!({"count": group.count, "keys": group.names}))
        };
        self.groups.iter().map(field).collect()
    }

    pub(super) fn text(&self, is_preview: bool) -> String {
        let mut text = String::new();
        for (outcome, Group { count, names }) in &self.groups {
            let keys = if *count == 1 { "key" } else { "keys" };
            let _ = writeln!(text, "{count} {keys} {}", outcome.text(is_preview));
            names.iter().for_each(|name| _ = writeln!(text, "  {name}"));
            let rest = count - names.len() as u64;
            if rest > 0 && !names.is_empty() {
                let _ = writeln!(text, "  and {rest} more (--all names them)");
            }
        }
        text
    }
}
