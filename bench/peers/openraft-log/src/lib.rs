//! `stanchion-wal` as the log store of openraft.
//!
//! The store writes each change as a record of the write-ahead log, and replays the records when it opens. Entries stay
//! in memory until openraft purges them.

#![expect(clippy::result_large_err, reason = "openraft defines the error")]

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::{Arc, Mutex};

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{
    LogId, LogState, RaftLogId, RaftLogReader, RaftTypeConfig, StorageError, StorageIOError, Vote,
};
use serde::{Deserialize, Serialize};
use stanchion_wal::disk::Disk;
use stanchion_wal::{Options, Wal};

type Stored<T> = Result<T, StorageError<u64>>;

/// A durable log for openraft. Its clones share the log.
#[derive(Clone)]
pub struct LogStore<C: RaftTypeConfig> {
    wal: Arc<Mutex<Wal>>,
    memory: Arc<Mutex<Memory<C::Entry>>>,
}

/// A record of the write-ahead log.
#[derive(Serialize, Deserialize)]
enum Change<E> {
    Append(E),
    Truncate { from: u64 },
    State(State),
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct State {
    vote: Option<Vote<u64>>,
    committed: Option<LogId<u64>>,
    purged: Option<LogId<u64>>,
}

/// The result of all changes.
struct Memory<E> {
    state: State,
    /// Entries by their index, each with the number of its record.
    entries: BTreeMap<u64, (u64, E)>,
}

impl<E: RaftLogId<u64>> Memory<E> {
    fn apply(&mut self, record: u64, change: Change<E>) {
        match change {
            Change::Append(entry) => _ = self.entries.insert(entry.get_log_id().index, (record, entry)),
            Change::Truncate { from } => _ = self.entries.split_off(&from),
            Change::State(state) => {
                self.entries = self.entries.split_off(&state.purged.map_or(0, |last| last.index + 1));
                self.state = state;
            }
        }
    }
}

impl<C: RaftTypeConfig<NodeId = u64>> LogStore<C> {
    /// Opens the log in `dir`, or creates it.
    ///
    /// # Errors
    /// The log is locked, damaged or not readable.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, options: Options) -> io::Result<Self> {
        let opening = Wal::open_or_create(disk, dir, b"openraft", options).map_err(io::Error::other)?;
        let (wal, _, records) = opening.read_all().map_err(io::Error::other)?;
        let mut memory = Memory { state: State::default(), entries: BTreeMap::new() };
        for record in records {
            memory.apply(record.index, serde_json::from_slice(&record.data)?);
        }
        Ok(Self { wal: Arc::new(Mutex::new(wal)), memory: Arc::new(Mutex::new(memory)) })
    }

    fn state(&self) -> State {
        self.memory.lock().unwrap().state
    }

    /// Applies changes and appends their records. The next sync makes them durable.
    async fn write(&self, changes: Vec<Change<C::Entry>>) -> Stored<()> {
        let memory = Arc::clone(&self.memory);
        self.with_wal(move |wal| {
            for change in changes {
                let record = wal.push(&serde_json::to_vec(&change)?)?;
                memory.lock().unwrap().apply(record, change);
            }
            Ok(())
        })
        .await
    }

    async fn write_durably(&self, changes: Vec<Change<C::Entry>>) -> Stored<()> {
        self.write(changes).await?;
        self.with_wal(|wal| Ok(wal.sync()?)).await
    }

    /// Runs `work` on a thread that may wait for the disk.
    async fn with_wal(
        &self,
        work: impl FnOnce(&mut Wal) -> Result<(), Cause> + Send + 'static,
    ) -> Stored<()> {
        let wal = Arc::clone(&self.wal);
        let done = tokio::task::spawn_blocking(move || work(&mut wal.lock().unwrap())).await;
        let done = done.unwrap_or_else(|panic| Err(panic.into()));
        done.map_err(|cause| StorageIOError::write_logs(&io::Error::other(cause)).into())
    }
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

impl<C: RaftTypeConfig<NodeId = u64, Entry: Clone>> RaftLogReader<C> for LogStore<C> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Debug + Send>(
        &mut self,
        range: R,
    ) -> Stored<Vec<C::Entry>> {
        Ok(self.memory.lock().unwrap().entries.range(range).map(|(_, (_, entry))| entry.clone()).collect())
    }
}

impl<C: RaftTypeConfig<NodeId = u64, Entry: Clone>> RaftLogStorage<C> for LogStore<C> {
    type LogReader = Self;

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn get_log_state(&mut self) -> Stored<LogState<C>> {
        let memory = self.memory.lock().unwrap();
        let last = memory.entries.last_key_value().map(|(_, (_, entry))| *entry.get_log_id());
        Ok(LogState { last_purged_log_id: memory.state.purged, last_log_id: last.or(memory.state.purged) })
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<u64>>> {
        Ok(self.state().vote)
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Stored<()> {
        self.write_durably(vec![Change::State(State { vote: Some(*vote), ..self.state() })]).await
    }

    async fn read_committed(&mut self) -> Stored<Option<LogId<u64>>> {
        Ok(self.state().committed)
    }

    /// The commit index needs no sync of its own, because the leader repeats it.
    async fn save_committed(&mut self, committed: Option<LogId<u64>>) -> Stored<()> {
        self.write(vec![Change::State(State { committed, ..self.state() })]).await
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<C>) -> Stored<()>
    where
        I: IntoIterator<Item = C::Entry, IntoIter: Send> + Send,
    {
        self.write_durably(entries.into_iter().map(Change::Append).collect()).await?;
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId<u64>) -> Stored<()> {
        self.write_durably(vec![Change::Truncate { from: since.index }]).await
    }

    async fn purge(&mut self, upto: LogId<u64>) -> Stored<()> {
        self.write(vec![Change::State(State { purged: Some(upto), ..self.state() })]).await?;
        // A replay needs the records of the remaining entries, and the new state.
        let first = self.memory.lock().unwrap().entries.first_key_value().map(|(_, (record, _))| *record);
        self.with_wal(move |wal| Ok(wal.discard_before(first.unwrap_or(wal.last_index()))?)).await
    }
}
