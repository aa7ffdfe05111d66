//! Reads the `/metrics` page of a member and extracts values and quantiles.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::Response;
use http::header::DATE;
use stanchion_api::url::{join_host_port, split_scheme};
use stanchion_client::Client;

use crate::address::host_and_port;

/// Metrics of one member.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    families: HashMap<String, Vec<Sample>>,
    /// Clock of the member's machine minus the local clock, in whole seconds.
    pub clock_ahead: Option<f64>,
}

#[derive(Clone, Debug, PartialEq)]
struct Sample {
    labels: Vec<(String, String)>,
    value: f64,
}

impl Sample {
    fn label(&self, name: &str) -> Option<&str> {
        self.labels.iter().find(|(label, _)| label == name).map(|(_, value)| value.as_str())
    }
}

impl Metrics {
    /// Reads the metrics of the server that `client` is connected to. The error contains the reason why they
    /// are unavailable.
    pub async fn fetch(client: &Client, endpoint: &str, limit: Duration) -> Result<Metrics, String> {
        let read = async {
            let plain =
                host_and_port(endpoint).filter(|_| !split_scheme(endpoint).0.eq_ignore_ascii_case("https"));
            match (client.page("/metrics").await, plain) {
                (Ok(Some(page)), _) => Metrics::from_page(&page),
                // Servers without TLS expect HTTP/1.1. A process that is not a voter yet closes connections for gRPC.
                (_, Some((host, port))) => {
                    Metrics::from_page(&stanchion_http::page(&join_host_port(host, port), "/metrics").await?)
                }
                (Ok(None), None) => Err("they are not read over Unix sockets".into()),
                (Err(error), None) => Err(error.into()),
            }
        };
        match tokio::time::timeout(limit, read).await {
            Ok(read) => read.map_err(|error| format!("/metrics: {error}")),
            Err(_) => Err(format!("/metrics: no answer within {limit:?}")),
        }
    }

    fn from_page(page: &Response<Bytes>) -> Result<Metrics, AnyError> {
        if !page.status().is_success() {
            return Err(format!("status {}", page.status()).into());
        }
        let date =
            page.headers().get(DATE).and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        let clock_ahead = date.map(|date| seconds(date) - seconds(SystemTime::now()));
        Ok(Metrics { clock_ahead, ..Metrics::parse(std::str::from_utf8(page.body())?) })
    }

    /// Parses Prometheus' text format. Invalid lines are skipped.
    pub fn parse(text: &str) -> Metrics {
        let mut metrics = Metrics::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            if let Some((name, sample)) = parse_line(line) {
                metrics.families.entry(name.to_owned()).or_default().push(sample);
            }
        }
        metrics
    }

    fn samples(&self, name: &str) -> &[Sample] {
        self.families.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the value of a metric without labels.
    pub fn value(&self, name: &str) -> Option<f64> {
        self.samples(name).first().map(|sample| sample.value)
    }

    /// Returns the sum of all samples with this label, or `None` if the member does not have the metric.
    pub fn sum(&self, name: &str, label: (&str, &str)) -> Option<f64> {
        let samples = self.samples(name);
        let fitting = samples.iter().filter(|sample| sample.label(label.0) == Some(label.1));
        if samples.is_empty() { None } else { Some(fitting.map(|sample| sample.value).sum()) }
    }

    /// Returns each value of one label with the value of its sample.
    pub fn by_label<'a>(&'a self, name: &str, label: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.samples(name).iter().filter_map(move |sample| Some((sample.label(label)?, sample.value)))
    }

    /// Returns a histogram, summed over all samples with `label`.
    pub fn histogram(&self, name: &str, label: Option<(&str, &str)>) -> Histogram {
        let mut histogram = Histogram::default();
        for sample in self.samples(&format!("{name}_bucket")) {
            let Some(bound) = sample.label("le").and_then(|bound| bound.parse().ok()) else { continue };
            if label.is_some_and(|(name, value)| sample.label(name) != Some(value)) {
                continue;
            }
            histogram.add(bound, sample.value);
        }
        histogram
    }
}

/// Histogram: upper bounds with the cumulative number of samples.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Histogram {
    /// In ascending order. The last bound is infinite.
    buckets: Vec<(f64, f64)>,
}

impl Histogram {
    /// Adds the samples up to a bound.
    pub fn add(&mut self, bound: f64, count: f64) {
        let place = self.buckets.partition_point(|(known, _)| *known < bound);
        match self.buckets.get_mut(place) {
            Some((known, sum)) if *known == bound => *sum += count,
            _ => self.buckets.insert(place, (bound, count)),
        }
    }

