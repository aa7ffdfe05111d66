//! Writes batches to the cluster. Each pair is written only once, even if responses are lost.
//!
//! A transaction writes only if its keys still have the expected revisions. Otherwise it reads the keys, and
//! the import plans the batch again. After a lost response, the retry finds the values of the first attempt
//! and keeps them.

use std::collections::{HashMap, HashSet};
use std::fmt;

use stanchion_client::proto::{KeyValue, LeaseGrantRequest, TxnResponse};
use stanchion_client::{Client, Error, Kv as _, Outcome, Reason, compare, op};

use super::Stopped;
use super::batch::{Batch, Entry};
use crate::failure::exit_code;
use crate::operations::limits::is_too_large;
use crate::operations::print::readable;

/// Action for an existing key with another value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Refuse,
    Overwrite,
    Skip,
}

/// Planned action for one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Write the key if it still has this revision. 0 means that the key must not exist.
    Put {
        over: i64,
    },
    /// Keep the key, which already has the same value and lease.
    Keep,
    Skip,
    /// Ignore the entry, because its lease ended during the export.
    Expired,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    created: u64,
    replaced: u64,
    kept: u64,
    skipped: u64,
    expired: u64,
}

impl Counts {
    fn add(&mut self, step: Step) {
        *match step {
            Step::Put { over: 0 } => &mut self.created,
            Step::Put { .. } => &mut self.replaced,
            Step::Keep => &mut self.kept,
            Step::Skip => &mut self.skipped,
            Step::Expired => &mut self.expired,
        } += 1;
    }

    /// Returns a text such as `7 created, 2 unchanged`.
    pub(super) fn summary(&self, is_dry_run: bool) -> String {
        let would = if is_dry_run { "would be " } else { "" };
        let mut parts = vec![format!("{} {would}created", self.created)];
        for (count, what) in [
            (self.replaced, format!("{would}replaced")),
            (self.kept, "unchanged".to_owned()),
            (self.skipped, "skipped because they exist".to_owned()),
            (self.expired, "skipped because their lease has ended".to_owned()),
        ] {
            if count > 0 {
                parts.push(format!("{count} {what}"));
            }
        }
        parts.join(", ")
    }
}

pub(super) struct Store<'a> {
    client: &'a Client,
    rule: Rule,
    is_dry_run: bool,
    pub(super) counts: Counts,
}

