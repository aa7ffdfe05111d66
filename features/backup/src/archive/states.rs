//! The definition of the restorable states: a usable base, and usable segments without a gap behind it.

use super::Archive;
use crate::name::{Base, History, Name, Position, Segment};
use crate::note::Kind;
use crate::when::time_text;

/// State to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The newest state.
    Newest,
    /// The state directly after this revision.
    Revision(i64),
    /// The state at this time, in milliseconds since 1970.
    Time(u64),
    /// The state directly after an entry. Changes of leases and users are entries without a revision of their own.
    Entry {
        /// The revision after the entry.
        revision: i64,
        /// Index of the entry.
        index: u64,
    },
}

impl Point {
    /// Whether the state at `at` is this one or an earlier one.
    fn is_from(self, at: Position) -> bool {
        match self {
            Point::Newest => true,
            Point::Revision(revision) => at.revision <= revision,
            Point::Time(time_ms) => at.time_ms <= time_ms,
            Point::Entry { revision, index } => at.revision <= revision && at.index <= index,
        }
    }

    /// Whether the state at `at` is this one or a later one.
    fn is_until(self, at: Position) -> bool {
        match self {
            Point::Newest => false,
            Point::Revision(revision) => at.revision >= revision,
            Point::Time(time_ms) => at.time_ms >= time_ms,
            Point::Entry { revision, index } => at.revision >= revision && at.index >= index,
        }
    }
}

/// Objects from which a state is restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The base.
    pub base: Base,
    /// Segments after the base, in log order. They may overlap, but have no gap.
    pub segments: Vec<Segment>,
}

impl Plan {
    /// The last entry that the objects contain.
    #[must_use]
    pub fn end(&self) -> Position {
        self.segments.last().map_or(self.base.at, |segment| segment.last)
    }
}

/// Reason why a state cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreachable {
    /// The archive lacks a complete base.
    #[error("the archive has no complete base yet")]
    Empty,
    /// The selected history has no complete base.
    #[error("the archive has no history {0} with a complete base")]
    NoHistory(History),
    /// The oldest base is newer than the state.
    #[error("the archive begins at {}", state(.oldest))]
    TooOld {
        /// The oldest base.
        oldest: Position,
    },
    /// The archive ends before the state.
    #[error("the archive ends at {}", state(.newest))]
    TooNew {
        /// The last entry.
        newest: Position,
    },
    /// The state is between two histories, or needs missing or unusable objects.
    #[error(
        "the archive lacks this state: {cause}{}{}",
        neighbour("before", .before.as_ref()), neighbour("after", .after.as_ref())
    )]
    Gap {
        /// The reason.
        cause: String,
        /// The last restorable state before it.
        before: Option<Position>,
        /// The first restorable state after it.
        after: Option<Position>,
    },
    /// The archive has the entries around a time, but not their times.
    #[error(
        "the times of the writes between {} and {} are unknown; select one of these times, or a revision up to {}",
        time_text(*.from_ms), time_text(.until.time_ms), .until.revision
    )]
    Untimed {
        /// The last known time before them, in milliseconds since 1970.
        from_ms: u64,
        /// The last of these entries.
        until: Position,
    },
    /// A time does not name one state, because clocks have jumped or two clusters have written.
    #[error(
        "this time does not select one state, because a leader's clock has jumped or two clusters have run; select a revision, \
         or restore with --history {}",
        .histories.iter().map(History::to_string).collect::<Vec<_>>().join(" or ")
    )]
    Ambiguous {
        /// The histories that have the time.
        histories: Vec<History>,
    },
    /// The clock of a history is ahead of the reader's.
    #[error(
        "the archive goes on until {}, so the leader's clock is ahead of this machine's; select a revision, or restore with \
         --history {history} to use the leader's times",
        time_text(*.end_ms)
    )]
    Future {
        /// The history.
        history: History,
        /// Its end, in milliseconds since 1970.
        end_ms: u64,
    },
}

fn state(at: &Position) -> String {
    format!("revision {} and {}", at.revision, time_text(at.time_ms))
}

fn neighbour(side: &str, at: Option<&Position>) -> String {
    at.map(|at| format!("; the nearest state {side} it is at {}", state(at))).unwrap_or_default()
}

