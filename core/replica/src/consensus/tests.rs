use std::time::Duration;

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::{RequestKind, wrap};
use stanchion_raft::{ConfChange, ConfChangeType, Entry, Message, MessageType, Role, Snapshot};
use stanchion_wal::HardState;

use super::{
    AppendWork, ApplyWork, Confirmation, Consensus, ConsensusConfig, LogState, Outputs, Report,
    TruncationPolicy,
};
use crate::boot::RaftStart;

/// Writes for the tests of the log writer.
impl AppendWork {
    pub(crate) fn of(
        entries: Vec<Entry>,
        stanchion_raft::HardState { term, vote, commit }: stanchion_raft::HardState,
    ) -> AppendWork {
        AppendWork { message: Message { entries, term, vote, commit, ..Message::default() } }
    }

    pub(crate) fn of_snapshot(snapshot: Snapshot, state: stanchion_raft::HardState) -> AppendWork {
        let mut work = AppendWork::of(Vec::new(), state);
        work.message.snapshot = Some(Box::new(snapshot));
        work
    }
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// The only voter of a cluster, before its election. Reads are numbered.
fn only_voter() -> Consensus<u32> {
    first_of(vec![1])
}

/// Member 1 of a new cluster.
fn first_of(voters: Vec<u64>) -> Consensus<u32> {
    member(voters, false)
}

fn member(voters: Vec<u64>, rejoins: bool) -> Consensus<u32> {
    let start = RaftStart { voters, hard_state: HardState::default(), ..RaftStart::default() };
    let config = ConsensusConfig {
        election_ticks: 10,
        election_timeout: Duration::from_secs(1),
        pre_vote: true,
        read_retry_ticks: 5,
        request_timeout: REQUEST_TIMEOUT,
        truncation: TruncationPolicy::default(),
        seed: 1,
        start_id: 1,
        rejoins,
    };
    Consensus::new(1, &start, &config).unwrap()
}

fn outputs(raft: &mut Consensus<u32>) -> Outputs<u32> {
    raft.take_outputs().unwrap()
}

fn apply(raft: &mut Consensus<u32>, work: ApplyWork) -> Vec<String> {
    let text = |data: &[u8]| String::from_utf8(data.to_vec()).unwrap();
    let entries: Vec<String> = work.entries().iter().map(|entry| text(&entry.data)).collect();
    let opened_term = entries.iter().any(String::is_empty).then_some(1);
    raft.handle_applied(Report { work, changes: Vec::new(), opened_term }).unwrap();
    entries.into_iter().filter(|entry| !entry.is_empty()).collect()
}

/// Writes and applies everything at once. Returns the applied requests.
fn settle(raft: &mut Consensus<u32>) -> Vec<String> {
    let mut applied = Vec::new();
    loop {
        let outputs = outputs(raft);
        if outputs.writes.is_empty() && outputs.apply.is_empty() {
            return applied;
        }
        raft.handle_written(outputs.writes).unwrap();
        for work in outputs.apply {
            applied.extend(apply(raft, work));
        }
    }
}

#[test]
fn a_leader_that_contradicts_a_committed_entry_ends_the_member() {
    for rejoins in [false, true] {
        let mut raft = member(vec![1, 2, 3], rejoins);
        let entries = (1..=2).map(|index| Entry { term: 2, index, ..Entry::default() }).collect();
        let append = |term, index, log_term| Message {
            from: 2,
            term,
            index,
            log_term,
            ..Message::new(MessageType::App, 1)
        };
        raft.handle_message(Message { entries, commit: 1, ..append(2, 0, 0) }).unwrap();
        assert!(raft.handle_message(append(1, 1, 1)).is_ok(), "a former leader");
        assert!(raft.handle_message(append(3, 2, 3)).is_ok(), "an entry that is not committed");
        let error = raft.handle_message(append(3, 1, 3)).unwrap_err().to_string();
        assert!(error.contains("gone back in time"), "{error}");
    }
}

#[test]
fn the_only_voter_needs_one_election_however_slow_its_disk_is() {
    let mut raft = only_voter();
    raft.start().unwrap();
    for _ in 0..2 {
        // The pre-vote first, and then the vote.
        let writes = outputs(&mut raft).writes;
        assert!(!writes.is_empty());
        raft.start().unwrap();
        raft.advance_election(100).unwrap();
        for _ in 0..100 {
            raft.handle_tick(Duration::ZERO).unwrap();
            assert!(outputs(&mut raft).writes.is_empty());
        }
        raft.handle_written(writes).unwrap();
    }
    let leadership = outputs(&mut raft).leadership.unwrap();
    assert_eq!((leadership.role, leadership.term), (Role::Leader, 1));
}

#[test]
fn a_new_commit_index_is_written_with_the_next_entry_or_after_a_tick() {
    let mut raft = only_voter();
    raft.start().unwrap();
    settle(&mut raft);
    raft.propose(Duration::ZERO, "a".into());
    let first = outputs(&mut raft);
    assert_eq!(first.writes.iter().map(|write| write.entries().len()).sum::<usize>(), 1);
    raft.propose(Duration::ZERO, "b".into());
    let second = outputs(&mut raft);
    assert!(!second.writes.is_empty(), "an entry does not wait for the sync of the one before");
    raft.handle_written(first.writes).unwrap();
    raft.handle_written(second.writes).unwrap();
    let committed = outputs(&mut raft);
    assert!(committed.writes.is_empty(), "the commit index can wait");
    for work in committed.apply {
        apply(&mut raft, work);
    }
    assert!(outputs(&mut raft).writes.is_empty());
    raft.handle_tick(Duration::ZERO).unwrap();
    let commits =
        outputs(&mut raft).writes.iter().filter_map(|write| write.hard_state()).map(|s| s.commit).max();
    assert_eq!(commits, Some(raft.committed()));
}

#[test]
fn a_follower_repeats_an_acknowledgement_with_the_next_entry_or_after_a_tick() {
    let mut raft = first_of(vec![1, 2, 3]);
    // Finishes the due log writes. Returns the acknowledged indexes.
    let acknowledged = |raft: &mut Consensus<u32>| -> Vec<u64> {
        let writes = outputs(raft).writes;
        let responses = writes.iter().flat_map(|write| &write.message.responses);
        let indexes = responses.filter(|m| m.msg_type == MessageType::AppResp).map(|m| m.index).collect();
        raft.handle_written(writes).unwrap();
        indexes
    };
    // Receives the entries after `index` up to `last`, and `index` as the commit index.
    let receive = |raft: &mut Consensus<u32>, (from, term), index, last| {
        let entries = (index + 1..=last).map(|index| Entry { term: 1, index, ..Entry::default() }).collect();
        let (msg_type, log_term) = (MessageType::App, u64::from(index > 0));
        let append = Message {
            msg_type,
            from,
            to: 1,
            term,
            index,
            log_term,
            commit: index,
            entries,
            ..Message::default()
        };
        assert!(raft.handle_message(append).unwrap().is_none());
        acknowledged(raft)
    };
    let (leader, successor) = ((2, 1), (3, 2));
    assert_eq!(receive(&mut raft, leader, 0, 1), [1]);
    assert!(receive(&mut raft, leader, 1, 1).is_empty());
    assert_eq!(raft.committed(), 1);
    assert_eq!(receive(&mut raft, leader, 1, 2), [1, 2]);
    assert!(receive(&mut raft, leader, 2, 2).is_empty());
    raft.handle_tick(Duration::ZERO).unwrap();
    assert_eq!(acknowledged(&mut raft), [2], "the first one may be lost");
    assert_eq!(receive(&mut raft, successor, 2, 2), [2]);
}

#[test]
fn a_read_waits_until_its_index_is_applied() {
    let mut raft = only_voter();
    raft.start().unwrap();
    settle(&mut raft);
    raft.propose(Duration::ZERO, "a".into());
    let writes = outputs(&mut raft).writes;
    raft.handle_written(writes).unwrap();
    let committed = outputs(&mut raft).apply;
    raft.read(7);
    assert!(outputs(&mut raft).confirmed.is_empty(), "the entry is committed and not applied");
    for work in committed {
        assert_eq!(apply(&mut raft, work), ["a"]);
    }
    assert_eq!(outputs(&mut raft).confirmed, [7]);
}

/// Proposes `change` and writes it. Returns the committed entry.
fn commit_change(raft: &mut Consensus<u32>, change: &ConfChange) -> Vec<ApplyWork> {
    raft.propose_change(change.clone());
    let writes = outputs(raft).writes;
    raft.handle_written(writes).unwrap();
    outputs(raft).apply
}

fn apply_change(raft: &mut Consensus<u32>, works: Vec<ApplyWork>, change: &ConfChange) {
    for work in works {
        let changes = work.entries().iter().map(|entry| (entry.index, change.clone())).collect();
        raft.handle_applied(Report { work, changes, opened_term: None }).unwrap();
    }
}

#[test]
fn reads_wait_while_a_learner_may_have_applied_more() {
    let mut raft = only_voter();
    raft.start().unwrap();
    settle(&mut raft);
    assert!(outputs(&mut raft).reads_are_free);

    let added = ConfChange::new(ConfChangeType::AddLearnerNode, 2);
    let works = commit_change(&mut raft, &added);
    apply_change(&mut raft, works, &added);
    assert!(!outputs(&mut raft).reads_are_free);

    let removed = ConfChange::new(ConfChangeType::RemoveNode, 2);
    let removal = commit_change(&mut raft, &removed);
    raft.propose(Duration::ZERO, "a".into());
    let writes = outputs(&mut raft).writes;
    raft.handle_written(writes).unwrap();
    let later = outputs(&mut raft).apply;
    apply_change(&mut raft, removal, &removed);
    assert!(!outputs(&mut raft).reads_are_free, "the removed member may have applied the next entry");
    for work in later {
        assert_eq!(apply(&mut raft, work), ["a"]);
    }
    assert!(outputs(&mut raft).reads_are_free);
}

#[test]
fn only_a_member_without_others_drops_applied_entries() {
    let mut raft = only_voter();
    raft.start().unwrap();
    raft.propose(Duration::ZERO, "a".into());
    assert_eq!(settle(&mut raft), ["a"]);
    assert_eq!(raft.first_index().unwrap(), raft.applied() + 1);

    let added = ConfChange::new(ConfChangeType::AddLearnerNode, 2);
    let works = commit_change(&mut raft, &added);
    apply_change(&mut raft, works, &added);
    let kept_from = raft.applied();
    raft.propose(Duration::ZERO, "b".into());
    assert_eq!(settle(&mut raft), ["b"]);
    assert_eq!(raft.first_index().unwrap(), kept_from);
}

#[test]
fn a_proposal_waits_for_a_leader_until_its_client_has_given_up() {
    let mut raft = only_voter();
    raft.propose(Duration::ZERO, "early".into());
    raft.propose(REQUEST_TIMEOUT / 2, "late".into());
    assert!(outputs(&mut raft).writes.is_empty(), "nobody leads");
    raft.handle_tick(REQUEST_TIMEOUT).unwrap();
    raft.start().unwrap();
    assert_eq!(settle(&mut raft), ["late"]);
}

#[test]
fn a_withdrawn_change_is_not_proposed() {
    let mut raft = only_voter();
    raft.start().unwrap();
    settle(&mut raft);
    for (withdrawn, appended) in [(7, 0), (8, 1)] {
        let before = raft.status().last_index;
        raft.propose_change(ConfChange { id: 7, ..ConfChange::new(ConfChangeType::AddNode, 2) });
        raft.withdraw(&[withdrawn].into());
        let _ = outputs(&mut raft);
        assert_eq!(raft.status().last_index, before + appended);
    }
}

#[test]
fn a_forwarded_proposal_waits_for_the_end_of_a_transfer() {
    let mut raft = only_voter();
    raft.start().unwrap();
    settle(&mut raft);
    let added = ConfChange::new(ConfChangeType::AddNode, 2);
    let works = commit_change(&mut raft, &added);
    apply_change(&mut raft, works, &added);
    raft.transfer_leader(2).unwrap();

    let forward = |raft: &mut Consensus<u32>, data: &'static str| {
        let entries = vec![Entry::normal(data)];
        let forwarded = Message { from: 2, entries, ..Message::new(MessageType::Prop, 1) };
        assert!(raft.handle_message(forwarded).unwrap().is_none());
    };
    forward(&mut raft, "a");
    // The next leader is being elected.
    let context = "CampaignTransfer".into();
    let vote =
        Message { from: 2, term: 9, index: 99, log_term: 8, context, ..Message::new(MessageType::Vote, 1) };
    assert!(raft.handle_message(vote).unwrap().is_none());
    let _ = outputs(&mut raft);
    forward(&mut raft, "b");
    let successor = Message { from: 2, term: 9, ..Message::new(MessageType::Heartbeat, 1) };
    assert!(raft.handle_message(successor).unwrap().is_none());
    let Outputs { messages, writes, .. } = outputs(&mut raft);
    raft.handle_written(writes).unwrap();
    let sent: Vec<_> = messages.into_iter().chain(outputs(&mut raft).messages).collect();
    let proposals = sent.iter().filter(|message| message.msg_type == MessageType::Prop && message.to == 2);
    let entries = proposals.flat_map(|message| message.entries.iter().map(|entry| &entry.data[..]));
    assert_eq!(entries.collect::<Vec<_>>(), [b"a", b"b"]);
}

