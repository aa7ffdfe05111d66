//! Lists the recent deletions below a prefix.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;
use serde_json::{Value, json};
use stanchion_backup::when::time_text;
use stanchion_client::{Client, Error};

use super::history;
use crate::more::print::readable;
use crate::output::table;

/// Numbers of deletions that a short list shows. Expiring leases must not hide a large deletion.
const NEWEST: usize = 15;
const LARGEST: usize = 5;

/// The keys that one revision has deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Deletion {
    keys: u64,
    first_key: Vec<u8>,
    time_ms: Option<u64>,
}

/// Deletions by revision.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    by_revision: BTreeMap<i64, Deletion>,
    /// The revision after which the search began.
    pub(super) after: i64,
    /// Number of deletions that the list leaves out.
    omitted: usize,
}

impl Deletions {
    pub(super) fn after(revision: i64) -> Deletions {
        Deletions { after: revision, ..Deletions::default() }
    }

    /// Reads the whole history of the cluster up to revision `last`.
    pub(super) async fn of_cluster(client: &Client, prefix: &[u8], last: i64) -> Result<Deletions, Error> {
        let mut compacted = 1;
        loop {
            let mut all = Deletions::after(compacted);
            let add = |revision, key: &Bytes| all.add(revision, key, None);
            match history::deletions(client, prefix, (compacted, last), add).await {
                Err(Error::Compacted { first_revision }) if first_revision > compacted => {
                    compacted = first_revision;
                }
                done => return done.map(|()| all),
            }
        }
    }

    /// Counts a deleted key, unless the state before its deletion is older than the list.
    pub(super) fn add(&mut self, revision: i64, key: &[u8], time_ms: Option<u64>) {
        if revision > self.after {
            let first = || Deletion { keys: 0, first_key: key.to_vec(), time_ms };
            self.by_revision.entry(revision).or_insert_with(first).keys += 1;
        }
    }

    /// Keeps only the newest and the largest deletions.
    pub(super) fn shorten(&mut self) {
        let older = self.by_revision.iter().rev().skip(NEWEST);
        let mut older: Vec<_> = older.map(|(revision, deletion)| (deletion.keys, *revision)).collect();
        older.sort_unstable_by_key(|deletion| Reverse(*deletion));
        for (_, revision) in older.into_iter().skip(LARGEST) {
            self.by_revision.remove(&revision);
            self.omitted += 1;
        }
    }

    /// Adds the deletions of the archive, which have times.
    pub(super) fn join(&mut self, archived: Deletions) {
        self.after = self.after.min(archived.after);
        self.by_revision.extend(archived.by_revision);
    }

    pub(super) fn json(&self) -> Value {
        let deletion = |(revision, deletion): (&i64, &Deletion)| {
            json!({
                "revision": revision,
                "time": deletion.time_ms.map(time_text),
                "keys": deletion.keys,
                "first_key": readable(&deletion.first_key),
                "to": revision - 1,
            })
        };
        let deletions: Vec<Value> = self.by_revision.iter().map(deletion).collect();
        json!({"deletions": deletions, "omitted": self.omitted, "after_revision": self.after})
    }

    pub(super) fn text(&self, prefix: &[u8], has_archive: bool) -> String {
        let row = |(revision, deletion): (&i64, &Deletion)| {
            vec![
                revision.to_string(),
                deletion.time_ms.map_or("unknown".to_owned(), time_text),
                deletion.keys.to_string(),
                readable(&deletion.first_key),
                format!("--to {}", revision - 1),
            ]
        };
        let rows: Vec<_> = self.by_revision.iter().map(row).collect();
        let mut text = if rows.is_empty() {
            format!("No key below {} was deleted after revision {}.\n", readable(prefix), self.after)
        } else {
            table(&["revision", "time", "deleted keys", "first key", "undo with"], &rows)
        };
        if self.omitted > 0 {
            let _ = writeln!(text, "--all also shows {} older and smaller deletions.", self.omitted);
        }
        if self.after > 1 && has_archive {
            let _ = writeln!(text, "The search began at revision {}; --since sets its start.", self.after);
        } else if self.after > 1 {
            let _ = writeln!(
                text,
                "The history before revision {} is compacted; --from ARCHIVE also searches a continuous backup.",
                self.after
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_deletions_do_not_hide_a_large_one() {
        let mut all = Deletions::after(2);
        for key in ["a", "b", "c"] {
            all.add(2, key.as_bytes(), None);
            all.add(3, key.as_bytes(), None);
        }
        (4..100).for_each(|revision| all.add(revision, b"x", None));
        all.shorten();
        let revisions: Vec<i64> = all.by_revision.keys().copied().collect();
        assert_eq!(revisions, [3].into_iter().chain(81..100).collect::<Vec<_>>());
        assert_eq!(all.by_revision[&3], Deletion { keys: 3, first_key: b"a".to_vec(), time_ms: None });
        assert!(all.text(b"", false).contains("--all also shows 77 older"));
    }
}
