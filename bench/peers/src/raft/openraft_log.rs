//! Log in memory for openraft. It can also sync its entries to a file, which it never reads or compacts.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{LogState, OptionalSend, RaftLogReader};
use stanchion_wal::{Options, Wal, disk::RealDisk};

use super::openraft::Types;

/// Encoded entries, and the callback for their sync.
type Batch = (Vec<u8>, IOFlushed<Types>);

/// A log. Its clones share the entries.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Entries>>, Option<mpsc::Sender<Batch>>);

#[derive(Default)]
struct Entries {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    entries: VecDeque<EntryOf<Types>>,
}

impl Log {
    /// A log with a thread that syncs all waiting batches together.
    pub fn durable(dir: &Path) -> crate::Outcome<Self> {
        let mut wal = Wal::create(Arc::new(RealDisk), dir, b"", Options::default())?;
        let (sender, queue) = mpsc::channel::<Batch>();
        std::thread::spawn(move || {
            while let Ok(first) = queue.recv() {
                let batches: Vec<_> = std::iter::once(first).chain(queue.try_iter()).collect();
                let pushed = batches.iter().try_for_each(|(bytes, _)| wal.push(bytes).map(drop));
                let synced = pushed.and_then(|()| wal.sync()).map_err(|error| error.to_string());
                for (_, callback) in batches {
                    callback.io_completed(synced.clone().map_err(io::Error::other));
                }
            }
        });
        Ok(Self(Arc::default(), Some(sender)))
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().expect("no holder panics")
    }
}

impl Entries {
    /// Position of the entry with this index, or the end.
    fn position(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        (index.saturating_sub(first) as usize).min(self.entries.len())
    }
}

impl RaftLogReader<Types> for Log {
    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.lock().vote)
    }

    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let log = self.lock();
        let from = match range.start_bound() {
            Bound::Included(index) => log.position(*index),
            Bound::Excluded(index) => log.position(index + 1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => log.position(index + 1),
            Bound::Excluded(index) => log.position(*index),
            Bound::Unbounded => log.entries.len(),
        };
        Ok(log.entries.range(from..to.max(from)).cloned().collect())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.lock();
        let last_log_id = log.entries.back().map(|entry| entry.log_id).or(log.purged);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.lock().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let Some(writer) = &self.1 else {
            self.lock().entries.extend(entries);
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let entries: Vec<_> = entries.into_iter().collect();
        let bytes = postcard::to_stdvec(&entries).map_err(io::Error::other)?;
        self.lock().entries.extend(entries);
        writer.send((bytes, callback)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let mut log = self.lock();
        let at = log.position(last.map_or(0, |id| id.index + 1));
        log.entries.truncate(at);
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf<Types>) -> io::Result<()> {
        let mut log = self.lock();
        let end = log.position(upto.index + 1);
        log.entries.drain(..end);
        log.purged = Some(upto);
        Ok(())
    }
}
