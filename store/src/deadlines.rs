//! The times at which keys expire, in milliseconds since 1970.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

/// Maximum number of keys in a chunk of a [`Schedule`].
const CHUNK_MAX: usize = 512;

/// The deadline of a key that expires at `time` since 1970. It is rounded up, and never 0, which stands for none.
pub(crate) fn deadline(time: Duration) -> i64 {
    i64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX).max(1)
}

/// The keys with a TTL.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    by_key: HashMap<Bytes, i64>,
    pub(crate) schedule: Schedule,
}

impl Deadlines {
    /// Sets the deadline of a key; 0 removes it.
    pub(crate) fn set(&mut self, key: &[u8], deadline: i64) {
        if deadline == 0 && self.by_key.is_empty() {
            return;
        }
        if let Some((key, former)) = self.by_key.remove_entry(key) {
            self.schedule.remove(&(former, key));
        }
        if deadline != 0 {
            // A copy, because the key of an event shares its memory with the value.
            let key = Bytes::copy_from_slice(key);
            self.by_key.insert(key.clone(), deadline);
            self.schedule.insert((deadline, key));
        }
    }
}

/// A deadline with its key.
type Item = (i64, Bytes);

/// Keys in the order of their deadlines, in chunks that are not empty. A clone shares the chunks, and is an immutable snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schedule(Arc<Vec<Arc<Vec<Item>>>>);

impl Schedule {
    /// The time since 1970 at which the first key expires.
    pub(crate) fn next(&self) -> Option<Duration> {
        self.iter().next().map(|(time, _)| time)
    }

    /// The keys that have expired at the time `now` since 1970, earliest first.
    pub(crate) fn expired(&self, now: Duration) -> impl Iterator<Item = &Bytes> {
        self.iter().take_while(move |(time, _)| *time <= now).map(|(_, key)| key)
    }

    fn iter(&self) -> impl Iterator<Item = (Duration, &Bytes)> {
        let items = self.0.iter().flat_map(|chunk| chunk.iter());
        items.map(|(deadline, key)| (Duration::from_millis(deadline.cast_unsigned()), key))
    }

    fn chunk_of(&self, item: &Item) -> usize {
        self.0.partition_point(|chunk| chunk[0] <= *item).saturating_sub(1)
    }

    fn insert(&mut self, item: Item) {
        let (at, chunks) = (self.chunk_of(&item), Arc::make_mut(&mut self.0));
        let Some(chunk) = chunks.get_mut(at).map(Arc::make_mut) else {
            return chunks.push(Arc::new(vec![item]));
        };
        chunk.insert(chunk.partition_point(|other| *other < item), item);
        if chunk.len() == CHUNK_MAX {
            let upper = chunk.split_off(CHUNK_MAX / 2);
            chunk.shrink_to_fit();
            chunks.insert(at + 1, Arc::new(upper));
        }
    }

    fn remove(&mut self, item: &Item) {
        let (at, chunks) = (self.chunk_of(item), Arc::make_mut(&mut self.0));
        let chunk = Arc::make_mut(&mut chunks[at]);
        chunk.remove(chunk.binary_search(item).expect("each deadline is in the schedule"));
        // Renewals would otherwise leave a chunk for each key that was not renewed.
        let len = chunk.len();
        if len == 0 {
            chunks.remove(at);
        } else if at > 0 && chunks[at - 1].len() + len <= CHUNK_MAX / 2 {
            let upper = Arc::unwrap_or_clone(chunks.remove(at));
            Arc::make_mut(&mut chunks[at - 1]).extend(upper);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_stays_sorted_and_dense_and_its_clones_stay_unchanged() {
        const KEYS: i64 = 5000;
        let keys = |schedule: &Schedule, now: i64| -> Vec<i64> {
            let expired = schedule.expired(Duration::from_millis(now.cast_unsigned()));
            expired.map(|key| i64::from_be_bytes(key[..].try_into().unwrap())).collect()
        };
        let mut deadlines = Deadlines::default();
        (0..KEYS).map(|n| n * 7919 % KEYS).for_each(|n| deadlines.set(&n.to_be_bytes(), n + 1));
        let before = deadlines.schedule.clone();
        (0..KEYS).filter(|n| n % 100 != 0).for_each(|n| deadlines.set(&n.to_be_bytes(), 0));
        assert_eq!(keys(&before, 4000), Vec::from_iter(0..4000));
        assert_eq!(keys(&deadlines.schedule, KEYS), Vec::from_iter((0..KEYS).step_by(100)));
        assert_eq!(deadlines.schedule.0.len(), 1);
    }
}
