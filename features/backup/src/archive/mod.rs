//! The archive as its listing shows it. All readers and the writer take their view of the archive from here.
//!
//! | file | topic |
//! |---|---|
//! | `mod` | histories, their order and their relatives |
//! | `read` | listing of a target |
//! | `states` | which states can be restored, and from which objects |
//! | `times` | which history has a time, and how old its states are |
//! | `surplus` | objects that can be deleted or merged |

mod read;
mod states;
mod surplus;
#[cfg(test)]
mod tests;
mod times;

use std::collections::{BTreeMap, BTreeSet};

pub use states::{Period, Plan, Point, Unreachable};
pub use surplus::Pruning;
pub use times::{JUMP_MS, Retention};

use crate::name::{Base, DAMAGED, History, Name, Position, Segment};
use crate::note::{Cause, Descent, Kind, Note};

/// Time without a write or a heartbeat after which a cluster counts as ended, in milliseconds.
pub const QUIET_MS: u64 = 8000;

#[derive(Debug, Default)]
struct Contents {
    /// Complete bases.
    bases: BTreeSet<Base>,
    /// Parts of complete and unfinished bases.
    parts: BTreeMap<Base, BTreeSet<u64>>,
    segments: BTreeSet<Segment>,
    notes: BTreeSet<Note>,
    /// Term and first index of each note about a writer.
    terms: BTreeSet<(u64, u64)>,
    /// Objects of another log, which the fields above lack. See [`Archive::is_fenced`].
    fenced: BTreeSet<Name>,
}

/// The objects of an archive.
#[derive(Debug, Default)]
pub struct Archive {
    histories: BTreeMap<History, Contents>,
    /// Objects for which the archive has a report of damage.
    reported: BTreeSet<Name>,
    /// Objects that no plan uses, with the reason.
    unusable: BTreeMap<Name, String>,
}

