//! Fair queuing for one resource, such as memory. The scheduler is a state machine without a clock or threads.
//!
//! The resource has a main part and a reserve. While the main part has room and the queue is empty, a request takes its amount
//! without any record of its flow. Otherwise it may take a small share of the reserve, so that a quiet flow does not wait
//! for the end of a long request. All other requests wait for the main part.
//!
//! Some resources slow all their users down as they fill, such as the log. After a quiet flow has passed the queue, their
//! main part is smaller for a while.
//!
//! The order is self-clocked fair queuing on two levels: clients get equal amounts, and so do the prefixes of a client. A
//! request is due at the virtual time at which its turn would end. The first request is never overtaken in the main part,
//! so large ones do not starve.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

use super::flow::{Client, Flow, Prefix};

/// The main part stays narrow until it has served this multiple of its size.
const NARROW_TURNS: usize = 32;

/// Sizes of a resource, in its own unit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// A larger request counts as this amount, and thus runs alone.
    pub(crate) main: usize,
    /// Size of the main part while quiet flows pass the queue.
    pub(crate) narrow: usize,
    /// A client may hold half of it, and a flow a quarter.
    pub(crate) reserve: usize,
    /// Memory of the waiting requests in bytes. A client may use seven eighths of it, and a flow three quarters.
    pub(crate) queue_bytes: usize,
}

/// An amount in use. It must return through [`Scheduler::release`].
#[derive(Debug, Default)]
pub(crate) struct Grant {
    amount: usize,
    /// The flow, if the amount is from the reserve.
    of_reserve: Option<Box<Flow>>,
}

/// Virtual time at which a request is due, and its number.
type Place = (u128, u64);

/// Identifies a waiting request.
#[derive(Debug)]
pub(crate) struct Ticket {
    client: Client,
    place: Place,
}

/// Owner of a resource. `W` is the means to wake a waiting request.
#[derive(Debug)]
pub(crate) struct Scheduler<W> {
    sizes: Sizes,
    /// Amount of the main part in use. Only [`force`](Self::force) raises it above the size.
    used: usize,
    /// Amount that the main part serves before it has its full size again.
    narrow_for: usize,
    reserve: Shares,
    queued_bytes: Shares,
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
    /// Virtual time among its prefixes.
    now: u128,
    /// For each prefix, the time at which its last request is due, and the number of its requests.
    prefixes: HashMap<Prefix, (u128, usize)>,
    requests: BTreeMap<Place, Request<W>>,
}

#[derive(Debug)]
struct Request<W> {
    prefix: Prefix,
    amount: usize,
    bytes: usize,
    waker: W,
}

impl<W> Queue<W> {
    /// Returns the client's place among the clients.
    fn place(&self) -> Option<Place> {
        let ((_, number), first) = self.requests.first_key_value()?;
        Some((self.begin + first.amount as u128, *number))
    }
}

/// An amount in total, by client and by flow. Entries of 0 are removed.
#[derive(Debug, Default)]
struct Shares {
    total: usize,
    clients: HashMap<Client, usize>,
    flows: HashMap<Flow, usize>,
}

impl Shares {
    /// Whether a flow can get `more` within the limits for the total, for a client and for a flow.
    fn allow(&self, flow: &Flow, more: usize, [total_max, client_max, flow_max]: [usize; 3]) -> bool {
        let fits = |held: Option<&usize>, most| held.unwrap_or(&0).saturating_add(more) <= most;
        fits(Some(&self.total), total_max)
            && fits(self.flows.get(flow), flow_max)
            && fits(self.clients.get(&flow.client), client_max)
    }

    fn change(&mut self, flow: &Flow, from: usize, to: usize) {
        fn change<K: Eq + Hash>(map: &mut HashMap<K, usize>, key: K, from: usize, to: usize) {
            let mut held = match map.entry(key) {
                Entry::Occupied(held) => held,
                Entry::Vacant(free) => free.insert_entry(0),
            };
            *held.get_mut() = *held.get() - from + to;
            if *held.get() == 0 {
                held.remove();
            }
        }
        self.total = self.total - from + to;
        change(&mut self.clients, flow.client.clone(), from, to);
        change(&mut self.flows, flow.clone(), from, to);
    }
}

