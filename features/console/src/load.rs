//! The load of the last day: rates, sizes and lags of all members, latencies of this one, elections and compactions.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::Metric;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stanchion_checks::Histogram;
use stanchion_observe::metrics::Metrics;
use tokio::time::{MissedTickBehavior, interval};

use crate::reports::Moment;
use crate::{Shared, unix_seconds};

/// Interval between two samples.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of intervals in a sample of the last hour, and in one of the last day.
const STEPS: [u32; 2] = [1, 24];
/// Number of samples of each of these periods.
const SAMPLES: usize = 360;
/// Most elections and compactions that are kept.
const MARKS_MAX: usize = 1000;
/// Longest wait for the reports of the members.
const WAIT: Duration = Duration::from_secs(2);

/// The recorded load.
#[derive(Debug, Default)]
pub(crate) struct Load(Mutex<Record>);

#[derive(Debug, Default)]
struct Record {
    /// Samples of the last hour and of the last day.
    tracks: [Track; 2],
    marks: VecDeque<Mark>,
    /// The term of the last known leader, and the Unix time of the last compaction.
    term: Option<u64>,
    compacted: i64,
}

/// Samples of one length, oldest first.
#[derive(Debug, Default)]
struct Track {
    samples: VecDeque<Sample>,
    /// The totals at the start of the next sample, and the number of intervals since.
    before: Option<Totals>,
    intervals: u32,
}

/// Load between two moments.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Sample {
    /// Unix time of the end, in seconds.
    at: u64,
    /// 99th percentiles of this member in seconds; `None` without a request.
    read_p99: Option<f64>,
    write_p99: Option<f64>,
    sync_p99: Option<f64>,
    /// By hexadecimal member id.
    members: BTreeMap<String, MemberSample>,
}

/// Load of one member. Unknown values are `None`.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct MemberSample {
    reads_per_second: Option<f64>,
    writes_per_second: Option<f64>,
    db_size: Option<i64>,
    lag: Option<u64>,
}

/// An event, at a Unix time in seconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Mark {
    Election { at: u64, leader: String },
    Compaction { at: i64 },
}

/// Question for samples.
#[derive(Debug, Deserialize)]
pub(crate) struct Question {
    /// Unix time of the newest known sample.
    #[serde(default)]
    after: f64,
}

impl Load {
    /// Returns the samples after a moment, and all marks.
    pub(crate) fn since(&self, question: Question) -> Value {
        let record = self.0.lock();
        let [hour, day] = record.tracks.each_ref().map(|track| &track.samples);
        let older = day.iter().take_while(|sample| hour.front().is_some_and(|first| sample.at < first.at));
        let new: Vec<&Sample> =
            older.chain(hour).filter(|sample| sample.at as f64 > question.after).collect();
        json!({
            "samples": new,
            "marks": record.marks,
            "now": unix_seconds(),
            "interval_seconds": INTERVAL.as_secs(),
        })
    }

    /// Takes the totals at the end of an interval.
    fn push(&self, totals: &Totals) {
        let mut record = self.0.lock();
        for (track, step) in record.tracks.iter_mut().zip(STEPS) {
            track.intervals += 1;
            if track.before.is_some() && track.intervals < step {
                continue;
            }
            track.intervals = 0;
            if let Some(before) = track.before.replace(totals.clone()) {
                push_within(&mut track.samples, totals.since(&before), SAMPLES);
            }
        }
        if totals.leader != 0 && record.term.replace(totals.term).is_some_and(|term| term != totals.term) {
            let mark = Mark::Election { at: totals.at, leader: format!("{:x}", totals.leader) };
            push_within(&mut record.marks, mark, MARKS_MAX);
        }
        if std::mem::replace(&mut record.compacted, totals.compacted) != totals.compacted {
            push_within(&mut record.marks, Mark::Compaction { at: totals.compacted }, MARKS_MAX);
        }
    }
}

fn push_within<T>(queue: &mut VecDeque<T>, item: T, most: usize) {
    if queue.len() == most {
        queue.pop_front();
    }
    queue.push_back(item);
}

/// Records samples until the console is dropped.
pub(crate) async fn record(console: Weak<Shared>) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(console) = console.upgrade() else { return };
        console.load.push(&Totals::of_cluster(&console).await);
    }
}

