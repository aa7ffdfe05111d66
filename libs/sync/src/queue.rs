//! A queue for many producers and one consumer.

use std::collections::VecDeque;
use std::time::Instant;

use crate::{Condvar, Mutex, MutexGuard};

/// Capacity that an empty queue keeps, in items.
const KEPT: usize = 1024;

/// An unbounded first-in, first-out queue. Any thread may push and pop; one thread at a time may wait for an item.
///
/// An item that is pushed costs a system call only if the consumer sleeps.
#[derive(Debug)]
pub struct Queue<T> {
    state: Mutex<State<T>>,
    filled: Condvar,
}

#[derive(Debug)]
struct State<T> {
    items: VecDeque<T>,
    /// Whether the consumer sleeps and was not notified yet.
    sleeps: bool,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Queue<T> {
    /// An empty queue.
    #[must_use]
    pub const fn new() -> Self {
        let state = State { items: VecDeque::new(), sleeps: false };
        Self { state: Mutex::new(state), filled: Condvar::new() }
    }

    /// Appends an item and wakes the consumer.
    pub fn push(&self, item: T) {
        self.push_below(usize::MAX, item);
    }

    /// Appends an item if fewer than `limit` items are queued, and wakes the consumer. Returns whether it was
    /// appended.
    pub fn push_below(&self, limit: usize, item: T) -> bool {
        let mut state = self.state.lock();
        if state.items.len() >= limit {
            return false;
        }
        state.items.push_back(item);
        let sleeps = std::mem::take(&mut state.sleeps);
        // The consumer needs the lock as soon as it wakes.
        drop(state);
        if sleeps {
            self.filled.notify_one();
        }
        true
    }

    /// Takes the oldest item, if there is one.
    pub fn try_pop(&self) -> Option<T> {
        take(&mut self.state.lock())
    }

    /// Blocks until there is an item, and takes it.
    pub fn pop(&self) -> T {
        let mut state = self.state.lock();
        loop {
            if let Some(item) = take(&mut state) {
                state.sleeps = false;
                return item;
            }
            state.sleeps = true;
            state = self.filled.wait(state);
        }
    }

    /// Number of items.
    pub fn len(&self) -> usize {
        self.state.lock().items.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.state.lock().items.is_empty()
    }

    /// Blocks until there is an item. It stays in the queue.
    pub fn wait(&self) {
        let mut state = self.state.lock();
        while state.items.is_empty() {
            state.sleeps = true;
            state = self.filled.wait(state);
        }
        state.sleeps = false;
    }

    /// Blocks until there is an item, or until `deadline`. The item stays in the queue.
    pub fn wait_until(&self, deadline: Instant) {
        let mut state = self.state.lock();
        while state.items.is_empty() && Instant::now() < deadline {
            state.sleeps = true;
            state = self.filled.wait_until(state, deadline);
        }
        state.sleeps = false;
    }
}

fn take<T>(state: &mut MutexGuard<'_, State<T>>) -> Option<T> {
    let item = state.items.pop_front();
    if state.items.is_empty() && state.items.capacity() > KEPT {
        state.items.shrink_to(KEPT);
    }
    item
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;
    use std::time::Duration;

    use super::*;

    #[test]
    fn items_of_a_thread_keep_their_order() {
        const ITEMS: u32 = 10_000;
        let queue = Arc::new(Queue::new());
        let producers: Vec<_> = (0..3)
            .map(|producer| {
                let queue = queue.clone();
                thread::spawn(move || (0..ITEMS).for_each(|item| queue.push((producer, item))))
            })
            .collect();
        let mut next = [0; 3];
        for _ in 0..3 * ITEMS {
            let (producer, item) = queue.pop();
            assert_eq!(item, next[producer]);
            next[producer] += 1;
        }
        assert!(queue.is_empty());
        producers.into_iter().for_each(|producer| producer.join().expect("it does not panic"));
    }

    #[test]
    fn a_wait_ends_with_an_item_or_at_its_deadline() {
        let queue = Arc::new(Queue::new());
        let soon = Instant::now() + Duration::from_millis(1);
        queue.wait_until(soon);
        assert!(Instant::now() >= soon);

        let producer = queue.clone();
        let pushing = thread::spawn(move || producer.push(7));
        queue.wait_until(Instant::now() + Duration::from_secs(3600));
        assert_eq!(queue.try_pop(), Some(7), "the item stays in the queue");
        assert_eq!(queue.try_pop(), None);
        pushing.join().expect("it does not panic");
    }

    #[test]
    fn a_full_queue_takes_no_item() {
        let queue = Queue::new();
        assert!(queue.push_below(2, 'a') && queue.push_below(2, 'b'));
        assert!(!queue.push_below(2, 'c'));
        assert_eq!(queue.try_pop(), Some('a'));
        assert!(queue.push_below(2, 'c'));
    }

    #[test]
    fn an_emptied_queue_gives_its_memory_back() {
        let queue = Queue::new();
        (0..100 * KEPT).for_each(|item| queue.push(item));
        while queue.try_pop().is_some() {}
        assert!(queue.state.lock().items.capacity() <= 2 * KEPT);
    }
}
