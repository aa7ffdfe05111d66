//! The rounds of `--auto-join` and `--leader-priority`: a read barrier, the descriptors of the other processes, and one step.
//!
//! [`Reconciler`] has the rules.

use std::time::Duration;

use stanchion_condition::Disk;

use super::duty::{Context, Next, Task};
use super::leadership::{self, Reason};
use super::short_log::{ShortLog, has_short_log};
use super::{Action, Exit, Job, Local, Outcome};
use crate::apply::{CORRUPT, NO_SPACE};
use crate::consensus::LogState;
use crate::membership::Change;
use crate::membership::auto::{
    Answers, Descriptor, List, Reconciler, Settings, Step, View, Wait, round_limit,
};

/// Pause between two rounds, unless the first one has taken a step.
const PAUSE: Duration = Duration::from_millis(500);
/// Pause after a step. The next one follows soon, and a refused one is not repeated at once.
const STEP_PAUSE: Duration = Duration::from_millis(100);

const SHORT_LOG: &str =
    "its disk has gone back in time; it catches up under the next leader, for example after 'move-leader'";

#[derive(Debug, Default)]
pub(super) struct Rounds {
    name: String,
    pub(super) reconciler: Reconciler,
    running: Running,
    has_begun: bool,
    /// The last descriptor with its waits, while it says that no leader has been there.
    founding: Option<(Descriptor, Vec<Wait>)>,
    short_log: ShortLog,
}

/// The job that runs.
#[derive(Debug, Default)]
enum Running {
    #[default]
    Barrier,
    /// The request for descriptors, with the own state and the list from before it.
    Asking(Box<View>, Listing),
    Changing {
        change: Change,
        name: String,
        reason: &'static str,
    },
}

impl Task for Rounds {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        if !std::mem::replace(&mut self.has_begun, true) {
            // Without a descriptor, the others would take this member for one without the flags.
            self.show(cx, &view(cx, false), &Ok(list(cx).unwrap_or_default()));
        }
        Next::Run(Job::Barrier(round_limit(cx.config.election_timeout)))
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        match (std::mem::take(&mut self.running), outcome) {
            (Running::Barrier, outcome) => {
                let (view, list) = (view(cx, matches!(outcome, Outcome::Done)), list(cx));
                let urls = self.reconciler.urls(&view, known(&list));
                self.running = Running::Asking(Box::new(view), list);
                Next::Run(Job::AskDescriptors(urls, round_limit(cx.config.election_timeout)))
            }
            (Running::Asking(view, list), Outcome::Descriptors(answers)) => {
                self.decide(cx, &view, &list, &answers)
            }
            (Running::Changing { change, name, reason }, outcome) => {
                log_change(&change, &name, reason, &outcome);
                Next::Sleep(STEP_PAUSE)
            }
            (running, outcome) => unreachable!("{running:?} ends with {outcome:?}"),
        }
    }
}

impl Rounds {
    pub(super) fn new(settings: Settings) -> Rounds {
        Rounds { name: settings.name.clone(), reconciler: Reconciler::new(settings), ..Rounds::default() }
    }

    /// See [`Reconciler::delays_start`].
    pub(super) fn delays_start(&self, local: &Local) -> bool {
        matches!(local.list, Some(Ok(_))) && self.reconciler.delays_start()
    }

    /// Corrects the descriptor as soon as there is a leader. Until the next round, a founder that has lost its log could take
    /// its id again.
    pub(super) fn end_founding(&mut self, local: &Local) -> Option<Action> {
        let has_ended = local.leadership.leader != 0 || local.leadership.log != LogState::Founding;
        let (descriptor, waits) = self.founding.take_if(|_| has_ended)?;
        Some(Action::Show(Box::new(descriptor.after_founding()), waits))
    }

