//! Bounded queue between the senders of messages and one stream.
//!
//! A full queue returns the message instead of blocking. It is limited by messages and by payload bytes, so
//! that a peer that does not read costs bounded memory.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use stanchion_raft::Message;
use stanchion_sync::Mutex;

/// Maximum number of messages.
pub(crate) const QUEUE_MESSAGES: usize = 4096;
/// Maximum payload in bytes. An empty queue accepts a single larger message.
pub(crate) const QUEUE_BYTES: usize = 64 << 20;

#[derive(Debug, Default)]
struct State {
    /// With the times at which they were added.
    messages: VecDeque<(Instant, Message)>,
    bytes: usize,
    closed: bool,
    reader: Option<Waker>,
}

/// A bounded queue for one receiver.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
}

/// Result of adding a message. A refused message is returned.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Pushed {
    Taken,
    Full(Message),
    Closed(Message),
}

/// Approximate size of an encoded message in bytes.
pub(crate) fn payload(message: &Message) -> usize {
    let entries: usize = message.entries.iter().map(|entry| entry.data.len() + 32).sum();
    64 + entries + message.context.len() + message.snapshot.as_ref().map_or(0, |s| s.data.len())
}

impl Queue {
    /// Adds a message at the end.
    pub(crate) fn push(&self, message: Message) -> Pushed {
        let reader = {
            let mut state = self.state.lock();
            if state.closed {
                return Pushed::Closed(message);
            }
            let bytes = payload(&message);
            let full = state.messages.len() >= QUEUE_MESSAGES || state.bytes + bytes > QUEUE_BYTES;
            if full && !state.messages.is_empty() {
                return Pushed::Full(message);
            }
            state.bytes += bytes;
            state.messages.push_back((Instant::now(), message));
            state.reader.take()
        };
        if let Some(reader) = reader {
            reader.wake();
        }
        Pushed::Taken
    }

    /// Closes the queue. Returns the number of messages that are lost.
    pub(crate) fn close(&self) -> usize {
        let (reader, lost) = {
            let mut state = self.state.lock();
            state.closed = true;
            state.bytes = 0;
            (state.reader.take(), std::mem::take(&mut state.messages).len())
        };
        if let Some(reader) = reader {
            reader.wake();
        }
        lost
    }

    /// Next message and the time at which it was added; `None` after the queue is closed. Only one task may wait.
    pub(crate) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<(Instant, Message)>> {
        let mut state = self.state.lock();
        match state.messages.pop_front() {
            Some((added, message)) => {
                state.bytes -= payload(&message);
                Poll::Ready(Some((added, message)))
            }
            None if state.closed => Poll::Ready(None),
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stanchion_raft::{Entry, MessageType};

    fn pop(queue: &Queue) -> Poll<Option<Message>> {
        let next = queue.poll_next(&mut Context::from_waker(Waker::noop()));
        next.map(|next| next.map(|(_, message)| message))
    }

    fn numbered(index: u64) -> Message {
        Message { index, ..Message::new(MessageType::App, 2) }
    }

    #[test]
    fn messages_come_out_in_order_and_the_queue_is_bounded_by_number() {
        let queue = Queue::default();
        for index in 0..QUEUE_MESSAGES as u64 {
            assert_eq!(queue.push(numbered(index)), Pushed::Taken);
        }
        assert_eq!(queue.push(numbered(9)), Pushed::Full(numbered(9)));
        for index in 0..QUEUE_MESSAGES as u64 {
            assert_eq!(pop(&queue), Poll::Ready(Some(numbered(index))));
        }
        assert_eq!(pop(&queue), Poll::Pending);
    }

    #[test]
    fn it_is_bounded_by_bytes_but_takes_one_large_message() {
        let queue = Queue::default();
        let large = Message { entries: vec![Entry::normal(vec![0; QUEUE_BYTES + 1])], ..numbered(1) };
        assert_eq!(queue.push(large.clone()), Pushed::Taken);
        assert_eq!(queue.push(numbered(2)), Pushed::Full(numbered(2)));
        assert_eq!(pop(&queue), Poll::Ready(Some(large)));
        assert_eq!(queue.push(numbered(2)), Pushed::Taken);
    }

    #[test]
    fn a_closed_queue_returns_lost_messages_and_refuses_new_ones() {
        let queue = Queue::default();
        assert_eq!(queue.push(numbered(1)), Pushed::Taken);
        assert_eq!(queue.close(), 1);
        assert_eq!(queue.push(numbered(2)), Pushed::Closed(numbered(2)));
        assert_eq!(pop(&queue), Poll::Ready(None));
    }
}
