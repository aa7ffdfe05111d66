//! The newest applied entries of a member. The archive takes them while the member leads.
//!
//! Followers keep them for a while, so that the next leader can continue the archive. Older entries are only in the
//! member's log. The log has neither times nor revisions, so the queue remembers those for the ends of forgotten batches.

use std::collections::VecDeque;

use parking_lot::Mutex;
use stanchion_raft::{Entry, EntryType};

use crate::archive::JUMP_MS;
use crate::archiver::PRECISION_MS;
use crate::format::Batch;
use crate::name::Position;

/// Maximum memory for entries that are not archived yet, in bytes.
const MAX_BYTES: usize = 64 << 20;
/// Time for which entries wait in memory, in milliseconds.
const KEPT_MS: u64 = 60_000;
/// Maximum size of forgotten batches that become one, in bytes.
const MERGED_BYTES: usize = 1 << 20;
/// Maximum time between forgotten batches that become one, in milliseconds.
const MERGED_MS: u64 = 1000;
/// Maximum number of forgotten batches.
const MAX_FORGOTTEN: usize = 10_000;
/// Maximum number of commits that keep their own time while their entries wait.
const MAX_COMMITS: usize = 10_000;

/// Queue of applied entries. Adding to it never waits for the archive: if the queue is full, it forgets its oldest
/// entries.
#[derive(Debug)]
pub struct Recent {
    queue: Mutex<Queue>,
    /// The commits with entries that are not applied yet, oldest first.
    commits: Mutex<VecDeque<Commit>>,
    max_bytes: usize,
}

/// The entries up to `index` were committed between two times, in milliseconds since 1970.
#[derive(Debug)]
struct Commit {
    index: u64,
    from_ms: u64,
    to_ms: u64,
}

#[derive(Debug, Default)]
struct Queue {
    batches: VecDeque<Batch>,
    bytes: usize,
    /// Batches before the others, of which only the log has the entries.
    forgotten: VecDeque<Forgotten>,
    /// End of the last batch that may have been committed before its time.
    untimed: Option<Position>,
    /// The first entry of the newest term, as far as the queue has seen it.
    term_index: u64,
    /// Term of the last change of the members.
    changed_term: u64,
    /// The latest time of a batch, in milliseconds since 1970.
    latest_ms: u64,
}

#[derive(Debug)]
struct Forgotten {
    /// Time of the first one of the merged batches, in milliseconds since 1970.
    from_ms: u64,
    end: Position,
    bytes: usize,
}

/// The entries after an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Following {
    /// The next ones; empty if there are none yet.
    Batches(Vec<Batch>),
    /// The queue has forgotten the next ones. These are the ends of their batches, at least one.
    Forgotten(Vec<Position>),
}

impl Default for Recent {
    fn default() -> Self {
        Recent::new(MAX_BYTES)
    }
}

impl Recent {
    /// Creates an empty queue for entries of at most `max_bytes`.
    #[must_use]
    pub fn new(max_bytes: usize) -> Recent {
        Recent { queue: Mutex::default(), commits: Mutex::default(), max_bytes }
    }

    /// Notes the time at which the entries up to `index` were committed.
    pub fn commit(&self, time_ms: u64, index: u64) {
        let mut commits = self.commits.lock();
        let is_full = commits.len() >= MAX_COMMITS;
        match commits.back_mut().filter(|last| is_full || last.to_ms == time_ms) {
            Some(last) => (last.index, last.to_ms) = (index, time_ms),
            None => commits.push_back(Commit { index, from_ms: time_ms, to_ms: time_ms }),
        }
    }

    /// Whether committed entries wait to be applied. Other members may have acknowledged them.
    pub(crate) fn lags(&self) -> bool {
        !self.commits.lock().is_empty()
    }

    /// Returns the times between which these entries were committed, and forgets them.
    fn take_commits(&self, first: u64, last: u64) -> Option<(u64, u64)> {
        let mut commits = self.commits.lock();
        let of = |index| commits.iter().find(|commit| commit.index >= index);
        let span = of(first).zip(of(last)).map(|(first, last)| (first.from_ms, last.to_ms));
        while commits.pop_front_if(|commit| commit.index <= last).is_some() {}
        span
    }

