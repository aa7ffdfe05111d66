//! The thread of a running node. It passes ticks, calls and messages to its replica, and starts the jobs.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, Sender};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use stanchion_raft::Message;

use super::network::{Event, Network};
use super::reply::Responder;
use crate::{Error, Finished, Replica, Result, Service};

/// Raft's defaults then give etcd's times: a heartbeat every 100 ms, and an election after 1 to 2 s.
const TICK: Duration = Duration::from_millis(100);
/// Inputs that are taken together. Without a limit, a steady stream would delay their batch.
const INPUTS_MAX: usize = 4096;

type Call<S> = Box<dyn FnOnce(&mut Driver<S>) + Send>;

/// An item of the node's queue. Proposals are the most frequent ones, so they have no box, and larger items have one.
pub(super) enum Input<S: Service> {
    Propose(Vec<u8>, Responder<S::Output>),
    Call(Call<S>),
    Network(Box<Event>),
    Finished(Box<Result<Finished<S>>>),
    Stop,
}

pub(super) struct Driver<S: Service> {
    // Dropped before the replica unlocks the directory, because it stores snapshots there.
    pub(super) network: Box<dyn Network>,
    pub(super) replica: Replica<S>,
    pub(super) addresses: BTreeMap<u64, String>,
    pub(super) errors: BTreeMap<u64, String>,
    pub(super) sender: Sender<Input<S>>,
}

impl<S: Service> Driver<S> {
    pub(super) fn run<'s>(&mut self, inputs: &Receiver<Input<S>>, jobs: &'s Scope<'s, '_>) -> Result<()> {
        let mut next_tick = Instant::now() + TICK;
        loop {
            let is_busy = self.work(jobs)?;
            let wait =
                if is_busy { Duration::ZERO } else { next_tick.saturating_duration_since(Instant::now()) };
            for input in inputs.recv_timeout(wait).into_iter().chain(inputs.try_iter().take(INPUTS_MAX)) {
                match input {
                    Input::Propose(command, reply) => {
                        self.replica.propose(command, |result| reply.send(Ok(result)))
                    }
                    Input::Call(call) => call(self),
                    Input::Network(event) => self.take(*event)?,
                    Input::Finished(result) => self.replica.finish(*result)?,
                    Input::Stop => return Ok(()),
                }
            }
            // Missed ticks are dropped. A pause of this node says nothing about its leader.
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + TICK;
                self.replica.tick()?;
            }
        }
    }

    fn work<'s>(&mut self, jobs: &'s Scope<'s, '_>) -> Result<bool> {
        let (mut failures, deadline) = (Vec::new(), Instant::now() + TICK / 2);
        let send = |message: Message| {
            let (peer, is_snapshot) = (message.to, message.snapshot.is_some());
            if let result @ Err(_) = self.network.send(message) {
                failures.push(Event::Report { peer, is_snapshot, result });
            }
        };
        let is_busy = self.replica.work(send, || Instant::now() < deadline)?;
        failures.into_iter().try_for_each(|event| self.take(event))?;
        self.update_addresses();
        if let Some(job) = self.replica.next_job() {
            let sender = self.sender.clone();
            let run = move || drop(sender.send(Input::Finished(Box::new(catching(job)))));
            thread::Builder::new()
                .name("raft-snapshot".into())
                .spawn_scoped(jobs, run)
                .map_err(Error::Start)?;
        }
        Ok(is_busy)
    }

    pub(super) fn update_addresses(&mut self) {
        if !self.replica.addresses().eq(&self.addresses) {
            self.addresses = self.replica.addresses().map(|(id, address)| (*id, address.clone())).collect();
            self.errors.retain(|id, _| self.addresses.contains_key(id));
            self.network.set_addresses(&self.addresses);
        }
    }

    fn take(&mut self, event: Event) -> Result<()> {
        match event {
            // A sound group has refused messages too, such as a proposal during an election. They count as lost.
            Event::Message(message, _share) => {
                if let lost @ Err(Error::Lost { .. }) = self.replica.step(message) {
                    return lost;
                }
            }
            Event::Report { peer, is_snapshot, result } => {
                if is_snapshot {
                    self.replica.raft().report_snapshot(peer, result.is_ok());
                }
                self.errors.remove(&peer);
                if let (Err(error), Some(address)) = (result, self.addresses.get(&peer)) {
                    self.replica.raft().report_unreachable(peer);
                    self.errors.insert(peer, format!("{address}: {error}"));
                }
            }
        }
        Ok(())
    }
}

/// Turns a panic into an error.
pub(super) fn catching<T>(call: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        Err(Error::Panic(text.unwrap_or("no message").to_owned()))
    })
}