#[test]
fn forwarded_proposals_outlast_a_pause_and_a_time_without_a_leader() {
    for is_paused in [false, true] {
        let mut raft = if is_paused { leader_of_two() } else { first_of(vec![1, 2]) };
        raft.handle_pause();
        let entries = vec![Entry::normal("a")];
        raft.handle_message(Message { from: 2, entries, ..Message::new(MessageType::Prop, 1) }).unwrap();
        (0..2).for_each(|_| raft.handle_tick(Duration::ZERO).unwrap());
        settle(&mut raft);
        raft.handle_message(Message { from: 2, term: 9, ..Message::new(MessageType::Heartbeat, 1) }).unwrap();
        raft.handle_tick(Duration::ZERO).unwrap();
        let Outputs { messages, writes, .. } = outputs(&mut raft);
        raft.handle_written(writes).unwrap();
        let sent = messages.into_iter().chain(outputs(&mut raft).messages);
        assert_eq!(
            sent.filter(|it| it.msg_type == MessageType::Prop && it.to == 2).count(),
            1,
            "{is_paused}"
        );
    }
}

#[test]
fn repeated_pauses_do_not_prolong_the_hold_of_proposals() {
    let mut raft = leader_of_two();
    raft.propose(Duration::ZERO, "a".into());
    for last_index in [1, 1, 2] {
        raft.handle_pause();
        raft.handle_tick(Duration::ZERO).unwrap();
        settle(&mut raft);
        assert_eq!(raft.status().last_index, last_index);
    }
}

