//! The history of one key: a list of changes, divided into generations.
//!
//! A generation lasts from the put that creates the key to its tombstone. All generations are in one list; the change
//! after a tombstone starts the next generation. Compaction can remove the start of the oldest generation. Therefore
//! the create revision and version of the first remaining change are stored separately.
//!
//! Shared histories are immutable, so readers of an old copy are not affected by changes. Appending to a long history
//! copies only a short run of changes.

use std::sync::Arc;

use crate::{Revision, RowKey};

/// One put or delete of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) main: i64,
    pub(crate) sub: u32,
    pub(crate) tombstone: bool,
}

impl Change {
    pub(crate) fn revision(self) -> Revision {
        Revision::new(self.main, i64::from(self.sub))
    }

    pub(crate) fn row_key(self) -> RowKey {
        RowKey { revision: self.revision(), tombstone: self.tombstone }
    }
}

/// Metadata of an existing key at some revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyMeta {
    /// Main revision of the put that created the key.
    pub create_revision: i64,
    /// Revision of the last put. Its main part is the key's `mod_revision`.
    pub revision: Revision,
    /// Number of puts since the key was created, including that one.
    pub version: i64,
}

/// Maximum length of [`Slot::Few`]. Longer histories use [`Slot::Long`].
const FEW_MAX: usize = 32;
/// Length up to which single changes are added to a run. Full runs are merged with runs of equal length.
const RUN_LEN: usize = 32;
/// Maximum length of a merged run. It limits the number of changes that one append may copy.
const RUN_MAX: usize = 1 << 16;

/// The history of a key. Never empty.
#[derive(Clone, Debug)]
pub(super) enum Slot {
    /// A single put. This is the most common history and needs no allocation.
    One(One),
    /// Up to [`FEW_MAX`] changes.
    Few(Few),
    /// More than [`FEW_MAX`] changes, or numbers that are too large for the other forms.
    Long(Arc<Long>),
}

// These sizes determine the documented memory use per key; see the memory benchmark.
const _: () = assert!(size_of::<Slot>() == 24 && size_of::<Change>() == 16);

/// Number of bits for the sub revision in a packed revision. They suffice for a bulk load of eight million keys.
pub(super) const SUB_BITS: u32 = 23;
/// Number of bits for the version in [`One`].
const VERSION_BITS: u32 = 24;

/// A put in 16 bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct One {
    /// Main and sub revision.
    revision: u64,
    /// Number of main revisions since the key was created, and the version.
    life: u64,
}

impl One {
    /// Returns `None` if a number is too large.
    fn new(create: i64, version: i64, change: Change) -> Option<Self> {
        let pack = |high: u64, low: u64, bits: u32| {
            (high < 1 << (u64::BITS - bits) && low < 1 << bits).then_some(high << bits | low)
        };
        let age = u64::try_from(change.main.checked_sub(create)?).ok()?;
        let main = u64::try_from(change.main).ok().filter(|_| !change.tombstone)?;
        Some(Self {
            revision: pack(main, change.sub.into(), SUB_BITS)?,
            life: pack(age, u64::try_from(version).ok()?, VERSION_BITS)?,
        })
    }

    fn change(self) -> Change {
        let sub = self.revision & ((1 << SUB_BITS) - 1);
        Change { main: (self.revision >> SUB_BITS).cast_signed(), sub: sub as u32, tombstone: false }
    }

    /// Create revision and version.
    fn life(self) -> (i64, i64) {
        let age = (self.life >> VERSION_BITS).cast_signed();
        (self.change().main - age, (self.life & ((1 << VERSION_BITS) - 1)).cast_signed())
    }
}

/// Some changes in one allocation.
///
/// Invariant: the first element contains the create revision and the version of the first change, in its fields `main`
/// and `sub`. The changes follow.
#[derive(Clone, Debug)]
pub(super) struct Few(Arc<[Change]>);

impl Few {
    /// Returns `None` if the version is too large.
    fn new(create: i64, version: i64, changes: &[Change]) -> Option<Self> {
        let life = Change { main: create, sub: u32::try_from(version).ok()?, tombstone: false };
        Some(Self(std::iter::once(life).chain(changes.iter().copied()).collect()))
    }

    fn changes(&self) -> &[Change] {
        &self.0[1..]
    }