impl Archive {
    /// Reads a listing. Other names than those of archives are ignored.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Archive {
        let mut archive = Archive::default();
        archive.extend(names);
        archive
    }

    /// Adds a part of a listing.
    pub fn extend<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        for text in names {
            if let Some(name) = text.strip_prefix(DAMAGED).and_then(Name::parse) {
                self.reported.insert(name);
                self.exclude(name, format!("{name}: the leader has found it damaged"));
            } else if let Some(name) = Name::parse(text) {
                self.add(name);
            }
        }
    }

    /// Adds an object.
    pub fn add(&mut self, name: Name) {
        let contents = self.histories.entry(name.history()).or_default();
        contents.add(name);
        if let Name::Note(Note { kind: Kind::Writer(_), at, .. }) = name
            && contents.terms.insert((at.term, at.index))
        {
            contents.fence(at);
        }
    }

    /// Whether a writer's term contradicts an entry of an earlier term: it begins at the entry's index, or before.
    ///
    /// Such an entry comes from a leader that a copy of its cluster has replaced. It is not part of the history.
    #[must_use]
    pub fn is_fenced(&self, history: History, at: Position) -> bool {
        self.histories.get(&history).is_some_and(|contents| contents.is_fenced(at))
    }

    /// The writers of a history, each with its term and its id.
    pub(crate) fn writers(&self, history: History) -> impl Iterator<Item = (u64, u64)> {
        self.notes(history).filter_map(|note| match note.kind {
            Kind::Writer(id) => Some((note.at.term, id)),
            _ => None,
        })
    }

    /// Keeps only the selected histories.
    pub fn retain(&mut self, is_selected: impl Fn(History) -> bool) {
        self.histories.retain(|history, _| is_selected(*history));
        self.unusable.retain(|name, _| is_selected(name.history()));
    }

    /// Marks an object as unusable. The states that need it are then no longer restorable.
    pub fn exclude(&mut self, name: Name, reason: String) {
        let whole = if let Name::Part(base, _) = name { Name::Complete(base) } else { name };
        self.unusable.insert(whole, reason);
    }

    /// The reasons why objects are unusable.
    pub fn problems(&self) -> impl Iterator<Item = &str> {
        self.problems_of(|_| true)
    }

    /// The reasons why objects of the selected histories are unusable.
    pub fn problems_of(&self, is_selected: impl Fn(History) -> bool) -> impl Iterator<Item = &str> {
        self.unusable
            .iter()
            .filter(move |(name, _)| is_selected(name.history()))
            .map(|(_, reason)| reason.as_str())
    }

    /// Whether the archive has a report that this object is damaged.
    #[must_use]
    pub fn is_reported(&self, name: &Name) -> bool {
        self.reported.contains(name)
    }

    /// The history that has the newest state, and that a cluster may continue. It has a complete base.
    #[must_use]
    pub fn head(&self) -> Option<History> {
        let complete = self.histories.iter().filter(|(_, contents)| !contents.bases.is_empty());
        // In format 1, a deposed leader could begin a history while the earlier one went on.
        let head = complete.reduce(|head, next| {
            let end_ms = |contents: &Contents| contents.end().map(|end| end.time_ms);
            if next.1.origin().is_some() || end_ms(next.1) >= end_ms(head.1) { next } else { head }
        });
        head.map(|(history, _)| *history)
    }

    /// Cause and relatives of a history. `None` in format 1.
    #[must_use]
    pub fn origin(&self, history: History) -> Option<(Cause, Descent)> {
        self.histories.get(&history)?.origin()
    }

    /// Relatives of a history. One of format 1 has none.
    #[must_use]
    pub fn descent(&self, history: History) -> Descent {
        self.origin(history).map_or(Descent::of_first(history), |(_, descent)| descent)
    }

    /// Whether the archive records the ancestors of a history.
    #[must_use]
    pub fn knows_ancestors(&self, history: History) -> bool {
        self.origin(history).is_some_and(|(cause, _)| cause != Cause::Upgrade)
    }

    /// Whether `other` has data of the cluster that writes `own`, or of one of its ancestors.
    #[must_use]
    pub fn is_related(&self, own: History, other: History) -> bool {
        self.descent(other).root == self.descent(own).root
            || !self.knows_ancestors(other) && other.cluster_id == own.cluster_id
    }

    /// The last entry that the names of a history mention, with the last time at which it was the last one.
    #[must_use]
    pub fn end(&self, history: History) -> Option<Position> {
        self.histories.get(&history)?.end()
    }

    /// Whether the leader that wrote a history has said that it stops.
    #[must_use]
    pub fn is_stopped(&self, history: History) -> bool {
        let end = self.end(history);
        self.notes(history).any(|note| note.kind == Kind::Stopped && Some(note.at) == end)
    }

    /// A history that has later writes than the head, but no complete base. Its states cannot be restored.
    #[must_use]
    pub fn unfinished(&self) -> Option<(History, Position)> {
        let head = self.head()?;
        let last = self.end(head)?;
        let later = self.histories.range(head..).rev().filter(|(_, contents)| contents.bases.is_empty());
        let mut ends = later.filter_map(|(history, contents)| Some((*history, contents.end()?)));
        let is_later = |end: &Position| end.time_ms > last.time_ms || end.revision > last.revision;
        ends.find(|(history, end)| is_later(end) && self.is_related(*history, head))
    }

    /// If the head's timeline began as a fork: the history before it, with its end. It may have writes that the head lacks.
    #[must_use]
    pub fn before_fork(&self) -> Option<(History, Position)> {
        let fork = self.descent(self.head()?).timeline;
        self.origin(fork).filter(|(cause, _)| *cause == Cause::Fork)?;
        let before =
            self.ranked().into_iter().find(|other| *other < fork && self.is_related(fork, *other))?;
        Some((before, self.end(before)?))
    }

    /// The highest revision in any history.
    #[must_use]
    pub fn highest_revision(&self) -> i64 {
        let ends = self.histories.values().flat_map(Contents::positions);
        ends.map(|at| at.revision).max().unwrap_or(0)
    }

    /// The complete bases of a history, oldest first. Some may be unusable.
    pub fn bases(&self, history: History) -> impl DoubleEndedIterator<Item = Base> {
        self.histories.get(&history).into_iter().flat_map(|contents| &contents.bases).copied()
    }

    /// The segments of a history by their first index. Some may be unusable.
    pub fn segments(&self, history: History) -> impl DoubleEndedIterator<Item = Segment> {
        self.histories.get(&history).into_iter().flat_map(|contents| &contents.segments).copied()
    }

    /// The notes of a history, oldest first.
    pub fn notes(&self, history: History) -> impl DoubleEndedIterator<Item = Note> {
        self.histories.get(&history).into_iter().flat_map(|contents| &contents.notes).copied()
    }

    /// The objects of a base: the one that completes it, then its parts.
    pub fn objects_of(&self, base: Base) -> impl Iterator<Item = Name> {
        let contents = self.histories.get(&base.history);
        let complete = contents.and_then(|contents| contents.bases.get(&base)).copied().map(Name::Complete);
        let parts = contents.and_then(|contents| contents.parts.get(&base)).into_iter().flatten();
        complete.into_iter().chain(parts.map(move |part| Name::Part(base, *part)))
    }

    /// Names of the objects of all segments and complete bases.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.histories.keys().flat_map(|history| {
            let bases = self.bases(*history).flat_map(|base| self.objects_of(base));
            self.segments(*history).map(Name::Segment).chain(bases)
        })
    }

    fn is_usable(&self, name: Name) -> bool {
        !self.unusable.contains_key(&name)
    }

    fn usable_bases(&self, history: History) -> impl DoubleEndedIterator<Item = Base> {
        self.bases(history).filter(|base| self.is_usable(Name::Complete(*base)))
    }
}

