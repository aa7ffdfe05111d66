//! Compares the own state with those of the peers: after each pass of the scrubber, and while it is not confirmed.
//!
//! The member hashes its keys, asks the peers for their hashes at that revision and for their digests, and then looks up its
//! own digests at their indexes. A read barrier before each step keeps the three in the order of the log.

use std::time::Duration;

use stanchion_condition::Damage;
use stanchion_mvcc::KvHash;

use super::duty::{Context, Next, Task};
use super::verdict::{OwnState, PeerState, Verdict, is_contradicted, judge, other_revision};
use super::{Finding, Job, Local, Memory, Outcome};
use crate::is_mutant;
use crate::member::Digest;
use crate::membership::auto::round_limit;
use crate::repair::OUTVOTED;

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
    /// Number of scrubs before the last comparison that has confirmed the store. `None` if one is due without a scrub.
    confirmed_scrubs: Option<u64>,
    /// Number of comparisons without a result since then.
    failures: u32,
    /// The members, the connections and the last compaction at the last tick of a dispute.
    witnesses: (Vec<u64>, Vec<u64>, Option<KvHash>),
    /// The last process was outvoted, and no comparison has confirmed the state since.
    pub(super) was_outvoted: bool,
    allows_start: bool,
}

/// The job that runs.
#[derive(Debug, Default)]
enum Step {
    #[default]
    FirstBarrier,
    Hashing {
        since: Duration,
    },
    Asking(Evidence),
    SecondBarrier(Evidence),
    Digesting(Evidence),
    Marking,
}

#[derive(Debug)]
struct Evidence {
    keys: KvHash,
    has_keys: bool,
    /// Only the connected peers were asked. Their answers can allow the start, but decide nothing else.
    is_preliminary: bool,
    peers: Vec<PeerState>,
}

impl Task for Comparison {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        if cx.state.findings.has_damaged_database() {
            self.allows_start = true;
            return Next::Idle;
        }
        self.allows_start |= cx.local.database.is_verified && !self.was_outvoted;
        if cx.local.database.is_verified && self.confirmed_scrubs == Some(cx.state.scrubs) {
            self.failures = 0;
            return Next::Idle;
        }
        self.subject = (cx.local.database.generation, cx.state.scrubs);
        if cx.is_only_voter() {
            if self.was_outvoted {
                tracing::warn!(
                    "this member was outvoted; as the only voter, it serves its data although that may be wrong"
                );
            }
            return self.confirm(cx);
        }
        self.step = Step::FirstBarrier;
        cx.barrier()
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        let (step, next) = match (std::mem::take(&mut self.step), outcome) {
            (_, Outcome::Failed(_)) => return self.retry(),
            (Step::FirstBarrier, Outcome::Done) => (Step::Hashing { since: cx.now }, Next::Run(Job::Hash)),
            (Step::Hashing { since }, Outcome::Hash { hash, has_keys }) => {
                self.ask(cx, since, hash, has_keys)
            }
            (Step::Asking(evidence), Outcome::States(peers)) => {
                (Step::SecondBarrier(Evidence { peers, ..evidence }), cx.barrier())
            }
            (Step::SecondBarrier(evidence), Outcome::Done) => {
                let indexes = evidence.peers.iter().filter_map(|peer| Some(peer.digest?.index)).collect();
                (Step::Digesting(evidence), Next::Run(Job::Digests(indexes)))
            }
            (Step::Digesting(evidence), Outcome::Digests(own)) => return self.conclude(cx, &evidence, &own),
            (Step::Marking, Outcome::Done) => {
                self.was_outvoted = false;
                return self.begin(cx);
            }
            (step, outcome) => unreachable!("{step:?} ends with {outcome:?}"),
        };
        self.step = step;
        next
    }
}

