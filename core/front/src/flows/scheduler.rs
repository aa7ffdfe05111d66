//! Fair queuing for one resource, such as memory. The scheduler is a state machine without a clock or threads.
//!
//! The resource has a main part and a reserve. While the main part has room and the queue is empty, a request takes its amount
//! without any record of its flow. Otherwise it may take a small share of the reserve, so that a quiet flow does not wait
//! for the end of a long request. All other requests wait for the main part.
//!
//! The order is self-clocked fair queuing on two levels: clients get equal amounts, and so do the classes of a client. A
//! request is due at the virtual time at which its turn would end. The first request is never overtaken in the main part,
//! so large ones do not starve.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use super::flow::{Flow, Prefix};
use super::shares::Shares;
use crate::connection::origin::Client;

/// Sizes of a resource, in its own unit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// A larger request runs alone.
    pub(crate) main: usize,
    /// A client may hold half of it, and a flow a quarter.
    pub(crate) reserve: usize,
}

/// An amount in use. It must return through [`Scheduler::release`].
#[derive(Debug, Default)]
pub(crate) struct Grant {
    amount: usize,
    /// Whether the main part was empty before.
    pub(crate) is_first: bool,
    /// The flow, if the amount is from the reserve.
    pub(super) of_reserve: Option<Box<Flow>>,
    epoch: u64,
}

/// Virtual time at which a request is due, and its number.
type Place = (u128, u64);

/// Requests that keep their order: a prefix, whether they replay events, and whether they are as large as the reserve. In one
/// class, each page of a list would wait for all whole lists of its prefix.
type Class = (Prefix, bool, bool);

/// Identifies a waiting request.
#[derive(Debug)]
pub(crate) struct Position {
    client: Client,
    place: Place,
}

/// Owner of a resource. `W` is the means to wake a waiting request.
#[derive(Debug)]
pub(crate) struct Scheduler<W> {
    pub(crate) sizes: Sizes,
    /// Amount of the main part in use.
    used: usize,
    /// Epoch of new grants.
    epoch: u64,
    /// The parts of `used` from earlier epochs. Grants of an epoch that is missing here no longer count.
    earlier: BTreeMap<u64, usize>,
    reserve: Shares,
    /// The clients that have waiting requests.
    queues: HashMap<Client, Queue<W>>,
    /// The same clients, by the place of their first request.
    order: BTreeMap<Place, Client>,
    /// Virtual time of the last turn of a client.
    now: u128,
    last_number: u64,
}

/// The waiting requests of one client.
#[derive(Debug)]
struct Queue<W> {
    /// Virtual time among the clients at which its next turn begins.
    begin: u128,
    /// Virtual time among its classes.
    now: u128,
    /// For each class, the time at which its last request is due, and the number of its requests.
    classes: HashMap<Class, (u128, usize)>,
    requests: BTreeMap<Place, Request<W>>,
}

#[derive(Debug)]
struct Request<W> {
    class: Class,
    amount: usize,
    waker: W,
}

impl<W> Queue<W> {
    /// Returns the client's place among the clients.
    fn place(&self) -> Option<Place> {
        let ((_, number), first) = self.requests.first_key_value()?;
        Some((self.begin + first.amount as u128, *number))
    }
}

impl<W> Scheduler<W> {
    pub(crate) fn new(sizes: Sizes) -> Scheduler<W> {
        Scheduler {
            sizes,
            used: 0,
            epoch: 0,
            earlier: BTreeMap::new(),
            reserve: Shares::default(),
            queues: HashMap::new(),
            order: BTreeMap::new(),
            now: 0,
            last_number: 0,
        }
    }

    /// Takes an amount if that needs no wait.
    pub(crate) fn try_take(&mut self, flow: &Flow, amount: usize) -> Option<Grant> {
        if self.order.is_empty()
            && let Some(grant) = self.take_main(amount)
        {
            return Some(grant);
        }
        let most = self.sizes.reserve;
        let fits = self.reserve.try_add(flow, amount, [most, most / 2, most / 4]);
        fits.then(|| Grant {
            amount,
            is_first: false,
            of_reserve: Some(Box::new(flow.clone())),
            epoch: self.epoch,
        })
    }

    /// Adds a request to the queue.
    pub(crate) fn enqueue(&mut self, flow: &Flow, amount: usize, waker: W) -> Position {
        self.last_number += 1;
        let (number, class) = (self.last_number, (flow.prefix, flow.is_replay, amount >= self.sizes.reserve));
        let place = self.edit(&flow.client, |queue| {
            let (last, count) = queue.classes.entry(class).or_default();
            (*last, *count) = (queue.now.max(*last) + amount as u128, *count + 1);
            let place = (*last, number);
            queue.requests.insert(place, Request { class, amount, waker });
            place
        });
        Position { client: flow.client.clone(), place }
    }

