//! Metrics of the applier and of client requests, and etcd's log lines for slow requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use prometheus::Histogram;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::response_op::Response;
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_raft::Entry;
use stanchion_replica::apply::{ApplyError, Effect, Reply};
use stanchion_sync::RwLock;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use stanchion_observe::duration;
use stanchion_observe::metrics::Metrics;

/// Value of the `op` and `type` labels for a kind of request.
fn label(kind: RequestKind) -> String {
    format!("{kind:?}")
}

/// Name of a write request in `trace` log lines.
fn operation(kind: RequestKind) -> Option<&'static str> {
    match kind {
        RequestKind::Put => Some("put"),
        RequestKind::DeleteRange => Some("delete_range"),
        RequestKind::Txn => Some("transaction"),
        RequestKind::Compaction => Some("compact"),
        _ => None,
    }
}

/// Metrics of the applier.
pub(crate) struct ApplyMetrics {
    metrics: Arc<Metrics>,
    /// Histograms by kind and success. They are cached, because a label lookup costs more than applying an
    /// entry.
    durations: BTreeMap<(RequestKind, bool), Histogram>,
    warn_after: Duration,
    /// End of the previous entry, which is the start of the next one.
    since: Instant,
}

impl ApplyMetrics {
    pub(crate) fn new(metrics: Arc<Metrics>, warn_after: Duration) -> ApplyMetrics {
        ApplyMetrics { metrics, durations: BTreeMap::new(), warn_after, since: Instant::now() }
    }

    /// Starts the time measurement of a batch.
    pub(crate) fn begin(&mut self) {
        self.since = Instant::now();
    }

    /// Records an applied entry.
    pub(crate) fn applied(&mut self, entry: &Entry, effect: Option<&Effect>) {
        let now = Instant::now();
        let began = std::mem::replace(&mut self.since, now);
        let took = now.duration_since(began);
        let Some(effect) = effect else { return };
        let Some(kind) = effect.kind else { return };
        let success = effect.result.is_ok();
        let metrics = &self.metrics;
        let histogram = self.durations.entry((kind, success)).or_insert_with(|| {
            let labels = ["v3", &label(kind), if success { "true" } else { "false" }];
            metrics.server.apply_duration.with_label_values(&labels)
        });
        histogram.observe(took.as_secs_f64());
        self.count(effect);
        if took > self.warn_after {
            self.metrics.server.slow_apply.inc();
            warn_slow(took, self.warn_after, "", &request_text(entry), &response_text(effect));
        }
        if let Some(operation) = operation(kind) {
            Trace::since(operation, began).end(|| vec![("request", request_text(entry))]);
        }
        match &effect.result {
            // As in etcd, a request for a compacted revision is not logged.
            Ok(_) | Err(ApplyError::Compacted) => {}
            // With `--root-password-file`, all members of a new cluster propose this, and only the first one succeeds.
            Err(ApplyError::Auth(stanchion_auth::Error::UserEmpty)) if kind == RequestKind::AuthEnable => {}
            Err(refusal) => {
                tracing::warn!(?took, request = request_text(entry), error = %refusal, "failed to apply request");
            }
        }
    }

    fn count(&self, effect: &Effect) {
        let (mvcc, debugging) = (&self.metrics.mvcc, &self.metrics.debugging);
        debugging.put_size.add(effect.put_bytes.cast_signed());
        match &effect.result {
            Ok(Reply::Put(_)) => mvcc.puts.inc(),
            Ok(Reply::DeleteRange(_)) => mvcc.deletes.inc(),
            Ok(Reply::Range(_)) => mvcc.ranges.inc(),
            Ok(Reply::Txn(txn)) => self.count_txn(txn),
            Ok(Reply::DeferredTxn(txn)) => self.count_txn(&txn.response),
            Ok(Reply::LeaseGrant(granted)) => {
                debugging.leases_granted.inc();
                debugging.lease_ttl.observe(granted.ttl as f64);
            }
            Ok(Reply::LeaseRevoke(_)) => debugging.leases_revoked.inc(),
            Ok(
                Reply::Alarm(_)
                | Reply::Auth(_)
                | Reply::Compaction(_)
                | Reply::LeaseCheckpoint(_)
                | Reply::Done,
            )
            | Err(_) => {}
        }
    }

