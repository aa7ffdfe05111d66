//! Read access to the durable log, and an in-memory implementation.

use std::collections::VecDeque;

use crate::proto::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use crate::raw_node::Ready;

/// Reasons for which storage cannot return the requested data (persistent state: paper, figure 2).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// A snapshot has replaced the entry (paper, 7).
    #[error("log index {index} is compacted, the log starts at {first}")]
    Compacted {
        /// Requested index.
        index: u64,
        /// First index in the log.
        first: u64,
    },
    /// The entry does not exist yet.
    #[error("log index {index} is beyond the last one, {last}")]
    Unavailable {
        /// Requested index.
        index: u64,
        /// Last index in the log.
        last: u64,
    },
    /// A snapshot is being created; retry later.
    #[error("snapshot is temporarily unavailable")]
    SnapshotTemporarilyUnavailable,
    /// The snapshot is not newer than the existing one.
    #[error("snapshot at {index} is not newer than {held}")]
    SnapshotOutOfDate {
        /// Index of the snapshot.
        index: u64,
        /// Index of the existing snapshot.
        held: u64,
    },
    /// The new entries do not directly follow the last one.
    #[error("entry {index} does not follow the last entry, {last}")]
    Gap {
        /// First new index.
        index: u64,
        /// Last index in the log.
        last: u64,
    },
    /// The returned data contradicts itself or the bounds of the log.
    #[error("storage is inconsistent: {what}: expected {expected}, found {found}")]
    Inconsistent {
        /// The checked value.
        what: &'static str,
        /// Expected value.
        expected: u64,
        /// Value found.
        found: u64,
    },
    /// Any other error.
    #[error("storage: {0}")]
    Other(String),
}

/// The state of a node before its restart (persistent state: paper, figure 2; thesis, 3.8).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InitialState {
    /// Last recorded hard state; empty if there is none.
    pub hard_state: HardState,
    /// Configuration at the applied index, or that of the snapshot.
    pub conf_state: ConfState,
}

/// Read access to the durable log (paper, 5.3 and 7), with the methods of etcd's `Storage`. The caller of the state
/// machine writes to the log.
///
/// Entries before [`first_index`](Self::first_index) are compacted, but the term of the last compacted one stays
/// available. Returned entries are shared and never modified. A request outside the log must return an error, never a
/// wrong entry.
///
/// # Examples
///
/// The answers of a storage that has compacted two of its four entries:
///
/// ```
/// use stanchion_raft::{ConfState, Entry, MemStorage, Storage, StorageError};
///
/// let mut storage = MemStorage::new();
/// storage.append(&[1, 2, 3, 4].map(|index| Entry { index, term: 7, ..Entry::normal("data") }))?;
/// storage.create_snapshot(2, ConfState::new(&[1], &[]), "state")?;
/// storage.compact(2)?;
///
/// assert_eq!((storage.first_index()?, storage.last_index()?), (3, 4));
/// assert_eq!((storage.snapshot()?.metadata.index, storage.term(2)?), (2, 7));
/// assert_eq!(storage.term(1), Err(StorageError::Compacted { index: 1, first: 3 }));
/// let mut entries = Vec::new();
/// storage.entries(3, 5, 0, &mut entries)?;
/// assert_eq!(entries.len(), 1, "the first entry may exceed the limit");
/// # Ok::<(), StorageError>(())
/// ```
pub trait Storage {
    /// Returns the hard state and the configuration to start from.
    ///
    /// # Errors
    /// Storage failed.
    fn initial_state(&self) -> Result<InitialState, StorageError>;

    /// Appends entries `low..high` to `out`, up to `max_bytes` of [`Entry::encoded_len`] but at least one.
    ///
    /// # Errors
    /// [`StorageError::Compacted`] if `low` is compacted, [`StorageError::Unavailable`] if `high - 1` is beyond the
    /// last index.
    fn entries(&self, low: u64, high: u64, max_bytes: u64, out: &mut Vec<Entry>) -> Result<(), StorageError>;

    /// Returns the term of the entry at `index`, from `first_index() - 1` to `last_index()`.
    ///
    /// # Errors
    /// [`StorageError::Compacted`] below this range, [`StorageError::Unavailable`] above it.
    fn term(&self, index: u64) -> Result<u64, StorageError>;

    /// Returns the index of the first entry. In an empty log, this is the snapshot index + 1.
    ///
    /// # Errors
    /// Storage failed.
    fn first_index(&self) -> Result<u64, StorageError>;

    /// Returns the index of the last entry. In an empty log, this is the snapshot index.
    ///
    /// # Errors
    /// Storage failed.
    fn last_index(&self) -> Result<u64, StorageError>;

    /// Returns the newest snapshot.
    ///
    /// # Errors
    /// [`StorageError::SnapshotTemporarilyUnavailable`] while a snapshot is being created.
    fn snapshot(&self) -> Result<Snapshot, StorageError>;
}

/// An in-memory log (persistent state: paper, figure 2).
///
/// Invariant: entry `i` of the deque has index `base.index + 1 + i`.
#[derive(Clone, Debug, Default)]
pub struct MemStorage {
    hard_state: HardState,
    snapshot: Snapshot,
    /// Index and term of the entry just before the first one.
    base: (u64, u64),
    entries: VecDeque<Entry>,
}

impl MemStorage {
    /// Creates an empty log (the first index is 1: paper, figure 2).
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty log with the configuration `conf_state`. All nodes of a new group must start with the same one
    /// (thesis, 4.4).
    #[must_use]
    pub fn with_conf_state(conf_state: ConfState) -> Self {
        let mut s = Self::default();
        s.snapshot.metadata.conf_state = conf_state;
        s
    }

