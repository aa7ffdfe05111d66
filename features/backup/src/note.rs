//! Notes: small objects with facts about a history. Their names tell these facts, so that a listing shows them.
//!
//! A note is called `notes/<history>/<kind>_<index>-<term>-<revision>-<time>`.

use std::fmt;

use crate::name::{History, Position, position};

/// Folder of all notes.
pub const NOTES: &str = "notes/";

/// The ancestors of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Descent {
    /// The first history of the data. Restores keep it.
    pub root: History,
    /// The first history of the log. Within a timeline, a revision names one state of the keys.
    pub timeline: History,
}

impl Descent {
    /// Descent of a history without ancestors.
    #[must_use]
    pub fn of_first(history: History) -> Descent {
        Descent { root: history, timeline: history }
    }
}

/// Reason why a history began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The cluster had no archive.
    First,
    /// The cluster could not continue the last history of its log.
    Gap,
    /// The cluster was restored from the archive, or was its standby.
    Restore,
    /// The cluster continues an earlier state of the archived log, for example after `--force-new-cluster`.
    Fork,
    /// The history began in format 1, which records no ancestors.
    Upgrade,
}

impl Cause {
    const ALL: [Cause; 5] = [Cause::First, Cause::Gap, Cause::Restore, Cause::Fork, Cause::Upgrade];

    /// The word in names and lists.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Cause::First => "first",
            Cause::Gap => "gap",
            Cause::Restore => "restore",
            Cause::Fork => "fork",
            Cause::Upgrade => "upgrade",
        }
    }
}

/// Meaning of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The history has this cause and these relatives.
    Origin(Cause, Descent),
    /// At the time of the position, its entry was still the last one.
    Alive,
    /// The same, and the leader stopped then.
    Stopped,
    /// The content is the hash of the cluster's keys at the revision.
    Hash,
    /// The entries after this time, in milliseconds since 1970, and up to the position were applied at unknown times.
    Untimed(u64),
    /// Nothing was archived between this time and that of the position: the leader was away, or its clock has jumped ahead.
    Silent(u64),
    /// The process with this random id writes the term of the position, which begins at its index.
    Writer(u64),
}

/// Name of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// Its history.
    pub history: History,
    /// Its place in the log.
    pub at: Position,
    /// Its meaning.
    pub kind: Kind,
}

impl Note {
    /// Prefix of the names of a history's notes.
    #[must_use]
    pub fn folder(history: History) -> String {
        format!("{NOTES}{history}/")
    }

    /// Whether the note is a heartbeat.
    #[must_use]
    pub fn is_heartbeat(&self) -> bool {
        matches!(self.kind, Kind::Alive | Kind::Stopped)
    }

    /// Whether the note says something about the entry at its position, and not about the history as a whole.
    pub(crate) fn is_about_entry(&self) -> bool {
        !matches!(self.kind, Kind::Origin(..) | Kind::Writer(_) | Kind::Silent(_))
    }

    /// Parses a name without the folder of all notes.
    pub(crate) fn read(text: &str) -> Option<Note> {
        let (history, rest) = text.split_once('/')?;
        let (kind, at) = rest.rsplit_once('_')?;
        let kind = match kind.split('_').collect::<Vec<_>>()[..] {
            ["alive"] => Kind::Alive,
            ["stopped"] => Kind::Stopped,
            ["hash"] => Kind::Hash,
            ["untimed", from_ms] => Kind::Untimed(from_ms.parse().ok()?),
            ["silent", from_ms] => Kind::Silent(from_ms.parse().ok()?),
            ["writer", id] => Kind::Writer(u64::from_str_radix(id, 16).ok()?),
            ["origin", cause, root, timeline] => Kind::Origin(
                Cause::ALL.into_iter().find(|known| known.word() == cause)?,
                Descent { root: root.parse().ok()?, timeline: timeline.parse().ok()? },
            ),
            _ => return None,
        };
        Some(Note { history: history.parse().ok()?, at: position(at)?, kind })
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Note::folder(self.history))?;
        match self.kind {
            Kind::Origin(cause, Descent { root, timeline }) => {
                write!(f, "origin_{}_{root}_{timeline}", cause.word())
            }
            Kind::Alive => f.write_str("alive"),
            Kind::Stopped => f.write_str("stopped"),
            Kind::Hash => f.write_str("hash"),
            Kind::Untimed(from_ms) => write!(f, "untimed_{from_ms:013}"),
            Kind::Silent(from_ms) => write!(f, "silent_{from_ms:013}"),
            Kind::Writer(id) => write!(f, "writer_{id:016x}"),
        }?;
        write!(f, "_{}", self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Name;

    #[test]
    fn names_of_notes_come_back() {
        let history = History { began_ms: 1_766_387_400_123, cluster_id: 0x8e9e };
        let at = Position { index: 9, term: 2, revision: 90, time_ms: 1_766_387_400_999 };
        let origins = Cause::ALL.map(|cause| Kind::Origin(cause, Descent::of_first(history)));
        let others =
            [Kind::Alive, Kind::Stopped, Kind::Hash, Kind::Untimed(5), Kind::Silent(5), Kind::Writer(0xab)];
        for kind in origins.into_iter().chain(others) {
            let name = Name::Note(Note { history, at, kind });
            assert_eq!(Name::parse(&name.to_string()), Some(name), "{name}");
        }
        assert_eq!(Name::parse(&format!("notes/{history}/later_{at}")), None);
    }
}