    fn count_txn(&self, txn: &pb::TxnResponse) {
        let mvcc = &self.metrics.mvcc;
        if txn.responses.len() > 1 {
            mvcc.txns.inc();
        }
        for op in &txn.responses {
            match &op.response {
                Some(Response::ResponsePut(_)) => mvcc.puts.inc(),
                Some(Response::ResponseDeleteRange(_)) => mvcc.deletes.inc(),
                Some(Response::ResponseRange(_)) => mvcc.ranges.inc(),
                Some(Response::ResponseTxn(txn)) => self.count_txn(txn),
                None => {}
            }
        }
    }
}

/// Metrics of requests from the caller's view: proposals, and reads that bypass the log.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    pub(crate) metrics: Arc<Metrics>,
    /// Number of reads that have bypassed the log, for the pacer.
    pub(super) reads: AtomicU64,
    warn_after: Duration,
    proposed: RwLock<BTreeMap<(RequestKind, bool), Histogram>>,
    /// Indexed by success: 0 for failed, 1 for successful requests.
    ranges: [Histogram; 2],
    range_requests: [Histogram; 2],
    read_txns: [Histogram; 2],
}

impl RequestMetrics {
    pub(crate) fn new(metrics: Arc<Metrics>, warn_after: Duration) -> RequestMetrics {
        let server = &metrics.server;
        let requests = |kind: &str| {
            ["false", "true"].map(|success| server.request_duration.with_label_values(&[kind, success]))
        };
        RequestMetrics {
            warn_after,
            reads: AtomicU64::new(0),
            proposed: RwLock::default(),
            ranges: ["false", "true"].map(|success| server.range_duration.with_label_values(&[success])),
            range_requests: requests("Range"),
            read_txns: requests("ReadonlyTxn"),
            metrics,
        }
    }

    /// Records the result of a proposal.
    pub(crate) fn proposed(&self, kind: RequestKind, began: Instant, success: bool) {
        let took = began.elapsed().as_secs_f64();
        if let Some(histogram) = self.proposed.read().get(&(kind, success)) {
            histogram.observe(took);
            return;
        }
        let labels = [label(kind), success.to_string()];
        let histogram = self.metrics.server.request_duration.with_label_values(&labels);
        histogram.observe(took);
        self.proposed.write().insert((kind, success), histogram);
    }

    /// Records a range request. `rows` is `None` if it failed.
    pub(crate) fn range(&self, request: &pb::RangeRequest, took: Duration, rows: Option<usize>) {
        let success = usize::from(rows.is_some());
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.metrics.mvcc.ranges.inc();
        self.ranges[success].observe(took.as_secs_f64());
        self.range_requests[success].observe(took.as_secs_f64());
        if took > self.warn_after {
            self.metrics.server.slow_apply.inc();
            let response = format!("range_response_count:{}", rows.unwrap_or(0));
            warn_slow(took, self.warn_after, "read-only range ", &range_text(request), &response);
        }
    }

    /// Records a read-only transaction.
    pub(crate) fn read_txn(&self, request: &pb::TxnRequest, began: Instant, success: bool) {
        let took = began.elapsed();
        let ops = request.success.len().max(request.failure.len());
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.metrics.mvcc.ranges.inc_by(ops as u64);
        self.read_txns[usize::from(success)].observe(took.as_secs_f64());
        if took > self.warn_after {
            self.metrics.server.slow_apply.inc();
            warn_slow(took, self.warn_after, "read-only txn ", &format!("ops:{ops}"), "");
        }
    }
}

/// Requests that take longer are logged.
const LONG: Duration = Duration::from_millis(100);

