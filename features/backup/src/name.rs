//! Names of the archive's objects. They tell the contents, and sort by index.
//!
//! | object | name |
//! |---|---|
//! | part of a base | `bases/<history>/<index>-<term>-<revision>-<time>/<part>` |
//! | end of a base | `bases/<history>/<index>-<term>-<revision>-<time>/complete` |
//! | segment | `segments/<history>/<first index>-<last index>-<last term>-<revision>-<time>` |
//! | note | see [`note`](crate::note) |
//! | report that an object is damaged | `damaged/<name of the object>` |
//!
//! A history is `<time of its start>-<cluster id>`. Times are milliseconds since 1970.

use std::fmt;
use std::str::FromStr;

use crate::note::{NOTES, Note};

/// Folder of all bases.
pub const BASES: &str = "bases/";
/// Folder of all segments.
pub const SEGMENTS: &str = "segments/";
/// Folder of all reports of damage.
pub const DAMAGED: &str = "damaged/";
const COMPLETE: &str = "complete";

/// A log without gaps, with the bases that belong to it. A cluster begins another history if it cannot continue the last
/// one, for example after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct History {
    /// Time of its start in milliseconds since 1970.
    pub began_ms: u64,
    /// Id of the cluster.
    pub cluster_id: u64,
}

/// A position in the log, with the revision and the time after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Revision of the store.
    pub revision: i64,
    /// Time in milliseconds since 1970.
    pub time_ms: u64,
}

/// Name of a base. The database contains all entries up to the index, and possibly later ones. Its revision is at most
/// that of the name, and its state not newer than the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Base {
    /// Its history.
    pub history: History,
    /// Its place in the log.
    pub at: Position,
}

/// Name of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    /// Its history.
    pub history: History,
    /// Index of the first entry.
    pub first: u64,
    /// The last entry.
    pub last: Position,
}

/// Name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// Part of a base, with its number from 0.
    Part(Base, u64),
    /// The object that completes a base.
    Complete(Base),
    /// A segment.
    Segment(Segment),
    /// A note.
    Note(Note),
}

impl Base {
    /// Prefix of the names of its objects.
    #[must_use]
    pub fn folder(&self) -> String {
        format!("{BASES}{}/{}/", self.history, self.at)
    }
}

impl Segment {
    /// Prefix of the names of a history's segments.
    #[must_use]
    pub fn folder(history: History) -> String {
        format!("{SEGMENTS}{history}/")
    }

    /// Name that sorts directly before the segments with a first index above `index`.
    #[must_use]
    pub fn after(history: History, index: u64) -> String {
        format!("{SEGMENTS}{history}/{index:020}.")
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013}-{:016x}", self.began_ms, self.cluster_id)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}-{:019}-{:013}", self.index, self.term, self.revision, self.time_ms)
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SEGMENTS}{}/{:020}-{}", self.history, self.first, self.last)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Part(base, part) => write!(f, "{}{part:08}", base.folder()),
            Name::Complete(base) => write!(f, "{}{COMPLETE}", base.folder()),
            Name::Segment(segment) => segment.fmt(f),
            Name::Note(note) => note.fmt(f),
        }
    }
}

impl Name {
    /// The history of the object.
    #[must_use]
    pub fn history(&self) -> History {
        match self {
            Name::Part(base, _) | Name::Complete(base) => base.history,
            Name::Segment(segment) => segment.history,
            Name::Note(note) => note.history,
        }
    }

    /// The place of the object in the log.
    #[must_use]
    pub fn at(&self) -> Position {
        match self {
            Name::Part(base, _) | Name::Complete(base) => base.at,
            Name::Segment(segment) => segment.last,
            Name::Note(note) => note.at,
        }
    }

    /// Parses a name. Returns `None` for an object that does not belong to an archive.
    #[must_use]
    pub fn parse(text: &str) -> Option<Name> {
        let name = Name::read(text)?;
        // One object has one name.
        (name.to_string() == text).then_some(name)
    }

    fn read(text: &str) -> Option<Name> {
        if let Some(rest) = text.strip_prefix(NOTES) {
            return Note::read(rest).map(Name::Note);
        }
        if let Some(rest) = text.strip_prefix(SEGMENTS) {
            let (history, place) = rest.split_once('/')?;
            let (first, last) = place.split_once('-')?;
            let segment =
                Segment { history: history_of(history)?, first: first.parse().ok()?, last: position(last)? };
            return (segment.first <= segment.last.index).then_some(Name::Segment(segment));
        }
        let mut parts = text.strip_prefix(BASES)?.split('/');
        let base = Base { history: history_of(parts.next()?)?, at: position(parts.next()?)? };
        match parts.next()? {
            COMPLETE => Some(Name::Complete(base)),
            part => Some(Name::Part(base, part.parse().ok()?)),
        }
    }
}

impl FromStr for History {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<History, Self::Err> {
        history_of(text).ok_or(
            "a history has a name such as 1797926400000-cdf818194e3a8c32; `util backup list` shows them",
        )
    }
}

fn history_of(text: &str) -> Option<History> {
    let (began, cluster) = text.split_once('-')?;
    Some(History { began_ms: began.parse().ok()?, cluster_id: u64::from_str_radix(cluster, 16).ok()? })
}

pub(crate) fn position(text: &str) -> Option<Position> {
    let mut parts = text.split('-');
    let position = Position {
        index: parts.next()?.parse().ok()?,
        term: parts.next()?.parse().ok()?,
        revision: parts.next()?.parse().ok()?,
        time_ms: parts.next()?.parse().ok()?,
    };
    // Sums of these numbers cannot overflow.
    let is_small = position.index.max(position.time_ms) < 1 << 62;
    (is_small && parts.next().is_none()).then_some(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_back_and_sort_by_index() {
        let history = History { began_ms: 1_766_387_400_123, cluster_id: 0x8e9e };
        let at = |index| Position { index, term: 2, revision: 90, time_ms: 1_766_387_400_999 };
        let base = Base { history, at: at(9) };
        let segment = |first, last| Segment { history, first, last: at(last) };
        for name in [Name::Part(base, 3), Name::Complete(base), Name::Segment(segment(9, 10))] {
            assert_eq!(Name::parse(&name.to_string()), Some(name), "{name}");
        }
        assert_eq!(
            segment(9, 10).to_string(),
            "segments/1766387400123-0000000000008e9e/00000000000000000009-00000000000000000010-0000000002-\
             0000000000000000090-1766387400999"
        );
        let after = Segment::after(history, 9);
        assert!(segment(9, 100).to_string() < after && after < segment(10, 10).to_string());
    }

    #[test]
    fn foreign_names_are_no_objects() {
        let segment = "segments/1766387400123-0000000000008e9e/00000000000000000009-00000000000000000010-0000000002-\
                       0000000000000000090-1766387400999";
        assert!(Name::parse(segment).is_some());
        let longer = format!("{segment}-1");
        let reversed = segment.replace("0009-", "0011-");
        for name in
            ["", "a", "bases/", "segments/1/2", &segment.replace('8', "x"), &longer, &reversed, &segment[1..]]
        {
            assert_eq!(Name::parse(name), None, "{name}");
        }
    }
}
