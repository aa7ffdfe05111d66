//! The only place in which the supervisor moves the leadership.
//!
//! A duty names its [`Reason`] and the voters that would help. [`request`] decides whether a transfer begins, and selects the successor.

mod pause;
pub(super) mod ranking;

use std::time::Duration;

use super::Action;
use super::duty::Context;
pub(super) use pause::{PAUSE, Pause, is_paused, watch_leader};

/// Election timeouts after which a transfer is repeated. Writes wait during each attempt.
const RETRY: u32 = 10;

/// The reason for a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// The disk of the leader is sick.
    Disk,
    /// Its disk is frozen, or its write buffer is full. A leader cannot pause its appends, so its memory would grow.
    FailedDisk,
    /// It is far from its majority.
    Distance,
    /// Its database is damaged, but it applies entries.
    Damage,
    /// It applies no entries, so no lease expires.
    Stalled,
    /// This follower has lost acknowledged entries.
    ShortLog,
    /// A step of `--auto-join` or `--leader-priority`, with its text. Its round has checked the pause and the links.
    Membership(&'static str),
}

impl Reason {
    fn text(self) -> &'static str {
        match self {
            Reason::Disk | Reason::FailedDisk => "its disk is much faster",
            Reason::Distance => "it is much nearer to a majority",
            Reason::Damage | Reason::Stalled => "the database of the leader is damaged",
            Reason::ShortLog => "only another leader sends the lost entries again",
            Reason::Membership(text) => text,
        }
    }

    /// Whether the fault may recur at each leader.
    fn begins_pause(self) -> bool {
        matches!(self, Reason::Disk | Reason::FailedDisk | Reason::Distance)
    }

    fn awaits_pause(self) -> bool {
        matches!(self, Reason::Disk | Reason::Distance)
    }

    /// Whether the present leader is better than one that would cut off a voter.
    fn needs_all_links(self) -> bool {
        matches!(self, Reason::Disk | Reason::Distance | Reason::Damage)
    }
}

/// The last transfer that this member has begun.
#[derive(Debug)]
pub(super) struct Attempt {
    time: Duration,
    term: u64,
    reason: Reason,
    to: u64,
    /// The targets of this attempt and of those that it repeats, the oldest first.
    tried: Vec<u64>,
}

/// Begins a transfer to the best of the `candidates`, unless it must wait. Call it as long as the reason holds.
pub(super) fn request(cx: &mut Context<'_>, reason: Reason, mut candidates: Vec<u64>) {
    let (now, term, retry) = (cx.now, cx.local.leadership.term, cx.config.election_timeout * RETRY);
    let repeated = cx.state.transfer.as_ref().filter(|last| {
        let is_recent = now < last.time + retry + PAUSE;
        is_recent && last.reason == reason && (last.term == term || candidates.contains(&last.to))
    });
    let is_too_soon = repeated.is_some_and(|last| now < last.time + retry);
    if is_too_soon || reason.awaits_pause() && is_paused(cx) {
        return;
    }
    let ranking = cx.ranking();
    if reason.needs_all_links() {
        candidates.retain(|id| !ranking.cuts_off_voter(*id));
    }
    let mut tried = repeated.map(|last| last.tried.clone()).unwrap_or_default();
    let Some(to) = ranking.best(candidates, &tried) else { return };
    tried.retain(|id| *id != to);
    tried.push(to);
    cx.state.transfer = Some(Attempt { time: now, term, reason, to, tried });
    if reason.begins_pause() {
        pause::begin(cx, term);
    }
    tracing::info!(transferee = %format_args!("{to:x}"), reason = reason.text(), "leadership transfer starting");
    cx.act(Action::TransferLeader(to));
}

/// Whether this leader has begun a transfer within the last election timeout.
pub(super) fn is_under_way(cx: &Context<'_>) -> bool {
    let is_recent = |last: &Attempt| cx.now < last.time + cx.config.election_timeout;
    cx.leads() && cx.state.transfer.as_ref().is_some_and(is_recent)
}

/// Gives a transfer the time for its two round trips. Raft would give up after an election timeout.
pub(super) fn prolong(cx: &mut Context<'_>) {
    let election = cx.config.election_timeout;
    let Some(last) = cx.state.transfer.as_ref().filter(|it| it.term == cx.local.leadership.term) else {
        return;
    };
    let round_trip = cx.local.latencies.links.get(&last.to).copied().unwrap_or_default().min(election * 2);
    if cx.now + election < last.time + round_trip * 2 {
        cx.act(Action::ProlongTransfer);
    }
}
