//! The table of flows: the recent traffic of the heaviest clients, each with its heaviest prefixes.
//!
//! A new entry of a full list replaces the lightest one and inherits its rank (the algorithm Space-Saving), so a heavy entry
//! cannot be missed. The traffic of the replaced entry moves to a sum of the rest. Totals therefore stay exact.

use std::time::Duration;

use bytes::Bytes;
use stanchion_member::flows::{FlowUsage, Usage};

use super::flow::{Flow, Prefix};
use crate::connection::origin::Client;

/// Maximum number of clients in a period.
const CLIENTS_MAX: usize = 64;
/// Maximum number of prefixes of a client in a period.
const PREFIXES_MAX: usize = 32;
/// Length of a period. The table has the current one and the one before.
const PERIOD: Duration = Duration::from_secs(5);

/// Traffic of the last 5 to 10 s. Times are durations since any fixed start.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// Number of the current period.
    number: u64,
    current: Period,
    previous: Period,
}

#[derive(Debug, Default)]
struct Period {
    clients: Heaviest<Client, Prefixes>,
    other_clients: Usage,
}

#[derive(Debug, Default)]
struct Prefixes {
    heaviest: Heaviest<Prefix, Usage>,
    others: Usage,
}

/// Entries with their ranks, the highest first. Frequent keys are thus found early.
#[derive(Debug)]
struct Heaviest<K, V>(Vec<(u64, K, V)>);

impl<K, V> Default for Heaviest<K, V> {
    fn default() -> Self {
        Heaviest(Vec::new())
    }
}

impl<K: Clone + PartialEq, V: Default> Heaviest<K, V> {
    /// Raises the rank of `key` by `cost`, and returns its value. `replaced` takes the value that loses its place.
    fn raise(&mut self, key: &K, cost: u64, most: usize, replaced: impl FnOnce(V)) -> &mut V {
        let mut at = self.0.iter().position(|(_, known, _)| known == key).unwrap_or_else(|| {
            let is_full = self.0.len() >= most;
            let rank = self.0.pop_if(|_| is_full).map_or(0, |(rank, _, value)| {
                replaced(value);
                rank
            });
            self.0.push((rank, key.clone(), V::default()));
            self.0.len() - 1
        });
        self.0[at].0 = self.0[at].0.saturating_add(cost);
        while at > 0 && self.0[at - 1].0 < self.0[at].0 {
            self.0.swap(at - 1, at);
            at -= 1;
        }
        &mut self.0[at].2
    }
}

impl Table {
    /// Adds traffic of a flow.
    pub(crate) fn add(&mut self, now: Duration, flow: &Flow, usage: &Usage) {
        self.advance(now);
        let (Period { clients, other_clients }, cost) = (&mut self.current, usage.cost());
        let Prefixes { heaviest, others } = clients.raise(&flow.client, cost, CLIENTS_MAX, |prefixes| {
            *other_clients += &prefixes.others;
            prefixes.heaviest.0.iter().for_each(|(_, _, usage)| *other_clients += usage);
        });
        *heaviest.raise(&flow.prefix, cost, PREFIXES_MAX, |usage| *others += &usage) += usage;
    }

    /// Returns the rows of both periods. A flow can occur in each.
    pub(crate) fn rows(&mut self, now: Duration) -> Vec<FlowUsage> {
        self.advance(now);
        let mut rows = Vec::new();
        let mut push = |client: &str, prefix: Option<&Prefix>, usage: &Usage| {
            if *usage != Usage::default() {
                let prefix = prefix.map(|prefix| Bytes::copy_from_slice(prefix.as_bytes()));
                rows.push(FlowUsage { client: client.to_owned(), prefix, usage: *usage });
            }
        };
        for period in [&self.previous, &self.current] {
            for (_, client, prefixes) in &period.clients.0 {
                prefixes.heaviest.0.iter().for_each(|(_, prefix, usage)| push(client, Some(prefix), usage));
                push(client, None, &prefixes.others);
            }
            push("", None, &period.other_clients);
        }
        rows
    }

    /// Returns the time that the rows cover.
    pub(crate) fn span(now: Duration) -> Duration {
        now - Duration::from_secs((now.as_secs() / PERIOD.as_secs()).saturating_sub(1) * PERIOD.as_secs())
    }

    fn advance(&mut self, now: Duration) {
        let number = now.as_secs() / PERIOD.as_secs();
        if number > self.number {
            let ended = std::mem::take(&mut self.current);
            self.previous = if number == self.number + 1 { ended } else { Period::default() };
            self.number = number;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    fn sent(sent_bytes: u64) -> Usage {
        Usage { requests: 1, sent_bytes, ..Usage::default() }
    }

    fn requests(rows: &[FlowUsage], is_wanted: impl Fn(&FlowUsage) -> bool) -> u64 {
        rows.iter().filter(|row| is_wanted(row)).map(|row| row.usage.requests).sum()
    }

    #[test]
    fn a_heavy_flow_stays_among_many_light_ones() {
        let mut table = Table::default();
        for n in 0..10_000 {
            table.add(START, &Flow::new(&format!("light {n}"), "/a/"), &sent(10));
            table.add(START, &Flow::new("wide", &format!("/{n}/")), &sent(10));
            if n >= 5000 && n % 100 == 0 {
                table.add(START, &Flow::new("wide", "/heavy/"), &sent(1 << 20));
            }
        }
        let rows = table.rows(START);
        assert!(rows.len() <= CLIENTS_MAX + PREFIXES_MAX + 1, "{}", rows.len());
        assert_eq!(requests(&rows, |row| row.prefix.as_deref() == Some(b"/heavy/")), 50);
        assert_eq!(requests(&rows, |row| row.client == "wide"), 10_050, "prefixes do not hide a client");
        assert_eq!(requests(&rows, |_| true), 20_050);
    }

    #[test]
    fn traffic_stays_for_one_or_two_periods() {
        let (mut table, flow) = (Table::default(), Flow::new("a", "/a/"));
        let mut at = |seconds, adds| {
            let now = Duration::from_secs(seconds);
            (0..adds).for_each(|_| table.add(now, &flow, &sent(1)));
            (requests(&table.rows(now), |_| true), Table::span(now).as_secs())
        };
        assert_eq!([at(1, 1), at(6, 2), at(9, 0), at(10, 0)], [(1, 1), (3, 6), (3, 9), (2, 5)]);
        assert_eq!(at(9, 4), (6, 9), "another thread has read the clock earlier");
        assert_eq!(at(21, 0), (0, 6));
    }
}