#[test]
fn only_a_confirmation_from_after_the_pause_releases_the_proposals() {
    let mut raft = leader_of_two();
    let earlier = heartbeat(&mut raft, 0);
    raft.handle_pause();
    raft.propose(Duration::ZERO, "a".into());
    from_follower(&mut raft, earlier);
    settle(&mut raft);
    let later = heartbeat(&mut raft, 1_100);
    assert_eq!(raft.status().last_index, 1);
    from_follower(&mut raft, later);
    let _ = outputs(&mut raft);
    assert_eq!(raft.status().last_index, 2);
}

#[test]
fn a_throttled_leader_takes_proposals_once_per_election_timeout() {
    let mut raft = first_of(vec![1]);
    raft.start().unwrap();
    settle(&mut raft);
    let (first, ticks) = (raft.status().last_index, u64::from(raft.election_ticks));
    for tick in 1..=2 * ticks + 2 {
        let is_throttled = tick <= 2 * ticks + 1;
        raft.set_throttled(is_throttled);
        raft.propose(Duration::ZERO, "a".into());
        raft.handle_tick(Duration::ZERO).unwrap();
        settle(&mut raft);
        assert_eq!(raft.status().last_index - first, if is_throttled { tick / ticks * ticks } else { tick });
    }
}

/// Member 1 as the leader of two voters, after it has applied its first entry.
fn leader_of_two() -> Consensus<u32> {
    let mut raft = first_of(vec![1, 2]);
    raft.node.campaign().unwrap();
    for msg_type in [MessageType::PreVoteResp, MessageType::VoteResp, MessageType::AppResp] {
        settle(&mut raft);
        from_follower(&mut raft, Message { msg_type, index: 1, ..Message::default() });
    }
    settle(&mut raft);
    assert_eq!((raft.leadership().role, raft.applied()), (Role::Leader, 1));
    raft
}