    /// Adds entries that were applied together at `now_ms`. `revision` is the store's one after them. They get the time of
    /// their last [commit](Self::commit), if that is known.
    pub fn add(&self, now_ms: u64, revision: i64, entries: &[Entry]) {
        let entries = self.newest(entries);
        let Some((first, last)) = entries.first().zip(entries.last()) else { return };
        let (from_ms, time_ms) = self.take_commits(first.index, last.index).unwrap_or((now_ms, now_ms));
        let batch = Batch { time_ms, revision, entries: entries.to_vec() };
        let mut queue = self.queue.lock();
        // A snapshot of the leader has replaced the entries in between.
        if queue.batches.back().is_some_and(|last| last.last() + 1 != batch.first()) {
            *queue = Queue::default();
        }
        let end = batch.end();
        let last = queue.batches.back().map(Batch::end);
        if last.is_none_or(|last| last.term != end.term) {
            let earlier = batch.entries.partition_point(|entry| entry.term < end.term);
            queue.term_index = batch.first() + earlier as u64;
            queue.untimed = last.filter(|_| earlier == 0).or(Some(end));
        }
        if from_ms + PRECISION_MS < time_ms {
            queue.untimed = Some(end);
        }
        if let Some(change) = entries.iter().rfind(|entry| entry.entry_type != EntryType::Normal) {
            queue.changed_term = change.term;
        }
        queue.latest_ms = queue.latest_ms.max(time_ms);
        queue.bytes += batch.bytes();
        queue.batches.push_back(batch);
        while queue.bytes > self.max_bytes && queue.batches.len() > 1 {
            queue.forget_first();
        }
    }

    /// The last entries that fit into the queue. A member that starts adds all entries of its log at once.
    fn newest<'a>(&self, entries: &'a [Entry]) -> &'a [Entry] {
        let mut left = self.max_bytes;
        let fits = |entry: &&Entry| {
            left = left.saturating_sub(size_of::<Entry>() + entry.data.len());
            left > 0
        };
        &entries[entries.len() - entries.iter().rev().take_while(fits).count()..]
    }

    /// The last entry.
    pub fn last(&self) -> Option<Position> {
        self.queue.lock().batches.back().map(Batch::end)
    }

    /// Index of the first entry.
    pub fn first(&self) -> Option<u64> {
        self.queue.lock().batches.front().map(Batch::first)
    }

    /// The entry at an index, unless it is forgotten.
    pub fn entry(&self, index: u64) -> Option<Entry> {
        let queue = self.queue.lock();
        let batch = queue.batches.iter().find(|batch| batch.last() >= index)?;
        batch.entries.iter().find(|entry| entry.index == index).cloned()
    }

    /// The last entry whose time is only an upper limit.
    ///
    /// A leader knows only the times of its own term. It may have applied earlier entries long after their commit: at its start,
    /// or as a follower that caught up.
    pub fn untimed(&self) -> Option<Position> {
        self.queue.lock().untimed
    }

    /// Index of the first known entry of the newest term.
    pub fn term_index(&self) -> u64 {
        self.queue.lock().term_index
    }

    /// Whether the newest term has a change of the members.
    pub(crate) fn has_changed_members(&self) -> bool {
        let queue = self.queue.lock();
        queue.batches.back().is_some_and(|last| last.end().term == queue.changed_term)
    }

    /// Returns entries after `index`, up to the batch that exceeds `max_bytes`.
    pub fn after(&self, index: u64, max_bytes: usize) -> Following {
        let queue = self.queue.lock();
        if let Some(first) = queue.batches.front().filter(|first| first.first() > index + 1) {
            let forgotten = queue.forgotten.iter().map(|batch| batch.end);
            let mut ends: Vec<_> = forgotten.skip_while(|end| end.index <= index).collect();
            if ends.is_empty() {
                // The queue has only the last entries of this batch.
                ends.push(first.end());
            }
            return Following::Forgotten(ends);
        }
        let mut bytes = 0;
        let new = queue.batches.iter().skip_while(|batch| batch.last() <= index);
        let fitting = new.take_while(|batch| {
            let fits = bytes < max_bytes;
            bytes += batch.bytes();
            fits
        });
        let rest = |batch: &Batch| {
            let entries = batch.entries.iter().filter(|entry| entry.index > index).cloned().collect();
            Batch { entries, ..*batch }
        };
        Following::Batches(fitting.map(rest).collect())
    }

    /// Forgets entries that are archived up to `index`. The last archived one stays, because it connects the archive
    /// with the log.
    pub fn release(&self, index: u64) {
        let mut queue = self.queue.lock();
        while queue.batches.front().is_some_and(|first| first.last() < index) {
            let dropped = queue.drop_first().map(|batch| batch.end());
            queue.untimed = queue.untimed.max(dropped);
        }
        let forgotten = queue.forgotten.partition_point(|batch| batch.end.index <= index);
        let dropped = queue.forgotten.drain(..forgotten).next_back().map(|batch| batch.end);
        queue.untimed = queue.untimed.max(dropped);
    }

    /// Forgets entries that wait for more than a minute. The archive then reads them from the log.
    ///
    /// If the clock was set back, the entries lose their times.
    pub fn expire(&self, now_ms: u64) {
        let mut queue = self.queue.lock();
        if queue.latest_ms > now_ms.saturating_add(JUMP_MS) {
            queue.batches.iter_mut().for_each(|batch| batch.time_ms = now_ms);
            queue
                .forgotten
                .iter_mut()
                .for_each(|batch| (batch.from_ms, batch.end.time_ms) = (now_ms, now_ms));
            (queue.latest_ms, queue.untimed) = (now_ms, queue.batches.back().map(Batch::end));
        }
        while queue.batches.len() > 1 && queue.batches[0].time_ms + KEPT_MS < now_ms {
            queue.forget_first();
        }
    }
}

