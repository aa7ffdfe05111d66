//! The archive as its listing shows it: which states can be restored, from which objects, and which objects are obsolete.

use std::collections::{BTreeMap, BTreeSet};

use crate::name::{Base, History, Name, Position, Segment};

/// State to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// The newest state.
    Newest,
    /// The state directly after this revision.
    Revision(i64),
    /// The state at this time, in milliseconds since 1970.
    Time(u64),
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
    /// There is no complete base.
    #[error("the archive has no complete base yet")]
    Empty,
    /// The oldest base is newer than the state.
    #[error("the archive begins at revision {}", .oldest.revision)]
    TooOld {
        /// The oldest base.
        oldest: Position,
    },
    /// The archive ends before the revision.
    #[error("the archive ends at revision {}", .newest.revision)]
    TooNew {
        /// The last entry.
        newest: Position,
    },
    /// Segments are missing.
    #[error(
        "the segments from index {} to {} are missing; the newest state before them has revision {}",
        .before.index + 1, .next - 1, .before.revision
    )]
    Gap {
        /// The last entry before the gap.
        before: Position,
        /// First index after the gap.
        next: u64,
    },
}

/// A period without gaps, for which every state can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    /// The history.
    pub history: History,
    /// The oldest complete base.
    pub from: Position,
    /// The last entry.
    pub to: Position,
    /// Number of complete bases.
    pub bases: usize,
    /// Number of segments.
    pub segments: usize,
}

#[derive(Debug, Default)]
struct Contents {
    /// Complete bases.
    bases: BTreeSet<Base>,
    unfinished: BTreeSet<Base>,
    segments: BTreeSet<Segment>,
}

/// The objects of an archive.
#[derive(Debug, Default)]
pub struct Archive {
    histories: BTreeMap<History, Contents>,
    parts: BTreeMap<Base, Vec<u64>>,
}

impl Archive {
    /// Reads a listing. Other names than those of archives are ignored.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Archive {
        let mut archive = Archive::default();
        names.into_iter().filter_map(Name::parse).for_each(|name| archive.add(name));
        archive
    }

    /// Adds an object.
    pub fn add(&mut self, name: Name) {
        let (Name::Part(Base { history, .. }, _)
        | Name::Complete(Base { history, .. })
        | Name::Segment(Segment { history, .. })) = name;
        let contents = self.histories.entry(history).or_default();
        match name {
            Name::Part(base, part) => {
                self.parts.entry(base).or_default().push(part);
                if !contents.bases.contains(&base) {
                    contents.unfinished.insert(base);
                }
            }
            Name::Complete(base) => {
                contents.unfinished.remove(&base);
                contents.bases.insert(base);
            }
            Name::Segment(segment) => _ = contents.segments.insert(segment),
        }
    }

    /// The newest complete base of each history of a cluster, newest history first.
    pub fn newest_bases(&self, cluster_id: u64) -> impl Iterator<Item = Base> {
        let own = self.histories.iter().rev().filter(move |(history, _)| history.cluster_id == cluster_id);
        own.filter_map(|(_, contents)| contents.bases.last().copied())
    }

    /// The restorable periods, oldest first.
    #[must_use]
    pub fn periods(&self) -> Vec<Period> {
        let period = |(history, contents): (&History, &Contents)| {
            let from = contents.bases.first()?;
            Some(Period {
                history: *history,
                from: from.at,
                to: contents.last(from),
                bases: contents.bases.len(),
                segments: contents.segments.len(),
            })
        };
        self.histories.iter().filter_map(period).collect()
    }

    /// Checks that a history has no gap behind its first base.
    ///
    /// # Errors
    /// [`Unreachable::Gap`].
    pub fn check(&self, history: &History) -> Result<(), Unreachable> {
        let contents = self.histories.get(history).ok_or(Unreachable::Empty)?;
        let first = contents.bases.first().ok_or(Unreachable::Empty)?;
        contents.plan(*first, Point::Newest).map(drop)
    }

    /// Selects the objects for a state.
    ///
    /// If several histories contain the state, the newest one counts. Two histories can overlap after a change of
    /// leadership. The state at a time comes from the history with the last write before it.
    ///
    /// # Errors
    /// [`Unreachable`].
    pub fn plan(&self, point: Point) -> Result<Plan, Unreachable> {
        let starts = |contents: &Contents| {
            let reaches = |base: &&Base| match point {
                Point::Newest => true,
                Point::Revision(revision) => base.at.revision <= revision,
                Point::Time(time_ms) => base.at.time_ms <= time_ms,
            };
            contents.bases.iter().rev().find(reaches).copied()
        };
        let candidates = self.histories.values().filter_map(|contents| Some((contents, starts(contents)?)));
        // Of equal keys, the last one counts: the newest history.
        let best = candidates.max_by_key(|(contents, base)| match (contents.last(base), point) {
            (last, Point::Newest) => last.time_ms,
            (last, Point::Time(time_ms)) => last.time_ms.min(time_ms),
            (last, Point::Revision(revision)) => u64::from(last.revision >= revision),
        });
        if let Some((contents, base)) = best {
            return contents.plan(base, point);
        }
        let bases = self.histories.values().flat_map(|contents| &contents.bases);
        let oldest = bases.map(|base| base.at).min_by_key(|at| at.time_ms);
        Err(oldest.map_or(Unreachable::Empty, |oldest| Unreachable::TooOld { oldest }))
    }

    /// Names of the objects that no state from `from_ms` on needs. Delete them in this order: then every remaining
    /// base keeps its segments after an interruption.
    #[must_use]
    pub fn obsolete(&self, from_ms: u64) -> Vec<Name> {
        let needed = self.plan(Point::Time(from_ms)).ok().map(|plan| plan.base);
        let Some(needed) = needed else { return Vec::new() };
        let mut names = Vec::new();
        for (history, contents) in &self.histories {
            let objects = contents.segments.iter().map(|segment| segment.last);
            let mut objects =
                objects.chain(contents.bases.iter().chain(&contents.unfinished).map(|base| base.at));
            let is_over = *history != needed.history && objects.all(|at| at.time_ms < from_ms);
            let first = contents.bases.iter().rev().find(|base| base.at.time_ms <= from_ms);
            let is_before = |index: u64| is_over || first.is_some_and(|first| index < first.at.index);
            for base in contents.bases.iter().filter(|base| is_before(base.at.index)) {
                names.push(Name::Complete(*base));
                names.extend(self.parts_of(base));
            }
            // An upload in progress is newer than all complete bases.
            let newest = contents.bases.last();
            let stale = |base: &&Base| is_over || newest.is_some_and(|newest| *base < newest);
            names.extend(contents.unfinished.iter().filter(stale).flat_map(|base| self.parts_of(base)));
            // A base contains the entry of its index.
            let segments = contents
                .segments
                .iter()
                .filter(|segment| is_over || first.is_some_and(|first| segment.last.index <= first.at.index));
            names.extend(segments.map(|segment| Name::Segment(*segment)));
        }
        names
    }

    /// Names of all objects.
    #[must_use]
    pub fn names(&self) -> Vec<Name> {
        let parts = self.parts.keys().flat_map(|base| self.parts_of(base));
        let complete = self.histories.values().flat_map(|contents| &contents.bases);
        let segments = self.histories.values().flat_map(|contents| &contents.segments);
        parts
            .chain(complete.map(|base| Name::Complete(*base)))
            .chain(segments.map(|s| Name::Segment(*s)))
            .collect()
    }

    fn parts_of(&self, base: &Base) -> impl Iterator<Item = Name> {
        let base = *base;
        self.parts.get(&base).into_iter().flatten().map(move |part| Name::Part(base, *part))
    }
}

