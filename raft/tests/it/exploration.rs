//! Model checking of small clusters: `stateright` tries every order of actions on real nodes, within a budget.
//!
//! An action is one conversation between nodes, such as an election or the replication to one follower. It can end early
//! by a lost or late message, or by a power cut that tears a write. Votes have no commit index, like those of etcd.
//!
//! `STANCHION_SECONDS` also explores larger budgets for this time.
#![expect(clippy::print_stdout, reason = "a run shows how many states it has covered")]

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use stanchion_raft::{
    ConfChange, ConfChangeType, ConfChangeV2, ConfState, Config, Entry, HardState, MemStorage, Message,
    MessageType as T, RawNode,
};
use stateright::{Checker, HasDiscoveries, Model, Path, Property};

const FOUNDERS: [u64; 3] = [1, 2, 3];
const SAFETY: &str = "one leader per term, which has all committed entries";
const PROGRESS: &str = "all elections are won, and all proposals committed";

/// Numbers of the actions that may still happen. Replication is not limited.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Budget {
    elections: u8,
    changes: u8,
    proposals: u8,
    /// Power cuts between two writes.
    restarts: u8,
    /// Power cuts during a write.
    tears: u8,
    /// Conversations that end after the follower has stored entries.
    losses: u8,
    /// Messages that arrive at any later time.
    delays: u8,
}

/// How a replication ends, once the follower gets new entries.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Complete,
    /// The follower stores the entries except this number of last ones, but not the commit index, and restarts.
    Torn(usize),
    AnswerLost,
    CommitLost,
    AppendLate,
    AnswerLate,
}

#[derive(Clone, Debug, PartialEq)]
enum Action {
    /// A node campaigns, and reaches these others.
    Campaign(u64, Vec<u64>),
    /// A leader replicates to a follower.
    Replicate(u64, u64, End),
    Propose(u64),
    /// A leader proposes a change of a node.
    Change(u64, ConfChangeType, u64),
    Restart(u64),
    DeliverLate,
}

#[derive(Clone, Debug)]
struct Node {
    raft: RawNode<MemStorage>,
    /// The hard state that survives a power cut.
    synced: HardState,
}

impl Node {
    fn start(id: u64, storage: MemStorage) -> Node {
        let config = Config { pre_vote: false, check_quorum: false, ..Config::new(id) };
        Node { synced: storage.hard_state(), raft: RawNode::new(&config, storage).unwrap() }
    }
}

/// Hashes the state that decides the future of a node. Timers and flow control only decide when it sends a message.
impl Hash for Node {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let (status, raft) = (self.raft.status(), &self.raft);
        let HardState { term, vote, commit } = status.hard_state;
        (term, vote, commit, status.soft_state.role, raft.leader()).hash(hasher);
        for entry in raft.storage().entries_up_to(status.last_index) {
            (entry.term, &entry.data).hash(hasher);
        }
        raft.peers().filter(|_| raft.is_leader()).for_each(|peer| peer.match_index.hash(hasher));
    }
}

#[derive(Clone, Debug)]
struct State {
    nodes: Vec<Arc<Node>>,
    late: Option<Message>,
    left: Budget,
    /// The term of each committed entry, and the term in which it was committed.
    committed: Vec<(u64, u64)>,
    leaders: BTreeMap<u64, u64>,
    is_safe: bool,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let late = self.late.as_ref().map(|m| (m.from, m.to, m.term, m.index, m.commit, m.entries.len()));
        (&self.nodes, late, self.left, &self.committed, &self.leaders, self.is_safe).hash(hasher);
        if self.left.restarts + self.left.tears > 0 {
            self.nodes.iter().for_each(|node| node.synced.commit.hash(hasher));
        }
    }
}

impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        let digest = |state: &State| {
            let mut hasher = DefaultHasher::new();
            state.hash(&mut hasher);
            hasher.finish()
        };
        digest(self) == digest(other)
    }
}

impl State {
    fn raft(&self, id: u64) -> &RawNode<MemStorage> {
        &self.nodes[id as usize - 1].raft
    }

    fn node(&mut self, id: u64) -> &mut Node {
        Arc::make_mut(&mut self.nodes[id as usize - 1])
    }

