//! [`Handle`]: a [`Replica`] with a clock, threads and a network.

mod driver;
mod network;
mod reply;
mod tcp;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::{self, ThreadId};

use stanchion_raft::ConfState;

pub use self::network::{Inbox, Network};
pub use self::reply::Reply;
pub use self::tcp::Tcp;

use self::driver::{Driver, Input, catching};
use self::reply::{Budget, Responder};
use crate::{COMMAND_LEN_MAX, Change, Error, Refusal, Replica, Result, Service, Settings};

/// Bytes of waiting calls above which further ones are refused.
const CALLS_LEN: usize = 2 * COMMAND_LEN_MAX;

/// A node's own view of itself and its group. It may be out of date.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// ID of the leader, if one is known.
    pub leader: Option<u64>,
    /// The current term. Each election raises it.
    pub term: u64,
    /// Index of the last entry that the service includes.
    pub applied: u64,
    /// Index of the newest snapshot, or 0.
    pub snapshot: u64,
    /// The voters and the learners.
    pub members: ConfState,
    /// The addresses of the members.
    pub addresses: BTreeMap<u64, String>,
    /// The members that the last attempt has not reached, with its error.
    pub errors: BTreeMap<u64, String>,
}

/// A running node. Any member accepts all calls. Dropping the last clone [stops](Self::stop) the node.
pub struct Handle<S: Service>(Arc<Shared<S>>);

struct Shared<S: Service> {
    sender: mpsc::Sender<Input<S>>,
    budget: Budget,
    thread: ThreadId,
    /// Set when the node has released its directory and its network.
    end: Arc<OnceLock<Result<(), Arc<Error>>>>,
}

impl<S: Service> Handle<S> {
    /// Opens or creates the directory, restores its newest snapshot, and starts the node. `service` is the state before the first command.
    ///
    /// # Errors
    /// [`Error::Start`], and those of [`Replica::open`].
    pub fn start(settings: Settings, mut network: impl Network, service: S) -> Result<Self> {
        let (id, (sender, inputs)) = (settings.raft.id, mpsc::channel());
        if settings.raft.max_bytes_per_msg > COMMAND_LEN_MAX as u64 {
            return Err(Error::Settings(format!("`max_bytes_per_msg` must be at most {COMMAND_LEN_MAX}")));
        }
        let replica = Replica::open(settings, RandomState::new().hash_one(id), service)?;
        let (group, snapshots, events) =
            (replica.group().to_owned(), replica.snapshots().clone(), sender.clone());
        let (listed, budget) = (replica.listed().clone(), Budget::default());
        let push = Arc::new(move |event| drop(events.send(Input::Network(Box::new(event)))));
        network.start(Inbox { id, group, listed, snapshots, budget, push }).map_err(Error::Start)?;
        let (addresses, errors, budget, end) = Default::default();
        let mut driver =
            Driver { network: Box::new(network), replica, addresses, errors, sender: sender.clone() };
        driver.update_addresses();
        let ended: Arc<OnceLock<_>> = Arc::clone(&end);
        let run = move || {
            let result = catching(move || thread::scope(|jobs| driver.run(&inputs, jobs)));
            ended.get_or_init(|| result.map_err(Arc::new));
        };
        let thread =
            thread::Builder::new().name("raft".into()).spawn(run).map_err(Error::Start)?.thread().id();
        Ok(Self(Arc::new(Shared { sender, budget, thread, end })))
    }

    /// Proposes a command. Its output follows when a majority has it on the disk, and this node has applied it.
    pub fn propose(&self, command: impl Into<Vec<u8>>) -> Reply<S::Output> {
        let command = command.into();
        self.queue(command.len(), CALLS_LEN, |reply| Input::Propose(command, reply))
    }

    /// Reads linearizably. `query` runs on the node's thread, so it must be short and must not wait for the node. Its panic goes to the caller.
    pub fn read<T: Send + 'static>(&self, query: impl FnOnce(&S) -> T + Send + 'static) -> Reply<T> {
        self.call(CALLS_LEN, |node, reply| {
            node.replica.read(|state| reply.send(catch_unwind(AssertUnwindSafe(|| state.map(query)))));
        })
    }

    /// Changes the members. The result follows when this node has applied the change.
    pub fn change(&self, change: Change) -> Reply<()> {
        self.call(CALLS_LEN, |node, reply| node.replica.change(change, |result| reply.send(Ok(result))))
    }

    /// Returns the node's status. It needs no leader, and has room when other calls are refused as busy.
    pub fn status(&self) -> Reply<Status> {
        self.call(2 * CALLS_LEN, |node, reply| {
            let (applied, raft) = (node.replica.applied(), node.replica.raft());
            let (leader, term) = (Some(raft.leader()).filter(|id| *id != 0), raft.term());
            let (snapshot, members) = (raft.storage().snapshot_metadata().index, raft.conf_state());
            let (addresses, errors) = (node.addresses.clone(), node.errors.clone());
            reply.send(Ok(Ok(Status { leader, term, applied, snapshot, members, addresses, errors })));
        })
    }

    /// Stops the node after its current work on a snapshot, and [joins](Self::join) it. Waiting calls end as unknown.
    pub fn stop(&self) -> Result<(), Arc<Error>> {
        let _ = self.0.sender.send(Input::Stop);
        self.join()
    }

    /// Blocks until the node has stopped, and its directory and port are free. Returns the error that has stopped it.
    pub fn join(&self) -> Result<(), Arc<Error>> {
        self.0.end.wait().clone()
    }

    fn call<T: Send + 'static>(
        &self,
        limit: usize,
        call: impl FnOnce(&mut Driver<S>, Responder<T>) + Send + 'static,
    ) -> Reply<T> {
        self.queue(0, limit, |reply| Input::Call(Box::new(|node| call(node, reply))))
    }

    fn queue<T>(&self, len: usize, limit: usize, input: impl FnOnce(Responder<T>) -> Input<S>) -> Reply<T> {
        let (reply, mut responder) = Reply::new();
        responder.share = self.0.budget.take(len, limit);
        let refusal = match self.0.end.get() {
            Some(end) => {
                Some(Refusal::Stopped(end.as_ref().map_or_else(Arc::to_string, |()| "on request".into())))
            }
            None => responder.share.is_none().then_some(Refusal::Busy),
        };
        match refusal {
            Some(refusal) => responder.send(Ok(Err(refusal.into()))),
            None => drop(self.0.sender.send(input(responder))),
        }
        reply
    }
}

impl<S: Service> Clone for Handle<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: Service> Drop for Shared<S> {
    fn drop(&mut self) {
        let _ = self.sender.send(Input::Stop);
        // A query may own the last handle.
        if thread::current().id() != self.thread {
            self.end.wait();
        }
    }
}