impl<W> Scheduler<W> {
    pub(crate) fn new(sizes: Sizes) -> Scheduler<W> {
        Scheduler {
            sizes,
            used: 0,
            narrow_for: 0,
            reserve: Shares::default(),
            queued_bytes: Shares::default(),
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
        self.reserve_allows(flow, amount).then(|| {
            if !self.order.is_empty() && !self.queued_bytes.flows.contains_key(flow) {
                self.narrow_for = self.sizes.main.saturating_mul(NARROW_TURNS);
            }
            self.reserve.change(flow, 0, amount);
            Grant { amount, of_reserve: Some(Box::new(flow.clone())) }
        })
    }

    /// Adds a request that occupies `bytes` while it waits. Returns `None` if the queue is full for its flow. A request
    /// without bytes always gets a place, and so does the first one.
    pub(crate) fn enqueue(&mut self, flow: &Flow, amount: usize, bytes: usize, waker: W) -> Option<Ticket> {
        let most = self.sizes.queue_bytes;
        let limits = [most, most / 8 * 7, most / 4 * 3];
        if bytes > 0 && !self.order.is_empty() && !self.queued_bytes.allow(flow, bytes, limits) {
            return None;
        }
        self.queued_bytes.change(flow, 0, bytes);
        self.last_number += 1;
        let number = self.last_number;
        let place = self.edit(&flow.client, |queue| {
            let (last, count) = queue.prefixes.entry(flow.prefix).or_default();
            (*last, *count) = (queue.now.max(*last) + amount as u128, *count + 1);
            let place = (*last, number);
            queue.requests.insert(place, Request { prefix: flow.prefix, amount, bytes, waker });
            place
        });
        Some(Ticket { client: flow.client.clone(), place })
    }

    /// Removes a request if it still waits. Its flow gets the turn back.
    pub(crate) fn cancel(&mut self, ticket: &Ticket) {
        self.remove(&ticket.client, ticket.place, |queue, request| {
            if let Some((last, _)) = queue.prefixes.get_mut(&request.prefix) {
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
        self.force(&mut grant, 0);
    }

    /// Changes the amount of a grant if there is room. The grant has had its turn, so the queue does not count.
    pub(crate) fn try_resize(&mut self, grant: &mut Grant, amount: usize) -> bool {
        let fits = match &grant.of_reserve {
            _ if amount <= grant.amount => true,
            Some(flow) => self.reserve_allows(flow, amount - grant.amount),
            None => (self.used - grant.amount).saturating_add(amount.min(self.sizes.main)) <= self.sizes.main,
        };
        if fits {
            self.force(grant, amount);
        }
        fits
    }

    /// Changes the amount of a grant to one that is already in use. Later requests wait until the excess has returned.
    pub(crate) fn force(&mut self, grant: &mut Grant, amount: usize) {
        match &grant.of_reserve {
            Some(flow) => {
                self.reserve.change(flow, grant.amount, amount);
                grant.amount = amount;
            }
            None => {
                let amount = amount.min(self.sizes.main);
                self.used = self.used - grant.amount + amount;
                grant.amount = amount;
            }
        }
    }

    pub(crate) fn is_overdrawn(&self) -> bool {
        self.used > self.sizes.main
    }

    /// Returns the amount in use, and the number of waiting requests.
    pub(crate) fn state(&self) -> (usize, usize) {
        (self.used + self.reserve.total, self.queues.values().map(|queue| queue.requests.len()).sum())
    }

    fn take_main(&mut self, amount: usize) -> Option<Grant> {
        let amount = amount.min(self.sizes.main);
        let size = if self.narrow_for > 0 { self.sizes.narrow } else { self.sizes.main };
        self.used = self.used.checked_add(amount).filter(|used| *used <= size.max(amount))?;
        self.narrow_for = self.narrow_for.saturating_sub(amount);
        Some(Grant { amount, of_reserve: None })
    }

    fn reserve_allows(&self, flow: &Flow, more: usize) -> bool {
        let most = self.sizes.reserve;
        self.reserve.allow(flow, more, [most, most / 2, most / 4])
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
            if let Entry::Occupied(mut prefix) = queue.prefixes.entry(request.prefix) {
                prefix.get_mut().1 -= 1;
                if prefix.get().1 == 0 {
                    prefix.remove();
                }
            }
            Some(request)
        })?;
        self.queued_bytes.change(&Flow { client: client.clone(), prefix: request.prefix }, request.bytes, 0);
        Some(request.waker)
    }

    /// Changes the queue of a client, and keeps the order of the clients current.
    fn edit<T>(&mut self, client: &Client, change: impl FnOnce(&mut Queue<W>) -> T) -> T {
        let new = || Queue { begin: self.now, now: 0, prefixes: HashMap::new(), requests: BTreeMap::new() };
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