    /// Stores and applies the outputs of a node, and checks them. Returns its messages.
    fn work(&mut self, id: u64) -> Vec<Message> {
        let mut messages = Vec::new();
        while self.raft(id).has_ready() {
            let node = Arc::make_mut(&mut self.nodes[id as usize - 1]);
            let mut ready = node.raft.ready().unwrap();
            node.raft.storage_mut().save(&ready).unwrap();
            if ready.must_sync {
                node.synced = node.raft.storage().hard_state();
            }
            for entry in &ready.committed_entries {
                if let Some(change) = ConfChangeV2::from_entry(entry).unwrap() {
                    node.raft.apply_conf_change(change).unwrap();
                }
                match self.committed.get(entry.index as usize - 1) {
                    Some((term, _)) => self.is_safe &= *term == entry.term,
                    None => self.committed.push((entry.term, node.raft.term())),
                }
            }
            messages.append(&mut ready.messages);
            messages.append(&mut ready.messages_after_persist);
            node.raft.advance(ready).unwrap();
        }
        let raft = &self.nodes[id as usize - 1].raft;
        if raft.is_leader() {
            let is_missing =
                |(index, &(term, since))| since < raft.term() && raft.entry_term(index) != Some(term);
            self.is_safe &= *self.leaders.entry(raft.term()).or_insert(id) == id;
            self.is_safe &= !(1..).zip(&self.committed).any(is_missing);
        }
        messages
    }

    fn step(&mut self, mut message: Message) {
        if matches!(message.msg_type, T::Vote | T::VoteResp) {
            (message.commit, message.reject_hint) = (0, 0);
        }
        let stepped = self.node(message.to).raft.step(message);
        self.is_safe &= matches!(stepped, Ok(()) | Err(stanchion_raft::Error::UnknownPeer { .. }));
    }

    fn deliver(&mut self, message: Message) -> Vec<Message> {
        let to = message.to;
        self.step(message);
        self.work(to)
    }

    fn campaign(&mut self, id: u64, reached: &[u64]) {
        self.node(id).raft.campaign().unwrap();
        for request in self.work(id).into_iter().filter(|m| m.msg_type == T::Vote && reached.contains(&m.to))
        {
            for answer in self.deliver(request) {
                self.deliver(answer);
            }
        }
    }

    /// Returns `None` if the conversation cannot end in this way.
    fn replicate(&mut self, leader: u64, follower: u64, end: End) -> Option<()> {
        let raft = &mut self.node(leader).raft;
        raft.report_unreachable(follower);
        raft.tick().unwrap();
        let mut wire = VecDeque::from(self.work(leader));
        while let Some(message) = wire.pop_front() {
            if ![(leader, follower), (follower, leader)].contains(&(message.from, message.to)) {
                continue;
            }
            let matches =
                message.index == 0 || self.raft(follower).entry_term(message.index) == Some(message.log_term);
            if end != End::Complete && !message.entries.is_empty() && matches {
                return self.end_early(message, end);
            }
            wire.extend(self.deliver(message));
        }
        (end == End::Complete).then_some(())
    }

    fn end_early(&mut self, append: Message, end: End) -> Option<()> {
        let follower = append.to;
        match end {
            End::Complete => unreachable!("it does not end early"),
            End::Torn(lost) => {
                self.step(append);
                let entries = self.node(follower).raft.ready().unwrap().entries;
                self.restart(follower, &entries[..entries.len().checked_sub(lost).filter(|kept| *kept > 0)?]);
            }
            End::AnswerLost => drop(self.deliver(append)),
            End::CommitLost => self.deliver(append).into_iter().for_each(|answer| drop(self.deliver(answer))),
            End::AppendLate => self.late = Some(append),
            End::AnswerLate => self.late = self.deliver(append).pop(),
        }
        Some(())
    }

    /// Cuts the power after `written` has reached the disk. The node applies its log again.
    fn restart(&mut self, id: u64, written: &[Entry]) {
        let node = self.node(id);
        let mut storage = node.raft.storage().clone();
        storage.append(written).unwrap();
        storage.set_hard_state(node.synced);
        *node = Node::start(id, storage);
        self.work(id);
    }
}