/// A request in progress with its completed steps and the time at which each ended.
#[derive(Debug)]
pub(crate) struct Trace {
    operation: &'static str,
    began: Instant,
    steps: [Option<(&'static str, Instant)>; 3],
}

impl Trace {
    /// Starts a trace for an operation that began at `began`.
    pub(crate) fn since(operation: &'static str, began: Instant) -> Trace {
        Trace { operation, began, steps: [None; 3] }
    }

    /// Records the end of a step, and returns its time. There are at most three.
    pub(crate) fn step(&mut self, name: &'static str) -> Instant {
        let now = Instant::now();
        if let Some(free) = self.steps.iter_mut().find(|step| step.is_none()) {
            *free = Some((name, now));
        }
        now
    }

    /// Logs the steps if the request took longer than 100 ms. `detail` describes it, as pairs of names and
    /// values.
    pub(crate) fn end(self, detail: impl FnOnce() -> Vec<(&'static str, String)>) {
        let took = self.began.elapsed();
        if took > LONG {
            self.log(took, &detail());
        }
    }

    fn log(&self, took: Duration, detail: &[(&'static str, String)]) {
        let fields = |pairs: &[(&str, String)]| {
            let pairs: String = pairs.iter().map(|(name, value)| format!("{name}:{value}; ")).collect();
            format!("{{{pairs}}}")
        };
        let mut since = self.began;
        let steps = self.steps.iter().flatten().map(|(name, ended)| {
            let step = ended.duration_since(std::mem::replace(&mut since, *ended));
            format!("'{name}'  (duration: {})", go(step))
        });
        let steps: Vec<String> = steps.collect();
        let end = SystemTime::now();
        let at = |time: SystemTime| OffsetDateTime::from(time).format(&Rfc3339).unwrap_or_default();
        let id = end.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().subsec_nanos();
        let fields = serde_json::json!([
            ["trace_id", id],
            ["operation", self.operation],
            ["detail", fields(detail)],
            ["duration", go(took)],
            ["start", at(end - took)],
            ["end", at(end)],
            ["step_count", steps.len()],
            ["steps", steps],
        ]);
        tracing::info!(more_fields = fields.to_string(), "trace");
    }
}

/// Formats a duration as Go does.
fn go(duration: Duration) -> String {
    duration::format(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

/// Logs etcd's warning for a slow request.
fn warn_slow(took: Duration, expected: Duration, prefix: &str, request: &str, response: &str) {
    let fields = serde_json::json!([
        ["took", go(took)],
        ["expected-duration", go(expected)],
        ["prefix", prefix],
        ["request", request],
        ["response", response],
    ]);
    tracing::warn!(more_fields = fields.to_string(), "apply request took too long");
}

/// Describes a request for the log, with sizes instead of values.
fn request_text(entry: &Entry) -> String {
    let Ok(request) = RaftRequest::parse(entry.data.clone()) else { return "?".to_owned() };
    let id = request.id();
    let body = match &request.request {
        Some((RequestKind::Put, bytes)) => pb::PutRequest::decode(bytes.clone()).map_or_else(
            |_| "put".to_owned(),
            |put| format!("put:<key:{:?} value_size:{} >", text(&put.key), put.value.len()),
        ),
        Some((RequestKind::DeleteRange, bytes)) => pb::DeleteRangeRequest::decode(bytes.clone()).map_or_else(
            |_| "delete_range".to_owned(),
            |range| {
                format!("delete_range:<key:{:?} range_end:{:?} >", text(&range.key), text(&range.range_end))
            },
        ),
        Some((kind, bytes)) => format!("{}:<size:{} >", label(*kind), bytes.len()),
        None => "none".to_owned(),
    };
    format!("header:<ID:{id} > {body}")
}

fn range_text(request: &pb::RangeRequest) -> String {
    format!(
        "key:{:?} range_end:{:?} limit:{} revision:{}",
        text(&request.key),
        text(&request.range_end),
        request.limit,
        request.revision
    )
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

fn response_text(effect: &Effect) -> String {
    match &effect.result {
        Ok(Reply::Put(m)) => format!("size:{}", m.encoded_len()),
        Ok(Reply::DeleteRange(m)) => format!("size:{}", m.encoded_len()),
        Ok(Reply::Txn(m)) => format!("size:{}", m.encoded_len()),
        Ok(_) => "size:0".to_owned(),
        Err(refused) => format!("error:{refused}"),
    }
}
