//! Checker for election observers: they see leaders in revision order, each with its value at that revision.

use stanchion_api::mvccpb::KeyValue;

use super::{Check, Holders, Model, hold};

/// Progress of one observer.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// Newest revision that the observer has seen.
    pub revision: i64,
    /// Create revision of the newest leader's key.
    created: i64,
}

impl Observed {
    /// Checks the election state that the observer received for a revision: a leader or none.
    ///
    /// # Errors
    /// The observer has already seen a newer revision, or the leader or its value is wrong.
    pub fn shown(
        &mut self,
        (holders, model): (&Holders, &Model),
        prefix: &str,
        leader: Option<&KeyValue>,
        at: i64,
    ) -> Check {
        hold!(
            at >= self.revision,
            "an observer is shown revision {at} of {prefix:?}, and was shown {} before",
            self.revision
        );
        self.revision = at;
        let holder = holders.holder(prefix, at)?;
        let is_holder = match (leader, holder) {
            (Some(leader), Some(holder)) => {
                leader.key == holder.key && leader.create_revision == holder.created
            }
            (leader, holder) => leader.is_none() && holder.is_none(),
        };
        hold!(is_holder, "an observer is shown {leader:?} at revision {at}, but {holder:?} led {prefix:?}");
        let Some(leader) = leader else { return Ok(()) };
        hold!(
            leader.create_revision >= self.created,
            "an observer is shown the leader of {} after that of {}",
            leader.create_revision,
            self.created
        );
        self.created = leader.create_revision;
        let expected = model.range_at(&leader.key, &[], at).pop();
        hold!(
            expected.as_ref() == Some(leader),
            "an observer is shown {leader:?} at revision {at}, the leader's was {expected:?}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb as pb;

    use super::*;

    const PREFIX: &str = "e/";

    /// Creates a history with two leaders. Key 1 leads from revision 2 with the values `a` and `b`. Key 0,
    /// created at revision 3, leads from revision 5.
    fn history() -> (Model, Holders) {
        let (mut model, mut holders) = (Model::default(), Holders::new(&[PREFIX]));
        for id in [1, 2] {
            model.grant(&pb::LeaseGrantRequest { id, ttl: 5 }, 1).unwrap();
        }
        let puts = [("e/1", "a", 1), ("e/0", "c", 2), ("e/1", "b", 1)];
        for (key, value, lease) in puts {
            let (key, value) = (key.into(), value.into());
            model.put(&pb::PutRequest { key, value, lease, ..Default::default() }).unwrap();
        }
        model.revoke(&pb::LeaseRevokeRequest { id: 1 }).unwrap();
        model.revoke(&pb::LeaseRevokeRequest { id: 2 }).unwrap();
        holders.follow(&model).unwrap();
        (model, holders)
    }

    #[test]
    fn an_observer_sees_leaders_in_order_and_nothing_else() {
        let (model, holders) = history();
        let at = |key: &str, at| model.range_at(key.as_bytes(), &[], at).pop();
        let (a, b, c) = (at("e/1", 2).unwrap(), at("e/1", 4).unwrap(), at("e/0", 5).unwrap());
        let shown = |seen: &mut Observed, leader: Option<&KeyValue>, at| {
            seen.shown((&holders, &model), PREFIX, leader, at)
        };
        let mut seen = Observed::default();
        for (leader, at) in [(None, 1), (Some(&a), 3), (Some(&b), 4), (Some(&c), 5), (None, 6)] {
            shown(&mut seen, leader, at).unwrap();
        }
        for (before, leader, at, reason) in [
            (4, Some(&a), 3, "was shown 4 before"),
            (1, Some(&c), 3, "led"),
            (1, Some(&b), 5, "led"),
            (1, None, 4, "led"),
            (1, Some(&a), 6, "led"),
            (1, Some(&a), 4, "the leader's was"),
            (1, Some(&c), 7, "is the newest"),
        ] {
            let mut seen = Observed { revision: before, created: 0 };
            let wrong = shown(&mut seen, leader, at).expect_err(reason);
            assert!(wrong.contains(reason), "{wrong}");
        }
        let mut ahead = Observed { revision: 1, created: 3 };
        let wrong = shown(&mut ahead, Some(&a), 3).expect_err("it goes back");
        assert!(wrong.contains("after that of 3"), "{wrong}");
    }
}
