//! Connections to the endpoints in turn. Failed endpoints are tried again after a pause.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use stanchion_observe::duration;
use stanchion_sync::Mutex;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::endpoint::Endpoint;
use super::turns::Turns;

/// Endpoints with their state.
#[derive(Debug)]
pub(super) struct Balancer {
    endpoints: Vec<Endpoint>,
    turns: Mutex<Turns>,
    /// Wakes the task that retries the endpoint with the same index.
    failures: Vec<Notify>,
    retry_delay: Duration,
}

impl Balancer {
    pub(super) fn new(endpoints: Vec<Endpoint>, retry_delay: Duration) -> Balancer {
        let turns = Mutex::new(Turns::new(&endpoints));
        let failures = endpoints.iter().map(|_| Notify::new()).collect();
        Balancer { endpoints, turns, failures, retry_delay }
    }

    /// Connects to the next endpoint that accepts the connection. Returns `None` if all fail.
    pub(super) async fn connect(&self) -> Option<TcpStream> {
        let mut tried = Vec::new();
        loop {
            let place = self.turns.lock().next(&tried)?;
            match self.endpoints[place].connect().await {
                Ok(stream) => {
                    self.succeeded(place);
                    return Some(stream);
                }
                Err(error) => self.failed(place, &error),
            }
            tried.push(place);
        }
    }

    /// Starts a task for each endpoint that tries it again after a failure.
    pub(super) fn start_retries(self: &Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for place in 0..self.endpoints.len() {
            tasks.spawn(self.clone().retry(place));
        }
        tasks
    }

    async fn retry(self: Arc<Self>, place: usize) {
        loop {
            self.failures[place].notified().await;
            loop {
                sleep(self.retry_delay).await;
                match self.endpoints[place].connect().await {
                    Ok(_) => break,
                    Err(error) => tracing::warn!(
                        address = %self.endpoints[place],
                        interval = self.interval(),
                        %error,
                        "failed to activate endpoint (stay inactive for another interval)"
                    ),
                }
            }
            self.succeeded(place);
        }
    }

    fn succeeded(&self, place: usize) {
        if self.turns.lock().set_failed(place, false) {
            tracing::info!(address = %self.endpoints[place], "activated");
        }
    }

    fn failed(&self, place: usize, error: &io::Error) {
        if self.turns.lock().set_failed(place, true) {
            let interval = self.interval();
            tracing::warn!(address = %self.endpoints[place], interval, %error, "deactivated endpoint");
            self.failures[place].notify_one();
        }
    }

    fn interval(&self) -> String {
        duration::format(i64::try_from(self.retry_delay.as_nanos()).unwrap_or(i64::MAX))
    }
}
