//! Campaigns and votes (paper, 5.2 and 5.4.1; thesis, 9.6 for pre-vote).

use bytes::Bytes;

use super::step::CAMPAIGN_TRANSFER;
use super::{Raft, Role};
use crate::error::Error;
use crate::log::EntryId;
use crate::mutant::{self, Mutant};
use crate::proto::{
    ConfChange, ConfChangeType, Entry, EntryType, MAX_POSITION, Message, MessageType as T, NONE,
};
use crate::quorum::VoteResult;
use crate::storage::Storage;
use crate::trace::TraceEvent;

impl<S: Storage> Raft<S> {
    /// Starts an election after a timeout or on request, if this node may campaign.
    pub(crate) fn hup(&mut self) -> Result<(), Error> {
        if !self.may_campaign()? {
            return Ok(());
        }
        if self.settings.pre_vote { self.pre_campaign() } else { self.campaign(false) }
    }

    pub(super) fn campaign_for_transfer(&mut self) -> Result<(), Error> {
        // The leader requested the transfer, so a pre-vote is unnecessary.
        if self.may_campaign()? { self.campaign(true) } else { Ok(()) }
    }

    fn may_campaign(&mut self) -> Result<bool, Error> {
        self.commit_followed_changes()?;
        let reason = if self.role == Role::Leader {
            "it leads already"
        } else if !self.promotable() {
            "it is no voter, or waits for a snapshot"
        } else if self.term >= MAX_POSITION {
            "terms are used up"
        } else if self.awaits_conf_change()? && !mutant::active(Mutant::CampaignWithPendingConf) {
            // The configuration in force may differ from the one that this node would use to count votes.
            "a committed configuration change is not applied"
        } else {
            return Ok(true);
        };
        self.trace(|| TraceEvent::CampaignRefused { reason });
        Ok(false)
    }

    /// Whether a campaign must wait until a committed configuration change is applied.
    ///
    /// A stalled node waits only behind two changes of the voters. Behind one, it counts votes like a node that has not learned of
    /// the commit, and the quorums of consecutive configurations overlap. As the leader, it accepts no further change.
    fn awaits_conf_change(&self) -> Result<bool, Error> {
        if !self.is_apply_stalled || self.settings.disable_conf_change_validation {
            return self.log.any_unapplied(Entry::is_conf_change);
        }
        let (mut changes, mut may_have_new_voter) = (0, false);
        let mut is_second = |entry: &Entry| {
            let single = match entry.entry_type {
                EntryType::Normal => return false,
                EntryType::ConfChange => ConfChange::decode(entry.data.clone()).ok(),
                EntryType::ConfChangeV2 => None,
            };
            changes += usize::from(match single.map(|it| (it.change_type, it.node_id)) {
                Some((ConfChangeType::UpdateNode, _)) => false,
                Some((ConfChangeType::AddLearnerNode | ConfChangeType::RemoveNode, id)) => {
                    may_have_new_voter || self.tracker.config.voters.contains(id)
                }
                Some((ConfChangeType::AddNode, _)) | None => {
                    may_have_new_voter = true;
                    true
                }
            });
            changes > 1
        };
        Ok(self.log.any_unapplied(&mut is_second)?
            || self.log.scan(self.log.committed + 1..=self.log.last_index(), is_second)?)
    }

    /// Commits the configuration changes that another change follows in the log.
    ///
    /// A leader appends a change only after it has applied the previous one. The append has a commit index that says so,
    /// but a power cut can lose this index and keep the entries. The node would then count votes with a configuration
    /// that is two changes old, whose quorums need not overlap with the current ones (etcd-io/raft issue 558).
    fn commit_followed_changes(&mut self) -> Result<(), Error> {
        if self.settings.disable_conf_change_validation || mutant::active(Mutant::FollowedChangeNotCommitted)
        {
            return Ok(());
        }
        let (mut followed, mut last) = (0, 0);
        self.log.scan(self.log.committed + 1..=self.log.last_index(), |entry| {
            if entry.is_conf_change() {
                (followed, last) = (last, entry.index);
            }
            false
        })?;
        self.raise_commit(followed)
    }

    fn pre_campaign(&mut self) -> Result<(), Error> {
        let last = self.log.last_id()?;
        self.become_pre_candidate();
        self.supported = self.support(self.id, self.term + 1, last);
        self.request_votes(T::PreVote, self.term + 1, last, Bytes::new())
    }