/// Three voters, of which node 1 leads.
#[derive(Clone, Copy, Debug)]
struct Cluster {
    /// Number of nodes, including those that can be added.
    nodes: u64,
    budget: Budget,
    /// The node that each change adds or removes. If it is empty, all nodes are tried.
    changed: &'static [u64],
    /// Nothing follows the last election. Its winner is still checked.
    ends_with_election: bool,
    /// Time at which the exploration ends, even if states are left.
    deadline: Option<Instant>,
    /// Enables a mutant for the calling thread, because the checker has threads of its own.
    mutate: fn(),
}

impl Cluster {
    fn actions_of_leader(&self, state: &State, id: u64, actions: &mut Vec<Action>) {
        let (left, voters) = (state.left, state.raft(id).conf_state().voters);
        let may_delay = left.delays > 0 && state.late.is_none();
        let ends = [
            (End::Complete, true),
            (End::Torn(0), left.tears > 0),
            (End::Torn(1), left.tears > 0),
            (End::AnswerLost, left.losses > 0),
            (End::CommitLost, left.losses > 0),
            (End::AppendLate, may_delay),
            (End::AnswerLate, may_delay),
        ];
        for follower in voters.iter().filter(|voter| **voter != id) {
            let allowed = ends.iter().filter(|(_, is_allowed)| *is_allowed);
            actions.extend(allowed.map(|(end, _)| Action::Replicate(id, *follower, *end)));
        }
        actions.push(Action::Propose(id));
        let next = self.changed.get(usize::from(self.budget.changes - left.changes));
        for node in (1..=self.nodes).filter(|node| voters != [*node] && next.is_none_or(|next| next == node))
        {
            let kind =
                if voters.contains(&node) { ConfChangeType::RemoveNode } else { ConfChangeType::AddNode };
            actions.push(Action::Change(id, kind, node));
        }
    }

    fn has_time(&self) -> bool {
        self.deadline.is_none_or(|deadline| Instant::now() < deadline)
    }

    /// Explores all states, or those before the deadline. Returns the actions that lead to a violation.
    fn explore(self) -> Option<Vec<Action>> {
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures);
        let (states, mut found) = match self.deadline {
            None => results(checker.spawn_bfs()),
            // A search by depth needs less memory, but finds longer ways.
            Some(_) => results(checker.spawn_dfs()),
        };
        let violation = found.remove(SAFETY).map(Path::into_actions);
        let is_complete = violation.is_none() && self.has_time();
        let extent = if is_complete { "all" } else { "the first" };
        println!("exploration: {extent} {states} states of {} nodes with {:?}", self.nodes, self.budget);
        assert!(!is_complete || found.contains_key(PROGRESS), "never happens: {PROGRESS}");
        violation
    }
}

/// Waits for a checker. Returns its number of states, and the ways to its discoveries.
fn results(checker: impl Checker<Cluster>) -> (usize, HashMap<&'static str, Path<State, Action>>) {
    let checker = checker.join();
    (checker.unique_state_count(), checker.discoveries())
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node =
            |id| Arc::new(Node::start(id, MemStorage::with_conf_state(ConfState::new(&FOUNDERS, &[]))));
        let mut state = State {
            nodes: (1..=self.nodes).map(node).collect(),
            late: None,
            left: self.budget,
            committed: Vec::new(),
            leaders: BTreeMap::new(),
            is_safe: true,
        };
        state.campaign(1, &FOUNDERS);
        for follower in [2, 3, 2] {
            state.replicate(1, follower, End::Complete);
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if self.ends_with_election && state.left.elections == 0 {
            return;
        }
        for id in 1..=self.nodes {
            let raft = state.raft(id);
            if raft.is_leader() {
                self.actions_of_leader(state, id, actions);
            } else if state.left.elections > 0 && raft.promotable() {
                let others: Vec<u64> =
                    raft.conf_state().voters.into_iter().filter(|voter| *voter != id).collect();
                for set in 0..1 << others.len() {
                    let reached = (0..others.len()).filter(|n| set >> n & 1 == 1).map(|n| others[n]);
                    actions.push(Action::Campaign(id, reached.collect()));
                }
            }
            actions.push(Action::Restart(id));
        }
        actions.push(Action::DeliverLate);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        (self.mutate)();
        let mut state = last.clone();
        let left = &mut state.left;
        let cost = match action {
            Action::Campaign(..) => Some(&mut left.elections),
            Action::Propose(_) => Some(&mut left.proposals),
            Action::Change(..) => Some(&mut left.changes),
            Action::Restart(_) => Some(&mut left.restarts),
            Action::Replicate(.., End::Torn(_)) => Some(&mut left.tears),
            Action::Replicate(.., End::AnswerLost | End::CommitLost) => Some(&mut left.losses),
            Action::Replicate(.., End::AppendLate | End::AnswerLate) => Some(&mut left.delays),
            Action::Replicate(.., End::Complete) | Action::DeliverLate => None,
        };
        if let Some(left) = cost {
            *left = left.checked_sub(1)?;
        }
        match action {
            Action::Campaign(id, reached) => state.campaign(id, &reached),
            Action::Replicate(leader, follower, end) => state.replicate(leader, follower, end)?,
            Action::Propose(id) => {
                state.node(id).raft.propose("entry").ok()?;
                state.work(id);
            }
            Action::Change(id, kind, node) => {
                let raft = &mut state.node(id).raft;
                raft.propose_conf_change(&ConfChange::new(kind, node)).ok()?;
                // A refused change becomes an empty entry, which adds nothing to a proposal.
                (raft.status().pending_conf_index > last.raft(id).status().last_index).then_some(())?;
                state.work(id);
            }
            Action::Restart(id) => state.restart(id, &[]),
            Action::DeliverLate => {
                let late = state.late.take()?;
                state.deliver(late);
            }
        }
        Some(state)
    }

    fn within_boundary(&self, _: &State) -> bool {
        self.has_time()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFETY, |_, state: &State| state.is_safe),
            Property::sometimes(PROGRESS, |cluster: &Cluster, state: &State| {
                let Budget { elections, changes, proposals, .. } = cluster.budget;
                state.leaders.len() > usize::from(elections)
                    && state.committed.len() > usize::from(changes + proposals)
            }),
        ]
    }
}