fn from_follower(raft: &mut Consensus<u32>, message: Message) {
    assert!(raft.handle_message(Message { from: 2, to: 1, term: 1, ..message }).unwrap().is_none());
}

/// Ticks at `now_ms`. Returns the follower's response to the only message of the tick.
fn heartbeat(raft: &mut Consensus<u32>, now_ms: u64) -> Message {
    raft.handle_tick(Duration::from_millis(now_ms)).unwrap();
    let Outputs { messages, confirmation, .. } = outputs(raft);
    assert_eq!(confirmation, None);
    let [Message { msg_type: MessageType::Heartbeat, context, .. }] = &messages[..] else {
        panic!("{messages:?}")
    };
    Message { msg_type: MessageType::HeartbeatResp, context: context.clone(), ..Message::default() }
}

fn confirmation(raft: &mut Consensus<u32>, response: Message) -> Confirmation {
    from_follower(raft, response);
    outputs(raft).confirmation.unwrap()
}

#[test]
fn a_confirmation_lasts_half_an_election_timeout_from_its_request_and_needs_no_disk() {
    let mut raft = leader_of_two();
    raft.propose(Duration::ZERO, "never written".into());
    assert!(!outputs(&mut raft).writes.is_empty());
    // The responses arrive after a pause of the leader.
    let (early, late) = (heartbeat(&mut raft, 1000), heartbeat(&mut raft, 9000));
    for (response, end_ms) in [(early, 1500), (late, 9500)] {
        let confirmation = confirmation(&mut raft, response);
        let covers = |now_ms| confirmation.covers(Duration::from_millis(now_ms), 7);
        assert_eq!([end_ms - 1, end_ms].map(covers), [true, false]);
    }
}