    /// Returns the samples that were added after `earlier`.
    #[must_use]
    pub fn since(mut self, earlier: &Histogram) -> Histogram {
        for (bound, count) in &mut self.buckets {
            let before = earlier.buckets.iter().find(|(known, _)| known == bound);
            *count -= before.map_or(0.0, |(_, count)| *count);
        }
        self
    }

    /// Returns the number of samples.
    #[must_use]
    pub fn count(&self) -> f64 {
        self.buckets.last().map_or(0.0, |(_, count)| *count)
    }

    /// Returns a quantile, estimated like in Prometheus. `share` is between 0 and 1. Returns `None` without
    /// samples.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<f64> {
        let wanted = self.count() * share;
        if self.count() <= 0.0 {
            return None;
        }
        let place = self.buckets.iter().position(|(_, count)| *count >= wanted)?;
        let (bound, count) = self.buckets[place];
        let (lower, before) = if place == 0 { (0.0, 0.0) } else { self.buckets[place - 1] };
        if bound.is_infinite() {
            return Some(lower);
        }
        Some(lower + (bound - lower) * (wanted - before) / (count - before).max(f64::MIN_POSITIVE))
    }
}

type AnyError = Box<dyn std::error::Error + Send + Sync>;

fn seconds(time: SystemTime) -> f64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64())
}

/// Parses a line such as `name{label="value",…} 1.5`. Returns `None` for an empty or invalid line.
fn parse_line(line: &str) -> Option<(&str, Sample)> {
    let end = line.find(['{', ' '])?;
    let (name, mut rest) = line.split_at(end);
    let mut labels = Vec::new();
    if let Some(inner) = rest.strip_prefix('{') {
        rest = inner;
        while !rest.starts_with('}') {
            let (label, value) = rest.trim_start_matches(',').split_once("=\"")?;
            let (value, after) = unquoted(value)?;
            labels.push((label.trim().to_owned(), value));
            rest = after;
        }
        rest = &rest[1..];
    }
    // An optional timestamp follows the value.
    let value = rest.split_whitespace().next()?.parse().ok()?;
    Some((name, Sample { labels, value }))
}

/// Returns the text up to the closing quote, and the remaining text.
fn unquoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut letters = text.char_indices();
    loop {
        match letters.next()? {
            (place, '"') => return Some((value, &text[place + 1..])),
            (_, '\\') => match letters.next()?.1 {
                'n' => value.push('\n'),
                letter => value.push(letter),
            },
            (_, letter) => value.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
# HELP etcd_disk_wal_fsync_duration_seconds Seconds of fsync
# TYPE etcd_disk_wal_fsync_duration_seconds histogram
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"} 10
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.002"} 90
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.004"} 100
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 100
etcd_disk_wal_fsync_duration_seconds_count 100
etcd_debugging_mvcc_watcher_total 3
etcd_server_quota_backend_bytes 2.147483648e+09
stanchion_certificate_expiry_timestamp_seconds{file="/a \"b\"\\c,d}"} 1.7e+09
grpc_server_handled_total{grpc_code="OK",grpc_method="Range",grpc_type="unary"} 5
grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_type="unary"} 7
grpc_server_handled_total{grpc_code="OK",grpc_method="Watch",grpc_type="bidi_stream"} 1
damaged{a="b
"#;

    #[test]
    fn metrics_are_found_by_name_and_label() {
        let metrics = Metrics::parse(TEXT);
        assert_eq!(metrics.value("etcd_server_quota_backend_bytes"), Some(2_147_483_648.0));
        assert_eq!(metrics.value("etcd_debugging_mvcc_watcher_total"), Some(3.0));
        assert_eq!(metrics.value("damaged"), None);
        assert_eq!(metrics.sum("grpc_server_handled_total", ("grpc_type", "unary")), Some(12.0));
        assert_eq!(metrics.sum("nothing", ("grpc_type", "unary")), None);
        let files: Vec<_> =
            metrics.by_label("stanchion_certificate_expiry_timestamp_seconds", "file").collect();
        assert_eq!(files, [("/a \"b\"\\c,d}", 1.7e9)]);
    }

    #[test]
    fn quantiles_are_those_of_prometheus() {
        let all = Metrics::parse(TEXT).histogram("etcd_disk_wal_fsync_duration_seconds", None);
        assert_eq!(all.quantile(0.5), Some(0.0015));
        assert_eq!(all.quantile(0.95), Some(0.003));
        assert_eq!(Histogram::default().quantile(0.5), None);
        assert_eq!(all.clone().since(&all).quantile(0.5), None, "nothing happened in between");
        let beyond = Metrics::parse("a_bucket{le=\"1\"} 1\na_bucket{le=\"+Inf\"} 4\n").histogram("a", None);
        assert_eq!(beyond.quantile(0.99), Some(1.0), "the largest bound");
    }
}