/// State at one moment, with the durations since the start of the process.
#[derive(Clone, Debug, Default)]
struct Totals {
    /// Unix time in seconds.
    at: u64,
    reads: Histogram,
    writes: Histogram,
    syncs: Histogram,
    /// The report and the lag of each member.
    members: BTreeMap<u64, (Option<Moment>, Option<u64>)>,
    /// The leader, or 0, and its term.
    leader: u64,
    term: u64,
    /// Unix time of the last compaction in seconds, or 0.
    compacted: i64,
}

impl Totals {
    async fn of_cluster(console: &Arc<Shared>) -> Totals {
        // Only a member that stops has no list.
        let members = console.member.members(false).await.unwrap_or_default();
        console.ask_members(&members, WAIT).await;
        let (leader, reports) = (console.member.standing().leader, &console.reports);
        let known = |id| (id, (reports.current(id), reports.lag(id, leader)));
        Totals {
            at: unix_seconds() as u64,
            members: members.iter().map(|member| known(member.id)).collect(),
            leader,
            term: console.member.raft_status().term,
            ..Totals::of(&console.metrics)
        }
    }

    fn of(metrics: &Metrics) -> Totals {
        let mut totals = Totals { compacted: metrics.debugging.compaction_last.get(), ..Totals::default() };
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

    fn since(&self, before: &Totals) -> Sample {
        let member = |(id, (report, lag)): (&u64, &(Option<Moment>, Option<u64>))| {
            let earlier = before.members.get(id).and_then(|(report, _)| report.as_ref());
            let rates = report.as_ref().zip(earlier).and_then(|(report, earlier)| report.rates(earlier));
            let sample = MemberSample {
                reads_per_second: rates.map(|(reads, _)| reads),
                writes_per_second: rates.map(|(_, writes)| writes),
                db_size: report.as_ref().and_then(Moment::status).map(|status| status.db_size),
                lag: *lag,
            };
            (format!("{id:x}"), sample)
        };
        Sample {
            at: self.at,
            read_p99: self.reads.clone().since(&before.reads).quantile(0.99),
            write_p99: self.writes.clone().since(&before.writes).quantile(0.99),
            sync_p99: self.syncs.clone().since(&before.syncs).quantile(0.99),
            members: self.members.iter().map(member).collect(),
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
    fn samples_have_percentiles() {
        let metrics = Metrics::new(false).unwrap();
        let observe = |kind: &str, seconds| {
            metrics.server.request_duration.with_label_values(&[kind, "true"]).observe(seconds);
        };
        observe("Put", 10.0);
        let before = Totals::of(&metrics);
        (0..200).for_each(|_| observe("Range", 0.0015));
        (0..100).for_each(|_| observe("Put", 0.003));
        let sample = Totals::of(&metrics).since(&before);
        assert!(sample.read_p99.is_some_and(|time| (0.001..0.002).contains(&time)), "{sample:?}");
        assert!(sample.write_p99.is_some_and(|time| (0.002..0.004).contains(&time)), "{sample:?}");
        assert_eq!(sample.sync_p99, None);
    }

    #[test]
    fn an_hour_is_kept_in_detail_and_a_day_in_outline() {
        let load = Load::default();
        (0..=10_008).for_each(|interval| load.push(&Totals { at: 10 * interval, ..Totals::default() }));
        let times = |after| -> Vec<u64> {
            let answer = load.since(Question { after });
            answer["samples"]
                .as_array()
                .unwrap()
                .iter()
                .map(|sample| sample["at"].as_u64().unwrap())
                .collect()
        };
        let expected = (13_920..=96_480).step_by(240).chain((96_490..=100_080).step_by(10));
        assert_eq!(times(0.0), expected.collect::<Vec<_>>());
        assert_eq!(times(100_060.0), [100_070, 100_080]);
    }

    #[test]
    fn elections_and_compactions_are_marked() {
        let load = Load::default();
        let states = [(0, 1, 0), (10, 2, 0), (10, 2, 15), (0, 3, 15), (11, 4, 15), (11, 4, 15)];
        for (at, (leader, term, compacted)) in (0..).step_by(10).zip(states) {
            load.push(&Totals { at, leader, term, compacted, ..Totals::default() });
        }
        let expected =
            json!([{"kind": "compaction", "at": 15}, {"kind": "election", "at": 40, "leader": "b"}]);
        assert_eq!(load.since(Question { after: 0.0 })["marks"], expected);
    }
}