impl Contents {
    fn add(&mut self, name: Name) {
        match name {
            Name::Note(note) if !note.is_about_entry() => self.notes.insert(note),
            _ if self.is_fenced(name.at()) => self.fenced.insert(name),
            Name::Part(base, part) => self.parts.entry(base).or_default().insert(part),
            Name::Complete(base) => self.bases.insert(base),
            Name::Segment(segment) => self.segments.insert(segment),
            Name::Note(note) => self.notes.insert(note),
        };
    }

    fn is_fenced(&self, at: Position) -> bool {
        self.terms.range((at.term.saturating_add(1), 0)..).any(|(_, first)| *first <= at.index)
    }

    /// Sets the objects aside that a term contradicts, which begins at `first`.
    fn fence(&mut self, first: Position) {
        let is_fenced = |at: Position| at.term < first.term && at.index >= first.index;
        let parts = self.parts.extract_if(.., |base, _| is_fenced(base.at));
        self.fenced.extend(
            parts.flat_map(|(base, parts)| parts.into_iter().map(move |part| Name::Part(base, part))),
        );
        self.fenced.extend(self.bases.extract_if(.., |base| is_fenced(base.at)).map(Name::Complete));
        self.fenced
            .extend(self.segments.extract_if(.., |segment| is_fenced(segment.last)).map(Name::Segment));
        let notes = self.notes.extract_if(.., |note| note.is_about_entry() && is_fenced(note.at));
        self.fenced.extend(notes.map(Name::Note));
    }

    fn origin(&self) -> Option<(Cause, Descent)> {
        self.notes.iter().find_map(|note| match note.kind {
            Kind::Origin(cause, descent) => Some((cause, descent)),
            _ => None,
        })
    }

    fn positions(&self) -> impl Iterator<Item = Position> {
        let heartbeats = self.notes.iter().filter(|note| note.is_heartbeat()).map(|note| note.at);
        let bases = self.bases.iter().map(|base| base.at);
        self.segments.iter().map(|segment| segment.last).chain(bases).chain(heartbeats)
    }

    fn end(&self) -> Option<Position> {
        let last = self.positions().max_by_key(|at| (at.index, at.time_ms))?;
        Some(Position { time_ms: self.positions().map(|at| at.time_ms).max()?, ..last })
    }
}
