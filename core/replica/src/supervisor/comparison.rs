//! Compares the own store with those of the peers: after each pass of the scrubber, and while it has no checksums of its own.

use std::time::Duration;

use stanchion_condition::Damage;
use stanchion_mvcc::KvHash;

use super::duty::{Context, Next, Task};
use super::{Finding, Job, Outcome};
use crate::corruption::{PeerHash, Verdict, judge};
use crate::is_mutant;

/// Number of comparisons without a result after which a starting member serves clients.
const ATTEMPTS_AT_START: u32 = 5;
/// Pause between them.
const PAUSE_AT_START: Duration = Duration::from_millis(50);
/// Later pause after the first comparison without a result. It grows fourfold with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// Upper limit of this pause.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Comparison {
    step: Step,
    /// The generation of the database, and the number of scrubs, at the beginning of the current comparison.
    subject: (u64, u64),
    /// Number of scrubs before the last comparison that has confirmed the store.
    confirmed_scrubs: u64,
    /// Number of comparisons without a result since then.
    failures: u32,
    allows_start: bool,
}

/// The job that runs.
#[derive(Clone, Copy, Debug, Default)]
enum Step {
    #[default]
    Barrier,
    Hashing {
        since: Duration,
    },
    Asking {
        hash: KvHash,
        has_keys: bool,
    },
    Marking,
}

impl Task for Comparison {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.state.findings.has_damaged_database() {
            // A member that is about to replace its different data need not serve before.
            let is_diverged = cx.state.findings.worst() == Some(Damage::Diverged);
            self.allows_start |= !is_diverged || cx.config.alarms_on_divergence();
            return Next::Idle;
        }
        self.allows_start |= cx.local.database.is_verified;
        if cx.local.database.is_verified && self.confirmed_scrubs == cx.state.scrubs {
            self.failures = 0;
            return Next::Idle;
        }
        self.subject = (cx.local.database.generation, cx.state.scrubs);
        if cx.is_only_voter() {
            return self.confirm(cx);
        }
        self.step = Step::Barrier;
        cx.barrier()
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        match (self.step, outcome) {
            (_, Outcome::Failed(_)) => self.retry(),
            (Step::Barrier, Outcome::Done) => {
                self.step = Step::Hashing { since: cx.now };
                Next::Run(Job::Hash)
            }
            (Step::Hashing { since }, Outcome::Hash { hash, has_keys }) => {
                self.step = Step::Asking { hash, has_keys };
                // A peer needs about as long as this member.
                let limit = cx.config.request_timeout + 4 * (cx.now - since);
                Next::Run(Job::AskHashes {
                    revision: if is_compacted(hash) { 0 } else { hash.revision },
                    limit,
                })
            }
            (Step::Asking { hash, has_keys }, Outcome::Hashes(peers)) => {
                self.conclude(cx, hash, has_keys, peers)
            }
            (Step::Marking, Outcome::Done) => Next::Idle,
            (step, outcome) => unreachable!("{step:?} ends with {outcome:?}"),
        }
    }
}

impl Comparison {
    /// Whether the start may go on.
    pub(super) fn allows_start(&self) -> bool {
        self.allows_start
    }

    fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        hash: KvHash,
        has_keys: bool,
        mut peers: Vec<PeerHash>,
    ) -> Next {
        if cx.local.database.generation != self.subject.0 {
            return self.begin(cx);
        }
        peers.retain(|peer| !is_compacted(hash) || peer.current_revision == hash.revision);
        match judge(&cx.local.cluster, cx.id(), hash, &peers) {
            Verdict::Confirmed(wrong) => {
                for member_id in wrong {
                    tracing::warn!(peer = %format_args!("{member_id:x}"), "a peer has other data than the majority");
                }
                self.confirm(cx)
            }
            Verdict::Damaged if is_mutant!(DivergenceIgnored) && cx.config.alarms_on_divergence() => {
                self.retry()
            }
            Verdict::Damaged if has_keys => {
                cx.state.add_finding(Finding::new(
                    Damage::Diverged,
                    "the majority of the members has other data",
                ));
                Next::Idle
            }
            Verdict::Disputed if has_keys => {
                tracing::error!("the members have different data, and no majority agrees");
                self.retry()
            }
            Verdict::Damaged | Verdict::Disputed | Verdict::Unknown => self.retry(),
        }
    }

    fn confirm(&mut self, cx: &Context<'_>) -> Next {
        let (generation, scrubs) = self.subject;
        self.confirmed_scrubs = scrubs;
        if cx.local.database.is_verified {
            return Next::Idle;
        }
        self.step = Step::Marking;
        Next::Run(Job::MarkVerified(generation))
    }

    /// Sleeps after a comparison without a result.
    fn retry(&mut self) -> Next {
        self.failures = self.failures.saturating_add(1);
        if !self.allows_start {
            if self.failures < ATTEMPTS_AT_START {
                return Next::Sleep(PAUSE_AT_START);
            }
            tracing::warn!("the database could not be compared with the peers; serving it unchecked");
            (self.allows_start, self.failures) = (true, 1);
        }
        Next::Sleep(FIRST_PAUSE.saturating_mul(4u32.saturating_pow(self.failures - 1)).min(PAUSE_MAX))
    }
}

/// Whether no write has followed the last compaction. For that revision, a peer answers with the hash from before the
/// compaction, which is not comparable. Its hash of the current revision is, unless a write has followed.
fn is_compacted(hash: KvHash) -> bool {
    hash.revision == hash.compact_revision
}
