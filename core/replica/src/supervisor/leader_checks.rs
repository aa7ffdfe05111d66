//! etcd's periodic corruption checks: the leader compares hashes, and raises the alarm `CORRUPT`.

use stanchion_mvcc::KvHash;

use super::duty::{Context, Next, Task};
use super::{Job, Outcome};
use crate::apply::CORRUPT;
use crate::corruption::{Compared, LeadersLook, PeerHash, compare_with_peers, find_corrupt};
use crate::member::OwnRequest;

/// The member ids of the alarms that a check has yet to raise, the next one last.
#[derive(Debug, Default)]
pub(super) struct Alarms(Vec<u64>);

impl Alarms {
    fn of(compared: &Compared) -> Alarms {
        Alarms(compared.alarms().iter().rev().copied().collect())
    }

    /// Returns the job for the next alarm. The alarm blocks writes until an operator disarms it.
    fn raise_next(&mut self) -> Option<Next> {
        let member_id = self.0.pop()?;
        tracing::error!(
            corrupt_member = %format_args!("{member_id:x}"),
            "found data inconsistency with peers; raising the CORRUPT alarm"
        );
        Some(Next::Run(Job::Propose(OwnRequest::raise(CORRUPT, member_id))))
    }
}

fn ask_hashes(cx: &Context<'_>, own: KvHash) -> Next {
    Next::Run(Job::AskHashes { revision: own.revision, limit: cx.config.request_timeout })
}

/// Compares whole stores: hashes the own one, asks the peers, confirms the leadership, and hashes the own one again. The
/// variant names the job that runs.
#[derive(Debug, Default)]
pub(super) enum StoreCheck {
    #[default]
    FirstHash,
    Asking(KvHash),
    Barrier(KvHash, Vec<PeerHash>),
    SecondHash(KvHash, Vec<PeerHash>),
    Raising(Alarms),
}

impl Task for StoreCheck {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.leads() { Next::Run(Job::Hash) } else { Next::after(cx.config.store_check) }
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        let (step, next) = match (std::mem::take(self), outcome) {
            (_, Outcome::Failed(error)) => {
                tracing::warn!(error, "failed to check hash KV");
                return Next::after(cx.config.store_check);
            }
            (StoreCheck::FirstHash, Outcome::Hash { hash, .. }) => {
                (StoreCheck::Asking(hash), ask_hashes(cx, hash))
            }
            (StoreCheck::Asking(first), Outcome::Hashes(peers)) => {
                (StoreCheck::Barrier(first, peers), cx.barrier())
            }
            (StoreCheck::Barrier(first, peers), Outcome::Done) => {
                (StoreCheck::SecondHash(first, peers), Next::Run(Job::Hash))
            }
            (StoreCheck::SecondHash(first, peers), Outcome::Hash { hash: second, .. }) => {
                let look = LeadersLook { member_id: cx.id(), first, second };
                let compared = find_corrupt(&cx.local.cluster, &look, &peers);
                tracing::info!(
                    revision = first.revision,
                    compared = peers.len(),
                    "finished peer corruption check"
                );
                return self.raise(cx, Alarms::of(&compared));
            }
            (StoreCheck::Raising(rest), Outcome::Done) => return self.raise(cx, rest),
            (step, outcome) => unreachable!("{step:?} ends with {outcome:?}"),
        };
        *self = step;
        next
    }
}

impl StoreCheck {
    fn raise(&mut self, cx: &Context<'_>, mut alarms: Alarms) -> Next {
        let Some(next) = alarms.raise_next() else { return Next::after(cx.config.store_check) };
        *self = StoreCheck::Raising(alarms);
        next
    }
}

/// Compares the hashes that were taken at compactions, from the newest one back to the first for which all members answer.
#[derive(Debug, Default)]
pub(super) struct CompactionCheck {
    /// Highest revision at which all members had the same hash.
    settled: i64,
    /// The own hashes that remain to be compared, the current one last.
    hashes: Vec<KvHash>,
    alarms: Alarms,
}

impl Task for CompactionCheck {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        if !cx.leads() {
            return Next::after(cx.config.compaction_check);
        }
        self.hashes.clone_from(&cx.local.database.compaction_hashes);
        self.hashes.retain(|hash| hash.revision > self.settled);
        self.next(cx)
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Hashes(peers) => self.compare(cx, &peers),
            Outcome::Done => {}
            Outcome::Failed(error) => {
                tracing::warn!(error, "failed to compare compaction hashes");
                self.alarms = Alarms::default();
                return Next::after(cx.config.compaction_check);
            }
            outcome => unreachable!("the check of compactions gets {outcome:?}"),
        }
        self.next(cx)
    }
}

impl CompactionCheck {
    fn compare(&mut self, cx: &Context<'_>, peers: &[PeerHash]) {
        let own = self.hashes.pop().expect("the peers were asked for it");
        let compared = compare_with_peers(&cx.local.cluster, cx.id(), own, peers);
        match compared {
            Compared::Incomplete => return,
            Compared::Same => self.settled = own.revision,
            Compared::Minority(_) | Compared::NoMajority => {
                tracing::error!(revision = own.revision, "Detected compaction hash mismatch");
            }
        }
        self.hashes.clear();
        self.alarms = Alarms::of(&compared);
    }

    fn next(&mut self, cx: &Context<'_>) -> Next {
        let job = self.alarms.raise_next().or_else(|| Some(ask_hashes(cx, *self.hashes.last()?)));
        job.unwrap_or_else(|| {
            tracing::info!(settled = self.settled, "finished compaction hash check");
            Next::after(cx.config.compaction_check)
        })
    }
}
