//! Append messages between the members, for `/v2/stats/leader` and `/v2/stats/self`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};
use stanchion_observe::metrics::{Follower, Metrics, Volume};
use stanchion_sync::Mutex;

/// Time for which the rates are averages.
const WINDOW: Duration = Duration::from_secs(10);

/// Statistics of append messages.
pub(crate) struct Peers {
    metrics: Arc<Metrics>,
    recent: Mutex<Recent>,
}

impl Peers {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Peers {
        metrics.appends.enable();
        Peers { metrics, recent: Mutex::default() }
    }

    /// Notes the current totals, from which the rates follow.
    pub(crate) fn sample(&self) {
        let (sent, received) = self.metrics.appends.volumes();
        self.recent.lock().add(Instant::now(), [sent, received]);
    }

    /// Latencies in milliseconds and numbers of messages to a follower.
    pub(crate) fn follower(&self, id: u64) -> Value {
        describe(&self.metrics.appends.follower(id))
    }

    /// Numbers and rates of messages with all members. As in etcd, a rate of 0 is left out.
    pub(crate) fn totals(&self) -> Map<String, Value> {
        let (sent, received) = self.metrics.appends.volumes();
        let rates = self.recent.lock().rates();
        let mut totals = Map::new();
        for (name, volume, [messages, bytes]) in [("send", sent, rates[0]), ("recv", received, rates[1])] {
            totals.insert(format!("{name}AppendRequestCnt"), volume.messages.into());
            for (kind, rate) in [("Pkg", messages), ("Bandwidth", bytes)] {
                if rate > 0.0 {
                    totals.insert(format!("{name}{kind}Rate"), rate.into());
                }
            }
        }
        totals
    }
}

#[expect(clippy::cast_precision_loss, reason = "statistics need no more precision")]
fn describe(follower: &Follower) -> Value {
    let count = follower.success.max(1) as f64;
    let average = follower.sum / count;
    json!({
        "latency": {
            "current": follower.last,
            "average": average,
            "standardDeviation": (follower.squares / count - average * average).max(0.0).sqrt(),
            "minimum": follower.minimum,
            "maximum": follower.maximum,
        },
        "counts": { "fail": follower.fail, "success": follower.success },
    })
}

/// Totals of sent and received messages at recent times.
#[derive(Default)]
struct Recent(VecDeque<(Instant, [Volume; 2])>);

impl Recent {
    fn add(&mut self, now: Instant, totals: [Volume; 2]) {
        self.0.push_back((now, totals));
        // The oldest sample begins the window.
        while self.0.get(1).is_some_and(|(time, _)| now.saturating_duration_since(*time) >= WINDOW) {
            self.0.pop_front();
        }
    }

    /// Messages and bytes per second, for sent and for received messages.
    #[expect(clippy::cast_precision_loss, reason = "statistics need no more precision")]
    fn rates(&self) -> [[f64; 2]; 2] {
        let (Some((began, before)), Some((ended, after))) = (self.0.front(), self.0.back()) else {
            return Default::default();
        };
        let seconds = ended.saturating_duration_since(*began).as_secs_f64();
        let rate = |before: u64, after: u64| {
            if seconds > 0.0 { (after - before) as f64 / seconds } else { 0.0 }
        };
        [0, 1].map(|way| {
            let (before, after) = (before[way], after[way]);
            [rate(before.messages, after.messages), rate(before.bytes, after.bytes)]
        })
    }
}

#[cfg(test)]
mod tests {
    use stanchion_observe::metrics::Appends;

    use super::*;

    #[test]
    fn latencies_are_those_of_all_messages() {
        let appends = Appends::default();
        appends.enable();
        assert_eq!(describe(&appends.follower(1))["latency"]["average"], 0.0);
        for millis in [500, 1500] {
            appends.sent(1, 10, Duration::from_millis(millis));
        }
        appends.failed(1);
        let expected = json!({
            "latency": {
                "current": 1500.0,
                "average": 1000.0,
                "standardDeviation": 500.0,
                "minimum": 500.0,
                "maximum": 1500.0,
            },
            "counts": { "fail": 1, "success": 2 },
        });
        assert_eq!(describe(&appends.follower(1)), expected);
    }

    #[test]
    fn rates_are_those_of_the_last_seconds() {
        let mut recent = Recent::default();
        let start = Instant::now();
        assert_eq!(recent.rates(), [[0.0; 2]; 2]);
        for (seconds, messages, bytes) in [(0, 10, 0), (5, 10, 50), (10, 20, 100), (15, 30, 100)] {
            let sent = Volume { messages, bytes };
            recent.add(start + Duration::from_secs(seconds), [sent, Volume::default()]);
        }
        assert_eq!(recent.rates(), [[2.0, 5.0], [0.0, 0.0]]);
    }
}
