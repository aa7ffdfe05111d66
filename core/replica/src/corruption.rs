//! etcd's corruption checks: they compare hashes of the keys, and name the members that differ from the majority.
//!
//! The result stops a start, raises an alarm, or advises an operator. It replaces no data, because a majority can be wrong.

use std::collections::BTreeMap;

use stanchion_mvcc::KvHash;

use crate::membership::Cluster;

/// A member's response to a request for its hash at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerHash {
    /// Id of the member.
    pub member_id: u64,
    /// Its current revision.
    pub current_revision: i64,
    /// Its hash.
    pub hash: u32,
    /// Its compact revision. Hashes are comparable only if the compact revisions are equal.
    pub compact_revision: i64,
}

/// Result of comparing hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compared {
    /// All members agree.
    Same,
    /// All comparable members agree. Others did not respond, or have compacted another revision.
    Incomplete,
    /// Ids of the members that differ from the majority.
    Minority(Vec<u64>),
    /// Members differ, and no hash has a majority.
    NoMajority,
}

/// Compares hashes of the same revision and compact revision, by member id.
///
/// Learners do not count for the majority, because a new learner has a copy of the leader's data. One member alone is no
/// majority either.
#[must_use]
pub fn compare<H: Copy + Ord>(cluster: &Cluster, hashes: &BTreeMap<u64, H>) -> Compared {
    let mut by_hash: BTreeMap<H, Vec<u64>> = BTreeMap::new();
    for member in cluster.members() {
        if let Some(hash) = hashes.get(&member.id) {
            by_hash.entry(*hash).or_default().push(member.id);
        }
    }
    if by_hash.len() <= 1 {
        let is_complete = cluster.members().all(|member| hashes.contains_key(&member.id));
        return if is_complete { Compared::Same } else { Compared::Incomplete };
    }
    let (right, wrong): (Vec<_>, Vec<_>) = by_hash.into_values().partition(|ids| is_majority(cluster, ids));
    if right.is_empty() { Compared::NoMajority } else { Compared::Minority(wrong.concat()) }
}

fn is_majority(cluster: &Cluster, ids: &[u64]) -> bool {
    let votes = cluster.voters().filter(|voter| ids.contains(&voter.id)).count();
    ids.len() > 1 && cluster.is_majority(votes)
}

/// Compares the hash of the member `member_id` with the responses of the others for the same revision.
#[must_use]
pub fn compare_with_peers(cluster: &Cluster, member_id: u64, own: KvHash, peers: &[PeerHash]) -> Compared {
    let comparable = peers.iter().filter(|peer| peer.compact_revision == own.compact_revision);
    let hashes = comparable.map(|peer| (peer.member_id, peer.hash)).chain([(member_id, own.hash)]);
    compare(cluster, &hashes.collect())
}

/// Members whose different store keeps the member `member_id` from serving. None does if the majority agrees with it.
#[must_use]
pub fn differing(cluster: &Cluster, member_id: u64, own: KvHash, peers: &[PeerHash]) -> Vec<u64> {
    if let Compared::Minority(wrong) = compare_with_peers(cluster, member_id, own, peers)
        && !wrong.contains(&member_id)
    {
        return Vec::new();
    }
    let differs = |peer: &&PeerHash| peer.compact_revision == own.compact_revision && peer.hash != own.hash;
    peers.iter().filter(differs).map(|peer| peer.member_id).collect()
}

/// Hashes of a leader before and after it asks the other members.
#[derive(Clone, Copy, Debug)]
pub struct LeadersLook {
    /// Id of the leader.
    pub member_id: u64,
    /// Hash at its current revision before the requests.
    pub first: KvHash,
    /// Hash at its current revision after the responses and a linearizable read.
    pub second: KvHash,
}

/// Evaluates the leader's periodic check. It ignores members that were removed after their response, because an alarm
/// for them would stop a repaired cluster.
#[must_use]
pub fn find_corrupt(cluster: &Cluster, own: &LeadersLook, peers: &[PeerHash]) -> Compared {
    let LeadersLook { member_id, first, second } = *own;
    let same_place = first.revision == second.revision && first.compact_revision == second.compact_revision;
    if same_place && first.hash != second.hash {
        return Compared::Minority(vec![member_id]);
    }
    let compared = compare_with_peers(cluster, member_id, first, peers);
    let members = peers.iter().filter(|peer| cluster.members().any(|member| member.id == peer.member_id));
    // No member can be ahead of a leader that has just confirmed its leadership, unless one of the two is damaged.
    let (ahead, others): (Vec<&PeerHash>, Vec<&PeerHash>) = members.partition(|peer| {
        peer.current_revision > second.revision || peer.compact_revision > second.compact_revision
    });
    if ahead.is_empty() || matches!(compared, Compared::Minority(_) | Compared::NoMajority) {
        return compared;
    }
    let ahead: Vec<u64> = ahead.iter().map(|peer| peer.member_id).collect();
    let others: Vec<u64> = others.iter().map(|peer| peer.member_id).chain([member_id]).collect();
    if is_majority(cluster, &ahead) {
        Compared::Minority(vec![member_id])
    } else if is_majority(cluster, &others) {
        Compared::Minority(ahead)
    } else {
        Compared::NoMajority
    }
}