    /// Create revision and version of the first change.
    fn life(&self) -> (i64, i64) {
        (self.0[0].main, self.0[0].sub.into())
    }
}

/// A long history as runs of decreasing length, like the digits of a binary counter.
///
/// Invariant: no run is empty, and changes ascend through the runs.
#[derive(Clone, Debug)]
pub(super) struct Long {
    first_create: i64,
    first_version: i64,
    /// Create revision and version of the newest change, if it is a put. With them, a put need not search for the
    /// start of its generation.
    last_create: i64,
    last_version: i64,
    runs: Vec<Arc<[Change]>>,
}

/// Result of removing changes from a history.
#[derive(Debug)]
pub(super) enum Compacted {
    /// There was nothing to remove.
    Unchanged,
    /// The remaining history.
    Cut(Slot),
    /// The whole history was removed, so the key must be removed from the index.
    Gone,
}

impl Slot {
    /// Creates a history that starts with a put. `create` and `version` belong to this put.
    pub(super) fn put(create: i64, version: i64, at: Revision32) -> Self {
        Self::from_changes(create, version, &[Change { main: at.main, sub: at.sub, tombstone: false }])
    }

    /// Creates a history from a list of changes. `create` and `version` belong to the first one and are ignored if it
    /// is a tombstone.
    pub(super) fn from_changes(create: i64, version: i64, changes: &[Change]) -> Self {
        assert!(!changes.is_empty(), "a history is never empty");
        if let [only] = changes
            && let Some(one) = One::new(create, version, *only)
        {
            return Self::One(one);
        }
        if changes.len() <= FEW_MAX
            && let Some(few) = Few::new(create, version, changes)
        {
            return Self::Few(few);
        }
        let (last_create, last_version) = life_at(create, version, changes.len() - 1, |i| changes[i]);
        Self::Long(Arc::new(Long {
            first_create: create,
            first_version: version,
            last_create,
            last_version,
            runs: changes.chunks(RUN_MAX).map(Arc::from).collect(),
        }))
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Few(few) => few.changes().len(),
            Self::Long(long) => long.len(),
        }
    }

    /// The change at position `i`, oldest first.
    pub(super) fn change(&self, i: usize) -> Change {
        match self {
            Self::One(one) => {
                assert_eq!(i, 0, "a single change has one place");
                one.change()
            }
            Self::Few(few) => few.changes()[i],
            Self::Long(long) => long.change(i),
        }
    }

    pub(super) fn last(&self) -> Change {
        match self {
            Self::One(one) => one.change(),
            Self::Few(few) => few.0[few.0.len() - 1],
            Self::Long(long) => long.last(),
        }
    }

    /// Create revision and version of the first change.
    pub(super) fn first_life(&self) -> (i64, i64) {
        match self {
            Self::One(one) => one.life(),
            Self::Few(few) => few.life(),
            Self::Long(long) => (long.first_create, long.first_version),
        }
    }

    /// Whether the key exists at the newest revision.
    pub(super) fn is_live(&self) -> bool {
        !self.last().tombstone
    }

    /// The main revision at which the key was deleted; 0 if it exists.
    pub(super) fn deletion(&self) -> i64 {
        let last = self.last();
        if last.tombstone { last.main } else { 0 }
    }

    /// Number of changes with a main revision of at most `main`.
    #[inline]
    pub(super) fn count_until(&self, main: i64) -> usize {
        match self {
            Self::One(one) => usize::from(one.change().main <= main),
            Self::Few(few) => {
                let changes = few.changes();
                // Most callers ask for the newest revision.
                if changes[changes.len() - 1].main <= main {
                    changes.len()
                } else {
                    changes.partition_point(|c| c.main <= main)
                }
            }
            Self::Long(long) => long.count_until(main),
        }
    }

    /// The revision of the row with the key's value at main revision `main`. `None` if the key does not exist at that
    /// revision.
    #[inline]
    pub(super) fn revision_at(&self, main: i64) -> Option<Revision> {
        let mut change = self.last();
        // Most callers ask for the newest revision. Only past revisions need a search.
        if change.main > main {
            change = self.change(self.count_until(main).checked_sub(1)?);
        }
        (!change.tombstone).then(|| change.revision())
    }

    /// The revision, create revision and version of the key at main revision `main`.
    pub(super) fn meta_at(&self, main: i64) -> Option<KeyMeta> {
        let revision = self.revision_at(main)?;
        let is_last = self.last().main <= main;
        let (create_revision, version) = match self {
            Self::One(one) => one.life(),
            Self::Long(long) if is_last => (long.last_create, long.last_version),
            Self::Few(_) | Self::Long(_) => self.life_at(self.count_until(main) - 1),
        };
        Some(KeyMeta { create_revision, revision, version })
    }

    /// Create revision and version of the put at position `i`.
    fn life_at(&self, i: usize) -> (i64, i64) {
        match self {
            Self::One(one) => one.life(),
            Self::Few(few) => {
                let ((create, version), changes) = (few.life(), few.changes());
                life_at(create, version, i, |i| changes[i])
            }
            Self::Long(long) => long.life_at(i),
        }
    }

    /// Appends a change, which must be newer than all others.
    pub(super) fn append(&mut self, change: Change) {
        let last = self.last();
        assert!(
            (change.main, change.sub) > (last.main, last.sub),
            "a change at {} cannot follow one at {}",
            change.revision(),
            last.revision()
        );
        *self = match self {
            Self::One(one) => {
                let (create, version) = one.life();
                Self::from_changes(create, version, &[last, change])
            }
            // The life of the first change stays at the front.
            Self::Few(few) if few.0.len() <= FEW_MAX => Self::Few(Few(with(&few.0, change))),
            Self::Few(few) => {
                let (create, version) = few.life();
                Self::from_changes(create, version, &with(few.changes(), change))
            }
            Self::Long(long) => {
                Arc::make_mut(long).append(change);
                return;
            }
        };
    }

    /// Returns the history that remains after a compaction at `main`. Kept revisions up to `main` are passed to
    /// `keep`.
    ///
    /// The remaining history starts in the first generation whose last revision is at or above `main`, or else in the
    /// last generation. Within it, the newest change up to `main` and all later ones remain. A generation that ended
    /// before `main` is removed completely. The comparison includes sub revisions, so a key that one transaction
    /// deletes and creates again keeps its last row.
    pub(super) fn compact(&self, main: i64, mut keep: impl FnMut(Revision)) -> Compacted {
        let len = self.len();
        let from = self.history_begins(main);
        for i in from..len {
            let change = self.change(i);
            if change.main > main {
                break;
            }
            keep(change.revision());
        }
        if from == 0 {
            return Compacted::Unchanged;
        }
        if from == len {
            return Compacted::Gone;
        }
        let (create, version) = self.life_at(from);
        let rest: Vec<Change> = (from..len).map(|i| self.change(i)).collect();
        Compacted::Cut(Self::from_changes(create, version, &rest))
    }

    /// Returns the history without the changes after `main`.
    pub(super) fn until(&self, main: i64) -> Compacted {
        match self.count_until(main) {
            0 => Compacted::Gone,
            len if len == self.len() => Compacted::Unchanged,
            len => {
                let (create, version) = self.first_life();
                let rest: Vec<Change> = (0..len).map(|i| self.change(i)).collect();
                Compacted::Cut(Self::from_changes(create, version, &rest))
            }
        }
    }

    /// Passes the revisions up to `main` that are part of the hash at `main` to `keep`. These are the revisions that
    /// [`compact`](Self::compact) would keep, except tombstones.
    pub(super) fn hash_keep(&self, main: i64, mut keep: impl FnMut(Revision)) {
        for i in self.history_begins(main)..self.len() {
            let change = self.change(i);
            if change.main > main {
                break;
            }
            if !change.tombstone {
                keep(change.revision());
            }
        }
    }

    /// Position of the first change that a compaction at `main` keeps, or the length if it keeps none.
    fn history_begins(&self, main: i64) -> usize {
        // Number of changes up to `main`, and of those strictly below it.
        let until = self.count_until(main);
        if until == 0 {
            return 0;
        }
        let below = self.count_until(main - 1);
        // A generation ends with a tombstone. The first generation that ends at or above `main` starts after the last
        // tombstone before `below`.
        let floor =
            if below > 0 && self.change(below - 1).tombstone { below } else { below.saturating_sub(1) };
        if floor == until {
            return floor;
        }
        // In that generation, the newest change up to `main` remains. Search for the end of the generation.
        let first_end = (below..until).find(|&i| self.change(i).tombstone).unwrap_or(until - 1);
        first_end.max(floor)
    }

    /// All changes, oldest first.
    #[cfg(test)]
    pub(super) fn changes(&self) -> Vec<Change> {
        (0..self.len()).map(|i| self.change(i)).collect()
    }
}