#[test]
fn a_read_on_a_slow_network_does_not_wait_for_the_round_before() {
    let mut raft = leader_of_two();
    let ask = |raft: &mut Consensus<u32>, now_ms: u64| {
        raft.set_time(Duration::from_millis(now_ms));
        let heartbeat = outputs(raft).messages.into_iter().find(|m| m.msg_type == MessageType::Heartbeat)?;
        Some(Message {
            msg_type: MessageType::HeartbeatResp,
            context: heartbeat.context,
            ..Message::default()
        })
    };
    let answer = |raft: &mut Consensus<u32>, now_ms: u64, response: Option<Message>| {
        from_follower(raft, response.unwrap());
        raft.set_time(Duration::from_millis(now_ms));
        outputs(raft).confirmed
    };
    raft.read(1);
    let first = ask(&mut raft, 0);
    assert_eq!(answer(&mut raft, 16, first), [1]);
    raft.read(2);
    let second = ask(&mut raft, 20);
    raft.read(3);
    assert_eq!(ask(&mut raft, 21), None);
    assert_eq!(raft.next_read_round(), Some(Duration::from_millis(22)));
    let third = ask(&mut raft, 22);
    assert_eq!(answer(&mut raft, 36, second), [2]);
    assert_eq!(answer(&mut raft, 38, third), [3]);
}

#[test]
fn a_transfer_or_a_higher_term_ends_the_confirmation() {
    let successor =
        Message { msg_type: MessageType::Heartbeat, from: 2, to: 1, term: 2, ..Message::default() };
    for is_transfer in [true, false] {
        let mut raft = leader_of_two();
        let (first, second) = (heartbeat(&mut raft, 100), heartbeat(&mut raft, 200));
        assert!(confirmation(&mut raft, first).is_valid(Duration::ZERO));
        if is_transfer {
            raft.transfer_leader(2).unwrap();
        } else {
            raft.handle_message(successor.clone()).unwrap();
        }
        assert_eq!(confirmation(&mut raft, second), Confirmation::default());
    }
}

#[test]
fn a_confirmation_does_not_cover_a_lease_until_its_revocation_is_applied() {
    let mut raft = leader_of_two();
    let response = heartbeat(&mut raft, 100);
    from_follower(&mut raft, response);
    let revoke = pb::LeaseRevokeRequest { id: 7 }.encode_to_vec();
    raft.propose(Duration::ZERO, wrap(&pb::RequestHeader::default(), RequestKind::LeaseRevoke, &revoke));
    let covered = |confirmation: Confirmation| [7, 8].map(|lease| confirmation.covers(Duration::ZERO, lease));
    let appended = outputs(&mut raft);
    assert_eq!(appended.confirmation.map(covered), Some([false, true]));
    raft.handle_written(appended.writes).unwrap();
    from_follower(&mut raft, Message { msg_type: MessageType::AppResp, index: 2, ..Message::default() });
    let committed = outputs(&mut raft);
    assert_eq!(committed.confirmation, None);
    for work in committed.apply {
        raft.handle_applied(Report { work, changes: Vec::new(), opened_term: None }).unwrap();
    }
    assert_eq!(outputs(&mut raft).confirmation.map(covered), Some([true, true]));
}

