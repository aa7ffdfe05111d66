//! Judges the own state from the answers of the peers.
//!
//! A majority proves little: a member that has received a copy of a damaged database agrees with its source. So no verdict
//! replaces data, and hashes of keys never overrule a member with valid checksums.

use std::fmt;

use stanchion_mvcc::KvHash;

use crate::is_mutant;
use crate::member::Digest;
use crate::membership::Cluster;
use crate::membership::replacement::called;

/// The answer of a peer that has passed a read barrier after this member has hashed its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// Id of the peer.
    pub member_id: u64,
    /// Its current revision.
    pub revision: i64,
    /// The hash of its keys. If it lacks the requested revision, that of its current one.
    pub keys: KvHash,
    /// Its digest. `None` if it runs etcd or an earlier release.
    pub digest: Option<Digest>,
}

/// The own state during a comparison.
#[derive(Debug)]
pub(super) struct OwnState<'a> {
    pub(super) member_id: u64,
    pub(super) is_verified: bool,
    /// The hash before the peers were asked.
    pub(super) keys: KvHash,
    /// See [`Outcome::Hash`](super::Outcome::Hash).
    pub(super) has_keys: bool,
    /// The revision after their answers and a read barrier.
    pub(super) revision: i64,
    /// The own digests at the indexes of theirs.
    pub(super) digests: &'a [Digest],
}

impl OwnState<'_> {
    /// Whether an answer shows a difference, or excludes one. A compaction between the two hashes hides that of the keys.
    pub(super) fn is_comparable(&self, peer: &PeerState) -> bool {
        self.has_hashed_same_revisions(peer) || differs(self, peer)
    }

    fn has_hashed_same_revisions(&self, peer: &PeerState) -> bool {
        KvHash { hash: self.keys.hash, ..peer.keys } == self.keys
    }

    /// Number of revisions by which this member is ahead of a peer at the same index; 0 if that is unknown.
    fn lead(&self, peer: &PeerState) -> i64 {
        let at_same_index = |theirs: Digest| {
            Some(
                self.digests
                    .iter()
                    .find(|ours| ours.index == theirs.index)?
                    .revision
                    .saturating_sub(theirs.revision),
            )
        };
        peer.digest.and_then(at_same_index).unwrap_or(0)
    }
}

/// The result of a comparison. The texts name the members and the parts that differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority has the same state. Each peer that differs refuses its keys after its own comparison.
    Confirmed,
    /// A majority has another state, and the own checksums say nothing against it.
    Outvoted(String),
    /// Members differ, and go on serving.
    Disputed(String),
    /// Too few answers are comparable.
    Unknown,
}

/// A part of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    Revision,
    Keys,
    Access,
    AuthRevision,
    Leases,
    Members,
}

impl Subject {
    const ALL: [Subject; 6] = [
        Subject::Revision,
        Subject::Keys,
        Subject::Access,
        Subject::AuthRevision,
        Subject::Leases,
        Subject::Members,
    ];

    /// The peer's value minus the own one; `None` if the two are not comparable.
    fn difference(self, own: &OwnState<'_>, peer: &PeerState) -> Option<i128> {
        let hashes = |hash: fn(&Digest) -> u64| {
            let theirs = peer.digest.filter(|_| !is_mutant!(OnlyKeysCompared))?;
            let ours = own.digests.iter().find(|ours| ours.index == theirs.index)?;
            Some(i128::from(hash(&theirs).wrapping_sub(hash(ours))))
        };
        match self {
            Subject::Revision if peer.digest.is_some() => hashes(|digest| digest.revision.cast_unsigned()),
            // etcd does not tell its index, but that lies between the two of this member.
            Subject::Revision => {
                let nearest = peer.revision.min(own.revision).max(own.keys.revision);
                Some(peer.revision.wrapping_sub(nearest).cast_unsigned().into())
            }
            Subject::Keys => {
                let difference = i128::from(peer.keys.hash) - i128::from(own.keys.hash);
                (own.has_hashed_same_revisions(peer) && (own.has_keys || difference == 0))
                    .then_some(difference)
            }
            Subject::Access => hashes(|digest| digest.access),
            Subject::AuthRevision => {
                peer.digest?.auth_revision.and(hashes(|digest| digest.auth_revision.unwrap_or(0)))
            }
            Subject::Leases => hashes(|digest| digest.leases),
            Subject::Members => hashes(|digest| digest.members),
        }
    }

