//! Decisions of a damaged or doubtful member that depend on its peers.

use std::collections::BTreeMap;

use stanchion_mvcc::{KeyRange, KvHash, RangeOptions, Store};

use crate::corruption::{Compared, PeerHash, compare_with_peers};
use crate::membership::Cluster;

/// Whether the voters other than `own` are a majority. Otherwise the cluster stops with this member, and cannot repair it.
#[must_use]
pub fn peers_can_repair(cluster: &Cluster, own: u64) -> bool {
    cluster.voters().filter(|voter| voter.id != own).count() > cluster.voters().count() / 2
}

/// The state of a peer that has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerState {
    /// It leads, and can send its database.
    Leads,
    /// It follows a leader, and can send its database.
    Follows,
    /// It runs etcd, which sends a database only to a member with a short log.
    Etcd,
}

/// The next step of a member with a damaged database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Wait for one of these voters.
    Wait(Vec<u64>),
    /// Fetch the database of this member.
    Fetch(u64),
    /// No member can send its database, so this one needs a new id.
    NewId,
}

/// Chooses the next step. `sound` has the peers that run and know a leader; a damaged member does not run.
///
/// All damaged members choose the same donor, which sends one database at a time. The leader is preferred, because it can keep
/// the entries that the member needs afterwards.
#[must_use]
pub fn plan(cluster: &Cluster, own: u64, sound: &BTreeMap<u64, PeerState>) -> Plan {
    let others = || cluster.voters().map(|voter| voter.id).filter(|id| *id != own);
    let silent: Vec<u64> = others().filter(|id| !sound.contains_key(id)).collect();
    let has_majority = others().count() - silent.len() > cluster.voters().count() / 2;
    #[cfg(feature = "mutants")]
    let has_majority = has_majority || crate::mutant::active(crate::mutant::Mutant::RepairWithoutMajority);
    let first = |state| others().find(|id| sound.get(id) == Some(&state));
    match first(PeerState::Leads).or_else(|| first(PeerState::Follows)) {
        Some(donor) if has_majority => Plan::Fetch(donor),
        None if has_majority && silent.is_empty() => Plan::NewId,
        _ => Plan::Wait(silent),
    }
}

/// The result of a comparison for the own store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A majority of the voters has the same data. These members have other data.
    Confirmed(Vec<u64>),
    /// A majority has other data.
    Damaged,
    /// Members differ, and no data has a majority.
    Disputed,
    /// Too few members have answered with a comparable hash.
    Unknown,
}

/// Whether a difference from `hash` proves different data. Without keys, a hash also covers the rows that a compaction has
/// not removed yet, as in etcd.
#[must_use]
pub fn is_comparable(store: &Store, hash: KvHash) -> bool {
    let options = RangeOptions { revision: hash.revision, count_only: true, ..RangeOptions::default() };
    store.read().range(KeyRange::ALL, &options).is_ok_and(|result| result.count > 0)
}

/// Compares the hash of the member `own` with the responses of its peers for the same revision.
#[must_use]
pub fn judge(cluster: &Cluster, own: u64, hash: KvHash, peers: &[PeerHash]) -> Verdict {
    match compare_with_peers(cluster, own, hash, peers) {
        Compared::Minority(wrong) if wrong.contains(&own) => Verdict::Damaged,
        Compared::Minority(wrong) => Verdict::Confirmed(wrong),
        Compared::NoMajority => Verdict::Disputed,
        Compared::Same | Compared::Incomplete => {
            let agrees = |id: u64| {
                id == own
                    || peers
                        .iter()
                        .any(|peer| (peer.member_id, peer.compact_revision) == (id, hash.compact_revision))
            };
            let votes = cluster.voters().filter(|voter| agrees(voter.id)).count();
            if votes > cluster.voters().count() / 2 {
                Verdict::Confirmed(Vec::new())
            } else {
                Verdict::Unknown
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PeerState::{Etcd, Follows, Leads};
    use super::*;
    use crate::membership::Member;

    /// Members with ids from 1 on, voters first.
    fn cluster(voters: u64, learners: u64) -> Cluster {
        let member = |id| Member { id, is_learner: id > voters, ..Member::default() };
        Cluster::new((1..=voters + learners).map(member), [])
    }

    #[test]
    fn a_repair_needs_a_sound_majority_of_the_voters() {
        for (voters, learners, sound, expected) in [
            (3, 0, &[(2, Follows), (3, Leads)][..], Plan::Fetch(3)),
            (3, 0, &[(2, Follows), (3, Etcd)], Plan::Fetch(2)),
            (3, 0, &[(2, Etcd), (3, Etcd)], Plan::NewId),
            (3, 0, &[(3, Leads)], Plan::Wait(vec![2])),
            (3, 1, &[(3, Leads), (4, Follows)], Plan::Wait(vec![2])),
            (5, 0, &[(3, Etcd), (4, Follows), (5, Follows)], Plan::Fetch(4)),
            (5, 0, &[(3, Etcd), (4, Etcd), (5, Etcd)], Plan::Wait(vec![2])),
            (2, 0, &[(2, Leads)], Plan::Wait(vec![])),
        ] {
            let found = plan(&cluster(voters, learners), 1, &sound.iter().copied().collect());
            assert_eq!(found, expected, "{voters} voters, {sound:?}");
        }
        let repairable = [(1, 0, 1), (2, 0, 1), (3, 0, 1), (1, 1, 1), (1, 1, 2)];
        let found =
            repairable.map(|(voters, learners, own)| peers_can_repair(&cluster(voters, learners), own));
        assert_eq!(found, [false, false, true, false, true]);
    }

    #[test]
    fn only_a_majority_confirms_or_condemns() {
        let own = KvHash { hash: 7, compact_revision: 3, revision: 9 };
        for (voters, hashes, expected) in [
            (1, &[][..], Verdict::Confirmed(vec![])),
            (3, &[], Verdict::Unknown),
            (3, &[(7, 3)], Verdict::Confirmed(vec![])),
            (3, &[(7, 4), (8, 4)], Verdict::Unknown),
            (3, &[(7, 3), (8, 3)], Verdict::Confirmed(vec![3])),
            (3, &[(8, 3)], Verdict::Disputed),
            (3, &[(8, 3), (8, 3)], Verdict::Damaged),
            (5, &[(7, 3)], Verdict::Unknown),
        ] {
            let peer = |(member_id, &(hash, compact_revision))| PeerHash {
                member_id,
                current_revision: 9,
                hash,
                compact_revision,
            };
            let peers: Vec<PeerHash> = (2..).zip(hashes).map(peer).collect();
            assert_eq!(judge(&cluster(voters, 0), 1, own, &peers), expected, "{voters} voters, {hashes:?}");
        }
    }
}
