//! Evidence that the leader's process has ended (`RawNode::leader_ended`).

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_raft::{ConfState, Message, MessageType as T, ReadOnlyOption, Role};

use super::solo::{Solo, append, from};
use crate::cluster::Cluster;
use crate::seeds::each_seed;

/// A follower of node 2 in term 2, with pre-vote and check-quorum.
fn follower(members: &ConfState) -> Solo {
    let mut n = Solo::of(members, &[1], |c| (c.pre_vote, c.check_quorum) = (true, true));
    n.step(append(2, 2, (1, 1), &[2], 2));
    n
}

fn of_three() -> Solo {
    follower(&ConfState::new(&[1, 2, 3], &[]))
}

/// Elects node 1 and stops it.
fn bereaved(voters: &[u64]) -> Cluster {
    let mut c = Cluster::new(voters);
    c.elect(1);
    c.members.remove(&1);
    c
}

#[test]
fn followers_with_evidence_elect_a_leader_at_the_next_tick() {
    let mut c = bereaved(&[1, 2, 3]);
    for id in 2..=3 {
        c.node(id).leader_ended(1, 2);
    }
    c.settle();
    assert_eq!(c.node(2).leader(), 0, "no campaign before the tick");
    c.tick(2, 1);
    c.settle();
    assert_eq!((c.node(3).leader(), c.node(3).term()), (2, 3));
}

#[test]
fn candidates_that_ask_each_other_do_not_split_the_votes() {
    let mut c = bereaved(&[1, 2, 3]);
    for id in 2..=3 {
        c.node(id).leader_ended(1, 2);
        c.tick(id, 1);
    }
    c.settle();
    assert_eq!((c.node(2).leader(), c.node(2).term()), (3, 3));

    let mut c = bereaved(&[1, 2, 3, 4, 5]);
    for id in [4, 2, 5, 3] {
        c.node(id).leader_ended(1, 2);
        c.tick(id, 1);
    }
    c.settle();
    assert_eq!((c.node(2).leader(), c.node(2).term()), (5, 3));

    // The longer log counts more than the higher ID.
    let mut c = Cluster::new(&[1, 2, 3]);
    c.elect(1);
    c.isolate(3);
    c.node(1).propose("a").unwrap();
    c.settle();
    c.heal();
    c.members.remove(&1);
    for id in 2..=3 {
        c.node(id).leader_ended(1, 2);
        c.tick(id, 1);
    }
    c.settle();
    assert_eq!((c.node(3).leader(), c.node(3).term()), (2, 3));
}

#[test]
fn candidates_on_a_slow_network_do_not_give_up_for_each_other() {
    for ticks_on_the_way in 1..=2 {
        let mut c = bereaved(&[1, 2, 3]);
        for id in 2..=3 {
            c.node(id).leader_ended(1, 2);
            c.tick(id, 1);
        }
        c.work();
        for id in 2..=3 {
            c.tick(id, ticks_on_the_way);
        }
        c.settle();
        assert_eq!((c.node(2).leader(), c.node(2).term()), (3, 3));
    }
}

#[test]
fn a_split_vote_ends_when_only_the_ended_leader_has_not_answered() {
    let mut n = follower(&ConfState::new(&[1, 2, 3, 4, 5], &[]));
    n.node.leader_ended(2, 2);
    n.tick(1);
    for peer in [3, 4] {
        n.step(from(peer, T::PreVoteResp, 3));
    }
    assert_eq!((n.role(), n.node.term()), (Role::Candidate, 3));
    let refused = |peer| stanchion_raft::Message { reject: true, ..from(peer, T::VoteResp, 3) };
    n.step(refused(3));
    n.node.leader_ended(2, 2);
    assert_eq!(n.role(), Role::Candidate, "two votes are missing");
    n.step(refused(4));
    assert_eq!(n.role(), Role::Follower);
    n.node.leader_ended(2, 2);
    n.tick(1);
    assert_eq!(n.role(), Role::PreCandidate, "it tries again");
}

#[test]
fn a_node_that_supports_another_one_does_not_ask_itself() {
    let mut c = bereaved(&[1, 2, 3]);
    for id in 2..=3 {
        c.node(id).leader_ended(1, 2);
    }
    c.tick(2, 1);
    c.work();
    c.deliver();
    c.tick(3, 1);
    c.settle();
    assert_eq!((c.node(3).leader(), c.node(3).term()), (2, 3));
}

#[test]
fn nodes_without_evidence_ignore_the_question_and_the_term_stays() {
    let mut c = bereaved(&[1, 2, 3]);
    c.node(3).set_randomized_election_timeout(12);
    for _ in 0..8 {
        c.node(3).leader_ended(1, 2);
        c.tick(3, 1);
        c.tick(2, 1);
        c.settle();
        assert_eq!((c.node(3).term(), c.node(2).leader()), (2, 1));
    }
    let status = c.node(3).status();
    let timer = (status.election_elapsed, status.randomized_election_timeout);
    assert_eq!(timer, (8, 12), "the usual attempt comes at its time");
    // Node 2 has not heard the leader for an election timeout.
    c.tick(2, 2);
    c.node(3).leader_ended(1, 2);
    c.tick(3, 1);
    c.settle();
    assert_eq!((c.node(2).leader(), c.node(2).term()), (3, 3));
}

#[test]
fn evidence_of_another_term_or_about_another_node_has_no_effect() {
    for (leader, term) in [(2, 1), (2, 3), (3, 2), (1, 2), (0, 2)] {
        let mut n = of_three();
        n.node.leader_ended(leader, term);
        assert_eq!(n.node.leader(), 2, "{leader} in term {term}");
        assert_eq!(n.tick(1), []);
    }
}