#[test]
fn a_disk_hangs_after_an_election_timeout_and_eight_usual_writes() {
    for (earlier, limit) in
        [([0, 0, 0], 10), ([1, 1, 1], 10), ([0, 0, 50], 30), ([3, 3, 3], 24), ([5, 50, 5], 40)]
    {
        let mut raft = first_of(vec![1, 2, 3]);
        let receive = |raft: &mut Consensus<u32>, index: u64| {
            let entries = vec![Entry { term: 1, index: index + 1, ..Entry::default() }];
            let (msg_type, log_term) = (MessageType::App, u64::from(index > 0));
            from_follower(raft, Message { msg_type, index, log_term, entries, ..Message::default() });
            outputs(raft).writes
        };
        let tick = |raft: &mut Consensus<u32>, count: u32| {
            (0..count).for_each(|_| raft.handle_tick(Duration::ZERO).unwrap());
        };
        for (index, ticks) in (0..).zip(earlier) {
            let writes = receive(&mut raft, index);
            tick(&mut raft, ticks);
            raft.handle_written(writes).unwrap();
        }
        assert!(!receive(&mut raft, 3).is_empty());
        tick(&mut raft, limit - 1);
        assert!(!raft.disk_hangs(), "{earlier:?}");
        tick(&mut raft, 1);
        assert!(raft.disk_hangs(), "{earlier:?}");
        tick(&mut raft, 20);
        assert_eq!(raft.status().soft_state.leader, 0, "the leader has been silent");
    }
}

/// Passes a message of member 2 to member 1. Returns the types of the responses, and the state of the log after a tick.
fn responses(raft: &mut Consensus<u32>, message: Message) -> (Vec<MessageType>, LogState) {
    raft.handle_message(Message { from: 2, to: 1, ..message }).unwrap();
    raft.handle_tick(Duration::ZERO).unwrap();
    let Outputs { mut messages, writes, .. } = outputs(raft);
    raft.handle_written(writes).unwrap();
    messages.extend(outputs(raft).messages);
    (messages.iter().map(|message| message.msg_type).collect(), raft.leadership().log)
}

#[test]
fn a_member_with_a_short_log_ignores_that_leader_and_votes_only_for_the_lost_entries() {
    use MessageType::{App, AppResp, Heartbeat, Vote, VoteResp};
    let message = |msg_type, term| Message { msg_type, term, ..Message::default() };
    let heartbeat = Message { commit: 2, ..message(Heartbeat, 2) };
    assert!(first_of(vec![1, 2, 3]).handle_message(Message { from: 2, to: 1, ..heartbeat.clone() }).is_err());

    let mut raft = member(vec![1, 2, 3], true);
    assert_eq!(responses(&mut raft, heartbeat), (vec![], LogState::Short { leader: 2 }));
    raft.transfer_leader(3).unwrap();
    assert_eq!(
        outputs(&mut raft).messages,
        [Message { from: 3, to: 2, ..message(MessageType::TransferLeader, 2) }]
    );
    assert_eq!(responses(&mut raft, Message { index: 2, log_term: 2, ..message(App, 2) }).0, []);
    raft.handle_leader_ended(2, 2);
    let votes = |raft: &mut Consensus<u32>, index| {
        responses(raft, Message { index, log_term: 2, ..message(Vote, 3) }).0.contains(&VoteResp)
    };
    assert!(!votes(&mut raft, 1) && votes(&mut raft, 2));
    let entries = (1..=2).map(|index| Entry { index, term: 2, ..Entry::default() }).collect();
    assert_eq!(
        responses(&mut raft, Message { entries, ..message(App, 3) }),
        (vec![AppResp], LogState::Sound)
    );
}

#[test]
fn the_only_voter_does_not_follow_a_leader_that_its_log_lacks() {
    let mut raft = member(vec![1], true);
    raft.start().unwrap();
    settle(&mut raft);
    let heartbeat = Message { msg_type: MessageType::Heartbeat, term: 5, ..Message::default() };
    assert_eq!(responses(&mut raft, heartbeat), (vec![], LogState::Forked));
    assert_eq!(raft.leadership().role, Role::Leader);
    (0..20).for_each(|_| raft.handle_tick(Duration::ZERO).unwrap());
    assert_ne!(raft.leadership().log, LogState::Forked);
}

#[test]
fn a_member_with_a_short_log_votes_only_for_a_candidate_with_the_lost_entries() {
    let votes = |(log_term, index)| {
        let mut raft = member(vec![1, 2, 3], true);
        let message = |msg_type, from, term| Message { msg_type, from, to: 1, term, ..Message::default() };
        raft.handle_message(Message { commit: 9, ..message(MessageType::Heartbeat, 2, 3) }).unwrap();
        raft.handle_message(Message { log_term, index, ..message(MessageType::Vote, 3, 4) }).unwrap();
        raft.status().hard_state.vote == 3
    };
    assert_eq!([(3, 8), (2, 40), (3, 9)].map(votes), [false, false, true]);
}