impl<'a> Store<'a> {
    pub(super) fn new(client: &'a Client, rule: Rule, is_dry_run: bool) -> Store<'a> {
        Store { client, rule, is_dry_run, counts: Counts::default() }
    }

    pub(super) async fn store(&mut self, batch: Batch) -> Result<(), Stopped> {
        let mut parts = vec![batch.entries];
        while let Some(mut part) = parts.pop() {
            if part.is_empty() {
                continue;
            }
            match self.store_part(&part).await {
                // The server has lower limits than the default, so split the batch.
                Err(Problem::Call(error)) if part.len() > 1 && is_too_large(&error) => {
                    let rest = part.split_off(part.len() / 2);
                    parts.extend([rest, part]);
                }
                Err(problem) => return Err(problem.at(&part)),
                Ok(()) => {}
            }
        }
        Ok(())
    }

    async fn store_part(&mut self, entries: &[Entry]) -> Result<(), Problem> {
        // Most imports meet no existing keys, so the first transaction writes without reading before.
        let mut steps: Vec<Step> = entries.iter().map(first_step).collect();
        if self.is_dry_run {
            let reads =
                entries.iter().fold(self.client.txn(), |txn, entry| txn.then(op::get(entry.key.clone())));
            steps = self.plan(entries, reads.await?)?;
        } else {
            self.grant_leases(entries).await?;
            while let Some(answer) = self.write(entries, &steps).await? {
                steps = self.plan(entries, answer)?;
            }
        }
        steps.into_iter().for_each(|step| self.counts.add(step));
        Ok(())
    }

    /// Executes `steps` in one transaction. If a key has changed, nothing is written and the current state of
    /// all keys is returned.
    async fn write(&self, entries: &[Entry], steps: &[Step]) -> Result<Option<TxnResponse>, Error> {
        let mut txn = self.client.txn().repeatable();
        let mut is_empty = true;
        for (entry, step) in entries.iter().zip(steps) {
            if let Step::Put { over } = step {
                is_empty = false;
                txn = txn
                    .when([compare::mod_revision(entry.key.clone(), compare::Relation::Equal, *over)])
                    .then(op::put(entry.key.clone(), entry.value.clone()).lease(entry.lease));
            }
            txn = txn.or_else(op::get(entry.key.clone()));
        }
        if is_empty {
            return Ok(None);
        }
        let answer = txn.await?;
        Ok(if answer.succeeded { None } else { Some(answer) })
    }

    fn plan(&self, entries: &[Entry], answer: TxnResponse) -> Result<Vec<Step>, Problem> {
        let found: HashMap<_, _> = answer
            .responses
            .into_iter()
            .filter_map(|response| match response.response {
                Some(Outcome::ResponseRange(range)) => range.kvs.into_iter().next(),
                _ => None,
            })
            .map(|pair| (pair.key.clone(), pair))
            .collect();
        entries.iter().map(|entry| step(entry, found.get(entry.key.as_slice()), self.rule)).collect()
    }

    /// Grants the leases before each batch, because they may have expired since the last one.
    async fn grant_leases(&self, entries: &[Entry]) -> Result<(), Error> {
        let leases: HashSet<(i64, i64)> = entries
            .iter()
            .filter(|entry| entry.lease != 0 && entry.lease_ttl > 0)
            .map(|entry| (entry.lease, entry.lease_ttl))
            .collect();
        for (id, ttl) in leases {
            match self.client.call(&LeaseGrantRequest { id, ttl }).await {
                Err(error) if error.reason() == Some(Reason::LeaseExists) => {}
                granted => drop(granted?),
            }
        }
        Ok(())
    }
}

fn first_step(entry: &Entry) -> Step {
    if entry.lease != 0 && entry.lease_ttl <= 0 { Step::Expired } else { Step::Put { over: 0 } }
}

fn step(entry: &Entry, found: Option<&KeyValue>, rule: Rule) -> Result<Step, Problem> {
    let Some(found) = found else { return Ok(first_step(entry)) };
    let is_equal = found.value == entry.value && found.lease == entry.lease;
    match (first_step(entry), rule) {
        (Step::Expired, _) => Ok(Step::Expired),
        _ if is_equal => Ok(Step::Keep),
        (_, Rule::Overwrite) => Ok(Step::Put { over: found.mod_revision }),
        (_, Rule::Skip) => Ok(Step::Skip),
        (_, Rule::Refuse) => Err(Problem::Exists { line: entry.line, key: entry.key.clone() }),
    }
}

#[derive(Debug)]
enum Problem {
    Call(Error),
    Exists { line: u64, key: Vec<u8> },
}

impl From<Error> for Problem {
    fn from(error: Error) -> Problem {
        Problem::Call(error)
    }
}

impl Problem {
    fn at(self, entries: &[Entry]) -> Stopped {
        let first = entries.first().map_or(0, |entry| entry.line);
        let last = entries.last().map_or(0, |entry| entry.line);
        let lines = if first == last { format!("line {first}") } else { format!("lines {first} to {last}") };
        let stopped =
            |reason: fmt::Arguments<'_>| Stopped { exit_code: exit_code::ERROR, reason: reason.to_string() };
        match self {
            Problem::Exists { line, key } => stopped(format_args!(
                "line {line}: the key {} exists with another value or lease; use --overwrite or --skip-existing",
                readable(&key)
            )),
            Problem::Call(error) if is_too_large(&error) => stopped(format_args!(
                "{lines}: {error}; raise --max-request-bytes of the servers, or remove the line"
            )),
            Problem::Call(error) => stopped(format_args!("{lines}: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(value: &str, lease: i64, lease_ttl: i64) -> Entry {
        Entry { line: 3, key: b"a".to_vec(), value: value.into(), lease, lease_ttl }
    }

    #[test]
    fn the_rule_decides_about_keys_that_exist() {
        let found = KeyValue { key: "a".into(), value: "1".into(), mod_revision: 7, ..Default::default() };
        let step =
            |entry: &Entry, rule| step(entry, Some(&found), rule).map_err(|problem| problem.at(&[]).reason);
        for rule in [Rule::Refuse, Rule::Overwrite, Rule::Skip] {
            assert_eq!(step(&entry("1", 0, 0), rule), Ok(Step::Keep), "a second import changes nothing");
            assert_eq!(step(&entry("2", 5, 0), rule), Ok(Step::Expired));
        }
        assert_eq!(step(&entry("2", 0, 0), Rule::Overwrite), Ok(Step::Put { over: 7 }));
        assert_eq!(step(&entry("1", 5, 60), Rule::Overwrite), Ok(Step::Put { over: 7 }), "the lease differs");
        assert_eq!(step(&entry("2", 0, 0), Rule::Skip), Ok(Step::Skip));
        let error = step(&entry("2", 0, 0), Rule::Refuse).unwrap_err();
        assert!(error.starts_with("line 3: the key a exists with another value"), "{error}");
    }

    #[test]
    fn the_summary_counts_what_happened() {
        let mut counts = Counts::default();
        assert_eq!(counts.summary(false), "0 created");
        for step in [Step::Put { over: 0 }, Step::Put { over: 0 }, Step::Put { over: 5 }, Step::Keep] {
            counts.add(step);
        }
        assert_eq!(counts.summary(true), "2 would be created, 1 would be replaced, 1 unchanged");
    }
}
