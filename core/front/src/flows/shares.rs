//! An amount that flows share, with limits that leave room for further clients and prefixes.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;

use super::flow::Flow;
use crate::connection::origin::Client;

/// An amount in total, by client and by flow. Entries of 0 are removed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Shares {
    pub(super) total: usize,
    clients: HashMap<Client, usize>,
    flows: HashMap<Flow, usize>,
}

impl Shares {
    /// Adds `more` for a flow, unless that exceeds the limit for the total, for a client or for a flow.
    pub(super) fn try_add(&mut self, flow: &Flow, more: usize, limits: [usize; 3]) -> bool {
        let held = [Some(&self.total), self.clients.get(&flow.client), self.flows.get(flow)];
        let fits =
            held.iter().zip(limits).all(|(held, most)| held.unwrap_or(&0).saturating_add(more) <= most);
        if fits {
            self.change(flow, 0, more);
        }
        fits
    }

    pub(super) fn change(&mut self, flow: &Flow, from: usize, to: usize) {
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