impl Compared {
    /// Member ids of the `CORRUPT` alarms to raise. The id 0 stops writes without naming a member.
    #[must_use]
    pub fn alarms(&self) -> &[u64] {
        match self {
            Compared::Same | Compared::Incomplete => &[],
            Compared::Minority(members) => members,
            Compared::NoMajority => &[0],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Compared::{Incomplete, Minority, NoMajority, Same};
    use super::*;
    use crate::membership::Member;

    const fn own(hash: u32, compact_revision: i64, revision: i64) -> KvHash {
        KvHash { hash, compact_revision, revision }
    }

    const fn peer(member_id: u64, hash: u32, compact_revision: i64, current_revision: i64) -> PeerHash {
        PeerHash { member_id, current_revision, hash, compact_revision }
    }

    /// Members with ids from 1 on, voters first.
    fn cluster(voters: u64, learners: u64) -> Cluster {
        let member = |id| Member { id, is_learner: id > voters, ..Member::default() };
        Cluster::new((1..=voters + learners).map(member), [])
    }

    #[test]
    fn the_majority_of_the_voters_is_right() {
        for (voters, learners, hashes, expected) in [
            (3, 0, &[7, 7, 7][..], Same),
            (3, 0, &[7, 7], Incomplete),
            (3, 0, &[7, 8, 7], Minority(vec![2])),
            (3, 0, &[7, 8, 8], Minority(vec![1])),
            (3, 0, &[7, 8], NoMajority),
            (3, 0, &[7, 8, 9], NoMajority),
            (2, 0, &[7, 8], NoMajority),
            (4, 0, &[7, 7, 8, 8], NoMajority),
            (5, 0, &[7, 8, 8, 8, 9], Minority(vec![1, 5])),
            (5, 0, &[7, 8, 8], NoMajority),
            // Learners with copies of a damaged leader.
            (3, 2, &[7, 8, 8, 7, 7], Minority(vec![1, 4, 5])),
            (1, 1, &[7, 8], NoMajority),
            (1, 2, &[7, 7, 8], Minority(vec![3])),
        ] {
            let by_id = (1..).zip(hashes.iter().copied()).collect();
            assert_eq!(compare(&cluster(voters, learners), &by_id), expected, "{voters} voters, {hashes:?}");
        }
    }

    #[test]
    fn only_hashes_of_the_same_compact_revision_are_compared() {
        let peers = [peer(2, 7, 3, 10), peer(3, 8, 4, 12)];
        assert_eq!(compare_with_peers(&cluster(3, 0), 1, own(7, 3, 10), &peers), Incomplete);
        assert_eq!(differing(&cluster(3, 0), 1, own(7, 3, 10), &peers), [0; 0]);
    }

    #[test]
    fn a_member_of_the_majority_may_start() {
        let differing = |peers: &[PeerHash]| differing(&cluster(3, 0), 1, own(7, 3, 10), peers);
        assert_eq!(differing(&[peer(2, 7, 3, 10), peer(3, 8, 3, 12)]), [0; 0]);
        assert_eq!(differing(&[peer(2, 8, 3, 10), peer(3, 8, 3, 12)]), [2, 3]);
        assert_eq!(differing(&[peer(3, 8, 3, 12)]), [3]);
    }

    #[test]
    fn a_leader_that_contradicts_itself_is_alarmed() {
        let look = LeadersLook { member_id: 1, first: own(7, 3, 10), second: own(8, 3, 10) };
        assert_eq!(find_corrupt(&cluster(3, 0), &look, &[peer(2, 9, 3, 10)]), Minority(vec![1]));
        let written_to = LeadersLook { member_id: 1, first: own(7, 3, 10), second: own(8, 3, 11) };
        assert_eq!(find_corrupt(&cluster(3, 0), &written_to, &[]), Incomplete);
    }

    #[test]
    fn a_member_that_is_removed_during_a_check_raises_no_alarm() {
        let look = LeadersLook { member_id: 1, first: own(7, 3, 10), second: own(7, 3, 10) };
        // Another hash, a later revision, and a later compaction.
        for removed in [peer(4, 8, 3, 10), peer(4, 7, 3, 11), peer(4, 7, 4, 10)] {
            let peers = [peer(2, 7, 3, 10), peer(3, 7, 3, 10), removed];
            assert_eq!(find_corrupt(&cluster(4, 0), &look, &peers), Minority(vec![4]), "{removed:?}");
            assert_eq!(find_corrupt(&cluster(3, 0), &look, &peers), Same, "{removed:?}");
            assert_eq!(find_corrupt(&cluster(3, 0), &look, &[removed]), Incomplete, "{removed:?}");
            assert_eq!(compare_with_peers(&cluster(3, 0), 1, look.first, &peers), Same, "{removed:?}");
        }
    }

    #[test]
    fn the_periodic_check_names_the_minority() {
        let look = LeadersLook { member_id: 1, first: own(7, 3, 10), second: own(9, 4, 12) };
        let find = |peers: &[PeerHash]| find_corrupt(&cluster(3, 0), &look, peers).alarms().to_vec();
        for (answer, differs) in [
            (peer(2, 7, 3, 12), false),
            (peer(2, 8, 3, 10), true),
            (peer(2, 8, 4, 12), false),
            (peer(2, 7, 3, 13), true),
            (peer(2, 7, 5, 12), true),
        ] {
            let alarm = |id| if differs { vec![id] } else { vec![] };
            assert_eq!(find(&[answer, peer(3, 7, 3, 12)]), alarm(2), "{answer:?}");
            assert_eq!(find(&[answer, PeerHash { member_id: 3, ..answer }]), alarm(1), "{answer:?}");
            assert_eq!(find(&[answer]), alarm(0), "{answer:?}");
        }
    }
}
