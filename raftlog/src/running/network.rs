//! The interface between a running node and its network.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use stanchion_raft::Message;

use super::reply::{Budget, Share};
use crate::Snapshots;

/// Bytes of messages in one queue. They take all calls that two followers can forward.
const QUEUE_LEN: usize = 4 * super::CALLS_LEN;

/// Carries the messages of a running node. It may lose them, but must not change or duplicate them. No call may block.
pub trait Network: Send + 'static {
    /// Begins to pass incoming messages to `inbox`, until the network is dropped.
    fn start(&mut self, inbox: Inbox) -> io::Result<()>;

    /// Takes the addresses of the members, at the start and after each change.
    fn set_addresses(&mut self, addresses: &BTreeMap<u64, String>);

    /// Sends a message. For one with a snapshot, also sends its [state](Snapshots), and then calls [`Inbox::report`], unless this call fails.
    fn send(&mut self, message: Message) -> io::Result<()>;
}

pub(super) enum Event {
    Message(Message, Share),
    Report { peer: u64, is_snapshot: bool, result: io::Result<()> },
}

/// The side of a running node that its [`Network`] uses.
#[derive(Clone)]
pub struct Inbox {
    /// ID of the node.
    pub id: u64,
    /// The list of the first members. Accept messages only from nodes with the same one.
    pub group: String,
    /// The addresses of the settings. Try them if the replicated ones fail.
    pub listed: BTreeMap<u64, String>,
    /// The states of snapshots. Store an incoming one before you deliver its message.
    pub snapshots: Snapshots,
    pub(super) budget: Budget,
    pub(super) push: Arc<dyn Fn(Event) + Send + Sync>,
}

impl Inbox {
    /// Queues an incoming message. Fails if the queue is full.
    pub fn deliver(&self, message: Message) -> io::Result<()> {
        admit(&self.budget, &message).map(|share| (self.push)(Event::Message(message, share)))
    }

    /// Reports the result of a connection to `peer`, or of the transfer of a snapshot. The status shows an error until a success follows.
    pub fn report(&self, peer: u64, is_snapshot: bool, result: io::Result<()>) {
        (self.push)(Event::Report { peer, is_snapshot, result });
    }
}

pub(super) fn admit(budget: &Budget, message: &Message) -> io::Result<Share> {
    let entries: usize = message.entries.iter().map(|entry| size_of_val(entry) + entry.data.len()).sum();
    let share = budget.take(entries + message.context.len(), QUEUE_LEN);
    share.ok_or_else(|| io::Error::other("the queue of messages is full"))
}
