//! Writes old pairs back, each on the condition that its key is still as the undo has found it.

use stanchion_client::compare::{Relation, mod_revision};
use stanchion_client::proto::{KeyValue, TxnResponse};
use stanchion_client::{Client, Error, Kv as _, Reason, op};

use super::report::Outcome;
use crate::operations::limits::{BYTES_MAX, PAIRS_MAX, is_too_large, pair_bytes};

/// A pair to write.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Write {
    pub(super) old: KeyValue,
    /// Revision that the key must have; 0 if it must be missing.
    pub(super) over: i64,
}

impl Write {
    /// The outcome of a successful write.
    pub(super) fn outcome(&self) -> Outcome {
        if self.over == 0 { Outcome::Restored } else { Outcome::Overwritten }
    }
}

/// Tells whether two versions of a key have the same value and lease.
pub(super) fn is_same(one: &KeyValue, other: &KeyValue) -> bool {
    one.value == other.value && one.lease == other.lease
}

/// Divides writes into transactions that servers with the default limits accept.
pub(super) fn batches(writes: Vec<Write>) -> Vec<Vec<Write>> {
    let (mut batches, mut bytes) = (Vec::<Vec<Write>>::new(), 0);
    for write in writes {
        let size = pair_bytes(&write.old.key, &write.old.value);
        bytes += size;
        match batches.last_mut() {
            Some(batch) if batch.len() < PAIRS_MAX && bytes <= BYTES_MAX => batch.push(write),
            _ => {
                batches.push(vec![write]);
                bytes = size;
            }
        }
    }
    batches
}

/// Writes a batch. Returns the outcomes so far, also after an error.
pub(super) async fn write(client: &Client, batch: Vec<Write>) -> (Vec<(Outcome, Write)>, Result<(), Error>) {
    let (mut parts, mut done) = (vec![batch], Vec::new());
    while let Some(mut part) = parts.pop() {
        let outcome = match send(client, &part).await {
            Ok(answer) if answer.succeeded => {
                done.extend(part.into_iter().map(|write| (write.outcome(), write)));
                continue;
            }
            Ok(answer) if answer.responses.len() == part.len() => {
                let mut rest = Vec::new();
                for (write, found) in part.into_iter().zip(found(answer)) {
                    match found {
                        _ if found.as_ref().map_or(0, |found| found.mod_revision) == write.over => {
                            rest.push(write)
                        }
                        // An attempt whose response was lost has written it.
                        Some(found) if is_same(&found, &write.old) => done.push((write.outcome(), write)),
                        _ => done.push((Outcome::ChangedAgain, write)),
                    }
                }
                parts.extend((!rest.is_empty()).then_some(rest));
                continue;
            }
            Ok(_) => {
                let what = "a transaction lacks responses".to_owned();
                return (done, Err(Error::Malformed { endpoint: client.endpoints().join(", "), what }));
            }
            Err(error) if is_too_large(&error) => Outcome::TooLarge,
            Err(error) if error.reason() == Some(Reason::LeaseNotFound) => Outcome::LeaseEnded,
            Err(error) => return (done, Err(error)),
        };
        // Halving finds the limit of the server, or the keys that it refuses.
        if part.len() > 1 {
            let rest = part.split_off(part.len() / 2);
            parts.extend([rest, part]);
        } else {
            done.extend(part.into_iter().map(|write| (outcome, write)));
        }
    }
    (done, Ok(()))
}

/// Writes all pairs, or reads all keys if one of them has changed.
async fn send(client: &Client, part: &[Write]) -> Result<TxnResponse, Error> {
    let mut txn = client.txn().repeatable();
    for Write { old, over } in part {
        txn = txn
            .when([mod_revision(old.key.clone(), Relation::Equal, *over)])
            .then(op::put(old.key.clone(), old.value.clone()).lease(old.lease))
            .or_else(op::get(old.key.clone()));
    }
    txn.await
}

fn found(answer: TxnResponse) -> impl Iterator<Item = Option<KeyValue>> {
    answer.responses.into_iter().map(|response| match response.response {
        Some(stanchion_client::Outcome::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_stay_below_the_limits_of_a_transaction() {
        let lengths = |sizes: &[usize]| {
            let write = |size: &usize| Write {
                old: KeyValue { key: "k".into(), value: vec![0; *size].into(), ..Default::default() },
                over: 0,
            };
            batches(sizes.iter().map(write).collect()).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(lengths(&[1; 300]), [128, 128, 44]);
        assert_eq!(lengths(&[1, 2 << 20, 400_000, 400_000, 400_000, 1]), [1, 1, 2, 2]);
    }
}