const NOTHING: Budget =
    Budget { elections: 0, changes: 0, proposals: 0, restarts: 0, tears: 0, losses: 0, delays: 0 };
const ANY: Cluster = Cluster {
    nodes: 3,
    budget: NOTHING,
    changed: &[],
    ends_with_election: false,
    deadline: None,
    mutate: || (),
};
/// The replacement of a voter, and a torn write.
const CHANGES: Cluster = Cluster {
    nodes: 4,
    budget: Budget { elections: 1, changes: 2, proposals: 1, tears: 1, ..NOTHING },
    changed: &[4, 2],
    ends_with_election: true,
    ..ANY
};
/// Competing leaders, and a restart.
const ELECTIONS: Cluster =
    Cluster { budget: Budget { elections: 2, proposals: 1, restarts: 1, ..NOTHING }, ..ANY };
/// Any change, with a lost and a late message.
const MESSAGES: Cluster =
    Cluster { budget: Budget { elections: 1, changes: 1, losses: 1, delays: 1, ..NOTHING }, ..ANY };

#[test]
fn every_state_of_small_clusters_is_safe() {
    for cluster in [CHANGES, ELECTIONS, MESSAGES] {
        assert_eq!(cluster.explore(), None, "{cluster:?}");
    }
    let Ok(seconds) = std::env::var("STANCHION_SECONDS") else { return };
    let larger = [
        (4, Budget { restarts: 1, ..CHANGES.budget }),
        (3, Budget { elections: 3, proposals: 2, restarts: 1, tears: 1, losses: 2, delays: 1, ..NOTHING }),
        (5, Budget { elections: 2, changes: 3, losses: 1, ..CHANGES.budget }),
    ];
    let limit =
        Duration::from_secs(seconds.parse().expect("STANCHION_SECONDS is a number")) / larger.len() as u32;
    for (nodes, budget) in larger {
        let deadline = Some(Instant::now() + limit);
        assert_eq!(Cluster { nodes, budget, deadline, ..ANY }.explore(), None, "{budget:?}");
    }
}

#[cfg(feature = "mutants")]
#[test]
fn the_exploration_finds_mutants() {
    use stanchion_raft::mutant::{Mutant, set};
    for cluster in [
        Cluster { mutate: || set(Some(Mutant::FollowedChangeNotCommitted)), ..CHANGES },
        Cluster { mutate: || set(Some(Mutant::VoteWithoutLogCheck)), ..ELECTIONS },
    ] {
        println!("{:?}", cluster.explore().expect("a violation"));
    }
}