impl Queue {
    fn drop_first(&mut self) -> Option<Batch> {
        let first = self.batches.pop_front()?;
        self.bytes -= first.bytes();
        Some(first)
    }

    /// Forgets the entries of the first batch, but not its end.
    fn forget_first(&mut self) {
        let Some(first) = self.drop_first() else { return };
        let (end, bytes) = (first.end(), first.bytes());
        if let Some(last) = self.forgotten.back_mut()
            && last.bytes + bytes <= MERGED_BYTES
            && last.from_ms.abs_diff(end.time_ms) < MERGED_MS
        {
            (last.end, last.bytes) = (end, last.bytes + bytes);
            return;
        }
        self.forgotten.push_back(Forgotten { from_ms: end.time_ms, end, bytes });
        if self.forgotten.len() > MAX_FORGOTTEN {
            self.untimed = self.untimed.max(self.forgotten.pop_front().map(|batch| batch.end));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(from: u64, to: u64) -> Vec<Entry> {
        (from..=to).map(|index| Entry { index, term: 3, ..Entry::normal(vec![0; 1000]) }).collect()
    }

    fn indexes(following: Following) -> Option<Vec<u64>> {
        let Following::Batches(batches) = following else { return None };
        Some(batches.iter().flat_map(|batch| &batch.entries).map(|entry| entry.index).collect())
    }

    #[test]
    fn the_archive_takes_what_follows() {
        let recent = Recent::default();
        assert_eq!(indexes(recent.after(3, 10_000)), Some(vec![]));
        recent.add(100, 7, &entries(4, 6));
        recent.add(200, 9, &entries(7, 8));
        assert_eq!(indexes(recent.after(2, 10_000)), None);
        assert_eq!(indexes(recent.after(3, 10_000)), Some(vec![4, 5, 6, 7, 8]));
        assert_eq!(indexes(recent.after(4, 100)), Some(vec![5, 6]));
        assert_eq!(indexes(recent.after(8, 100)), Some(vec![]));
        recent.release(6);
        assert_eq!(indexes(recent.after(3, 100)), Some(vec![4, 5, 6]), "6 connects archive and log");
        recent.release(7);
        assert_eq!(indexes(recent.after(6, 100)), Some(vec![7, 8]));
        assert_eq!(recent.last(), Some(Position { index: 8, term: 3, revision: 9, time_ms: 200 }));
    }

    #[test]
    fn a_full_queue_forgets_the_oldest_entries() {
        let recent = Recent::new(5000);
        (0..10).for_each(|n| recent.add(n, 1, &entries(2 * n + 1, 2 * n + 2)));
        assert_eq!(indexes(recent.after(15, 10_000)), None);
        assert_eq!(indexes(recent.after(16, 10_000)), Some(vec![17, 18, 19, 20]));
        recent.add(11, 1, &entries(21, 40));
        assert_eq!(indexes(recent.after(36, 10_000)), Some(vec![37, 38, 39, 40]));
        // After a snapshot of the leader.
        recent.add(12, 1, &entries(50, 50));
        assert_eq!(indexes(recent.after(40, 10_000)), None);
        assert_eq!(indexes(recent.after(49, 10_000)), Some(vec![50]));
    }

    #[test]
    fn the_log_has_what_the_queue_has_forgotten() {
        let recent = Recent::new(5000);
        let ends = |index| match recent.after(index, 10_000) {
            Following::Forgotten(ends) => {
                ends.iter().map(|end| (end.index, end.revision, end.time_ms)).collect()
            }
            Following::Batches(_) => Vec::new(),
        };
        recent.add(0, 5, &entries(1, 20));
        assert_eq!(ends(0), [(20, 5, 0)], "the queue has only the last entries of this batch");
        (21..=30).for_each(|n| recent.add(n * 400, n.cast_signed(), &entries(n, n)));
        // Batches of the same second are one.
        assert_eq!(ends(3), [(20, 5, 0), (23, 23, 9200), (26, 26, 10_400)]);
        assert_eq!(ends(23), [(26, 26, 10_400)]);
        assert_eq!(ends(26), []);
        recent.release(24);
        assert_eq!(ends(20), [(26, 26, 10_400)]);
    }

    #[test]
    fn entries_that_are_applied_late_have_the_time_of_their_commit() {
        let recent = Recent::default();
        recent.add(0, 1, &entries(1, 1));
        [(100, 3), (200, 4), (5000, 5)]
            .into_iter()
            .for_each(|(time_ms, index)| recent.commit(time_ms, index));
        let state = || (recent.last().unwrap().time_ms, recent.untimed().unwrap().index, recent.lags());
        recent.add(9000, 2, &entries(2, 2));
        assert_eq!(state(), (100, 1, true));
        recent.add(9000, 5, &entries(3, 5));
        assert_eq!(state(), (5000, 5, false), "one batch has no state between its commits");
    }

    #[test]
    fn followers_keep_a_minute() {
        let recent = Recent::default();
        (0..10).for_each(|n| recent.add(n * 10_000, 1, &entries(n + 1, n + 1)));
        recent.expire(95_000);
        assert_eq!(indexes(recent.after(3, 10_000)), None);
        assert_eq!(indexes(recent.after(4, 10_000)).unwrap().len(), 6);
        recent.expire(u64::MAX);
        assert_eq!(indexes(recent.after(9, 10_000)), Some(vec![10]));
    }

    #[test]
    fn only_the_times_of_the_newest_term_are_known() {
        let recent = Recent::default();
        recent.add(100, 7, &entries(4, 6));
        recent.add(110, 8, &entries(7, 7));
        recent.add(200, 9, &[Entry { index: 8, term: 4, ..Entry::default() }]);
        assert_eq!((recent.entry(5), recent.entry(3)), (entries(5, 5).pop(), None));
        let untimed = || recent.untimed().map(|at| (at.index, at.time_ms));
        assert_eq!((untimed(), recent.term_index()), (Some((7, 110)), 8));
        recent.add(100_000, 9, &[Entry { index: 9, term: 4, ..Entry::default() }]);
        recent.release(9);
        assert_eq!(untimed(), Some((8, 200)), "the queue no longer has its time");
        recent.expire(300);
        assert_eq!(untimed(), Some((9, 300)), "the clock was set back");
    }
}