/// A revision with a sub revision of 32 bits, as stored in the index.
#[derive(Clone, Copy, Debug)]
pub(super) struct Revision32 {
    pub(super) main: i64,
    pub(super) sub: u32,
}

/// Copies the changes and appends one.
fn with(changes: &[Change], change: Change) -> Arc<[Change]> {
    changes.iter().copied().chain(std::iter::once(change)).collect()
}

/// Create revision and version of the put at position `i`. Searches backwards for the start of its generation.
fn life_at(first_create: i64, first_version: i64, i: usize, change: impl Fn(usize) -> Change) -> (i64, i64) {
    let start = (0..i).rev().find(|&j| change(j).tombstone).map_or(0, |j| j + 1);
    let distance = (i - start) as i64;
    if start == 0 { (first_create, first_version + distance) } else { (change(start).main, 1 + distance) }
}

impl Long {
    fn len(&self) -> usize {
        self.runs.iter().map(|run| run.len()).sum()
    }

    fn last(&self) -> Change {
        let run = self.runs.last().expect("a history is never empty");
        run[run.len() - 1]
    }

    fn change(&self, mut i: usize) -> Change {
        for run in &self.runs {
            if i < run.len() {
                return run[i];
            }
            i -= run.len();
        }
        unreachable!("place {i} beyond the end of a history");
    }

