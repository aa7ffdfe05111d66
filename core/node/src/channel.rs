//! The inbox of a background thread. Threads on the path of a request use `stanchion_sync::Queue` instead.

use std::time::Instant;

use crossbeam_channel::{Receiver, Select, Sender, unbounded};

/// Both ends of an unbounded channel, so that it never disconnects.
#[derive(Debug)]
pub(crate) struct Channel<T>(Sender<T>, Receiver<T>);

impl<T> Default for Channel<T> {
    fn default() -> Self {
        let (sender, receiver) = unbounded();
        Channel(sender, receiver)
    }
}

impl<T> Channel<T> {
    pub(crate) fn push(&self, item: T) {
        self.0.send(item).expect("the receiver lives as long as the sender");
    }

    pub(crate) fn try_pop(&self) -> Option<T> {
        self.1.try_recv().ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.1.is_empty()
    }

    /// Blocks until there is an item. It stays in the channel.
    pub(crate) fn wait(&self) {
        while self.is_empty() {
            self.select().ready();
        }
    }

    /// Blocks like [`wait`](Self::wait), but at most until `deadline`.
    pub(crate) fn wait_until(&self, deadline: Instant) {
        while self.is_empty() && self.select().ready_deadline(deadline).is_ok() {}
    }

    fn select(&self) -> Select<'_> {
        let mut select = Select::new();
        select.recv(&self.1);
        select
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_wait_ends_at_its_deadline_or_with_an_item_that_stays() {
        let channel = Channel::default();
        let soon = Instant::now() + Duration::from_millis(1);
        channel.wait_until(soon);
        assert!(Instant::now() >= soon);
        std::thread::scope(|scope| {
            scope.spawn(|| channel.push(7));
            channel.wait();
        });
        channel.wait_until(Instant::now() + Duration::from_secs(3600));
        assert_eq!([channel.try_pop(), channel.try_pop()], [Some(7), None]);
    }
}
