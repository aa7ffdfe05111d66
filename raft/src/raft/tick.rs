//! Timers, which count calls of `tick` instead of reading a clock. A tick allocates only if it sends messages.

use super::{Raft, Role};
use crate::error::Error;
use crate::proto::NONE;
use crate::storage::Storage;

impl<S: Storage> Raft<S> {
    #[inline]
    pub(crate) fn tick(&mut self) -> Result<(), Error> {
        match self.role {
            Role::Leader => {
                self.tick_leader();
                self.set_paces()
            }
            Role::Follower | Role::PreCandidate | Role::Candidate => {
                self.election_elapsed = self.election_elapsed.saturating_add(1);
                if self.election_elapsed >= self.randomized_timeout {
                    self.election_due()
                } else if self.asks_early {
                    self.ask_early()
                } else {
                    Ok(())
                }
            }
        }
    }

    /// Starts a campaign, if possible, after the randomized timeout without a leader (paper, 5.2).
    fn election_due(&mut self) -> Result<(), Error> {
        if !self.promotable() {
            return Ok(());
        }
        self.election_elapsed = 0;
        self.hup()?;
        if self.is_apply_stalled && self.role == Role::Follower {
            // This node will never campaign. Each timeout would renew the lease of its silent leader, which refuses all votes.
            self.become_follower(self.term, NONE);
        }
        Ok(())
    }

    fn tick_leader(&mut self) {
        self.heartbeat_elapsed += 1;
        self.election_elapsed += 1;
        if self.election_elapsed >= self.settings.election_ticks {
            self.election_elapsed = 0;
            if self.settings.check_quorum {
                self.check_quorum();
            }
            if self.role == Role::Leader && self.transferee != NONE {
                self.abort_transfer();
            }
        }
        if self.role == Role::Leader && self.heartbeat_elapsed >= self.settings.heartbeat_ticks {
            self.heartbeat_elapsed = 0;
            self.tracker.progress.iter_mut().for_each(|(_, pr)| pr.is_checked = false);
            self.broadcast_heartbeat();
        }
    }

    /// Steps down unless a quorum was active since the last check (thesis, 6.2).
    fn check_quorum(&mut self) {
        let id = self.id;
        if let Some(own) = self.tracker.progress.get_mut(id) {
            own.recent_active = true;
        }
        if !self.tracker.quorum_active() {
            self.become_follower(self.term, NONE);
        }
        for (peer, pr) in self.tracker.progress.iter_mut() {
            if peer != id {
                pr.recent_active = false;
            }
        }
    }
}