    fn decide(&mut self, cx: &mut Context<'_>, view: &View, list: &Listing, answers: &Answers) -> Next {
        let step = self.reconciler.decide(cx.now, view, known(list), answers);
        cx.state.asks_for_leadership = self.reconciler.asks_for_leadership(view, answers);
        self.show(cx, view, list);
        if self.short_log.recover(cx) && known(list).is_some_and(|list| answers.has_member_with(list)) {
            return cx.exit(Exit::Removed);
        }
        match step {
            None => Next::Sleep(PAUSE),
            // A member that has applied its removal stops by itself, when the others know it too.
            Some(Step::Leave) if cx.local.cluster.is_removed(cx.id()) => Next::Sleep(PAUSE),
            Some(Step::Leave) => cx.exit(Exit::Removed),
            Some(Step::Rejoin) => {
                tracing::warn!(
                    revision = view.revision,
                    "another cluster of the same list replaces that of this member"
                );
                cx.exit(Exit::Removed)
            }
            // An election during the round has outdated its answers.
            Some(Step::Transfer { .. }) if cx.local.leadership.term != view.leadership.term => {
                Next::Sleep(PAUSE)
            }
            Some(Step::Transfer { to, reason }) => {
                leadership::request(cx, Reason::Membership(reason), vec![to]);
                Next::Sleep(STEP_PAUSE)
            }
            Some(Step::Change { change, name, reason }) => {
                self.running = Running::Changing { change: change.clone(), name: name.clone(), reason };
                let limit = 2 * round_limit(cx.config.election_timeout);
                Next::Run(Job::ChangeMembers { change, name, reason, limit })
            }
        }
    }

    fn show(&mut self, cx: &mut Context<'_>, view: &View, list: &Listing) {
        let unknown = list.as_ref().err().map(|cause| Wait::new(&self.name, cause));
        let short = has_short_log(cx).then(|| Wait::new(&self.name, SHORT_LOG));
        let waits = [self.reconciler.waits(), unknown.as_slice(), short.as_slice()].concat();
        let descriptor = self.reconciler.descriptor(view, known(list));
        self.founding =
            (view.leadership.log == LogState::Founding).then(|| (descriptor.clone(), waits.clone()));
        cx.act(self.end_founding(cx.local).unwrap_or_else(|| Action::Show(Box::new(descriptor), waits)));
    }
}

/// The list of members, if `--auto-join` is on, or the reason why it is unknown.
type Listing = Result<Option<List>, String>;

fn list(cx: &Context<'_>) -> Listing {
    cx.local.list.clone().transpose()
}

fn known(list: &Listing) -> Option<&List> {
    list.as_ref().ok()?.as_ref()
}

fn view(cx: &Context<'_>, has_passed_barrier: bool) -> View {
    let local = cx.local;
    let is_sound = !local.has_alarm(cx.id(), CORRUPT) && !cx.state.findings.has_damaged_database();
    // With this alarm, the disk fills no further, and only new members may bring space.
    let is_held = local.disk == Disk::Full && local.has_alarm(cx.id(), NO_SPACE);
    let is_cut = |trip: Duration| cx.config.avoids_sick_members && trip >= cx.config.election_timeout;
    View {
        identity: cx.state.identity,
        cluster: local.cluster.clone(),
        leadership: local.leadership,
        is_current: has_passed_barrier && is_sound && (local.disk == Disk::Usable || is_held),
        is_damaged: cx.state.is_disputed || cx.state.findings.worst().is_some(),
        is_disputed: cx.state.is_disputed,
        // The handover chooses the successor of a leader, and its time.
        is_unfit_to_lead: !cx.leads() && cx.state.health.is_unfit(cx.now),
        suspends_priorities: leadership::is_paused(cx),
        connected: local.connected.clone(),
        silent: local.latencies.links.iter().filter(|(_, trip)| is_cut(**trip)).map(|(id, _)| *id).collect(),
        lost_by_leader: cx.state.peers.lost_by(cx.now, local.leadership.leader),
        revision: local.database.revision,
        keys: local.database.keys,
        in_use: local.database.in_use,
    }
}

/// Logs the outcome of a change. The next round repeats a lost one.
fn log_change(change: &Change, member: &str, reason: &str, outcome: &Outcome) {
    let (step, id) = (change.call(), format!("{:x}", change.id()));
    match outcome {
        Outcome::Failed(error) => {
            tracing::warn!(step, member, id, error, "--auto-join may have to repeat a change");
        }
        _ => tracing::info!(step, member, id, reason, "--auto-join has changed the members"),
    }
}