/// A period without gaps, for which every state can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    /// The history.
    pub history: History,
    /// The oldest base.
    pub from: Position,
    /// The last entry, with the last time at which it was the last one.
    pub to: Position,
    /// Number of bases.
    pub bases: usize,
    /// Number of segments.
    pub segments: usize,
}

impl Archive {
    /// The restorable periods, oldest first. Those of the head are the last ones.
    #[must_use]
    pub fn periods(&self) -> Vec<Period> {
        self.ranked().into_iter().rev().flat_map(|history| self.periods_of(history)).collect()
    }

    /// The histories with a complete base: the head, then the others from the newest one.
    pub(super) fn ranked(&self) -> Vec<History> {
        let head = self.head();
        let others = self.histories.iter().rev().filter(|(_, contents)| !contents.bases.is_empty());
        head.into_iter()
            .chain(others.map(|(history, _)| *history).filter(|other| Some(*other) != head))
            .collect()
    }

    fn periods_of(&self, history: History) -> Vec<Period> {
        let mut periods: Vec<Period> = Vec::new();
        for Base { at, .. } in self.usable_bases(history) {
            if periods.last().is_none_or(|period| period.to.index < at.index) {
                let chain = self.chain(history, at.index);
                let to = chain.last().map_or(at, |segment| segment.last);
                periods.push(Period { history, from: at, to, bases: 0, segments: chain.len() });
            }
            let Some(period) = periods.last_mut() else { continue };
            period.bases += 1;
            period.to.revision = period.to.revision.max(at.revision);
            period.to.time_ms = period.to.time_ms.max(at.time_ms);
        }
        for heartbeat in self.notes(history).filter(|note| note.is_heartbeat()) {
            if let Some(period) = periods.iter_mut().find(|period| period.to.index == heartbeat.at.index) {
                period.to.time_ms = period.to.time_ms.max(heartbeat.at.time_ms);
            }
        }
        periods
    }

    /// The fewest usable segments with the entries after `index`, up to the first gap.
    #[must_use]
    pub fn chain(&self, history: History, index: u64) -> Vec<Segment> {
        let mut chain: Vec<Segment> = Vec::new();
        let end = |chain: &[Segment]| chain.last().map_or(index, |segment| segment.last.index);
        for segment in self.segments(history).filter(|segment| self.is_usable(Name::Segment(*segment))) {
            if segment.first.saturating_sub(1) > end(&chain) {
                break;
            }
            if segment.last.index > end(&chain) {
                while chain.split_last().is_some_and(|(_, rest)| segment.first.saturating_sub(1) <= end(rest))
                {
                    chain.pop();
                }
                chain.push(segment);
            }
        }
        chain
    }

    /// The spans of a period in which only revisions select a state: the time before each, and its end.
    pub fn untimed(&self, period: &Period) -> impl Iterator<Item = (u64, Position)> {
        let spans = self.notes(period.history).filter_map(|note| match note.kind {
            Kind::Untimed(from_ms) => Some((from_ms, note.at)),
            _ => None,
        });
        spans.filter(|(from_ms, until)| *from_ms < period.to.time_ms && until.time_ms > period.from.time_ms)
    }

    /// Selects the objects for a state. If several histories contain a revision, the newest one counts.
    ///
    /// # Errors
    /// [`Unreachable`].
    pub fn plan(&self, point: Point) -> Result<Plan, Unreachable> {
        self.plan_in(None, point)
    }