    /// Removes a request if it still waits. Its flow gets the turn back.
    pub(crate) fn cancel(&mut self, position: &Position) {
        self.remove(&position.client, position.place, |queue, request| {
            if let Some((last, _)) = queue.classes.get_mut(&request.class) {
                *last = last.saturating_sub(request.amount as u128);
            }
        });
    }

    /// Returns the next request if there is room for it. Call it until `None` after each other change.
    pub(crate) fn next(&mut self) -> Option<(W, Grant)> {
        let (&(due, _), client) = self.order.first_key_value()?;
        let client = client.clone();
        let (&place, first) = self.queues.get(&client)?.requests.first_key_value()?;
        let grant = self.take_main(first.amount)?;
        self.now = self.now.max(due);
        let waker = self.remove(&client, place, |queue, _| {
            (queue.begin, queue.now) = (due, queue.now.max(place.0));
        });
        waker.map(|waker| (waker, grant))
    }

    pub(crate) fn release(&mut self, mut grant: Grant) {
        self.resize(&mut grant, 0);
    }

    /// Ends the epoch of the present grants, and returns its number.
    pub(crate) fn end_epoch(&mut self) -> u64 {
        self.earlier.retain(|_, amount| *amount > 0);
        self.earlier.insert(self.epoch, self.used - self.earlier.values().sum::<usize>());
        self.epoch += 1;
        self.epoch - 1
    }

    /// Returns the amount of the main part that the grants up to an ended epoch use.
    pub(crate) fn used_through(&self, epoch: u64) -> usize {
        self.earlier.range(..=epoch).map(|(_, amount)| amount).sum()
    }

    /// Frees that amount before its grants return.
    pub(crate) fn free_through(&mut self, epoch: u64) {
        self.used -= self.used_through(epoch);
        self.earlier.retain(|of, _| *of > epoch);
    }

    /// Changes the amount of a grant to one that is already in use. Later requests wait until an excess has returned.
    pub(crate) fn resize(&mut self, grant: &mut Grant, amount: usize) {
        match &grant.of_reserve {
            Some(flow) => self.reserve.change(flow, grant.amount, amount),
            None if grant.epoch == self.epoch => self.used = self.used - grant.amount + amount,
            None => {
                if let Some(part) = self.earlier.get_mut(&grant.epoch) {
                    (*part, self.used) = (*part - grant.amount + amount, self.used - grant.amount + amount);
                }
            }
        }
        grant.amount = amount;
    }

    /// Returns the amount in use, and the number of waiting requests.
    pub(crate) fn state(&self) -> (usize, usize) {
        (self.used + self.reserve.total, self.queues.values().map(|queue| queue.requests.len()).sum())
    }

    fn take_main(&mut self, amount: usize) -> Option<Grant> {
        let is_first = self.used == 0;
        self.used = self.used.checked_add(amount).filter(|used| is_first || *used <= self.sizes.main)?;
        Some(Grant { amount, is_first, of_reserve: None, epoch: self.epoch })
    }

    /// Removes a request. `settle` sets the virtual times of its client.
    fn remove(
        &mut self,
        client: &Client,
        place: Place,
        settle: impl FnOnce(&mut Queue<W>, &Request<W>),
    ) -> Option<W> {
        let request = self.edit(client, |queue| {
            let request = queue.requests.remove(&place)?;
            settle(queue, &request);
            if let Entry::Occupied(mut class) = queue.classes.entry(request.class) {
                class.get_mut().1 -= 1;
                if class.get().1 == 0 {
                    class.remove();
                }
            }
            Some(request)
        })?;
        Some(request.waker)
    }

    /// Changes the queue of a client, and keeps the order of the clients current.
    fn edit<T>(&mut self, client: &Client, change: impl FnOnce(&mut Queue<W>) -> T) -> T {
        let new = || Queue { begin: self.now, now: 0, classes: HashMap::new(), requests: BTreeMap::new() };
        let queue = self.queues.entry(client.clone()).or_insert_with(new);
        let before = queue.place();
        let result = change(queue);
        let after = queue.place();
        if before != after {
            before.and_then(|place| self.order.remove(&place));
            after.and_then(|place| self.order.insert(place, client.clone()));
        }
        if after.is_none() {
            self.queues.remove(client);
        }
        result
    }
}

#[cfg(test)]
mod tests;
