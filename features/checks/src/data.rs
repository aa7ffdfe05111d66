//! Compares the data of all members that answer, by their hashes at one revision.

use std::collections::BTreeMap;
use std::time::Duration;

use stanchion_client::proto::{HashKvRequest, HashKvResponse};
use stanchion_client::{Client, Code, Error, Reason};
use stanchion_replica::corruption::{Compared, compare};
use tokio::task::JoinSet;

use crate::survey::Cluster;

/// Number of rounds. Another one is needed if a member is behind, or if a write or compaction has interfered.
const ROUNDS: usize = 3;
/// Time between two rounds.
const PAUSE: Duration = Duration::from_millis(500);

/// Result of a comparison.
#[derive(Clone, Debug)]
pub struct Data {
    /// Whether the hashes agree.
    pub compared: Compared,
    /// The compared revision.
    pub revision: i64,
    /// The compared hashes by member id.
    pub hashes: BTreeMap<u64, u32>,
    /// Members that answer but were not compared, with the reason.
    pub skipped: BTreeMap<u64, String>,
}

type Answers = Vec<(u64, Result<HashKvResponse, Error>)>;

impl Data {
    /// Requests the hashes. Each member reads its whole database for this, so there is no time limit.
    pub async fn compare(client: &Client, cluster: &Cluster) -> Data {
        let headers = cluster.answers().filter_map(|(_, answer)| answer.status.header);
        let mut revision = common_revision(headers.map(|header| header.revision).collect());
        if cluster.answers().count() < 2 {
            return Data::of(cluster, revision, &Vec::new());
        }
        let mut round = 1;
        loop {
            let answers = ask(client, cluster, revision).await;
            let data = Data::of(cluster, revision, &answers);
            let may_change = answers.iter().any(|(id, answer)| match answer {
                Ok(_) => data.skipped.contains_key(id),
                Err(error) => matches!(error, Error::Refused { code: Code::OutOfRange, .. }),
            });
            if !may_change || round == ROUNDS {
                return data;
            }
            // A member that is behind gets time to reach the same revision.
            let is_compacted = |error: &Error| error.reason() == Some(Reason::Compacted);
            if revision == 0 || answers.iter().any(|(_, answer)| answer.as_ref().is_err_and(is_compacted)) {
                let headers = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()?.header);
                revision = common_revision(headers.map(|header| header.revision).collect());
            }
            round += 1;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Compares the largest group of hashes that have the same revision and compact revision.
    fn of(cluster: &Cluster, requested: i64, answers: &Answers) -> Data {
        let mut groups: BTreeMap<(i64, i64), BTreeMap<u64, u32>> = BTreeMap::new();
        for (id, answer) in answers {
            let Ok(answer) = answer else { continue };
            // etcd 3.5 reports the hashed revision only in the header.
            let known = [requested, answer.hash_revision, answer.header.unwrap_or_default().revision];
            let revision = known.into_iter().find(|revision| *revision != 0).unwrap_or_default();
            groups.entry((revision, answer.compact_revision)).or_default().insert(*id, answer.hash);
        }
        let ((revision, _), hashes) =
            groups.into_iter().max_by_key(|(_, group)| group.len()).unwrap_or_default();
        let skipped = answers.iter().filter(|(id, _)| !hashes.contains_key(id)).map(|(id, answer)| {
            let elsewhere = "it has another revision or compact revision".to_owned();
            (*id, answer.as_ref().err().map_or(elsewhere, Error::to_string))
        });
        let skipped = skipped.collect();
        Data { compared: compare(&cluster.membership(), &hashes), revision, hashes, skipped }
    }

    /// Ids of the members that differ from the majority.
    pub fn damaged(&self) -> &[u64] {
        if let Compared::Minority(ids) = &self.compared { ids } else { &[] }
    }
}

/// Returns a revision that most members have reached, or 0 for the current one if they all have the same. For the
/// number of a compacted revision, members return a hash that they have kept from the compaction.
fn common_revision(mut revisions: Vec<i64>) -> i64 {
    revisions.sort_unstable();
    if revisions.first() == revisions.last() { 0 } else { revisions[(revisions.len() - 1) / 2] }
}

async fn ask(client: &Client, cluster: &Cluster, revision: i64) -> Answers {
    let mut asked = JoinSet::new();
    for (seen, answer) in cluster.answers() {
        let (id, client) = (seen.member.id, client.at(&answer.endpoint));
        let hash = async move { client?.awaiting_answers().call(&HashKvRequest { revision }).await };
        asked.spawn(async move { (id, hash.await) });
    }
    asked.join_all().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_does_not_decide_the_revision() {
        for (revisions, expected) in
            [(&[][..], 0), (&[5, 5, 5], 0), (&[5, 1, 6], 5), (&[5, 900, 5], 5), (&[6, 5], 5)]
        {
            assert_eq!(common_revision(revisions.to_vec()), expected, "{revisions:?}");
        }
    }
}
