//! The form of a duty, and the state that all duties share.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::time::Duration;

use stanchion_raft::Role;

use super::damage::{Findings, WaitLog};
use super::fetch::Progress;
use super::health;
use super::laggards::Laggards;
use super::leadership::ranking::Ranking;
use super::leadership::{Attempt, Pause};
use super::peers::Peers;
use super::{Action, Config, Exit, Finding, Job, Local, Outcome};
use crate::boot::Identity;
use crate::space::disk::DiskAlarm;

/// The work of one duty: a sequence of jobs that its timer starts.
pub(super) trait Task: Debug + Send {
    /// Begins the work, because the timer has expired or because something has changed.
    fn begin(&mut self, cx: &mut Context<'_>) -> Next;

    /// Continues the work with the outcome of the last job.
    fn resume(&mut self, _: &mut Context<'_>, outcome: Outcome) -> Next {
        unreachable!("a duty without jobs gets {outcome:?}")
    }
}

/// The event for which a duty waits next.
#[derive(Debug)]
pub(super) enum Next {
    /// The outcome of this job.
    Run(Job),
    /// The end of this pause.
    Sleep(Duration),
    /// Any change. The duty begins again at each tick.
    Idle,
}

impl Next {
    /// Sleeps for the configured interval of a duty that runs.
    pub(super) fn after(interval: Option<Duration>) -> Next {
        Next::Sleep(interval.expect("a duty without an interval is off"))
    }
}

/// The progress of a member's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// The files are open, and raft runs.
    #[default]
    Opened,
    /// The cluster knows the member's name and client URLs.
    Joined,
    /// The database has checksums of its own, or the member has tried to compare it with the peers.
    Compared,
    /// The member may serve clients.
    Serving,
}

/// The state that several duties use.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) identity: Identity,
    pub(super) stage: Stage,
    pub(super) is_published: bool,
    /// The owner of the member has begun to stop it.
    pub(super) is_stopping: bool,
    pub(super) peers: Peers,
    /// See [`Reconciler::asks_for_leadership`](crate::membership::auto::Reconciler::asks_for_leadership).
    pub(super) asks_for_leadership: bool,
    pub(super) health: health::Verdict,
    pub(super) transfer: Option<Attempt>,
    pub(super) pause: Pause,
    pub(super) findings: Findings,
    pub(super) fetch: Progress,
    pub(super) waits: WaitLog,
    pub(super) laggards: Laggards,
    pub(super) disk_alarm: DiskAlarm,
    /// A comparison has shown that members differ. The own database may then be the last right one.
    pub(super) is_disputed: bool,
    /// See [`Supervisor::other_revision`](super::Supervisor::other_revision).
    pub(super) other_revision: Option<i64>,
    /// See [`Memory::alone_at`](super::Memory::alone_at).
    pub(super) alone_at: u64,
    /// A volume covers the member's files now.
    pub(super) is_covered: bool,
    /// The member id of a log on that volume.
    pub(super) covering_log: Option<u64>,
    /// Number of complete passes of the scrubber.
    pub(super) scrubs: u64,
    /// Requests for the database in a row that came before its comparison.
    pub(super) refused_donations: u32,
    /// The last process has had damage, which the first pass of the scrubber may find again.
    pub(super) expects_damage: bool,
    /// The decision to stop. No duty runs after it.
    pub(super) exit: Option<Exit>,
}

impl State {
    /// Adds a finding. Returns whether it is new.
    pub(super) fn add_finding(&mut self, finding: Finding) -> bool {
        if self.findings.worst().is_none() {
            // A peer that has answered before has not seen this damage, and may be leaving for its own.
            self.peers.forget();
        }
        self.findings.add(finding)
    }

    /// Notes that members differ, also in the journal. This member may be sound.
    pub(super) fn begin_dispute(&mut self, difference: String) {
        if !std::mem::replace(&mut self.is_disputed, true) {
            self.findings.unrecorded.push_back(Finding::new(super::Damage::Disputed, difference));
        }
    }
}

/// Everything that a duty sees during one step.
pub(super) struct Context<'a> {
    pub(super) now: Duration,
    pub(super) local: &'a Local,
    pub(super) config: &'a Config,
    pub(super) state: &'a mut State,
    pub(super) actions: &'a mut VecDeque<Action>,
}

impl Context<'_> {
    /// The id of this member.
    pub(super) fn id(&self) -> u64 {
        self.state.identity.member_id
    }

    pub(super) fn leads(&self) -> bool {
        self.local.leadership.role == Role::Leader
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.state.findings.worst() == Some(super::Damage::Stalled)
    }

    pub(super) fn is_only_voter(&self) -> bool {
        self.local.cluster.voters().map(|voter| voter.id).eq([self.id()])
    }

    pub(super) fn act(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    /// Waits for a read barrier, at most for the request timeout.
    pub(super) fn barrier(&self) -> Next {
        Next::Run(Job::Barrier(self.config.request_timeout))
    }

    pub(super) fn ranking(&self) -> Ranking<'_> {
        Ranking::new(self.state, self.local, self.config)
    }

    /// Ends all duties, and stops the member.
    pub(super) fn exit(&mut self, exit: Exit) -> Next {
        let former = self.state.exit.replace(exit.clone());
        assert_eq!(former, None, "a member that has left decides {exit:?}");
        self.act(Action::Exit(exit));
        Next::Idle
    }
}