#[test]
fn a_later_message_of_the_leader_restores_it() {
    for m in [append(2, 2, (2, 2), &[], 2), from(2, T::Heartbeat, 2)] {
        let mut n = of_three();
        n.node.leader_ended(2, 2);
        assert_eq!(n.node.leader(), 0);
        n.step(m.clone());
        assert_eq!(n.node.leader(), 2);
        assert_eq!(n.tick(1), []);
        // The same during the attempt.
        n.node.leader_ended(2, 2);
        n.tick(1);
        assert_eq!(n.role(), Role::PreCandidate);
        n.step(m);
        assert_eq!((n.role(), n.node.leader(), n.node.term()), (Role::Follower, 2, 2));
    }
}

#[test]
fn a_granted_vote_ends_the_wait_for_the_next_tick() {
    let mut n = of_three();
    n.node.leader_ended(2, 2);
    let request = stanchion_raft::Message { index: 2, log_term: 2, ..from(3, T::Vote, 3) };
    assert!(!n.step(request)[0].reject);
    n.node.leader_ended(2, 2);
    assert_eq!(n.tick(1), []);
    // The same with evidence that comes before the request, but after the term.
    let mut n = of_three();
    n.step(from(3, T::Vote, 3));
    n.node.leader_ended(2, 2);
    let request = stanchion_raft::Message { index: 2, log_term: 2, ..from(3, T::Vote, 3) };
    assert!(!n.step(request)[0].reject);
    assert_eq!(n.tick(1), []);
}

#[test]
fn nodes_that_may_not_campaign_only_vote() {
    let learner = follower(&ConfState::new(&[2, 3], &[1]));
    let mut without_pre_vote = Solo::tuned(&[1], |c| c.check_quorum = true);
    without_pre_vote.step(append(2, 2, (1, 1), &[2], 2));
    for mut n in [learner, without_pre_vote] {
        n.node.leader_ended(2, 2);
        assert_eq!(n.tick(1), []);
        assert_eq!((n.role(), n.node.term()), (Role::Follower, 2));
        let request = stanchion_raft::Message { index: 2, log_term: 2, ..from(3, T::Vote, 3) };
        assert!(!n.step(request)[0].reject);
    }
}

#[test]
fn leaders_and_followers_with_lease_reads_ignore_evidence() {
    let mut n = Solo::new(&[1]);
    n.lead_replicated();
    n.node.leader_ended(1, 2);
    n.node.leader_ended(3, 1);
    assert_eq!((n.role(), n.node.leader()), (Role::Leader, 1));

    let mut n = Solo::tuned(&[1], |c| (c.check_quorum, c.read_only) = (true, ReadOnlyOption::LeaseBased));
    n.step(append(2, 2, (1, 1), &[2], 2));
    n.node.leader_ended(2, 2);
    assert_eq!(n.node.leader(), 2);
}

#[test]
fn a_new_cluster_need_not_wait_for_a_leader() {
    let mut c = Cluster::new(&[1, 2, 3]);
    for id in 1..=3 {
        c.node(id).leader_ended(0, 1);
        c.tick(id, 1);
    }
    c.settle();
    let leader = c.node(1).leader();
    assert_ne!(leader, 0);
    for id in 1..=3 {
        c.node(id).leader_ended(0, 1);
        c.tick(id, 1);
        assert_eq!((c.node(id).leader(), c.node(id).term()), (leader, 2));
    }
}

/// Plays the time after the end of leader 1, with different clocks, slow messages and repeated reports. All nodes must have
/// a new leader long before the election timeout of 50 s.
fn elect_after_an_end(seed: u64) {
    const TICK_MS: u64 = 100;
    const SOON_MS: u64 = 5_000;
    let mut source = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut below = |n: u64| source.next_u64() % n;
    let (count, slowest) = [(3, 3), (3, 300), (5, 60)][usize::try_from(below(3)).unwrap()];
    let voters: Vec<u64> = (1..=count).collect();
    let mut c = Cluster::with(&voters, &[], |config| {
        (config.election_ticks, config.pre_vote, config.check_quorum) = (500, true, true);
    });
    c.elect(1);
    if below(2) == 0 {
        // The last node has a shorter log.
        c.isolate(count);
        c.node(1).propose("a").unwrap();
        c.settle();
        c.heal();
    }
    c.members.remove(&1);
    let nodes: Vec<_> = voters[1..].iter().map(|id| (*id, below(TICK_MS), 40 + below(20))).collect();
    let mut travelling: Vec<(u64, Message)> = Vec::new();
    for now in 0..SOON_MS {
        for (id, tick, report) in &nodes {
            if now % TICK_MS == *report {
                c.node(*id).leader_ended(1, 2);
            }
            if now % TICK_MS == *tick {
                c.tick(*id, 1);
            }
        }
        c.wire.extend(travelling.extract_if(.., |(arrival, _)| *arrival <= now).map(|(_, message)| message));
        c.deliver();
        c.work();
        travelling.extend(c.wire.drain(..).map(|message| (now + 1 + below(slowest), message)));
        if nodes.iter().all(|(id, ..)| c.node(*id).leader() > 1) {
            return;
        }
    }
    panic!("seed {seed}: no leader among {count} nodes with messages that take up to {slowest} ms");
}

#[test]
fn failed_elections_are_repeated_without_a_timeout() {
    each_seed(5_000, elect_after_an_end);
}
