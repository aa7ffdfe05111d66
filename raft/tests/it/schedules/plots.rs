//! Written schedules for rare timings that reveal specific faults. They use the same cluster and oracle as random
//! schedules, and must pass if no fault is enabled.

use bytes::Bytes;
use stanchion_raft::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType as Op, ConfChangeV2, Entry, Message,
    MessageType as T,
};

use super::oracle::Check;
use super::world::World;

/// Name and function of a schedule.
pub type Plot = (&'static str, fn() -> Check);

/// All written schedules.
pub const PLOTS: &[Plot] = &[
    ("figure 8 of the paper", figure_8),
    ("half a joint election", half_a_joint_election),
    ("an entry that comes back", entry_that_comes_back),
    ("an append of a leader that counts back one by one", short_append),
    ("a log that is longer and older", longer_log),
    ("a campaign before two changes are applied", campaign_before_changes),
    ("two changes at once", two_changes_at_once),
    ("two changes without their commit index", two_changes_torn),
    ("a removed leader with the longest log", removed_leader_with_longest_log),
    ("a promoted learner with the longest log", promoted_learner_with_longest_log),
    ("a snapshot twice", snapshot_twice),
    ("an answer to an older read", answer_to_older_read),
    ("a leader with waiting reads is deposed", deposed_with_reads),
    ("a leader that has returned", returned_leader),
];

fn between(from: &'static [u64], to: &'static [u64]) -> impl Fn(&Message) -> bool {
    move |m| from.contains(&m.from) && to.contains(&m.to)
}

/// Elects node 1 in term 2 and replicates its first entry to all nodes.
fn led_by_1(world: &mut World, all: &[u64]) -> Check {
    world.call(1, |node| node.campaign())?;
    world.settle(all)
}

#[test]
fn plots_hold() {
    for (name, plot) in PLOTS {
        assert_eq!(plot(), Ok(()), "{name}");
    }
}

/// An entry of an old term is stored on a majority and is overwritten later. It must not have been committed.
fn figure_8() -> Check {
    let mut w = World::staged(&[1, 2, 3, 4, 5], &[], |c| c.max_bytes_per_msg = 0);
    // Node 1 leads term 2. Its entry reaches only node 2.
    w.call(1, |node| node.campaign())?;
    w.settle(&[1])?;
    w.deliver(|m| m.msg_type == T::Vote && m.to != 5)?;
    w.settle(&[2, 3, 4])?;
    w.settle(&[1])?;
    w.lose(|m| m.to != 2);
    w.settle(&[2])?;
    w.lose(|_| true);
    // Node 5, which has seen no earlier term, leads term 3 with nodes 3 and 4. Its entry reaches no other node.
    w.call(5, |node| node.campaign())?;
    w.settle(&[5])?;
    w.lose(|_| true);
    w.call(5, |node| node.campaign())?;
    w.settle(&[5])?;
    w.deliver(between(&[5], &[1, 3, 4]))?;
    w.settle(&[3, 4])?;
    w.settle(&[5])?;
    w.lose(|_| true);
    w.settle(&[1])?;
    w.lose(|_| true);
    // Node 1 learns of the new term and leads term 4. It replicates its old entry to node 3, but no later entry.
    w.call(1, |node| node.campaign())?;
    w.settle(&[1])?;
    w.deliver(between(&[1], &[5]))?;
    for _ in 0..3 {
        w.deliver(between(&[1], &[2, 3]))?;
        w.settle(&[2, 3])?;
        w.settle(&[1])?;
    }
    w.lose(|_| true);
    // Node 5 can still win, because its last entry has term 3.
    w.call(5, |node| node.campaign())?;
    w.settle(&[5])?;
    w.deliver(between(&[5], &[3, 4]))?;
    w.settle(&[3, 4])?;
    w.settle(&[5])
}

/// Nodes 4 and 5 know the joint configuration and form a majority of its incoming half. Nodes 2 and 3 do not know that
/// it is committed and form a majority of the old one. The groups cannot reach each other. Only one of them may elect
/// a leader.
fn half_a_joint_election() -> Check {
    let mut w = World::staged(&[1, 2, 3], &[4, 5], |_| {});
    led_by_1(&mut w, &[1, 2, 3])?;
    let single = |change_type, node_id| ConfChangeSingle { change_type, node_id };
    let changes = vec![
        single(Op::AddNode, 4),
        single(Op::AddNode, 5),
        single(Op::RemoveNode, 2),
        single(Op::RemoveNode, 3),
    ];
    let change = ConfChangeV2::new(ConfChangeTransition::JointExplicit, changes);
    w.call(1, |node| node.propose_conf_change_v2(&change))?;
    w.settle(&[1])?;
    w.deliver(between(&[1], &[2, 3]))?;
    w.settle(&[2, 3])?;
    w.settle(&[1])?;
    w.lose(|_| true);
    // The new nodes receive the configuration in a snapshot.
    w.save(1);
    w.call(1, |node| node.tick())?;
    w.settle(&[1, 4, 5])?;
    // All three incoming voters agree, but they are not a quorum of the outgoing half.
    w.call(1, |node| node.propose("new"))?;
    w.settle(&[1, 4, 5])?;
    w.lose(|_| true);
    for candidate in [2, 4] {
        w.call(candidate, |node| node.campaign())?;
        w.settle(&[candidate])?;
    }
    w.lose(between(&[4], &[2, 3]));
    w.deliver(between(&[2], &[3]))?;
    w.deliver(between(&[4], &[5]))?;
    w.settle(&[3, 5])?;
    w.settle(&[2, 4])
}

/// The same case as in the scenario `async_writes_aba`, checked by the applied entries.
fn entry_that_comes_back() -> Check {
    let mut w = World::staged(&[1, 2, 3, 4, 5, 6, 7], &[], |c| c.async_storage_writes = true);
    w.call(1, |node| node.campaign())?;
    w.settle(&[1])?;
    w.deliver(|m| m.msg_type == T::Vote && ![2, 7].contains(&m.to))?;
    w.settle(&[3, 4, 5, 6])?;
    w.settle(&[1])?;
    w.deliver(|m| m.msg_type == T::App && m.to == 4)?;
    w.settle(&[4])?;
    w.lose(|m| m.to != 2);
    w.deliver(|_| true)?;
    w.queue(2)?;
    w.call(3, |node| node.campaign())?;
    w.settle(&[3])?;
    w.deliver(between(&[3], &[1, 5, 6, 7]))?;
    w.settle(&[5, 6, 7])?;
    w.settle(&[3])?;
    w.lose(|m| m.to != 2);
    w.deliver(|_| true)?;
    w.queue(2)?;
    w.settle(&[1])?;
    w.lose(|_| true);
    w.call(1, |node| node.campaign())?;
    w.settle(&[1])?;
    w.deliver(between(&[1], &[4, 5, 6]))?;
    w.settle(&[4, 5, 6])?;
    w.settle(&[1])?;
    w.lose(|m| m.to == 2 && m.msg_type == T::Vote);
    w.deliver(between(&[1], &[2]))?;
    w.queue(2)?;
    // The other nodes agree. The writes of node 2 are complete, but it has received no confirmation.
    w.settle(&[1, 4, 5, 6])?;
    (0..3).try_for_each(|_| w.append(2))?;
    w.deliver(between(&[2], &[1]))?;
    w.settle(&[1])?;
    w.deliver(between(&[1], &[2]))?;
    w.queue(2)?;
    // Deliver the confirmation of the first write, and apply the entries that this allows.
    for _ in 0..6 {
        w.answer(2)?;
        w.queue(2)?;
        w.apply(2)?;
        w.look_at(2)?;
    }
    w.settle(&[1, 2, 4, 5, 6])
}

/// A follower has entries of an old leader after the position of an append. A leader of this crate continues exactly
/// where the logs diverge (`log::find_conflict_by_term`), so it never sends such an append. A leader that goes back
/// one entry at a time, as in the paper, may send it.
fn short_append() -> Check {
    let mut w = tail_on_3()?;
    let (term, commit) = (w.term(1), 6);
    let entries = vec![Entry { index: 3, term: 2, ..Entry::normal("shared") }];
    w.inject(Message { from: 1, term, index: 2, log_term: 2, entries, commit, ..Message::new(T::App, 3) });
    w.settle(&[3])?;
    w.settle(&[1])
}

/// A log that is longer but has an older last term.
fn longer_log() -> Check {
    let mut w = tail_on_3()?;
    for _ in 0..2 {
        w.call(3, |node| node.campaign())?;
        w.settle(&[3])?;
        w.deliver(between(&[3], &[2]))?;
        w.settle(&[2])?;
        w.settle(&[3])?;
        w.lose(|_| true);
        // The node led an earlier term. The first message of the new leader deposes it.
        let term = w.term(1);
        w.inject(Message { from: 1, term, index: 9, log_term: term, ..Message::new(T::App, 3) });
        w.deliver(|_| true)?;
    }
    Ok(())
}

/// Node 3 led term 2. All nodes have entry 2, node 1 also has entry 3, and only node 3 has the later ones. Node 1
/// leads term 3 with node 2 and has committed other entries at their indexes.
fn tail_on_3() -> Result<World, String> {
    let mut w = World::staged(&[1, 2, 3], &[], |_| {});
    w.call(3, |node| node.campaign())?;
    w.settle(&[1, 2, 3])?;
    w.call(3, |node| node.propose("shared"))?;
    w.work_until_idle(3)?;
    w.deliver(between(&[3], &[1]))?;
    w.work_until_idle(1)?;
    w.lose(|_| true);
    for _ in 0..3 {
        w.call(3, |node| node.propose("tail"))?;
    }
    w.work_until_idle(3)?;
    w.lose(|_| true);
    w.call(1, |node| node.campaign())?;
    w.settle(&[1, 2])?;
    for _ in 0..2 {
        w.call(1, |node| node.propose("kept"))?;
        w.settle(&[1, 2])?;
    }
    w.lose(|_| true);
    Ok(w)
}

/// Two changes are committed, but node 3 has applied neither. A quorum of its old configuration and a quorum of the
/// new one may not overlap (etcd issue 7625).
fn campaign_before_changes() -> Check {
    let mut w = World::staged(&[1, 2, 3], &[4, 5], |c| c.async_storage_writes = true);
    led_by_1(&mut w, &[1, 2, 3])?;
    for newcomer in [4, 5] {
        w.call(1, |node| node.propose_conf_change(&ConfChange::new(Op::AddNode, newcomer)))?;
        for _ in 0..3 {
            w.settle(&[1, 2])?;
            w.deliver(between(&[1], &[3]))?;
            w.queue(3)?;
            w.append_all(3)?;
            w.deliver(between(&[3], &[1]))?;
        }
    }
    w.settle(&[1, 2])?;
    w.lose(|_| true);
    w.save(1);
    w.call(1, |node| node.tick())?;
    w.settle(&[1, 4, 5])?;
    w.lose(|_| true);
    // An entry that reaches only three of the five nodes.
    w.call(1, |node| node.propose("new"))?;
    w.settle(&[1])?;
    w.lose(|m| [2, 3].contains(&m.to));
    w.settle(&[1, 4, 5])?;
    w.lose(|_| true);
    w.call(3, |node| node.campaign())?;
    w.queue(3)?;
    w.append_all(3)?;
    w.deliver(between(&[3], &[2]))?;
    w.settle(&[2])?;
    w.deliver(between(&[2], &[3]))?;
    w.look_at(3)
}

/// Node 2 has two changes in its log but does not know that they are committed. Nodes 1, 4 and 5 are a quorum of the
/// new configuration, nodes 2 and 3 of the old one.
fn two_changes_at_once() -> Check {
    let mut w = World::staged(&[1, 2, 3], &[4, 5], |_| {});
    led_by_1(&mut w, &[1, 2, 3])?;
    for newcomer in [4, 5] {
        w.call(1, |node| node.propose_conf_change(&ConfChange::new(Op::AddNode, newcomer)))?;
    }
    w.settle(&[1])?;
    w.deliver(between(&[1], &[2]))?;
    w.settle(&[2])?;
    w.settle(&[1])?;
    w.lose(|_| true);
    w.save(1);
    w.call(1, |node| node.tick())?;
    w.lose(|m| [2, 3].contains(&m.to));
    w.settle(&[1, 4, 5])?;
    w.lose(|_| true);
    w.call(1, |node| node.propose("new"))?;
    w.settle(&[1])?;
    w.lose(|m| [2, 3].contains(&m.to));
    w.settle(&[1, 4, 5])?;
    w.lose(|_| true);
    w.call(2, |node| node.campaign())?;
    w.settle(&[2])?;
    w.deliver(between(&[2], &[3]))?;
    w.settle(&[3])?;
    w.settle(&[2])
}

/// Node 2 stores two changes, and a power cut loses the commit index behind them. Node 3 runs etcd, whose votes have no
/// commit index. These two are a quorum of the first configuration, nodes 1 and 4 of the last one.
fn two_changes_torn() -> Check {
    let mut w = World::staged(&[1, 2, 3], &[4], |_| {});
    led_by_1(&mut w, &[1, 2, 3])?;
    w.call(1, |node| node.propose_conf_change(&ConfChange::new(Op::AddNode, 4)))?;
    w.settle(&[1, 3])?;
    w.save(1);
    w.lose(|m| m.to == 4);
    w.call(1, |node| node.tick())?;
    w.settle(&[1, 3, 4])?;
    w.call(1, |node| node.propose_conf_change(&ConfChange::new(Op::RemoveNode, 3)))?;
    w.settle(&[1, 3, 4])?;
    w.crash(2);
    while let Some(append) = w.on_the_wire(|m| m.to == 2 && !m.entries.is_empty()) {
        w.member(2).disk.append(&append.entries).map_err(|e| e.to_string())?;
        w.lose(|m| *m == append);
    }
    w.start(2);
    w.call(1, |node| node.propose("acknowledged"))?;
    w.settle(&[1, 4])?;
    w.lose(|_| true);
    w.work_until_idle(2)?;
    w.call(2, |node| node.campaign())?;
    w.settle(&[2])?;
    w.deliver(between(&[2], &[3]))?;
    w.work_until_idle(3)?;
    let vote = w.on_the_wire(|m| m.msg_type == T::VoteResp);
    w.lose(|_| true);
    vote.into_iter().for_each(|vote| w.inject(Message { commit: 0, reject_hint: 0, ..vote }));
    w.settle(&[2, 3])
}

/// Leader 1 commits its own removal and restarts. It may no longer lead, but node 2 does not know that, and lacks an
/// entry to get its vote.
fn removed_leader_with_longest_log() -> Check {
    let mut w = World::staged(&[1, 2], &[], |_| {});
    led_by_1(&mut w, &[1, 2])?;
    w.call(1, |node| node.propose_conf_change(&ConfChange::new(Op::RemoveNode, 1)))?;
    w.work_until_idle(1)?;
    w.deliver(between(&[1], &[2]))?;
    w.work_until_idle(2)?;
    w.call(1, |node| node.propose("more"))?;
    w.work_until_idle(1)?;
    w.deliver(between(&[2], &[1]))?;
    w.work_until_idle(1)?;
    w.crash(1);
    w.start(1);
    one_leads(&mut w, &[1, 2])
}

/// Learner 3 becomes a voter, which only nodes 1 and 2 know. Leader 1 fails. Node 3 refuses its vote to node 2, which
/// lacks an entry, and still considers itself a learner.
fn promoted_learner_with_longest_log() -> Check {
    let mut w = World::staged(&[1, 2], &[3], |_| {});
    led_by_1(&mut w, &[1, 2])?;
    w.call(1, |node| node.propose_conf_change(&ConfChange::new(Op::AddLearnerNode, 3)))?;
    w.settle(&[1, 2])?;
    w.save(1);
    w.call(1, |node| node.tick())?;
    w.settle(&[1, 2, 3])?;
    w.call(1, |node| node.propose_conf_change(&ConfChange::new(Op::AddNode, 3)))?;
    w.work_until_idle(1)?;
    w.deliver(between(&[1], &[2, 3]))?;
    w.call(1, |node| node.propose("more"))?;
    w.work_until_idle(1)?;
    w.deliver(between(&[1], &[3]))?;
    w.lose(|_| true);
    w.work_until_idle(2)?;
    w.deliver(between(&[2], &[1]))?;
    w.work_until_idle(1)?;
    w.call(1, |node| node.tick())?;
    w.work_until_idle(1)?;
    w.deliver(|m| m.msg_type == T::Heartbeat && m.to == 2)?;
    w.crash(1);
    one_leads(&mut w, &[2, 3])
}

/// Loses all messages on the way. Then these nodes campaign in turns until one of them leads.
fn one_leads(w: &mut World, ids: &[u64]) -> Check {
    w.lose(|_| true);
    for id in ids.repeat(3) {
        w.call(id, |node| node.campaign())?;
        w.settle(ids)?;
        if w.current_leader().is_some() {
            return Ok(());
        }
    }
    Err(format!("none of {ids:?} can lead"))
}

/// A snapshot message is delivered a second time, after its receiver has continued and compacted the entries of that
/// time.
fn snapshot_twice() -> Check {
    let mut w = World::staged(&[1, 2, 3], &[], |_| {});
    led_by_1(&mut w, &[1, 2])?;
    w.lose(|_| true);
    w.save(1);
    w.call(1, |node| node.tick())?;
    for _ in 0..3 {
        w.deliver(|m| m.msg_type != T::Snap)?;
        w.settle(&[3])?;
        w.work_until_idle(1)?;
    }
    let again = w.on_the_wire(|m| m.msg_type == T::Snap).ok_or("no snapshot was sent")?;
    w.settle(&[1, 2, 3])?;
    for _ in 0..4 {
        w.call(1, |node| node.propose("on"))?;
        w.settle(&[1, 2, 3])?;
    }
    w.save(3);
    w.inject(again);
    w.settle(&[3])
}

/// Reads on a leader that was deposed but does not know it. A response that node 2 sent before it voted for another
/// leader confirms the first read, but not the later one.
fn answer_to_older_read() -> Check {
    let mut w = deposed()?;
    w.read_at(1);
    w.deliver(|m| m.msg_type == T::HeartbeatResp && m.to == 1)?;
    w.work_until_idle(1)
}

/// The deposed leader receives a message of its successor while reads are waiting.
fn deposed_with_reads() -> Check {
    let mut w = deposed()?;
    w.lose(|m| m.to == 1);
    w.read_at(1);
    w.work_until_idle(1)?;
    w.call(3, |node| node.tick())?;
    w.settle(&[3])?;
    w.deliver(|m| m.to == 1)?;
    w.work_until_idle(1)
}

/// Node 1 leads term 2 and has a read request. The response of node 2 is in flight, while node 3 leads term 3 and has
/// committed an entry.
fn deposed() -> Result<World, String> {
    let mut w = World::staged(&[1, 2, 3], &[], |_| {});
    led_by_1(&mut w, &[1, 2, 3])?;
    w.read_at(1);
    w.work_until_idle(1)?;
    w.deliver(between(&[1], &[2]))?;
    w.work_until_idle(2)?;
    w.lose(|m| m.to == 3);
    w.call(3, |node| node.campaign())?;
    w.work_until_idle(3)?;
    for _ in 0..4 {
        w.deliver(between(&[3], &[2]))?;
        w.work_until_idle(2)?;
        w.deliver(between(&[2], &[3]))?;
        w.work_until_idle(3)?;
    }
    w.call(3, |node| node.propose(Bytes::from_static(b"new")))?;
    for _ in 0..3 {
        w.work_until_idle(3)?;
        w.deliver(between(&[3], &[2]))?;
        w.work_until_idle(2)?;
        w.deliver(between(&[2], &[3]))?;
    }
    w.work_until_idle(3)?;
    w.lose(|m| m.msg_type != T::HeartbeatResp);
    Ok(w)
}

/// Evidence that a leader has ended arrives after it has returned and leads again. It must not cause an election.
fn returned_leader() -> Check {
    let mut w = World::staged(&[1, 2, 3], &[], |c| (c.pre_vote, c.check_quorum) = (true, true));
    led_by_1(&mut w, &[1, 2, 3])?;
    let ended = w.term(1);
    w.crash(1);
    w.start(1);
    for id in [2, 3] {
        w.with(id, |node| node.leader_ended(1, ended));
    }
    w.call(1, |node| node.campaign())?;
    w.settle(&[1, 2, 3])?;
    let term = w.term(1);
    for id in [2, 3] {
        w.with(id, |node| node.leader_ended(1, ended));
    }
    w.call(2, |node| node.tick())?;
    w.settle(&[1, 2, 3])?;
    if (w.current_leader(), w.term(2)) == (Some(1), term) {
        return Ok(());
    }
    Err(format!("leader 1 of term {term} was deposed, although only its earlier process had ended"))
}
