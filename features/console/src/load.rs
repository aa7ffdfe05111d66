//! Request rates and latencies of the last hour.

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::proto::Metric;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stanchion_checks::Histogram;
use stanchion_observe::metrics::Metrics;
use stanchion_sync::Mutex;
use tokio::time::{MissedTickBehavior, interval};

use crate::{Shared, unix_seconds};

/// Interval between two samples.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of samples in an hour.
const SAMPLES: usize = 360;

/// Samples of the last hour, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Load(Mutex<VecDeque<Sample>>);

/// Load between two moments.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Sample {
    /// Unix time of the end, in seconds.
    at: f64,
    reads_per_second: f64,
    writes_per_second: f64,
    /// 99th percentiles in seconds; `None` without a request.
    read_p99: Option<f64>,
    write_p99: Option<f64>,
    sync_p99: Option<f64>,
}

/// Question for samples.
#[derive(Debug, Deserialize)]
pub(crate) struct Question {
    /// Unix time of the newest known sample.
    #[serde(default)]
    after: f64,
}

impl Load {
    /// Returns the samples after a moment.
    pub(crate) fn since(&self, question: Question) -> Value {
        let samples = self.0.lock();
        let new: Vec<&Sample> = samples.iter().filter(|sample| sample.at > question.after).collect();
        json!({"samples": new, "interval_seconds": INTERVAL.as_secs()})
    }

    fn push(&self, sample: Sample) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

/// Records samples until the console is dropped.
pub(crate) async fn record(console: Weak<Shared>) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before: Option<(f64, Totals)> = None;
    loop {
        ticks.tick().await;
        let Some(console) = console.upgrade() else { return };
        let (at, totals) = (unix_seconds(), Totals::of(&console.metrics));
        if let Some((earlier, before)) = before {
            // The wall clock may have been set back.
            let seconds = (at - earlier).max(1.0);
            console.load.push(totals.since(&before, at, seconds));
        }
        before = Some((at, totals));
    }
}

/// Durations since the start of the process.
#[derive(Clone, Debug, Default)]
struct Totals {
    reads: Histogram,
    writes: Histogram,
    syncs: Histogram,
}

impl Totals {
    fn of(metrics: &Metrics) -> Totals {
        let mut totals = Totals::default();
        for metric in metrics.server.request_duration.collect().iter().flat_map(|family| family.get_metric())
        {
            let kind = metric.get_label().iter().find(|label| label.name() == "type");
            let reads = kind.is_some_and(|kind| matches!(kind.value(), "Range" | "ReadonlyTxn"));
            add(if reads { &mut totals.reads } else { &mut totals.writes }, metric);
        }
        for metric in metrics.wal.fsync_duration.collect().iter().flat_map(|family| family.get_metric()) {
            add(&mut totals.syncs, metric);
        }
        totals
    }

    fn since(&self, before: &Totals, at: f64, seconds: f64) -> Sample {
        let reads = self.reads.clone().since(&before.reads);
        let writes = self.writes.clone().since(&before.writes);
        Sample {
            at,
            reads_per_second: reads.count() / seconds,
            writes_per_second: writes.count() / seconds,
            read_p99: reads.quantile(0.99),
            write_p99: writes.quantile(0.99),
            sync_p99: self.syncs.clone().since(&before.syncs).quantile(0.99),
        }
    }
}

/// Adds the samples of a metric with the same bounds.
fn add(durations: &mut Histogram, metric: &Metric) {
    let histogram = metric.get_histogram();
    for bucket in histogram.get_bucket() {
        durations.add(bucket.upper_bound(), bucket.cumulative_count() as f64);
    }
    durations.add(f64::INFINITY, histogram.get_sample_count() as f64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_have_rates_and_percentiles() {
        let metrics = Metrics::new(false).unwrap();
        let observe = |kind: &str, seconds| {
            metrics.server.request_duration.with_label_values(&[kind, "true"]).observe(seconds);
        };
        observe("Put", 10.0);
        let before = Totals::of(&metrics);
        (0..200).for_each(|_| observe("Range", 0.0015));
        (0..100).for_each(|_| observe("Put", 0.003));
        let sample = Totals::of(&metrics).since(&before, 5.0, 10.0);
        assert_eq!((sample.reads_per_second, sample.writes_per_second), (20.0, 10.0));
        assert!(sample.read_p99.is_some_and(|time| (0.001..0.002).contains(&time)), "{sample:?}");
        assert!(sample.write_p99.is_some_and(|time| (0.002..0.004).contains(&time)), "{sample:?}");
        assert_eq!(sample.sync_p99, None);
    }

    #[test]
    fn an_hour_of_samples_is_kept() {
        let load = Load::default();
        for at in 0..500 {
            let at = f64::from(at);
            load.push(Totals::default().since(&Totals::default(), at, 1.0));
        }
        let count = |after| load.since(Question { after })["samples"].as_array().unwrap().len();
        assert_eq!((count(0.0), count(490.0)), (360, 9));
    }
}
