//! Checker for locks and elections of clients: the holder is the live key under the prefix with the lowest
//! create revision.
//!
//! Locks and elections share this rule. A lock has a single key, an election has one key per candidate.
//! Client behaviour and the checks of watch events are in other modules.

use std::collections::BTreeMap;

use bytes::Bytes;
use stanchion_api::mvccpb::KeyValue;

use super::{Check, Model, hold};

/// Key that holds a lock or leads an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Name of the key.
    pub key: Bytes,
    /// Create revision of the key.
    pub created: i64,
}

/// Holder of one lock or election at each revision.
#[derive(Debug, Default)]
struct Succession {
    /// Live keys with their create revision and current lease ID.
    live: BTreeMap<Bytes, (i64, i64)>,
    /// Holder from each revision on; `None` if the lock is free.
    reigns: BTreeMap<i64, Option<Holder>>,
    /// Client that owns each holding key, by create revision. Known only once a client received the
    /// confirmation.
    told: BTreeMap<i64, usize>,
}

/// Holders of all locks and elections, by key prefix.
#[derive(Debug)]
pub struct Holders {
    successions: BTreeMap<&'static str, Succession>,
    /// Last revision that was processed.
    seen: i64,
}

impl Holders {
    /// Creates a checker for these prefixes. All locks are free.
    #[must_use]
    pub fn new(prefixes: &[&'static str]) -> Holders {
        let successions = prefixes.iter().map(|prefix| (*prefix, Succession::default())).collect();
        Holders { successions, seen: 1 }
    }

    /// Processes new revisions of the model. Must be called after every entry, because the model keeps only
    /// the current leases.
    ///
    /// # Errors
    /// Two keys hold the same lock, or the holder's lease has ended.
    pub fn follow(&mut self, model: &Model) -> Check {
        for revision in self.seen + 1..=model.revision {
            for (prefix, succession) in &mut self.successions {
                succession.advance(model, prefix, revision)?;
            }
        }
        self.seen = model.revision;
        self.successions.iter().try_for_each(|(prefix, succession)| succession.check_lease(model, prefix))
    }

    /// Checks a client's confirmation that its key, created at `created`, held the lock at revision `at`.
    ///
    /// # Errors
    /// Another key was the holder, or the key belongs to another client.
    pub fn claimed(&mut self, prefix: &'static str, client: usize, created: i64, at: i64) -> Check {
        let holder = self.holder(prefix, at)?.map(|holder| holder.created);
        hold!(
            holder == Some(created),
            "client {client} was told at revision {at} that it holds {prefix:?} since {created}, but there {} held",
            told(holder)
        );
        let known = self.successions.get_mut(prefix).map(|one| *one.told.entry(created).or_insert(client));
        hold!(
            known == Some(client),
            "clients {known:?} and {client} were both told that they hold {prefix:?} by the key of {created}"
        );
        Ok(())
    }

    /// Checks a response which says that the client's key, created at `created`, does not exist at revision
    /// `at`.
    ///
    /// # Errors
    /// The key exists.
    pub fn lost(&self, model: &Model, key: &Bytes, created: i64, at: i64) -> Check {
        let pair = model.range_at(key, &[], at).pop();
        hold!(
            pair.is_none_or(|pair| pair.create_revision != created),
            "a client was told at revision {at} that its {key:?} of {created} is gone, but there it is"
        );
        Ok(())
    }

    /// Returns the holder at a revision.
    ///
    /// # Errors
    /// The revision is not committed yet.
    pub fn holder(&self, prefix: &str, at: i64) -> Result<Option<&Holder>, String> {
        hold!(at <= self.seen, "revision {at} is shown, but {} is the newest", self.seen);
        let reigns = self.successions.get(prefix).map(|succession| &succession.reigns);
        Ok(reigns.and_then(|reigns| reigns.range(..=at).next_back()?.1.as_ref()))
    }
}

impl Succession {
    fn advance(&mut self, model: &Model, prefix: &str, revision: i64) -> Check {
        let mut moved = false;
        for change in
            model.changes(revision).iter().filter(|change| change.key.starts_with(prefix.as_bytes()))
        {
            moved = true;
            match &change.pair {
                Some(KeyValue { create_revision, lease, .. }) => {
                    self.live.insert(change.key.clone(), (*create_revision, *lease));
                }
                None => _ = self.live.remove(&change.key),
            }
        }
        if !moved {
            return Ok(());
        }
        let first = self.live.iter().min_by_key(|(_, (created, _))| *created);
        let holder = first.map(|(key, (created, _))| Holder { key: key.clone(), created: *created });
        if let Some(Holder { key, created }) = &holder {
            let other = self.live.iter().find(|(other, (at, _))| at == created && *other != key);
            hold!(
                other.is_none(),
                "{key:?} and {other:?} were both created first, at {created}, so both hold {prefix:?}"
            );
        }
        if self.newest() != holder.as_ref() {
            self.reigns.insert(revision, holder);
        }
        Ok(())
    }

