//! Lists the recent deletions below a prefix.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;
use serde_json::{Value, json};
use stanchion_backup::when::time_text;
use stanchion_client::{Client, Error};

use super::history;
use crate::operations::print::readable;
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
    /// The searched revisions: those after the first number, up to the second one.
    pub(super) spans: Vec<(i64, i64)>,
    /// Reasons why objects of the archive are not searched.
    pub(super) problems: Vec<String>,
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
            let mut all = Deletions { spans: vec![(compacted, last)], ..Deletions::after(compacted) };
            if compacted >= last {
                return Ok(all);
            }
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

    /// Forgets the deletions after a revision.
    pub(super) fn truncate(&mut self, last: i64) {
        self.by_revision.retain(|revision, _| *revision <= last);
    }

    /// Adds the deletions of the archive, which have times.
    pub(super) fn join(&mut self, archived: Deletions) {
        self.after = self.after.min(archived.after);
        self.by_revision.extend(archived.by_revision);
        self.spans.extend(archived.spans);
        self.problems.extend(archived.problems);
    }

    /// Returns the first and the last revision of each gap between the searched ones.
    fn gaps(&self) -> Vec<(i64, i64)> {
        let mut spans = self.spans.clone();
        spans.sort_unstable();
        let (mut gaps, mut end) = (Vec::new(), None);
        for (after, last) in spans {
            gaps.extend(end.filter(|end| *end < after).map(|end: i64| (end + 1, after)));
            end = end.max(Some(last));
        }
        gaps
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
        json!({
            "deletions": deletions,
            "omitted": self.omitted,
            "after_revision": self.after,
            "not_searched": self.gaps(),
            "problems": self.problems,
        })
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
        let gaps = self.gaps();
        let mut text = if rows.is_empty() && !gaps.is_empty() {
            format!("The searched revisions have no deletion below {}.\n", readable(prefix))
        } else if rows.is_empty() {
            format!("No key below {} was deleted after revision {}.\n", readable(prefix), self.after)
        } else {
            table(&["revision", "time", "deleted keys", "first key", "undo with"], &rows)
        };
        if self.omitted > 0 {
            let _ = writeln!(text, "--all also shows {} older and smaller deletions.", self.omitted);
        }
        for (first, last) in gaps {
            let _ = writeln!(
                text,
                "Revisions {first} to {last} are not searched: they are compacted, and the archive lacks them. A write \
                 reaches the archive within 5 s, unless `ctl status` shows a late backup."
            );
        }
        if let Some(problem) = self.problems.first() {
            let _ = writeln!(
                text,
                "A part of the archive is not searched: {problem}. `util backup verify` shows all problems."
            );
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
    fn revisions_that_no_source_has_are_named() {
        let mut all = Deletions { spans: vec![(20, 30)], ..Deletions::after(20) };
        all.join(Deletions { spans: vec![(1, 8), (3, 5), (8, 9), (12, 19)], ..Deletions::after(1) });
        assert_eq!(all.gaps(), [(10, 12), (20, 20)]);
        let text = all.text(b"/", true);
        assert!(text.contains("Revisions 10 to 12 are not searched") && !text.contains("No key"), "{text}");
        all.join(Deletions { spans: vec![(9, 25)], ..Deletions::after(9) });
        assert_eq!(all.text(b"/", true), "No key below / was deleted after revision 1.\n");
    }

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