    /// Records the hard state (`currentTerm` and `votedFor`: paper, figure 2).
    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// The recorded hard state (paper, figure 2).
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Writes `entries` and discards all existing ones from the first new index on (AppendEntries, steps 3 and 4:
    /// paper, figure 2). Entries that are already compacted are skipped.
    ///
    /// # Errors
    /// [`StorageError::Gap`]. Nothing is written in this case.
    pub fn append(&mut self, entries: &[Entry]) -> Result<(), StorageError> {
        let Some(start) = entries.first().map(|e| e.index) else { return Ok(()) };
        let (first, last) = (self.base.0 + 1, self.base.0 + self.entries.len() as u64);
        if start > last + 1 {
            return Err(StorageError::Gap { index: start, last });
        }
        let skip = first.saturating_sub(start).min(entries.len() as u64) as usize;
        let kept = &entries[skip..];
        if let Some(from) = kept.first() {
            self.entries.truncate((from.index - first) as usize);
            self.entries.extend(kept.iter().cloned());
        }
        Ok(())
    }

    /// Writes the persistent parts of a ready in the required order: snapshot, entries, hard state (paper, figure 2).
    ///
    /// # Errors
    /// Those of [`append`](Self::append) and [`apply_snapshot`](Self::apply_snapshot).
    pub fn save(&mut self, ready: &Ready) -> Result<(), StorageError> {
        if let Some(snapshot) = &ready.snapshot {
            self.apply_snapshot((**snapshot).clone())?;
        }
        self.append(&ready.entries)?;
        if let Some(hard_state) = ready.hard_state {
            self.set_hard_state(hard_state);
        }
        Ok(())
    }

    /// Replaces the whole log by `snapshot` (InstallSnapshot: paper, figure 13).
    ///
    /// # Errors
    /// [`StorageError::SnapshotOutOfDate`] if the existing snapshot is not older.
    pub fn apply_snapshot(&mut self, snapshot: Snapshot) -> Result<(), StorageError> {
        let (index, held) = (snapshot.metadata.index, self.snapshot.metadata.index);
        if held >= index && index != 0 {
            return Err(StorageError::SnapshotOutOfDate { index, held });
        }
        self.base = (index, snapshot.metadata.term);
        self.entries.clear();
        self.snapshot = snapshot;
        Ok(())
    }

    /// Iterates over the entries up to `last`, oldest first. Unlike [`Storage::entries`], this copies no entries.
    pub fn entries_up_to(&self, last: u64) -> impl DoubleEndedIterator<Item = &Entry> {
        let count = last.saturating_sub(self.base.0).min(self.entries.len() as u64);
        self.entries.range(..count as usize)
    }

    /// Creates a snapshot at `index` with the configuration at that index (paper, 7; thesis, 5.1). The log keeps its
    /// entries.
    ///
    /// # Errors
    /// [`StorageError::SnapshotOutOfDate`], or `index` is not in the log.
    pub fn create_snapshot(
        &mut self,
        index: u64,
        conf_state: ConfState,
        data: impl Into<bytes::Bytes>,
    ) -> Result<&Snapshot, StorageError> {
        let held = self.snapshot.metadata.index;
        if index <= held {
            return Err(StorageError::SnapshotOutOfDate { index, held });
        }
        let term = self.term(index)?;
        self.snapshot =
            Snapshot { data: data.into(), metadata: SnapshotMetadata { conf_state, index, term } };
        Ok(&self.snapshot)
    }

    /// Removes the entries up to and including `index`, which must not exceed the applied index (paper, 7; thesis,
    /// 5.1).
    ///
    /// # Errors
    /// `index` is already compacted or not in the log.
    pub fn compact(&mut self, index: u64) -> Result<(), StorageError> {
        if index <= self.base.0 {
            return Err(StorageError::Compacted { index, first: self.base.0 + 1 });
        }
        let term = self.term(index)?;
        self.entries.drain(..(index - self.base.0) as usize);
        self.base = (index, term);
        Ok(())
    }
}

impl Storage for MemStorage {
    fn initial_state(&self) -> Result<InitialState, StorageError> {
        let conf_state = self.snapshot.metadata.conf_state.clone();
        Ok(InitialState { hard_state: self.hard_state, conf_state })
    }

    fn entries(&self, low: u64, high: u64, max_bytes: u64, out: &mut Vec<Entry>) -> Result<(), StorageError> {
        let (first, last) = (self.base.0 + 1, self.base.0 + self.entries.len() as u64);
        if low < first {
            return Err(StorageError::Compacted { index: low, first });
        }
        if high > last + 1 {
            return Err(StorageError::Unavailable { index: high - 1, last });
        }
        if low >= high {
            return Ok(());
        }
        let range = (low - first) as usize..(high - first) as usize;
        let mut bytes = 0u64;
        for (i, e) in self.entries.range(range).enumerate() {
            bytes += e.encoded_len() as u64;
            if i > 0 && bytes > max_bytes {
                break;
            }
            out.push(e.clone());
        }
        Ok(())
    }

    fn term(&self, index: u64) -> Result<u64, StorageError> {
        if index < self.base.0 {
            return Err(StorageError::Compacted { index, first: self.base.0 + 1 });
        }
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        let last = self.base.0 + self.entries.len() as u64;
        let entry = self.entries.get((index - self.base.0 - 1) as usize);
        entry.map(|e| e.term).ok_or(StorageError::Unavailable { index, last })
    }

    fn first_index(&self) -> Result<u64, StorageError> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> Result<u64, StorageError> {
        Ok(self.base.0 + self.entries.len() as u64)
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        Ok(self.snapshot.clone())
    }
}