    /// Selects the objects for a state of one history, or of any one. Another state never replaces a missing one.
    ///
    /// # Errors
    /// [`Unreachable`].
    pub fn plan_in(&self, only: Option<History>, point: Point) -> Result<Plan, Unreachable> {
        let mut histories = self.ranked();
        histories.retain(|history| only.is_none_or(|only| only == *history));
        if histories.is_empty() {
            return Err(only.map_or(Unreachable::Empty, Unreachable::NoHistory));
        }
        if let (None, Point::Time(time_ms)) = (only, point)
            && let Some(owner) = self.history_at(&histories, time_ms)?
        {
            histories = vec![owner];
        }
        let Some(owner) = histories.iter().copied().find(|history| self.spans(*history, point)) else {
            return Err(self.outside(&histories, point));
        };
        if point == Point::Newest {
            let plan = self.plan_last(owner);
            let is_whole = |plan: &Plan| self.end(owner).is_some_and(|end| plan.end().index >= end.index);
            return plan.filter(is_whole).ok_or_else(|| self.gap(owner, point));
        }
        // Histories of one timeline have the same states.
        histories.retain(|history| self.descent(*history).timeline == self.descent(owner).timeline);
        let mut periods =
            histories.into_iter().flat_map(|history| self.periods_of(history).into_iter().rev());
        let period = periods.find(|period| point.is_from(period.from) && point.is_until(period.to));
        let period = period.ok_or_else(|| self.gap(owner, point))?;
        if let Point::Time(time_ms) = point
            && let Some((from_ms, until)) =
                self.untimed(&period).find(|(from_ms, until)| *from_ms < time_ms && time_ms < until.time_ms)
        {
            return Err(Unreachable::Untimed { from_ms, until });
        }
        self.plan_within(&period, point).ok_or_else(|| self.gap(owner, point))
    }

    /// Selects the objects for the last restorable state of a history. Later states may be lost.
    #[must_use]
    pub fn plan_last(&self, history: History) -> Option<Plan> {
        self.plan_within(self.periods_of(history).last()?, Point::Newest)
    }

    /// Selects the objects for a state of a period.
    #[must_use]
    pub fn plan_within(&self, period: &Period, point: Point) -> Option<Plan> {
        let mut bases = self.usable_bases(period.history).rev();
        let base = bases.find(|base| base.at.index <= period.to.index && point.is_from(base.at))?;
        let mut segments = self.chain(period.history, base.at.index);
        // In format 1, the next segment can have entries of the same millisecond.
        let is_behind = |at: Position| point.is_until(at) && point != Point::Time(at.time_ms);
        if let Some(last) = segments.iter().position(|segment| is_behind(segment.last)) {
            segments.truncate(last + 1);
        }
        Some(Plan { base, segments })
    }

    /// Whether a history has the state, or would have it without damage.
    #[must_use]
    pub fn spans(&self, history: History, point: Point) -> bool {
        let reaches = |end| point == Point::Newest || point.is_until(end);
        let ends = self.bases(history).map(|base| base.at).chain(self.end(history));
        self.bases(history).any(|base| point.is_from(base.at)) && ends.into_iter().any(reaches)
    }

    /// Describes a state that its history has lost.
    fn gap(&self, history: History, point: Point) -> Unreachable {
        let periods = self.periods_of(history);
        let before = periods.iter().rev().find(|period| point.is_from(period.from)).map(|period| period.to);
        let after = periods.iter().find(|period| !point.is_from(period.from)).map(|period| period.from);
        let is_needed = |name: &Name| {
            let index = name.at().index;
            name.history() == history
                && before.is_none_or(|before| index > before.index)
                && after.is_none_or(|after| index <= after.index)
        };
        let cause = self.unusable.iter().find(|(name, _)| is_needed(name)).map(|(_, reason)| reason.clone());
        let missing =
            || format!("segments after index {} are missing", before.map_or(0, |before| before.index));
        Unreachable::Gap { cause: cause.unwrap_or_else(missing), before, after }
    }

    /// Describes a state that none of the histories spans.
    fn outside(&self, histories: &[History], point: Point) -> Unreachable {
        let key = |at: &Position| (matches!(point, Point::Time(_)).then_some(at.time_ms), at.revision);
        let periods: Vec<Period> = histories.iter().flat_map(|history| self.periods_of(*history)).collect();
        let (earlier, later): (Vec<&Period>, _) =
            periods.iter().partition(|period| point.is_from(period.from));
        let before = earlier.iter().map(|period| period.to).max_by_key(key);
        match (before, later.iter().map(|period| period.from).min_by_key(key)) {
            (None, Some(oldest)) => Unreachable::TooOld { oldest },
            (Some(newest), None) => Unreachable::TooNew { newest },
            (None, None) => self.gap(histories[0], point),
            (before, after) => {
                Unreachable::Gap { cause: "it is between two histories".to_owned(), before, after }
            }
        }
    }
}
