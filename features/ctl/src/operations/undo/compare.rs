//! Compares the pairs of an old state with the present ones, in the order of their keys, and selects the pairs to write.

use std::collections::{HashMap, HashSet, VecDeque};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use stanchion_client::proto::{KeyValue, LeaseTimeToLiveRequest};
use stanchion_client::{Client, Error};

use super::report::{Outcome, Report};
use super::write::{Write, is_same};
use crate::operations::pages::Pages;

/// Number of leases that are looked up at the same time.
const LEASES_AT_ONCE: usize = 32;

/// Which keys an undo may write.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) overwrites: bool,
    /// Revision of the preview.
    pub(super) seen: i64,
    /// Keys that were deleted after the preview.
    pub(super) deleted_again: HashSet<Bytes>,
}

impl Rule {
    /// Returns the revision that the key must have when it is written, or the reason not to write it.
    fn decide(&self, old: &KeyValue, present: Option<&KeyValue>) -> Result<i64, Outcome> {
        match present {
            None if self.deleted_again.contains(&old.key) => Err(Outcome::ChangedAgain),
            None => Ok(0),
            Some(present) if is_same(old, present) => Err(Outcome::Unchanged),
            Some(present) if present.mod_revision > self.seen => Err(Outcome::ChangedAgain),
            Some(present) if self.overwrites => Ok(present.mod_revision),
            Some(_) => Err(Outcome::Different),
        }
    }
}

/// A comparison in progress.
pub(super) struct Comparison<'a> {
    client: &'a Client,
    rule: Rule,
    present: Pages<'a>,
    /// Present pairs that are read, but not compared yet.
    ahead: VecDeque<KeyValue>,
    /// Whether each known lease exists.
    leases: HashMap<i64, bool>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(client: &'a Client, rule: Rule, present: Pages<'a>) -> Comparison<'a> {
        Comparison { client, rule, present, ahead: VecDeque::new(), leases: HashMap::new() }
    }

    /// Compares the next old pairs. Returns those to write, and adds the others to `report`.
    pub(super) async fn next(
        &mut self,
        old: Vec<KeyValue>,
        report: &mut Report,
    ) -> Result<Vec<Write>, Error> {
        let mut writes = Vec::new();
        for old in old {
            self.skip_to(Some(&old.key), report).await?;
            let present = self.ahead.pop_front_if(|present| present.key == old.key);
            match self.rule.decide(&old, present.as_ref()) {
                Ok(over) => writes.push(Write { old, over }),
                Err(outcome) => report.add(outcome, &old.key),
            }
        }
        self.look_up_leases(&writes).await?;
        let has_ended = |write: &mut Write| self.leases.get(&write.old.lease) == Some(&false);
        writes.extract_if(.., has_ended).for_each(|write| report.add(Outcome::LeaseEnded, &write.old.key));
        Ok(writes)
    }

    /// Reports the present keys behind the last old one.
    pub(super) async fn finish(mut self, report: &mut Report) -> Result<(), Error> {
        self.skip_to(None, report).await
    }

    /// Reports the present keys before `end`, which the old state lacks.
    async fn skip_to(&mut self, end: Option<&Bytes>, report: &mut Report) -> Result<(), Error> {
        loop {
            while let Some(pair) = self.ahead.pop_front_if(|pair| end.is_none_or(|end| pair.key < *end)) {
                report.add(Outcome::Created, &pair.key);
            }
            if !self.ahead.is_empty() {
                return Ok(());
            }
            let Some(page) = self.present.next().await? else { return Ok(()) };
            self.ahead = page.pairs.into();
        }
    }

    async fn look_up_leases(&mut self, writes: &[Write]) -> Result<(), Error> {
        let ids = writes.iter().map(|write| write.old.lease);
        let unknown: HashSet<i64> = ids.filter(|id| *id != 0 && !self.leases.contains_key(id)).collect();
        let client = self.client;
        let exists = |id| async move {
            let lease = client.call(&LeaseTimeToLiveRequest { id, keys: false }).await?;
            Ok::<_, Error>((id, lease.ttl >= 0))
        };
        let found = stream::iter(unknown).map(exists).buffer_unordered(LEASES_AT_ONCE);
        self.leases.extend(found.try_collect::<Vec<_>>().await?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_after_the_preview_is_never_overwritten() {
        let pair = |key: &'static str, value: &'static str, mod_revision| KeyValue {
            key: key.into(),
            value: value.into(),
            mod_revision,
            ..Default::default()
        };
        for overwrites in [false, true] {
            let rule = Rule { overwrites, seen: 7, deleted_again: HashSet::from(["b".into()]) };
            let old = pair("a", "old", 2);
            assert_eq!(rule.decide(&old, None), Ok(0));
            assert_eq!(rule.decide(&pair("b", "old", 2), None), Err(Outcome::ChangedAgain));
            assert_eq!(rule.decide(&old, Some(&pair("a", "old", 9))), Err(Outcome::Unchanged));
            assert_eq!(rule.decide(&old, Some(&pair("a", "new", 8))), Err(Outcome::ChangedAgain));
            let expected = if overwrites { Ok(7) } else { Err(Outcome::Different) };
            assert_eq!(rule.decide(&old, Some(&pair("a", "new", 7))), expected);
            assert_eq!(rule.decide(&old, Some(&KeyValue { lease: 1, ..pair("a", "old", 7) })), expected);
        }
    }
}
