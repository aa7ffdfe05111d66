//! The times of an archive, which come from clocks that can jump.
//!
//! Times never decrease within a history. A clock that is set back begins another history. A clock that jumps ahead looks like
//! a leader that was away: both leave a *silence*, a span in which nothing was archived.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Archive, Point, Unreachable};
use crate::name::History;
use crate::note::Kind;

/// Difference between two times from which it counts as a silence or as a clock that was set back, in milliseconds.
pub const JUMP_MS: u64 = 60_000;

/// The states that stay restorable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Length of the period in milliseconds. Silences and the time between histories do not count.
    pub period_ms: u64,
    /// Latest end of the period, in milliseconds since 1970. It is a time from before the listing, which may lack the note of
    /// a later silence.
    pub until_ms: u64,
}

impl Archive {
    /// The silences of a history, each with the time before and after it.
    fn silences(&self, history: History) -> impl Iterator<Item = (u64, u64)> {
        self.notes(history).filter_map(|note| match note.kind {
            Kind::Silent(from_ms) => Some((from_ms, note.at.time_ms)),
            _ => None,
        })
    }

    /// The times of a history's first base and of its end.
    fn lifetime(&self, history: History) -> Option<(u64, u64)> {
        Some((self.bases(history).next()?.at.time_ms, self.end(history)?.time_ms))
    }

    /// Whether the clock of a history has jumped over a time. This is certain if another history begins or ends in the silence.
    fn skips(&self, history: History, time_ms: u64) -> bool {
        let others =
            || self.histories().filter(|other| *other != history).filter_map(|other| self.lifetime(other));
        self.silences(history).any(|(from_ms, to_ms)| {
            let is_inside = |time_ms: u64| from_ms < time_ms && time_ms < to_ms;
            is_inside(time_ms) && others().any(|(first_ms, end_ms)| is_inside(first_ms) || is_inside(end_ms))
        })
    }

    /// The only history that has a time, if there is one. `ranked` has the newest history first.
    pub(super) fn history_at(
        &self,
        ranked: &[History],
        time_ms: u64,
    ) -> Result<Option<History>, Unreachable> {
        let spans = |history: &History| self.spans(*history, Point::Time(time_ms));
        let has_begun =
            |history: &History| self.lifetime(*history).is_some_and(|(first_ms, _)| first_ms <= time_ms);
        let begun: Vec<History> = ranked
            .iter()
            .copied()
            .filter(|history| has_begun(history) && !self.skips(*history, time_ms))
            .collect();
        let Some(first) = ranked.iter().copied().find(spans) else { return Ok(None) };
        // In format 1, a deposed leader could begin a history while the earlier one went on.
        if !ranked.iter().any(|history| self.knows_ancestors(*history) && has_begun(history)) {
            return Ok(Some(first));
        }
        match begun.split_first() {
            Some((newest, older)) if spans(newest) && !older.iter().any(spans) => Ok(Some(*newest)),
            _ => Err(Unreachable::Ambiguous { histories: ranked.iter().copied().filter(spans).collect() }),
        }
    }

    /// The silence of a history that contains a time: the times before and after it.
    #[must_use]
    pub fn silence_at(&self, history: History, time_ms: u64) -> Option<(u64, u64)> {
        self.silences(history).find(|(from_ms, to_ms)| *from_ms < time_ms && time_ms < *to_ms)
    }

    /// Checks that a time means the same in its history as on the clock of the reader, which shows `now_ms`.
    ///
    /// # Errors
    /// Those of [`plan`](Self::plan), and [`Unreachable::Future`] if the history ends in the reader's future. Times before a
    /// silence that explains the difference are accepted. So are future ones, which can only be times of the leader's clock.
    pub fn check_time(&self, time_ms: u64, now_ms: u64) -> Result<(), Unreachable> {
        let history = self.plan(Point::Time(time_ms))?.base.history;
        let (end_ms, limit_ms) = (self.end(history).map_or(0, |end| end.time_ms), now_ms + JUMP_MS);
        let explains = |(from_ms, to_ms): (u64, u64)| {
            time_ms <= from_ms && end_ms <= limit_ms + to_ms.saturating_sub(from_ms)
        };
        if end_ms <= limit_ms || time_ms > limit_ms || self.silences(history).any(explains) {
            return Ok(());
        }
        Err(Unreachable::Future { history, end_ms })
    }

    /// For each selected history, the time from which its states stay.
    ///
    /// The period is counted backwards from the end of the head, through the times at which leaders have written. A wrong clock
    /// therefore makes no state older.
    pub(super) fn retained_from(
        &self,
        Retention { period_ms, until_ms }: Retention,
        is_selected: impl Fn(History) -> bool,
    ) -> BTreeMap<History, u64> {
        let (mut retained, mut left_ms) = (BTreeMap::new(), period_ms);
        // The start of the period in the head, and the history in which the period really starts.
        let (mut head_ms, mut oldest) = (None, None);
        for history in self.ranked().into_iter().filter(|history| is_selected(*history)) {
            let Some((first_ms, end_ms)) = self.lifetime(history) else { continue };
            let mut time_ms = if head_ms.is_none() { end_ms.min(until_ms) } else { end_ms };
            let mut silences: Vec<_> =
                self.silences(history).filter(|(_, to_ms)| *to_ms > first_ms).collect();
            silences.sort_unstable_by_key(|(_, to_ms)| Reverse(*to_ms));
            for (from_ms, to_ms) in silences {
                let Some(rest_ms) = left_ms.checked_sub(time_ms.saturating_sub(to_ms)) else { break };
                (left_ms, time_ms) = (rest_ms, time_ms.min(from_ms));
            }
            let from_ms = if oldest.is_some() { u64::MAX } else { time_ms.saturating_sub(left_ms) };
            let head_ms = *head_ms.get_or_insert(from_ms);
            // Histories of format 1 can have run at the same time.
            retained
                .insert(history, if self.origin(history).is_some() { from_ms } else { from_ms.min(head_ms) });
            left_ms = left_ms.saturating_sub(time_ms.saturating_sub(first_ms));
            oldest = oldest.or((from_ms >= first_ms).then_some(history));
        }
        for history in self.histories().filter(|history| is_selected(*history)) {
            // A history without a base has no states.
            let is_over = oldest.is_some_and(|oldest| history < oldest);
            retained.entry(history).or_insert(if is_over { u64::MAX } else { head_ms.unwrap_or(0) });
        }
        retained
    }
}