    fn count_until(&self, main: i64) -> usize {
        let mut count = self.len();
        for run in self.runs.iter().rev() {
            count -= run.len();
            if run[0].main <= main {
                return count + run.partition_point(|c| c.main <= main);
            }
        }
        0
    }

    fn life_at(&self, i: usize) -> (i64, i64) {
        if i + 1 == self.len() && self.ends_in_put() {
            return (self.last_create, self.last_version);
        }
        life_at(self.first_create, self.first_version, i, |i| self.change(i))
    }

    fn ends_in_put(&self) -> bool {
        !self.last().tombstone
    }

    fn append(&mut self, change: Change) {
        let after_tombstone = !self.ends_in_put();
        if !change.tombstone {
            (self.last_create, self.last_version) =
                if after_tombstone { (change.main, 1) } else { (self.last_create, self.last_version + 1) };
        }
        match self.runs.last_mut() {
            Some(run) if run.len() < RUN_LEN => *run = with(run, change),
            _ => self.runs.push(Arc::new([change])),
        }
        if self.runs.last().is_some_and(|run| run.len() == RUN_LEN) {
            self.merge();
        }
    }

    /// Merges the last two runs while the one before is not longer.
    fn merge(&mut self) {
        while let [.., a, b] = &self.runs[..]
            && a.len() <= b.len()
            && a.len() + b.len() <= RUN_MAX
        {
            let merged: Arc<[Change]> = a.iter().chain(b.iter()).copied().collect();
            self.runs.truncate(self.runs.len() - 2);
            self.runs.push(merged);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_keeps_the_life_of_its_first_change() {
        let numbers = [0, 1, (1 << 24) - 1, 1 << 24, (1 << 32) - 1, 1 << 32, (1 << 40) + 7, 1 << 48, 1 << 62];
        for (main, create, version) in
            numbers.iter().flat_map(|a| numbers.iter().flat_map(move |b| numbers.map(|c| (*a, *b, c))))
        {
            for sub in [0, 1 << 15, 1 << 16] {
                let mut slot = Slot::put(create, version, Revision32 { main, sub });
                assert_eq!(slot.first_life(), (create, version));
                assert_eq!(slot.last(), Change { main, sub, tombstone: false });
                let next = Change { main: main + 1, sub, tombstone: false };
                slot.append(next);
                assert_eq!((slot.first_life(), slot.last()), ((create, version), next));
                let meta = slot.meta_at(i64::MAX).unwrap();
                assert_eq!((meta.create_revision, meta.version), (create, version + 1));
            }
        }
    }
}