    /// Whether a member accepts the vote of a peer about this part. Checksums prove that the keys are those that a majority
    /// has once confirmed. They prove nothing about the other parts, because etcd cannot confirm those.
    ///
    /// A witness has a digest, and either checksums or at least the member's revision. Otherwise it may come from an old snapshot.
    fn accepts_vote(self, is_verified: bool, is_witness: bool) -> bool {
        !is_verified || self != Subject::Keys && is_witness || is_mutant!(VoteOverrulesChecksums)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Subject::Revision => "the revision",
            Subject::Keys => "keys",
            Subject::Access => "users and roles",
            Subject::AuthRevision => "the auth revision",
            Subject::Leases => "leases",
            Subject::Members => "members and alarms",
        })
    }
}

/// Whether a peer that serves keys has another state.
pub(super) fn is_contradicted(own: &OwnState<'_>, peers: &[PeerState]) -> bool {
    let mut serving = peers.iter().filter(|peer| !peer.digest.is_some_and(|it| it.refuses_keys));
    serving.any(|peer| differs(own, peer))
}

/// Whether any comparable part of the peer's state differs.
fn differs(own: &OwnState<'_>, peer: &PeerState) -> bool {
    Subject::ALL.iter().any(|subject| subject.difference(own, peer).is_some_and(|it| it != 0))
}

/// The revision of the other voters, if at least half of their answers have another one than this member at the same index.
pub(super) fn other_revision(cluster: &Cluster, own: &OwnState<'_>, peers: &[PeerState]) -> Option<i64> {
    let voters = peers.iter().filter(|peer| cluster.voters().any(|voter| voter.id == peer.member_id));
    let (differing, rest): (Vec<&PeerState>, Vec<_>) =
        voters.partition(|peer| Subject::Revision.difference(own, peer).is_some_and(|it| it != 0));
    differing.iter().map(|peer| peer.revision).min().filter(|_| differing.len() >= rest.len())
}