impl Comparison {
    pub(super) fn new(memory: Memory) -> Comparison {
        let confirmed_scrubs =
            (!memory.begins_empty && !memory.was_outvoted && !memory.was_disputed).then_some(0);
        Comparison { confirmed_scrubs, was_outvoted: memory.was_outvoted, ..Comparison::default() }
    }

    /// Renews the outvote of the last process if damage prevents the comparison that could end it.
    pub(super) fn renew_outvote(&mut self, cx: &mut Context<'_>) {
        if self.was_outvoted
            && cx.state.findings.worst() == Some(Damage::Rows)
            && cx.state.alone_at == 0
            && !cx.is_only_voter()
        {
            // The revision of the majority is unknown, so it counts as another one.
            self.refuse_keys(cx, "damage prevents another comparison", Some(cx.local.database.revision));
        }
    }

    /// Makes a comparison due.
    pub(super) fn doubt(&mut self) {
        self.confirmed_scrubs = None;
    }

    /// Whether the start may go on.
    pub(super) fn allows_start(&self) -> bool {
        self.allows_start
    }

    /// Notes the members, connections and compactions during a dispute. Returns whether they have changed, which may have ended it.
    pub(super) fn has_new_witnesses(&mut self, local: &Local) -> bool {
        let members = local.cluster.members().map(|member| member.id).collect();
        let compaction = local.database.compaction_hashes.iter().copied().max_by_key(|it| it.revision);
        let witnesses = (members, local.connected.clone(), compaction);
        let is_new = std::mem::replace(&mut self.witnesses, witnesses) != self.witnesses;
        if is_new {
            self.failures = 0;
        }
        is_new
    }

    /// Asks the peers. Clients wait for a start, so it omits those without a connection once, and then gives them little time.
    fn ask(&self, cx: &Context<'_>, since: Duration, keys: KvHash, has_keys: bool) -> (Step, Next) {
        let mut absent: Vec<u64> = cx.state.peers.others(&cx.local.cluster).map(|peer| peer.id).collect();
        absent.retain(|id| !self.allows_start && !cx.local.connected.contains(id));
        let brief = (!absent.is_empty()).then(|| 2 * round_limit(cx.config.election_timeout));
        // A peer hashes about as long as this member.
        let limit = cx.config.request_timeout.min(brief.unwrap_or(Duration::MAX)) + 4 * (cx.now - since);
        let omitted = if self.failures == 0 && !self.was_outvoted { absent } else { Vec::new() };
        let evidence = Evidence { keys, has_keys, is_preliminary: !omitted.is_empty(), peers: Vec::new() };
        // For the revision of a compaction, a peer sends its hash from before it. Only the current one may be comparable.
        let revision = if keys.revision == keys.compact_revision { 0 } else { keys.revision };
        (Step::Asking(evidence), Next::Run(Job::AskStates { revision, limit, omitted }))
    }