    fn campaign(&mut self, transfer: bool) -> Result<(), Error> {
        let last = self.log.last_id()?;
        self.become_candidate();
        let context = if transfer { Bytes::from_static(CAMPAIGN_TRANSFER) } else { Bytes::new() };
        self.request_votes(T::Vote, self.term, last, context)
    }

    fn request_votes(&mut self, msg_type: T, term: u64, last: EntryId, context: Bytes) -> Result<(), Error> {
        let commit = self.commit_id()?;
        for id in self.tracker.config.voters.ids().iter() {
            let mut m = Message { term, ..Message::new(msg_type, id) };
            if id == self.id {
                // This node's own vote also counts only after it is durable.
                m.msg_type = if msg_type == T::Vote { T::VoteResp } else { T::PreVoteResp };
            } else {
                (m.index, m.log_term, m.context) = (last.index, last.term, context.clone());
                (m.commit, m.reject_hint) = (commit.index, commit.term);
            }
            self.send(m);
        }
        Ok(())
    }

    pub(super) fn answer_vote_request(&mut self, m: &Message) -> Result<(), Error> {
        self.learn_commit(m)?;
        let pre_vote = m.msg_type == T::PreVote;
        // Learners vote too: they may have been promoted without having received the change yet.
        let free = self.vote == m.from
            || (self.vote == NONE && self.leader == NONE)
            || (pre_vote && m.term > self.term)
            || (mutant::active(Mutant::VoteTwicePerTerm) && self.role == Role::Follower);
        let granted = free && self.log.is_up_to_date(EntryId { index: m.index, term: m.log_term })?;
        if granted && pre_vote && !self.supports(m) {
            self.ignore(m.msg_type, m.from, "another candidate is better");
            return Ok(());
        }
        let answer = if pre_vote { T::PreVoteResp } else { T::VoteResp };
        // A grant carries the requested term, a rejection the current one. They differ in a pre-vote.
        let term = if granted { m.term } else { self.term };
        let EntryId { index: commit, term: reject_hint } = self.commit_id()?;
        self.send(Message { term, reject: !granted, commit, reject_hint, ..Message::new(answer, m.from) });
        if granted && !pre_vote {
            self.election_elapsed = 0;
            self.vote = m.from;
            // The candidate may win at any moment.
            self.asks_early = false;
        }
        self.trace(|| TraceEvent::Voted { candidate: m.from, term: m.term, granted, pre_vote });
        Ok(())
    }

    pub(super) fn count_vote(&mut self, m: &Message) -> Result<(), Error> {
        let own_kind = if self.role == Role::PreCandidate { T::PreVoteResp } else { T::VoteResp };
        if m.msg_type != own_kind {
            self.ignore(m.msg_type, m.from, "an answer to the other kind of question");
            return Ok(());
        }
        self.learn_commit(m)?;
        if self.role == Role::Follower {
            return Ok(());
        }
        self.tracker.record_vote(m.from, !m.reject);
        match self.tracker.vote_result() {
            VoteResult::Pending => Ok(()),
            VoteResult::Lost => {
                self.become_follower(self.term, NONE);
                Ok(())
            }
            VoteResult::Won if self.role == Role::PreCandidate => self.campaign(false),
            VoteResult::Won => {
                self.become_leader();
                self.broadcast_append();
                Ok(())
            }
        }
    }

    /// The committed position, which vote messages carry in `commit` and `reject_hint`. Term 0 means unknown.
    fn commit_id(&self) -> Result<EntryId, Error> {
        let index = self.log.committed;
        Ok(EntryId { index, term: self.log.known_term(index)?.unwrap_or(0) })
    }

    /// Adopts the commit index of a vote message if this log contains the committed entry.
    ///
    /// A configuration takes effect when its entry is applied. After the loss of a leader, some nodes may therefore
    /// still count votes with the old configuration. If they lack its votes, and the nodes with the new configuration
    /// lack entries, no node could ever win (etcd issue 12359). etcd's nodes neither send nor read this position.
    fn learn_commit(&mut self, m: &Message) -> Result<(), Error> {
        if self.role == Role::Leader || m.commit <= self.log.committed {
            return Ok(());
        }
        let committed = EntryId { index: m.commit, term: m.reject_hint };
        if !self.log.matches(committed)? && !mutant::active(Mutant::VoteCommitUnmatched) {
            return Ok(());
        }
        self.raise_commit(m.commit)?;
        if self.role != Role::Follower && self.log.any_unapplied(Entry::is_conf_change)? {
            // The votes would be counted with an outdated configuration. The next campaign uses the new one.
            self.become_follower(self.term, NONE);
        }
        Ok(())
    }
}
