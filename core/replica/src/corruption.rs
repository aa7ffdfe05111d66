//! Detects members with different data by comparing hashes of their stores.
//!
//! The rules are etcd's. Requesting hashes and scheduling the checks is done elsewhere.

use std::collections::BTreeMap;

use stanchion_mvcc::KvHash;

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

impl PeerHash {
    fn differs_from(&self, own: KvHash) -> bool {
        self.compact_revision == own.compact_revision && self.hash != own.hash
    }
}

/// Members with a different store than this one, for the check before a member serves. All hashes are of
/// `own`'s revision.
#[must_use]
pub fn differing(own: KvHash, peers: &[PeerHash]) -> Vec<u64> {
    peers.iter().filter(|peer| peer.differs_from(own)).map(|peer| peer.member_id).collect()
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

/// The corrupt member for the leader's periodic check. At most one is reported.
#[must_use]
pub fn find_corrupt(own: &LeadersLook, peers: &[PeerHash]) -> Option<u64> {
    let LeadersLook { first, second, .. } = *own;
    let same_place = first.revision == second.revision && first.compact_revision == second.compact_revision;
    if same_place && first.hash != second.hash {
        return Some(own.member_id);
    }
    // No member can be ahead of a leader that has just confirmed its leadership.
    let corrupt = |peer: &&PeerHash| {
        peer.current_revision > second.revision
            || peer.compact_revision > second.compact_revision
            || peer.differs_from(first)
    };
    peers.iter().find(corrupt).map(|peer| peer.member_id)
}

/// Result of comparing the hashes of one compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compared {
    /// All members agree. Older compactions need no check.
    Same,
    /// All comparable members agree. Others did not respond, or have compacted another revision.
    Incomplete,
    /// Ids of the members that differ from the majority.
    Minority(Vec<u64>),
    /// Members differ, and no hash has a majority.
    NoMajority,
}

/// Compares the hashes of one compaction. `others` is the number of members besides the leader.
#[must_use]
pub fn compare_compaction(leader: u64, own: KvHash, peers: &[PeerHash], others: usize) -> Compared {
    let mut by_hash: BTreeMap<u32, Vec<u64>> = BTreeMap::from([(own.hash, vec![leader])]);
    let comparable = peers.iter().filter(|peer| peer.compact_revision == own.compact_revision);
    let mut compared = 0;
    for peer in comparable {
        compared += 1;
        by_hash.entry(peer.hash).or_default().push(peer.member_id);
    }
    if by_hash.len() == 1 {
        return if compared == others { Compared::Same } else { Compared::Incomplete };
    }
    let quorum = others.div_ceil(2) + 1;
    let Some(right) = by_hash.iter().find(|(_, members)| members.len() >= quorum).map(|(hash, _)| *hash)
    else {
        return Compared::NoMajority;
    };
    by_hash.remove(&right);
    Compared::Minority(by_hash.into_values().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn own(hash: u32, compact_revision: i64, revision: i64) -> KvHash {
        KvHash { hash, compact_revision, revision }
    }

    const fn peer(member_id: u64, hash: u32, compact_revision: i64, current_revision: i64) -> PeerHash {
        PeerHash { member_id, current_revision, hash, compact_revision }
    }

    #[test]
    fn only_hashes_of_the_same_compact_revision_are_compared() {
        let own = own(7, 3, 10);
        assert_eq!(differing(own, &[peer(2, 7, 3, 10), peer(3, 8, 4, 12)]), [0; 0]);
        assert_eq!(differing(own, &[peer(2, 7, 3, 10), peer(3, 8, 3, 12)]), [3]);
    }

    #[test]
    fn a_leader_that_contradicts_itself_is_alarmed() {
        let look = LeadersLook { member_id: 1, first: own(7, 3, 10), second: own(8, 3, 10) };
        assert_eq!(find_corrupt(&look, &[peer(2, 9, 3, 10)]), Some(1));
        let written_to = LeadersLook { member_id: 1, first: own(7, 3, 10), second: own(8, 3, 11) };
        assert_eq!(find_corrupt(&written_to, &[]), None);
    }

    #[test]
    fn a_follower_that_is_ahead_or_differs_is_alarmed_once() {
        let look = LeadersLook { member_id: 1, first: own(7, 3, 10), second: own(9, 4, 12) };
        for (answer, corrupt) in [
            (peer(2, 7, 3, 12), false),
            (peer(2, 8, 3, 10), true),
            (peer(2, 8, 4, 12), false),
            (peer(2, 7, 3, 13), true),
            (peer(2, 7, 5, 12), true),
        ] {
            assert_eq!(find_corrupt(&look, &[answer]), corrupt.then_some(2), "{answer:?}");
        }
        assert_eq!(find_corrupt(&look, &[peer(2, 8, 3, 10), peer(3, 8, 3, 10)]), Some(2));
    }

    #[test]
    fn a_compaction_is_compared_once_all_members_have_answered() {
        let (own, same, elsewhere) = (own(7, 3, 10), peer(2, 7, 3, 10), peer(3, 9, 2, 10));
        assert_eq!(compare_compaction(1, own, &[same, peer(3, 7, 3, 10)], 2), Compared::Same);
        assert_eq!(compare_compaction(1, own, &[same], 2), Compared::Incomplete);
        assert_eq!(compare_compaction(1, own, &[same, elsewhere], 2), Compared::Incomplete);
    }

    #[test]
    fn the_minority_is_wrong_even_with_the_leader() {
        let own = own(7, 3, 10);
        let answers = [peer(2, 8, 3, 10), peer(3, 7, 3, 10)];
        assert_eq!(compare_compaction(1, own, &answers, 2), Compared::Minority(vec![2]));
        let answers = [peer(2, 8, 3, 10), peer(3, 8, 3, 10)];
        assert_eq!(compare_compaction(1, own, &answers, 2), Compared::Minority(vec![1]));
        assert_eq!(compare_compaction(1, own, &answers[..1], 2), Compared::NoMajority);
        assert_eq!(compare_compaction(1, own, &answers[..1], 1), Compared::NoMajority, "two of two");
    }
}