impl Contents {
    /// The last entry of the history, which has this base.
    fn last(&self, base: &Base) -> Position {
        let newest = self.segments.iter().map(|segment| segment.last).max();
        newest.filter(|last| last.index > base.at.index).unwrap_or(base.at)
    }

    fn after(&self, base: &Base) -> impl Iterator<Item = &Segment> {
        let index = base.at.index;
        self.segments.iter().filter(move |segment| segment.last.index > index)
    }

    fn plan(&self, base: Base, point: Point) -> Result<Plan, Unreachable> {
        let mut plan = Plan { base, segments: Vec::new() };
        let reached = |at: Position| match point {
            Point::Newest => false,
            Point::Revision(revision) => at.revision >= revision,
            Point::Time(time_ms) => at.time_ms > time_ms,
        };
        // The revision in a base's name may be later than that of the database, so that the log has to confirm it.
        for segment in self.after(&base) {
            let end = plan.end();
            if !plan.segments.is_empty() && reached(end) {
                break;
            }
            if segment.first > end.index + 1 {
                return Err(Unreachable::Gap { before: end, next: segment.first });
            }
            if segment.last.index > end.index {
                plan.segments.push(*segment);
            }
        }
        match point {
            Point::Revision(revision) if plan.end().revision < revision => {
                Err(Unreachable::TooNew { newest: plan.end() })
            }
            _ => Ok(plan),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: History = History { began_ms: 1000, cluster_id: 7 };
    const SECOND: History = History { began_ms: 5000, cluster_id: 7 };

    /// An entry of which all figures follow from the index: one write each 10 ms.
    fn at(index: u64) -> Position {
        Position { index, term: 2, revision: index.cast_signed() + 1, time_ms: 1000 + index * 10 }
    }

    fn base(history: History, index: u64) -> Base {
        Base { history, at: at(index) }
    }

    fn segment(history: History, first: u64, last: u64) -> Segment {
        Segment { history, first, last: at(last) }
    }

    fn archive(bases: &[Base], segments: &[Segment]) -> Archive {
        let mut archive = Archive::default();
        for base in bases {
            archive.add(Name::Part(*base, 0));
            archive.add(Name::Complete(*base));
        }
        segments.iter().for_each(|segment| archive.add(Name::Segment(*segment)));
        archive
    }

    #[test]
    fn a_plan_has_the_newest_base_and_all_entries_behind_it() {
        let segments =
            [segment(FIRST, 1, 9), segment(FIRST, 10, 19), segment(FIRST, 20, 29), segment(FIRST, 30, 39)];
        let archive = archive(&[base(FIRST, 4), base(FIRST, 22)], &segments);
        let plan = |point| archive.plan(point).map(|plan| (plan.base.at.index, plan.segments));
        assert_eq!(plan(Point::Newest), Ok((22, segments[2..].to_vec())));
        assert_eq!(plan(Point::Revision(40)), Ok((22, segments[2..].to_vec())));
        assert_eq!(plan(Point::Revision(15)), Ok((4, segments[..2].to_vec())));
        // The segment with the first later entry shows that no earlier one is missing.
        assert_eq!(plan(Point::Time(1195)), Ok((4, segments[..3].to_vec())));
        assert_eq!(plan(Point::Revision(41)), Err(Unreachable::TooNew { newest: at(39) }));
        assert_eq!(plan(Point::Revision(4)), Err(Unreachable::TooOld { oldest: at(4) }));
        assert_eq!(plan(Point::Time(1039)), Err(Unreachable::TooOld { oldest: at(4) }));
        assert_eq!(Archive::default().plan(Point::Newest), Err(Unreachable::Empty));
    }

    #[test]
    fn duplicates_are_left_out_and_gaps_refused() {
        let segments =
            [segment(FIRST, 5, 9), segment(FIRST, 5, 12), segment(FIRST, 8, 11), segment(FIRST, 13, 14)];
        let whole = archive(&[base(FIRST, 4)], &segments);
        let plan = whole.plan(Point::Newest).unwrap();
        assert_eq!(plan.segments, [segments[0], segments[1], segments[3]]);
        let torn = archive(&[base(FIRST, 4)], &[segments[0], segments[3]]);
        let gap = Unreachable::Gap { before: at(9), next: 13 };
        assert_eq!(torn.plan(Point::Newest), Err(gap.clone()));
        assert!(gap.to_string().starts_with("the segments from index 10 to 12 are missing"), "{gap}");
        assert!(torn.plan(Point::Revision(9)).is_ok(), "before the gap");
        // An older history never replaces a damaged one silently.
        let mut both = archive(&[base(FIRST, 4)], &[segments[0]]);
        both.add(Name::Complete(base(SECOND, 20)));
        both.add(Name::Segment(segment(SECOND, 22, 23)));
        assert!(matches!(both.plan(Point::Newest), Err(Unreachable::Gap { .. })));
    }

    #[test]
    fn the_history_with_the_last_write_counts() {
        // The second history began with a change of leadership, and the first one went on.
        let both =
            archive(&[base(FIRST, 4), base(SECOND, 10)], &[segment(FIRST, 5, 30), segment(SECOND, 11, 12)]);
        let history = |point| both.plan(point).unwrap().base.history;
        assert_eq!(history(Point::Newest), FIRST);
        assert_eq!(history(Point::Time(1125)), FIRST);
        assert_eq!(history(Point::Time(1119)), SECOND);
        assert_eq!(history(Point::Revision(12)), SECOND);
        assert_eq!(history(Point::Revision(20)), FIRST);
    }

    #[test]
    fn pruning_keeps_every_state_of_the_period() {
        let segments = [segment(FIRST, 1, 9), segment(FIRST, 10, 19), segment(FIRST, 20, 29)];
        let mut archive = archive(&[base(FIRST, 0), base(FIRST, 12), base(FIRST, 25)], &segments);
        let abandoned = base(FIRST, 14);
        archive.add(Name::Part(abandoned, 0));
        let lost = |from_ms| archive.obsolete(from_ms);
        let first = [Name::Complete(base(FIRST, 0)), Name::Part(base(FIRST, 0), 0), Name::Part(abandoned, 0)];
        assert_eq!(lost(999), []);
        assert_eq!(lost(1119), [first[2]]);
        assert_eq!(lost(1120), [&first[..], &[Name::Segment(segments[0])]].concat());
        for from_ms in (1000..1300).step_by(7) {
            let lost = archive.obsolete(from_ms);
            let mut names = archive.names();
            names.retain(|name| !lost.contains(name));
            let left = Archive::new(
                names.iter().map(ToString::to_string).collect::<Vec<_>>().iter().map(String::as_str),
            );
            for time_ms in from_ms..1300 {
                assert_eq!(
                    left.plan(Point::Time(time_ms)).is_ok(),
                    archive.plan(Point::Time(time_ms)).is_ok()
                );
            }
        }
    }

    #[test]
    fn an_ended_history_goes_as_a_whole() {
        let archive =
            archive(&[base(FIRST, 4), base(SECOND, 50)], &[segment(FIRST, 5, 30), segment(SECOND, 51, 90)]);
        assert_eq!(archive.obsolete(1400), [], "the second one has no base that is old enough");
        let lost = archive.obsolete(1500);
        assert_eq!(lost.len(), 3, "{lost:?}");
        assert!(lost.contains(&Name::Segment(segment(FIRST, 5, 30))));
    }
}
