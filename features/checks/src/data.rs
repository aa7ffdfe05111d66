//! Compares the data of all members that answer, by their hashes at one revision, and by their revisions at one index of the log.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use stanchion_client::proto::{HashKvRequest, HashKvResponse, StatusRequest, StatusResponse};
use stanchion_client::{Client, Code, Error, Reason};
use stanchion_member::condition::{Damage, Sickness, of_status};
use stanchion_replica::corruption::{Compared, compare};
use tokio::task::JoinSet;

use crate::survey::{Answer, Cluster, Silence};

/// Number of rounds. Another one is needed if a member is behind, or if a write or compaction has interfered.
const ROUNDS: usize = 3;
/// Time between two rounds.
const PAUSE: Duration = Duration::from_millis(500);
/// The metric that is 1 if a member has valid checksums. etcd lacks it.
const VERIFIED: &str = "stanchion_database_verified";

/// Result of a comparison.
#[derive(Clone, Debug)]
pub struct Data {
    /// Whether the hashes agree.
    pub compared: Compared,
    /// The compared revision.
    pub revision: i64,
    /// The compared hashes by member id.
    pub hashes: BTreeMap<u64, u32>,
    /// Members that answer but were not compared, with the error. Without one, the hash is for another revision.
    pub skipped: BTreeMap<u64, Option<Error>>,
    /// The revisions by member id, if they differ at the same index of the log. They then decide instead of the hashes.
    pub revisions: BTreeMap<u64, i64>,
}

type Answers = Vec<(u64, Result<HashKvResponse, Error>)>;

impl Data {
    /// Requests the hashes. Each member reads its whole database for this, so there is no time limit. A member that
    /// is stuck is not asked, and has its own finding.
    pub async fn compare(client: &Client, cluster: &Cluster) -> Data {
        let revisions = different_revisions(client, cluster).await;
        Data::compare_hashes(client, cluster).await.weigh(cluster, revisions)
    }

    /// Adds different revisions. A majority does not decide against a member with more writes or with valid checksums.
    pub(crate) fn weigh(mut self, cluster: &Cluster, revisions: BTreeMap<u64, i64>) -> Data {
        if !revisions.is_empty() {
            self.compared = compare(&cluster.membership(), &revisions);
        }
        let of_majority = revisions.iter().find(|(id, _)| !self.damaged().contains(id)).map(|(_, it)| it);
        let is_ahead = self.damaged().iter().any(|id| revisions.get(id) > of_majority);
        let is_compared = |id| {
            if revisions.is_empty() { self.hashes.contains_key(&id) } else { revisions.contains_key(&id) }
        };
        let is_disputed = cluster.members.iter().any(|seen| match &seen.answer {
            Ok(answer) => answer.condition().is_disputed(),
            Err(silence) => matches!(silence, Silence::OnlyVotes { is_disputed: true }),
        });
        let diverged = cluster.answers().filter(|(_, it)| it.condition().damage == Some(Damage::Diverged));
        let diverged: Vec<u64> = diverged.map(|(seen, _)| seen.member.id).collect();
        let may_be_right = match self.damaged() {
            // The hashes cover only the keys of the members that are sound and run.
            [] => is_disputed || !diverged.is_empty() && !checksums_allow(cluster, &diverged, is_compared),
            minority => is_ahead || !checksums_allow(cluster, minority, is_compared),
        };
        Data { compared: if may_be_right { Compared::NoMajority } else { self.compared }, revisions, ..self }
    }

    async fn compare_hashes(client: &Client, cluster: &Cluster) -> Data {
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
        let skipped = answers.iter().filter(|(id, _)| !hashes.contains_key(id));
        let skipped = skipped.map(|(id, answer)| (*id, answer.as_ref().err().cloned())).collect();
        Data {
            compared: compare(&cluster.membership(), &hashes),
            revision,
            hashes,
            skipped,
            revisions: BTreeMap::new(),
        }
    }

    /// Ids of the members that differ from the majority.
    pub fn damaged(&self) -> &[u64] {
        if let Compared::Minority(ids) = &self.compared { ids } else { &[] }
    }
}