    fn newest(&self) -> Option<&Holder> {
        self.reigns.last_key_value()?.1.as_ref()
    }

    fn check_lease(&self, model: &Model, prefix: &str) -> Check {
        let Some(Holder { key, created }) = self.newest() else { return Ok(()) };
        let lease = self.live.get(key).map_or(0, |(_, lease)| *lease);
        hold!(
            model.leases.contains_key(&lease),
            "{key:?} of {created} holds {prefix:?} at {} without a lease: {lease:x} is none or has ended",
            model.revision
        );
        Ok(())
    }
}

fn told(holder: Option<i64>) -> String {
    holder.map_or("nobody".to_owned(), |created| format!("the key of {created}"))
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb as pb;

    use super::*;

    const PREFIX: &str = "e/";

    /// Returns a model with two leases, and its holders.
    fn begin() -> (Model, Holders) {
        let mut model = Model::default();
        for id in [1, 2] {
            model.grant(&pb::LeaseGrantRequest { id, ttl: 5 }, 1).unwrap();
        }
        (model, Holders::new(&[PREFIX, "lock0"]))
    }

    fn put(model: &mut Model, key: &str, lease: i64) {
        model.put(&pb::PutRequest { key: key.to_owned().into(), lease, ..Default::default() }).unwrap();
    }

    fn delete(model: &mut Model, key: &str) {
        let key = key.to_owned().into();
        model.delete(&pb::DeleteRangeRequest { key, ..Default::default() }).unwrap();
    }

    #[test]
    fn the_key_that_was_created_first_holds_and_none_after_its_lease() {
        let (mut model, mut holders) = begin();
        put(&mut model, "e/1", 1);
        put(&mut model, "e/0", 2);
        put(&mut model, "e/1", 1);
        model.revoke(&pb::LeaseRevokeRequest { id: 1 }).unwrap();
        holders.follow(&model).unwrap();
        let created = |at| holders.holder(PREFIX, at).unwrap().map(|holder| holder.created);
        assert_eq!([1, 2, 3, 4, 5].map(created), [None, Some(2), Some(2), Some(2), Some(3)]);
        assert!(holders.holder(PREFIX, 6).is_err(), "nobody knows what comes");
        let mut claimed = |client, created, at| holders.claimed(PREFIX, client, created, at);
        claimed(0, 2, 4).unwrap();
        claimed(1, 3, 5).unwrap();
        let wrong = claimed(0, 2, 5).expect_err("its lease has ended");
        assert!(wrong.contains("the key of 3 held"), "{wrong}");
        claimed(1, 3, 4).expect_err("it did not wait");
        claimed(1, 2, 4).expect_err("another client was told the same");
    }

    #[test]
    fn a_lock_is_won_again_only_after_its_key_went() {
        let (mut model, mut holders) = begin();
        put(&mut model, "lock0", 1);
        put(&mut model, "lock0", 2);
        delete(&mut model, "lock0");
        put(&mut model, "lock0", 2);
        holders.follow(&model).unwrap();
        holders.claimed("lock0", 0, 2, 2).unwrap();
        holders.claimed("lock0", 1, 3, 3).expect_err("the first holds it");
        holders.claimed("lock0", 1, 4, 4).expect_err("nobody holds it");
        holders.claimed("lock0", 1, 5, 5).unwrap();
    }

    #[test]
    fn a_holder_has_a_lease_and_is_the_only_one() {
        let (mut model, mut holders) = begin();
        put(&mut model, "e/1", 1);
        holders.follow(&model).unwrap();
        put(&mut model, "e/1", 0);
        let wrong = holders.follow(&model).expect_err("it hangs on no lease any more");
        assert!(wrong.contains("without a lease"), "{wrong}");
        let (mut model, mut holders) = begin();
        let operation = |key: &'static str| {
            let put = pb::PutRequest { key: key.into(), lease: 1, ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };
        let success = vec![operation("e/1"), operation("e/2")];
        model.txn(&pb::TxnRequest { success, ..Default::default() }).unwrap();
        let wrong = holders.follow(&model).expect_err("one revision created both");
        assert!(wrong.contains("both hold"), "{wrong}");
    }

    #[test]
    fn a_lost_key_has_no_holder() {
        let (mut model, holders) = begin();
        put(&mut model, "e/1", 1);
        delete(&mut model, "e/1");
        put(&mut model, "e/1", 1);
        let key = Bytes::from_static(b"e/1");
        holders.lost(&model, &key, 2, 2).expect_err("it is there");
        holders.lost(&model, &key, 2, 3).unwrap();
        holders.lost(&model, &key, 2, 4).unwrap();
    }
}
