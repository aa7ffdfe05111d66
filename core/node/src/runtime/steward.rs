//! Rounds of a running member with `--auto-join` or `--leader-priority`. `stanchion_replica::membership::auto` decides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{State as _, audit};
use stanchion_replica::apply::CORRUPT;
use stanchion_replica::membership::Change;
use stanchion_replica::membership::auto::{List, STEWARD_PAUSE, Settings, Step, Steward, View, Wait};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::handle::Handle;
use crate::inboxes::ToRaft;
use crate::peers::{MemberList, Waits, ask_cards, round_limit};

/// Pause after a step. The next one follows soon, and a refused one is not repeated at once.
const STEP_PAUSE: Duration = Duration::from_millis(100);

/// Settings of `--auto-join` and `--leader-priority`.
#[derive(Clone, Debug)]
pub struct StewardConfig {
    /// Name, URLs and priority of the member.
    pub settings: Settings,
    /// The list of members. `None` without `--auto-join`.
    pub list: Option<MemberList>,
}

/// Shows the first card, and starts the rounds. Dropping the result ends them.
pub(super) fn start(member: &Arc<Handle>, config: &StewardConfig) -> JoinSet<()> {
    let rounds = Rounds {
        member: member.clone(),
        config: config.clone(),
        steward: Steward::new(config.settings.clone()),
        waits: Waits::new(member.shared.metrics.clone()),
        limit: round_limit(member.config.peers.election),
        clock: Instant::now(),
    };
    rounds.show_card(&rounds.view(false), rounds.list().ok().flatten().as_ref());
    let mut task = JoinSet::new();
    task.spawn(rounds.run());
    task
}

struct Rounds {
    member: Arc<Handle>,
    config: StewardConfig,
    steward: Steward,
    waits: Waits,
    limit: Duration,
    clock: Instant,
}

impl Rounds {
    async fn run(mut self) {
        loop {
            let step = self.round().await;
            let pause = if step.is_some() { STEP_PAUSE } else { STEWARD_PAUSE };
            match step {
                None => {}
                Some(Step::Leave) => {
                    let shared = &self.member.shared;
                    // A member that has applied its removal stops by itself, when the others know it too.
                    if !shared.view.read().cluster.is_removed(shared.identity.member_id) {
                        shared.removed.send_replace(true);
                    }
                    return;
                }
                Some(Step::Transfer { to, reason }) => {
                    tracing::info!(transferee = %format_args!("{to:x}"), reason, "leadership transfer starting");
                    self.member.proposer.send(ToRaft::TransferLeader(to));
                }
                Some(Step::Change { change, name, reason }) => self.change(&change, &name, reason).await,
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn round(&mut self) -> Option<Step> {
        let barrier = timeout(self.limit, self.member.proposer.barrier()).await;
        let view = self.view(matches!(barrier, Ok(Ok(()))));
        let list = self.list();
        let unknown = list.as_ref().err().map(|cause| Wait::new(&self.config.settings.name, cause));
        let list = list.ok().flatten();
        let asker = self.member.peers.asker().within(self.limit);
        let answers = ask_cards(&asker, self.steward.urls(&view, list.as_ref())).await;
        let step = self.steward.decide(self.clock.elapsed(), &view, list.as_ref(), &answers);
        self.show_card(&view, list.as_ref());
        self.waits.show(&[self.steward.waits(), unknown.as_slice()].concat());
        step
    }

    fn list(&self) -> Result<Option<List>, String> {
        self.config.list.as_ref().map(|list| list.borrow().clone()).transpose()
    }

    fn view(&self, has_passed_barrier: bool) -> View {
        let shared = &self.member.shared;
        let own = shared.identity.member_id;
        let is_corrupt = self.member.alarms().iter().any(|it| it.member_id == own && it.alarm == CORRUPT);
        let cluster = shared.view.read().cluster.clone();
        let leadership = *shared.leadership.read();
        let connected = shared.connected_since.lock().keys().copied().collect();
        let is_current = has_passed_barrier && !is_corrupt && !self.member.space().disk_is_full;
        View { identity: shared.identity, cluster, leadership, is_current, connected }
    }

    fn show_card(&self, view: &View, list: Option<&List>) {
        *self.member.shared.card.lock() = Some(self.steward.card(view, list).to_json().into());
    }

    /// Proposes a change, and records it in both logs. The next round repeats a lost change.
    async fn change(&self, change: &Change, name: &str, reason: &'static str) {
        let (call, peer_urls) = match change {
            Change::Add(member) => ("/etcdserverpb.Cluster/MemberAdd", &member.peer_urls[..]),
            Change::Update { peer_urls, .. } => ("/etcdserverpb.Cluster/MemberUpdate", &peer_urls[..]),
            Change::Promote(_) => ("/etcdserverpb.Cluster/MemberPromote", &[][..]),
            Change::Remove(_) => ("/etcdserverpb.Cluster/MemberRemove", &[][..]),
        };
        let facts = audit::automatic_change(call, change.id(), name, peer_urls, reason);
        let outcome = match &self.member.shared.audit {
            None => self.propose(change).await,
            Some(audit) => match audit.begin(&facts, self.member.config.request_timeout).await {
                Err(_) => Err(RpcError::unknown("the audit log is full")),
                Ok(pending) => {
                    let outcome = self.propose(change).await;
                    let code = outcome.as_ref().map_or_else(|refusal| refusal.code as i32, |()| 0);
                    pending.into_iter().for_each(|it| audit.end(it, code, self.member.standing().revision));
                    outcome
                }
            },
        };
        let (id, step) = (format!("{:x}", change.id()), call.rsplit('/').next());
        match outcome {
            Ok(()) => tracing::info!(step, member = name, id, reason, "--auto-join has changed the members"),
            Err(error) => {
                tracing::warn!(step, member = name, id, %error, "--auto-join may have to repeat a change")
            }
        }
    }

    async fn propose(&self, change: &Change) -> Result<(), RpcError> {
        let id = self.member.shared.next_id();
        let submitted = self.member.proposer.submit(id, ToRaft::ProposeChange(change.to_raft(id)));
        // Raft drops a change without a notice while another one is pending.
        timeout(2 * self.limit, submitted).await.unwrap_or(Err(refusal::TIMEOUT)).map(drop)
    }
}
