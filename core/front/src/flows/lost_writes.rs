//! Loss detection for the window of writes, like the tail loss probe of TCP.
//!
//! Raft loses proposals without a notice, for example with a connection or a leader. Their calls wait for the request timeout.
//! The log keeps the order of a member's proposals. So the result of a later one, the probe, shows that they are not in the log.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::gate::Gate;
use super::scheduler::Scheduler;

/// Age from which a write gets a probe, and the time between two probes. They overlap, because a probe can be lost too.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// Frees the places of the writes that a probe has overtaken, until no write waits at `gate`.
pub(super) async fn free<P: Future<Output = bool>>(gate: &Arc<Gate>, probe: impl Fn() -> P) {
    let mut probes = FuturesUnordered::new();
    loop {
        let (epoch, due) = (gate.change(Scheduler::end_epoch), Instant::now() + PROBE_INTERVAL);
        loop {
            tokio::select! {
                () = sleep_until(due) => break,
                Some(overtaken) = probes.next() => if let Some(overtaken) = overtaken {
                    gate.change(|scheduler| scheduler.free_through(overtaken));
                },
            }
        }
        let (_, waiting) = gate.state();
        if waiting == 0 {
            return;
        }
        if gate.change(|scheduler| scheduler.used_through(epoch)) > 0 {
            let is_applied = probe();
            probes.push(async move { is_applied.await.then_some(epoch) });
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::flows::{Flow, Sizes};

    #[tokio::test]
    async fn only_an_applied_probe_frees_places_and_only_earlier_ones() {
        let (gate, flow) = (Gate::new(Sizes { main: 9, reserve: 0 }), Flow::new("a", ""));
        let lost = gate.try_take(&flow, 9);
        let (first, second) = (gate.enqueue(&flow, 7), gate.enqueue(&flow, 6));
        let (log, mut probes) = mpsc::unbounded_channel();
        let probe = || {
            let (applied, result) = oneshot::channel();
            log.send(applied).unwrap();
            async { result.await.is_ok() }
        };
        tokio::join!(free(&gate, probe), async {
            let mut next = async || probes.recv().await.unwrap();
            drop(next().await);
            let (_unanswered, early, late) = (next().await, next().await, next().await);
            assert_eq!(gate.state(), (9, 2));
            early.send(()).unwrap();
            let _running = first.turn().await;
            late.send(()).unwrap();
            next().await;
            drop(lost);
            assert_eq!(gate.state(), (7, 1));
            drop(second);
        });
        assert_eq!(gate.state(), (0, 0));
    }
}