    fn conclude(&mut self, cx: &mut Context<'_>, evidence: &Evidence, digests: &[Digest]) -> Next {
        let Evidence { keys, has_keys, is_preliminary, ref peers } = *evidence;
        let (cluster, database) = (&cx.local.cluster, &cx.local.database);
        if database.generation != self.subject.0 {
            return self.begin(cx);
        }
        let (is_verified, revision) = (database.is_verified, database.revision);
        let own = OwnState { member_id: cx.id(), is_verified, keys, has_keys, revision, digests };
        let verdict = judge(cluster, &own, peers);
        let other_revision = other_revision(cluster, &own, peers);
        // The peer that differs may be the one that has not answered.
        let is_partial = !has_all_answers(cx, &own, peers);
        // A peer without checksums, such as etcd, may have a copy of this database.
        let needs_copies = || {
            let witnesses = peers.iter().filter(|peer| peer.digest.is_some_and(|it| it.is_verified));
            judge(cluster, &own, &witnesses.copied().collect::<Vec<_>>()) != Verdict::Confirmed
        };
        match verdict {
            _ if is_preliminary => {
                (self.allows_start, self.failures) = (verdict == Verdict::Confirmed, 1);
                Next::Sleep(PAUSE_AT_START)
            }
            Verdict::Confirmed if is_partial && cx.state.is_disputed && !self.was_outvoted => self.retry(),
            Verdict::Confirmed
                if self.was_outvoted && (is_partial || is_contradicted(&own, peers)) && needs_copies() =>
            {
                let reason = "the peers that agree may have a copy of this database; \
                              restart this member when all others run and agree";
                self.refuse_keys(cx, reason, other_revision)
            }
            Verdict::Confirmed => {
                let without_digest = peers.iter().filter(|peer| peer.digest.is_none()).count();
                if without_digest > 0 {
                    tracing::info!(
                        peers = without_digest,
                        "users, roles, leases, members and alarms were not compared with the peers that run etcd"
                    );
                }
                self.confirm(cx)
            }
            Verdict::Outvoted(_) if is_mutant!(DivergenceIgnored) && cx.config.store_check.is_some() => {
                self.retry()
            }
            Verdict::Outvoted(difference) => self.refuse_keys(cx, &difference, other_revision),
            Verdict::Disputed(difference) if self.was_outvoted => {
                self.refuse_keys(cx, &difference, other_revision)
            }
            Verdict::Disputed(difference) => {
                tracing::error!(
                    difference,
                    "the members have different data; this one keeps and serves its own"
                );
                self.confirmed_scrubs = None;
                self.has_new_witnesses(cx.local);
                cx.state.begin_dispute(difference);
                self.retry()
            }
            Verdict::Unknown => self.retry(),
        }
    }

    fn confirm(&mut self, cx: &mut Context<'_>) -> Next {
        let (generation, scrubs) = self.subject;
        self.confirmed_scrubs = Some(scrubs);
        if std::mem::take(&mut cx.state.is_disputed) {
            tracing::info!("the members have the same data again");
        } else if cx.local.database.is_verified && !self.was_outvoted {
            self.failures = 0;
            return Next::Idle;
        }
        self.step = Step::Marking;
        Next::Run(Job::MarkVerified(generation))
    }

    /// Keeps the data for the operator, and serves none of it.
    fn refuse_keys(&mut self, cx: &mut Context<'_>, reason: &str, other_revision: Option<i64>) -> Next {
        if other_revision.is_some() {
            tracing::error!(
                remedy = "restart its clients with other endpoints",
                "this member forwards no calls, because its clients may have revisions that the others do not share"
            );
        }
        cx.state.other_revision = other_revision;
        cx.state.add_finding(Finding::new(Damage::Diverged, format!("{OUTVOTED}: {reason}")));
        (cx.state.is_disputed, self.allows_start) = (true, true);
        Next::Idle
    }

    /// Sleeps after a comparison without a result.
    fn retry(&mut self) -> Next {
        self.failures = self.failures.saturating_add(1);
        if !self.allows_start {
            if self.failures < ATTEMPTS_AT_START {
                return Next::Sleep(PAUSE_AT_START);
            }
            if self.was_outvoted {
                tracing::warn!(
                    "this member was outvoted; it serves no clients before a comparison with the peers"
                );
                return Next::Sleep(FIRST_PAUSE);
            }
            tracing::warn!("the database could not be compared with the peers; serving it unchecked");
            (self.allows_start, self.failures) = (true, 1);
        }
        Next::Sleep(FIRST_PAUSE.saturating_mul(4u32.saturating_pow(self.failures - 1)).min(PAUSE_MAX))
    }
}

/// Whether each peer has sent a comparable state, or has none yet. A damaged one sends none, and its other rows may be the last right ones.
fn has_all_answers(cx: &Context<'_>, own: &OwnState<'_>, states: &[PeerState]) -> bool {
    cx.state.peers.others(&cx.local.cluster).all(|peer| {
        states.iter().any(|state| state.member_id == peer.id && own.is_comparable(state))
            || peer.is_learner && peer.name.is_empty()
    })
}
