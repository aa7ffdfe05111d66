//! Objects that the archive does not need, and segments that can become one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Archive, Retention};
use crate::name::{Base, History, Name, Segment};
use crate::note::{Kind, Note};

/// Length of the period that one merged segment covers, in milliseconds.
const WINDOW_MS: u64 = 10 * 60 * 1000;
/// Age of a window from which it is merged, in milliseconds.
const SETTLED_MS: u64 = 2 * 60 * 1000;
/// Number of segments in a window that are not worth a merge.
const FEW: usize = 10;

/// Objects that only states before some time need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pruning {
    /// The bases that take the place of the deleted objects. Read them completely first: older ones replace a damaged base.
    pub relies_on: Vec<Base>,
    /// Names to delete. Each group is deleted before the next one, so that an interruption leaves no base without its objects.
    pub groups: [Vec<Name>; 3],
}

impl Pruning {
    /// All names to delete.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.groups.iter().flatten().copied()
    }

    fn add(&mut self, name: Name) {
        let group = match name {
            Name::Complete(_) => 0,
            Name::Part(..) | Name::Segment(_) => 1,
            Name::Note(_) => 2,
        };
        self.groups[group].push(name);
    }
}

impl Archive {
    /// Finds the objects that no retained state needs, in the histories that `may_prune` accepts.
    #[must_use]
    pub fn obsolete(&self, retention: Retention, may_prune: impl Fn(History) -> bool) -> Pruning {
        let mut pruning = Pruning::default();
        // Without a newest state, every older one may be the best that is left.
        let Ok(newest) = self.plan(super::Point::Newest) else { return pruning };
        for (history, from_ms) in self.retained_from(retention, may_prune) {
            let contents = &self.histories[&history];
            let bases: BTreeSet<Base> = contents.bases.iter().chain(contents.parts.keys()).copied().collect();
            let times = contents.positions().chain(bases.iter().map(|base| base.at));
            let last_ms =
                times.map(|at| at.time_ms).chain(contents.notes.iter().map(|note| note.at.time_ms)).max();
            let mut names: Vec<Name> = Vec::new();
            let mut kept = newest.base;
            if history != newest.base.history && last_ms.is_some_and(|last_ms| last_ms < from_ms) {
                names.extend(bases.iter().flat_map(|base| self.objects_of(*base)));
                names.extend(
                    self.segments(history).map(Name::Segment).chain(self.notes(history).map(Name::Note)),
                );
                names.extend(&contents.fenced);
            } else if let Some(first) =
                self.usable_bases(history).rev().find(|base| base.at.time_ms <= from_ms)
            {
                kept = first;
                names.extend(bases.range(..first).flat_map(|base| self.objects_of(*base)));
                // The last segment stays, because a leader compares it with its log.
                let before =
                    self.segments(history).rev().skip(1).filter(|old| old.last.index <= first.at.index);
                names.extend(before.map(Name::Segment));
                let is_over = |note: &Note| match note.kind {
                    Kind::Untimed(_) | Kind::Silent(_) => note.at.time_ms < first.at.time_ms,
                    // Without the note, fenced objects would be part of the history.
                    Kind::Writer(_) => note.at.term < first.at.term && contents.fenced.is_empty(),
                    _ => false,
                };
                names.extend(self.notes(history).filter(is_over).map(Name::Note));
                names.extend(contents.fenced.iter().filter(|name| name.at().time_ms < first.at.time_ms));
            }
            if !names.is_empty() && !pruning.relies_on.contains(&kept) {
                pruning.relies_on.push(kept);
            }
            // An upload in progress is newer than all complete bases.
            let abandoned =
                |base: &&Base| !contents.bases.contains(base) && contents.bases.last() > Some(base);
            names.extend(bases.iter().filter(abandoned).flat_map(|base| self.objects_of(*base)));
            names.into_iter().collect::<BTreeSet<_>>().into_iter().for_each(|name| pruning.add(name));
        }
        pruning
    }

    /// The heartbeats, hashes and origins of a history that later ones have replaced.
    pub(crate) fn replaced_notes(&self, history: History) -> impl Iterator<Item = Note> {
        let heartbeats = self.notes(history).rev().filter(Note::is_heartbeat).skip(1);
        // A reader may just have listed the last but one.
        let hashes = self.notes(history).rev().filter(|note| note.kind == Kind::Hash).skip(2);
        let origins = self.notes(history).rev().filter(|note| matches!(note.kind, Kind::Origin(..))).skip(2);
        heartbeats.chain(hashes).chain(origins)
    }

    /// Objects that have a report of damage, but no longer exist.
    pub(crate) fn stale_reports(&self) -> Vec<Name> {
        let mut stale = self.reported.clone();
        self.names().for_each(|name| _ = stale.remove(&name));
        stale.into_iter().collect()
    }

    /// The usable segments of a history that no other one contains, each with those that it contains.
    pub(crate) fn covers(&self, history: History) -> Vec<(Segment, Vec<Segment>)> {
        let mut segments: Vec<Segment> = self.segments(history).collect();
        segments.sort_by_key(|segment| (segment.first, Reverse(segment.last)));
        let mut covers: Vec<(Segment, Vec<Segment>)> = Vec::new();
        for segment in segments {
            match covers.last_mut() {
                Some((cover, covered)) if segment.last.index <= cover.last.index => covered.push(segment),
                _ if self.is_usable(Name::Segment(segment)) => covers.push((segment, Vec::new())),
                _ => {}
            }
        }
        covers
    }

    /// Runs of segments without gaps that should become one segment each.
    pub(crate) fn mergeable(&self, history: History, now_ms: u64) -> Vec<Vec<Segment>> {
        let mut segments: Vec<Segment> = self.covers(history).into_iter().map(|(cover, _)| cover).collect();
        // Standbys and leaders look for the last segment near the end of the log.
        segments.pop();
        let window = |segment: &Segment| segment.last.time_ms / WINDOW_MS;
        let runs =
            segments.chunk_by(|a, b| window(a) == window(b) && b.first.saturating_sub(1) <= a.last.index);
        let is_settled = |segment| window(segment) < now_ms.saturating_sub(SETTLED_MS) / WINDOW_MS;
        runs.filter(|run| run.len() > FEW && is_settled(&run[0])).map(<[Segment]>::to_vec).collect()
    }

    /// All histories, oldest first.
    pub fn histories(&self) -> impl DoubleEndedIterator<Item = History> {
        self.histories.keys().copied()
    }
}
