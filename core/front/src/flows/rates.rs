//! Rates of clients from the limits file, as a state machine with time as an argument.
//!
//! Each client has the time until which its past requests and bytes have used its rate (the generic cell rate algorithm).
//! Bytes count after the response, because its size is unknown before.

use std::collections::HashMap;
use std::time::Duration;

use crate::connection::origin::Client;

/// A client may use the rate of this time at once.
const BURST: Duration = Duration::from_secs(1);
/// Number of clients from which idle ones are forgotten.
const CLIENTS_MIN: usize = 1024;

/// Limits of one client, per second. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rate {
    pub(crate) requests: Option<u64>,
    pub(crate) bytes: Option<u64>,
}

/// Returns the time for `count` units at a rate.
fn time(count: u64, per_second: Option<u64>) -> Duration {
    per_second.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(count as f64 / rate as f64))
}

/// The use of the rates. Times are durations since any fixed start.
#[derive(Debug, Default)]
pub(crate) struct Rates {
    clients: HashMap<Client, Used>,
    /// Number of clients after the last removal of idle ones.
    kept: usize,
}

#[derive(Debug, Default)]
struct Used {
    requests_until: Duration,
    bytes_until: Duration,
    /// Memory of its delayed requests in bytes.
    delayed_bytes: usize,
}

impl Rates {
    /// Counts a request, and returns the time that it must wait.
    pub(crate) fn begin(&mut self, now: Duration, client: &Client, rate: Rate) -> Duration {
        let used = self.of(now, client);
        used.requests_until = used.requests_until.max(now) + time(1, rate.requests);
        used.requests_until.max(used.bytes_until).saturating_sub(now + BURST)
    }

    /// Takes back a request that does not run after its delay.
    pub(crate) fn refund(&mut self, client: &Client, rate: Rate) {
        if let Some(used) = self.clients.get_mut(client) {
            used.requests_until = used.requests_until.saturating_sub(time(1, rate.requests));
        }
    }

    /// Counts the bytes of a request and its response. They cause a delay of at most `delay_max`.
    pub(crate) fn add_bytes(
        &mut self,
        now: Duration,
        client: &Client,
        rate: Rate,
        bytes: u64,
        delay_max: Duration,
    ) {
        let used = self.of(now, client);
        let until = used.bytes_until.max(now) + time(bytes, rate.bytes);
        used.bytes_until = until.min((now + BURST).saturating_add(delay_max));
    }

    /// Returns the memory of the client's delayed requests in bytes, for a change.
    pub(crate) fn delayed_bytes(&mut self, now: Duration, client: &Client) -> &mut usize {
        &mut self.of(now, client).delayed_bytes
    }

    fn of(&mut self, now: Duration, client: &Client) -> &mut Used {
        if self.clients.len() >= CLIENTS_MIN.max(2 * self.kept) {
            self.clients
                .retain(|_, used| used.requests_until.max(used.bytes_until) > now || used.delayed_bytes > 0);
            self.kept = self.clients.len();
        }
        self.clients.entry(client.clone()).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    #[test]
    fn requests_after_the_burst_wait_in_even_steps() {
        let (mut rates, rate) = (Rates::default(), Rate { requests: Some(4), bytes: None });
        let (a, b) = ("a".into(), "b".into());
        assert_eq!([(); 6].map(|()| rates.begin(NOW, &a, rate).as_millis()), [0, 0, 0, 0, 250, 500]);
        rates.refund(&a, rate);
        assert_eq!(rates.begin(NOW, &a, rate).as_millis(), 500);
        assert_eq!(rates.begin(NOW, &b, rate), Duration::ZERO);
        assert_eq!([(); 5].map(|()| rates.begin(NOW * 2, &a, rate).as_millis()), [0, 0, 0, 0, 250]);
    }

    #[test]
    fn a_large_response_delays_the_next_request() {
        let (mut rates, rate, a) = (Rates::default(), Rate { requests: None, bytes: Some(1000) }, "a".into());
        rates.add_bytes(NOW, &a, rate, 5000, Duration::MAX);
        assert_eq!(rates.begin(NOW, &a, rate).as_secs(), 4);
        rates.add_bytes(NOW, &a, rate, 50_000, BURST);
        assert_eq!(rates.begin(NOW, &a, rate), BURST);
    }

    #[test]
    fn idle_clients_are_forgotten() {
        let (mut rates, rate) = (Rates::default(), Rate { requests: Some(1), bytes: None });
        for n in 0..5000 {
            rates.begin(Duration::from_millis(10 * n), &n.to_string().into(), rate);
        }
        assert!(rates.clients.len() <= CLIENTS_MIN);
        assert_eq!(rates.begin(Duration::from_millis(49_990), &"4999".into(), rate), BURST);
    }
}