/// Compares each part of the state.
pub(super) fn judge(cluster: &Cluster, own: &OwnState<'_>, peers: &[PeerState]) -> Verdict {
    let is_majority =
        |ids: &[u64]| cluster.is_majority(cluster.voters().filter(|voter| ids.contains(&voter.id)).count());
    let describe = |subject: Subject, ids: &[u64]| {
        let names: Vec<String> = ids.iter().filter_map(|id| cluster.member(*id)).map(called).collect();
        format!("this member differs from {} in {subject}", names.join(" and "))
    };
    let (mut is_confirmed, mut differences, mut yielding) = (false, Vec::new(), Vec::new());
    // An outvoted member and its copy must not become a majority.
    let may_vote = |peer: &PeerState| !peer.digest.is_some_and(|it| it.refuses_keys);
    let mut majorities = Vec::new();
    for subject in Subject::ALL {
        let select = |is_selected: &dyn Fn(&PeerState, i128) -> bool| -> Vec<u64> {
            let is_member = |peer: &&PeerState| cluster.member(peer.member_id).is_some();
            let counts =
                |peer: &&PeerState| subject.difference(own, peer).is_some_and(|it| is_selected(peer, it));
            peers.iter().filter(is_member).filter(counts).map(|peer| peer.member_id).collect()
        };
        for other in peers.iter().filter_map(|peer| subject.difference(own, peer)).filter(|it| *it != 0) {
            let votes = select(&|peer, it| {
                it == other
                    && may_vote(peer)
                    && subject.accepts_vote(
                        own.is_verified,
                        peer.digest.is_some_and(|it| it.is_verified || own.lead(peer) <= 0),
                    )
            });
            // A single vote does not show which of two members is wrong.
            if votes.len() > 1 && is_majority(&votes) {
                majorities.push((subject, votes));
            }
        }
        // During writes, the revision of etcd can fit those of both sides.
        let is_exact = |peer: &PeerState| {
            subject != Subject::Revision || peer.digest.is_some() || own.keys.revision == own.revision
        };
        let agreeing =
            [select(&|peer, it| it == 0 && is_exact(peer) && may_vote(peer)), vec![own.member_id]].concat();
        if agreeing.len() > 1 && is_majority(&agreeing) {
            is_confirmed |= subject == Subject::Keys;
            let yields = |peer: &PeerState| {
                peer.digest.is_some_and(|it| {
                    subject.accepts_vote(it.is_verified, own.is_verified || own.lead(peer) >= 0)
                })
            };
            yielding.extend(select(&|peer, it| it != 0 && yields(peer)));
        }
        differences.push((subject, select(&|_, it| it != 0)));
    }
    // If each of these voters is in the minority for another part, no member would serve.
    if let Some((subject, votes)) =
        majorities.iter().find(|(_, votes)| votes.iter().any(|id| !yielding.contains(id)))
    {
        return Verdict::Outvoted(describe(*subject, votes));
    }
    if let Some((subject, votes)) = majorities.first() {
        return Verdict::Disputed(describe(*subject, votes));
    }
    // A peer with checksums compares itself only after the next pass of its scrubber.
    let is_unaware = |peer: &PeerState| peer.digest.is_some_and(|it| it.is_verified && !it.refuses_keys);
    for (subject, mut ids) in differences {
        ids.retain(|id| {
            !yielding.contains(id) || peers.iter().any(|peer| peer.member_id == *id && is_unaware(peer))
        });
        if !ids.is_empty() {
            return Verdict::Disputed(describe(subject, &ids));
        }
    }
    // A peer may still differ if this member has no digest at the same index.
    let is_matched = |theirs: Digest| own.digests.iter().any(|ours| ours.index == theirs.index);
    let is_complete = peers.iter().filter_map(|peer| peer.digest).all(is_matched);
    if is_confirmed && is_complete { Verdict::Confirmed } else { Verdict::Unknown }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    const KEYS: KvHash = KvHash { hash: 7, compact_revision: 3, revision: 9 };
    const DIGEST: Digest = Digest {
        index: 20,
        revision: 10,
        leases: 1,
        access: 2,
        auth_revision: Some(4),
        members: 3,
        is_verified: false,
        refuses_keys: false,
    };
    const SAME: PeerState = PeerState { member_id: 0, revision: 10, keys: KEYS, digest: Some(DIGEST) };
    const OTHER_KEYS: PeerState = PeerState { keys: KvHash { hash: 8, ..KEYS }, ..SAME };
    const OTHER_ROLE: PeerState = PeerState { digest: Some(Digest { access: 5, ..DIGEST }), ..SAME };

    fn etcd(peer: PeerState) -> PeerState {
        PeerState { digest: None, ..peer }
    }

    fn verified(peer: PeerState) -> PeerState {
        PeerState { digest: peer.digest.map(|digest| Digest { is_verified: true, ..digest }), ..peer }
    }

    /// The verdict of member 1, which was at revision 9 before the answers and at 11 after them.
    fn verdict(voters: u64, is_verified: bool, peers: &[PeerState]) -> Verdict {
        let member = |id| Member { id, name: format!("m{id}"), is_learner: id > voters, ..Member::default() };
        let cluster = Cluster::new((1..=voters.max(peers.len() as u64 + 1)).map(member), []);
        let peers: Vec<_> =
            (2..).zip(peers).map(|(member_id, peer)| PeerState { member_id, ..*peer }).collect();
        let own = OwnState {
            member_id: 1,
            is_verified,
            keys: KEYS,
            has_keys: true,
            revision: 11,
            digests: &[DIGEST],
        };
        judge(&cluster, &own, &peers)
    }

    fn outvoted(subject: &str) -> Verdict {
        Verdict::Outvoted(format!("this member differs from m2 and m3 in {subject}"))
    }

    fn disputed(names: &str, subject: &str) -> Verdict {
        Verdict::Disputed(format!("this member differs from {names} in {subject}"))
    }

    #[test]
    fn only_a_majority_with_comparable_answers_confirms() {
        let compacted = PeerState { keys: KvHash { compact_revision: 4, ..OTHER_KEYS.keys }, ..SAME };
        let unmatched = PeerState { digest: Some(Digest { index: 21, ..DIGEST }), ..SAME };
        assert_eq!(verdict(3, false, &[SAME]), Verdict::Confirmed);
        assert_eq!(verdict(3, false, &[etcd(SAME), etcd(SAME)]), Verdict::Confirmed);
        for (voters, peers) in [(3, &[][..]), (5, &[SAME]), (3, &[compacted; 2]), (3, &[SAME, unmatched])] {
            assert_eq!(verdict(voters, false, peers), Verdict::Unknown, "{voters} voters, {peers:?}");
        }
    }

    #[test]
    fn a_copy_does_not_overrule_checksums() {
        assert_eq!(verdict(3, true, &[etcd(OTHER_KEYS), OTHER_KEYS]), disputed("m2 and m3", "keys"));
        assert_eq!(verdict(3, true, &[OTHER_KEYS; 2]), disputed("m2 and m3", "keys"));
        // The member with the copy gets no checksums for it.
        assert_eq!(verdict(3, false, &[etcd(SAME), verified(OTHER_KEYS)]), disputed("m3", "keys"));
    }

    #[test]
    fn a_majority_overrules_a_member_without_checksums() {
        assert_eq!(verdict(3, false, &[etcd(OTHER_KEYS), OTHER_KEYS]), outvoted("keys"));
        assert_eq!(verdict(3, false, &[SAME, OTHER_KEYS]), Verdict::Confirmed);
        assert_eq!(verdict(3, false, &[OTHER_KEYS]), disputed("m2", "keys"));
        assert_eq!(
            verdict(2, false, &[OTHER_KEYS; 2]),
            disputed("m2 and m3", "keys"),
            "a learner has no vote"
        );
        // etcd does not notice its own difference.
        assert_eq!(verdict(3, true, &[SAME, etcd(OTHER_KEYS)]), disputed("m3", "keys"));
    }

    #[test]
    fn each_part_of_a_digest_counts() {
        for (digest, subject) in [
            (Digest { revision: 9, ..DIGEST }, "the revision"),
            (Digest { access: 9, ..DIGEST }, "users and roles"),
            (Digest { auth_revision: Some(9), ..DIGEST }, "the auth revision"),
            (Digest { leases: 9, ..DIGEST }, "leases"),
            (Digest { members: 9, ..DIGEST }, "members and alarms"),
        ] {
            let peer = PeerState { digest: Some(digest), ..SAME };
            assert_eq!(verdict(3, true, &[verified(peer); 2]), outvoted(subject));
            assert_eq!(verdict(3, false, &[SAME, verified(peer)]), disputed("m3", subject));
            let peer = PeerState { digest: Some(Digest { refuses_keys: true, ..digest }), ..SAME };
            assert_eq!(verdict(3, false, &[SAME, verified(peer)]), Verdict::Confirmed);
        }
        assert_eq!(verdict(3, false, &[etcd(SAME), OTHER_ROLE]), disputed("m3", "users and roles"));
    }

    #[test]
    fn members_that_differ_in_three_parts_all_serve() {
        let other_keys = PeerState { keys: OTHER_KEYS.keys, ..OTHER_ROLE };
        let other_lease =
            PeerState { digest: OTHER_ROLE.digest.map(|it| Digest { leases: 9, ..it }), ..SAME };
        assert_eq!(verdict(3, false, &[other_keys, other_lease]), disputed("m2 and m3", "users and roles"));
        assert_eq!(verdict(3, false, &[other_keys, OTHER_ROLE]), outvoted("users and roles"));
    }

    #[test]
    fn two_members_from_an_old_snapshot_do_not_overrule_checksums() {
        let at = |revision| PeerState { digest: Some(Digest { revision, leases: 9, ..DIGEST }), ..SAME };
        assert_eq!(verdict(3, true, &[at(11); 2]), outvoted("the revision"));
        assert_eq!(verdict(3, true, &[OTHER_ROLE; 2]), outvoted("users and roles"));
        assert_eq!(verdict(3, true, &[at(9); 2]), disputed("m2 and m3", "the revision"));
        assert_eq!(verdict(3, false, &[SAME, verified(at(11))]), disputed("m3", "the revision"));
    }

    #[test]
    fn an_outvoted_member_has_no_vote() {
        let refusing = |peer: PeerState| PeerState {
            digest: peer.digest.map(|it| Digest { refuses_keys: true, ..it }),
            ..peer
        };
        assert_eq!(verdict(3, false, &[refusing(SAME)]), Verdict::Unknown);
        assert_eq!(
            verdict(3, true, &[refusing(OTHER_ROLE), OTHER_ROLE]),
            disputed("m2 and m3", "users and roles")
        );
    }

    #[test]
    fn the_revision_of_etcd_lies_between_the_own_ones() {
        let at = |revision| etcd(PeerState { revision, ..SAME });
        assert_eq!(verdict(3, false, &[at(9), at(11)]), Verdict::Confirmed);
        let ahead = PeerState { digest: Some(Digest { revision: 11, ..DIGEST }), ..SAME };
        assert_eq!(verdict(3, false, &[at(10), ahead]), disputed("m3", "the revision"));
        assert_eq!(verdict(3, false, &[at(12), at(12)]), outvoted("the revision"));
        assert_eq!(verdict(3, false, &[at(8), at(12)]), disputed("m2 and m3", "the revision"));
        assert_eq!(verdict(3, true, &[at(8), at(8)]), disputed("m2 and m3", "the revision"));
    }
}
