//! Values that `top` shows for each member, calculated from two rounds of responses.

use serde::Serialize;
use stanchion_checks::metrics::{Histogram, Metrics};
use stanchion_checks::survey::{Answer, Cluster, Seen};

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(super) struct Load {
    pub(super) name: String,
    /// `leader`, `follower`, `learner`, `no leader` or `down`.
    pub(super) role: &'static str,
    pub(super) version: String,
    /// Index of the last committed entry in the member's log.
    pub(super) raft_index: u64,
    /// Number of entries that the leader has committed and this member has not applied.
    pub(super) lag: u64,
    /// Unary requests per second. `None` without metrics and in the first round.
    pub(super) requests_per_second: Option<f64>,
    /// 99th percentile of the request durations since the last round, in seconds.
    pub(super) p99_seconds: Option<f64>,
    pub(super) watchers: Option<u64>,
    pub(super) db_bytes: i64,
    pub(super) quota_bytes: i64,
    /// Reason why values are missing.
    pub(super) error: Option<String>,
}

pub(super) fn loads(now: &Cluster, before: Option<&Cluster>) -> Vec<Load> {
    let answers = now.members.iter().filter_map(|seen| seen.answer.as_ref().ok());
    let committed = answers.map(|answer| answer.status.raft_index).max().unwrap_or_default();
    let seconds = before.map_or(0.0, |before| now.at.duration_since(before.at).as_secs_f64());
    let load = |seen: &Seen| {
        let earlier =
            before.and_then(|before| before.members.iter().find(|one| one.member.id == seen.member.id));
        match &seen.answer {
            Ok(answer) => running(seen, answer, committed, earlier.and_then(Seen::metrics), seconds),
            Err(reason) => Load {
                name: seen.name(),
                role: seen.role(),
                error: Some(reason.to_string()),
                ..Load::default()
            },
        }
    };
    now.members.iter().map(load).collect()
}

fn running(seen: &Seen, answer: &Answer, committed: u64, earlier: Option<&Metrics>, seconds: f64) -> Load {
    let status = &answer.status;
    let metrics = answer.metrics.as_ref().ok();
    let (mut requests_per_second, mut p99_seconds) = (None, None);
    if let (Some(now), Some(earlier)) = (metrics, earlier) {
        let handled = |metrics: &Metrics| metrics.sum("grpc_server_handled_total", ("grpc_type", "unary"));
        // Counters restart at 0 when a member restarts.
        let calls = handled(now).zip(handled(earlier)).map(|(now, earlier)| now - earlier);
        requests_per_second =
            calls.filter(|calls| *calls >= 0.0 && seconds > 0.0).map(|calls| calls / seconds);
        p99_seconds = times(now).since(&times(earlier)).quantile(0.99);
    }
    let watchers = metrics.and_then(|metrics| metrics.value("etcd_debugging_mvcc_watcher_total"));
    Load {
        name: seen.name(),
        role: seen.role(),
        version: status.version.clone(),
        raft_index: status.raft_index,
        lag: committed.saturating_sub(status.raft_applied_index),
        requests_per_second,
        p99_seconds,
        watchers: watchers.map(|watchers| watchers as u64),
        db_bytes: status.db_size,
        quota_bytes: status.db_size_quota,
        error: answer.metrics.as_ref().err().cloned(),
    }
}

/// Returns the durations of reads and writes. etcd has this metric since 3.6.
fn times(metrics: &Metrics) -> Histogram {
    metrics.histogram("etcd_server_request_duration_seconds", None)
}
