//! Load generator: writes with many concurrent clients and records the latencies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use stanchion_client::proto::PutRequest;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::client::global::Session;
use crate::client::remote::Refusal;
use crate::failure::{Failure, error};
use crate::progress::Progress;

/// Parameters of a load.
#[derive(Clone, Debug)]
pub(super) struct Load {
    pub(super) prefix: Vec<u8>,
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    pub(super) clients: usize,
    /// Number of writes after which the load ends, unless `duration` ends first.
    pub(super) writes: u64,
    pub(super) duration: Duration,
    /// Writes per second; `None` means no limit.
    pub(super) rate: Option<u32>,
}

/// Results of a load.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Latencies of successful writes, in seconds.
    pub(super) latencies: Vec<f64>,
    pub(super) errors: BTreeMap<String, usize>,
    pub(super) took: Duration,
}

impl Seen {
    pub(super) fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.took.as_secs_f64().max(f64::EPSILON)
    }

    pub(super) fn slowest(&self) -> f64 {
        self.latencies.iter().copied().fold(0.0, f64::max)
    }

    /// Returns the standard deviation of the latencies, in seconds.
    pub(super) fn deviation(&self) -> f64 {
        let count = self.latencies.len().max(1) as f64;
        let mean = self.latencies.iter().sum::<f64>() / count;
        let squares: f64 = self.latencies.iter().map(|latency| (latency - mean).powi(2)).sum();
        (squares / count).sqrt()
    }
}

/// Rate limiter for writes. If all clients are busy, it saves up at most one write per client and discards
/// the rest.
struct Turns {
    load: Load,
    start: Instant,
    taken: AtomicU64,
    is_interrupted: AtomicBool,
    next: Mutex<Instant>,
}

impl Turns {
    /// Waits until the next write is due. Returns `None` after the last one.
    async fn take(&self) -> Option<u64> {
        if let Some(rate) = self.load.rate {
            let step = Duration::from_secs(1) / rate;
            let backlog = step * u32::try_from(self.load.clients).unwrap_or(u32::MAX);
            let mut next = self.next.lock().await;
            let now = Instant::now();
            let due = (*next).max(now.checked_sub(backlog).unwrap_or(now));
            *next = due + step;
            tokio::time::sleep_until(due).await;
        }
        let turn = self.taken.fetch_add(1, Ordering::Relaxed);
        let is_over = turn >= self.load.writes
            || self.start.elapsed() >= self.load.duration
            || self.is_interrupted.load(Ordering::Relaxed);
        (!is_over).then_some(turn)
    }
}

/// Runs a load until it ends or the user interrupts it.
pub(super) async fn run(session: &Session, load: Load) -> Result<Seen, Failure> {
    let start = Instant::now();
    let turns = Turns {
        load,
        start,
        taken: AtomicU64::new(0),
        is_interrupted: AtomicBool::new(false),
        next: Mutex::new(start),
    };
    let turns = Arc::new(turns);
    let mut clients = Vec::new();
    for number in 0..turns.load.clients {
        // Each client has its own connection.
        let endpoint = &session.endpoints[number % session.endpoints.len()];
        clients.push(tokio::spawn(write(session.at(endpoint)?, turns.clone())));
    }
    let watched = tokio::spawn(show(turns.clone()));
    let mut whole = Seen::default();
    let gathered = async {
        for client in clients {
            let seen = client.await.map_err(error)?;
            whole.latencies.extend(seen.latencies);
            for (error, count) in seen.errors {
                *whole.errors.entry(error).or_default() += count;
            }
        }
        Ok(())
    };
    let interrupted = async {
        // Without a handler, the signal terminates the program.
        if tokio::signal::ctrl_c().await.is_ok() {
            turns.is_interrupted.store(true, Ordering::Relaxed);
        }
        std::future::pending().await
    };
    let result = tokio::select! {
        result = gathered => result,
        result = interrupted => result,
    };
    watched.abort();
    whole.took = start.elapsed();
    result.map(|()| whole)
}

async fn write(client: stanchion_client::Client, turns: Arc<Turns>) -> Seen {
    let mut seen = Seen::default();
    while let Some(turn) = turns.take().await {
        // Multiplying by a large odd number spreads the keys over the whole range.
        let number = turn.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut key = [&turns.load.prefix[..], format!("{number:016x}").as_bytes()].concat();
        key.resize(turns.load.prefix.len() + turns.load.key_bytes, b'0');
        let value = vec![0; turns.load.value_bytes].into();
        let start = Instant::now();
        match client.call(&PutRequest { key: key.into(), value, ..Default::default() }).await {
            Ok(_) => seen.latencies.push(start.elapsed().as_secs_f64()),
            Err(error) => *seen.errors.entry(Refusal::new(error).to_string()).or_default() += 1,
        }
    }
    seen
}

async fn show(turns: Arc<Turns>) {
    let mut progress = Progress::new();
    loop {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let done = turns.taken.load(Ordering::Relaxed).min(turns.load.writes);
        progress.show(|| match turns.load.rate {
            Some(_) => format!("{} of {} s", turns.start.elapsed().as_secs(), turns.load.duration.as_secs()),
            None => format!("{done} of {} keys", turns.load.writes),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_summed_up() {
        let latencies = vec![0.1, 0.2, 0.3, 0.2];
        let seen = Seen { latencies, took: Duration::from_secs(2), ..Seen::default() };
        assert!((seen.rate() - 2.0).abs() < 1e-9);
        assert!((seen.slowest() - 0.3).abs() < 1e-9);
        assert!((seen.deviation() - 0.005_f64.sqrt()).abs() < 1e-9);
    }
}