/// Whether the member has valid checksums, if its metrics tell.
pub(crate) fn is_verified(answer: &Answer) -> Option<bool> {
    Some(answer.metrics.as_ref().ok()?.value(VERIFIED)? > 0.0)
}

/// Whether the member's metrics show that it runs etcd.
pub(crate) fn runs_etcd(answer: &Answer) -> bool {
    answer.condition().damage.is_none()
        && answer.metrics.as_ref().is_ok_and(|it| it.value(VERIFIED).is_none())
}

/// Whether the `minority` may be called wrong: it has no valid checksums, and a majority has some. A member without them may be the
/// source or a copy of damage. If all members run etcd, there is no other evidence than their number.
fn checksums_allow(cluster: &Cluster, minority: &[u64], is_compared: impl Fn(u64) -> bool) -> bool {
    let (blamed, others): (Vec<_>, Vec<_>) =
        cluster.answers().partition(|(seen, _)| minority.contains(&seen.member.id));
    let witnesses = others.iter().filter(|(seen, answer)| {
        !seen.member.is_learner && is_compared(seen.member.id) && is_verified(answer) == Some(true)
    });
    cluster.answers().all(|(_, answer)| runs_etcd(answer))
        || cluster.membership().is_majority(witnesses.count())
            && blamed.iter().all(|(_, answer)| runs_etcd(answer) || is_verified(answer) == Some(false))
}

/// Returns the revisions of the members at the newest index, if they differ.
///
/// A status reads the index and the revision one after the other, so only values that stay the same for a while count. While
/// clients write, the hashes reveal different revisions.
pub async fn different_revisions(client: &Client, cluster: &Cluster) -> BTreeMap<u64, i64> {
    let place =
        |status: &StatusResponse| (status.raft_applied_index, status.header.unwrap_or_default().revision);
    let newest = cluster.answers().map(|(_, answer)| answer.status.raft_applied_index).max();
    let at_newest =
        || cluster.answers().filter(|(_, answer)| Some(answer.status.raft_applied_index) == newest);
    let revisions: BTreeMap<u64, i64> =
        at_newest().map(|(seen, answer)| (seen.member.id, place(&answer.status).1)).collect();
    if revisions.values().min() == revisions.values().max() {
        return BTreeMap::new();
    }
    tokio::time::sleep(PAUSE).await;
    for (_, answer) in at_newest() {
        let again = async { client.at(&answer.endpoint)?.call(&StatusRequest {}).await }.await;
        if !again.is_ok_and(|status| place(&status) == place(&answer.status)) {
            return BTreeMap::new();
        }
    }
    revisions
}

/// Returns a revision that most members have reached, or 0 for the current one if they all have the same. For the
/// number of a compacted revision, members return a hash that they have kept from the compaction.
fn common_revision(mut revisions: Vec<i64>) -> i64 {
    revisions.sort_unstable();
    if revisions.first() == revisions.last() { 0 } else { revisions[(revisions.len() - 1) / 2] }
}

/// Waits until the member reports a hung disk. Its hash may then never come.
async fn time_until_stuck(client: &Client) -> Duration {
    let began = Instant::now();
    loop {
        tokio::time::sleep(PAUSE).await;
        if let Ok(status) = client.call(&StatusRequest {}).await
            && matches!(of_status(&status).sickness, Some(Sickness::HungLog | Sickness::HungDatabase))
        {
            return Duration::from_secs(began.elapsed().as_secs());
        }
    }
}

async fn ask(client: &Client, cluster: &Cluster, revision: i64) -> Answers {
    let mut asked = JoinSet::new();
    for (seen, answer) in cluster.answers().filter(|(seen, _)| !seen.is_stuck()) {
        let (id, client) = (seen.member.id, client.at(&answer.endpoint));
        let hash = async move {
            let client = client?;
            let (patient, request) = (client.awaiting_answers(), HashKvRequest { revision });
            tokio::select! {
                hash = patient.call(&request) => hash,
                limit = time_until_stuck(&client) => Err(Error::TimedOut { limit, cause: None }),
            }
        };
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
