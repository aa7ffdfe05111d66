//! `/health`, `/livez` and `/readyz`: show the member's condition, and run test reads.

use http::{HeaderValue, StatusCode};
use stanchion_api::etcdserverpb as pb;

use crate::http::{PLAIN, refusal, text};
use crate::{Front, HttpResponse};
use stanchion_member::Caller;
use stanchion_member::condition::{Condition, Phase, sickness_text};
use stanchion_member::refusal::{DAMAGED, SECOND_CLUSTER, STOPPED};

/// Query parameters of the health endpoints.
pub(crate) struct Query {
    exclude: Vec<String>,
    pub(crate) serializable: bool,
    verbose: bool,
}

impl Query {
    pub(crate) fn of<B>(request: &http::Request<B>) -> Self {
        let mut query = Query { exclude: Vec::new(), serializable: false, verbose: false };
        for (name, value) in url::form_urlencoded::parse(request.uri().query().unwrap_or("").as_bytes()) {
            match name.as_ref() {
                "exclude" => query.exclude.push(value.into_owned()),
                "serializable" => query.serializable = value == "true",
                "verbose" => query.verbose = true,
                _ => {}
            }
        }
        query
    }

    fn excludes(&self, name: &str) -> bool {
        self.exclude.iter().any(|excluded| excluded == name)
    }
}

/// Runs a test read. The key need not exist.
async fn probe(front: &Front, condition: &Condition, serializable: bool) -> Result<(), String> {
    // Liveness probes read this way. A restart would repair nothing, and would cost the cluster a vote.
    if serializable && condition.refuses_keys() {
        return Ok(());
    }
    if !serializable && condition.phase == Phase::Leaving {
        return Err(STOPPED.to_string());
    }
    if let Some(sickness) = condition.unready_for().filter(|_| !serializable) {
        return Err(sickness_text(sickness).to_owned());
    }
    let request = pb::RangeRequest {
        key: "health".into(),
        keys_only: true,
        limit: 1,
        serializable,
        ..Default::default()
    };
    let read = front.backend.reader().map_err(|refusal| refusal.to_string())?.range(Caller::Server, request);
    match tokio::time::timeout(front.limits.request_timeout, read).await {
        Ok(Ok(_)) if serializable || condition.phase == Phase::Serving => Ok(()),
        Ok(Ok(_)) => Err("the member serves no clients".into()),
        Ok(Err(refusal)) => Err(refusal.to_string()),
        Err(_) => Err("context deadline exceeded".into()),
    }
}

pub(crate) async fn health(front: &Front, query: &Query) -> HttpResponse {
    let condition = front.backend.condition();
    let alarm = alarm(&condition, query);
    let reason = match alarm {
        Some(name) => Some(format!("ALARM {name}")),
        None => unhealthy(front, &condition, query).await,
    };
    match reason {
        None => {
            front.metrics.health.successes.inc();
            text(StatusCode::OK, PLAIN, r#"{"health":"true","reason":""}"#)
        }
        Some(reason) => {
            front.metrics.health.failures.inc();
            let what = if alarm.is_some() { " due to an alarm" } else { "" };
            tracing::warn!(%reason, "serving /health false{what}");
            let body = serde_json::json!({"health": "false", "reason": reason});
            tracing::warn!(output = %body, "/health error");
            refusal(StatusCode::SERVICE_UNAVAILABLE, format!("{body}\n"))
        }
    }
}

/// The name of the first alarm that the query does not exclude.
fn alarm(condition: &Condition, query: &Query) -> Option<&'static str> {
    let mut names = condition.alarms.iter().map(|alarm| match alarm.alarm() {
        pb::AlarmType::Nospace => "NOSPACE",
        pb::AlarmType::Corrupt => "CORRUPT",
        pb::AlarmType::None => "UNKNOWN",
    });
    names.find(|name| !query.excludes(name))
}

async fn unhealthy(front: &Front, condition: &Condition, query: &Query) -> Option<String> {
    // Liveness probes exclude NOSPACE, because a restart frees no space.
    if condition.has_full_disk() && !query.excludes("NOSPACE") {
        return Some("DISK FULL".into());
    }
    if !query.serializable && condition.lacks_leader {
        return Some("RAFT NO LEADER".into());
    }
    probe(front, condition, query.serializable).await.err().map(|error| format!("RANGE ERROR:{error}"))
}

const LIVE: &[&str] = &["serializable_read"];
const READY: &[&str] = &["data_corruption", "serializable_read", "linearizable_read", "non_learner"];

/// Returns the checks of a path: all checks of an endpoint, or the one that the path names.
fn checks_of(path: &str) -> Option<Vec<&'static str>> {
    for (root, names) in [("/livez", LIVE), ("/readyz", READY)] {
        if path == root {
            return Some(names.to_vec());
        }
        let named = path.strip_prefix(root).and_then(|rest| rest.strip_prefix('/'));
        if let Some(name) = named.and_then(|named| names.iter().find(|name| **name == named)) {
            return Some(vec![name]);
        }
    }
    None
}

pub(crate) fn is_check(path: &str) -> bool {
    checks_of(path).is_some()
}

pub(crate) async fn checks(front: &Front, path: &str, query: &Query) -> HttpResponse {
    let names = checks_of(path).unwrap_or_default();
    let (condition, mut lines) = (front.backend.condition(), String::new());
    let mut failed = false;
    for name in names.into_iter().filter(|name| !query.excludes(name)) {
        let outcome = check(front, &condition, name).await;
        count(front, path, name, outcome.is_ok());
        match outcome {
            Ok(()) => lines.push_str(&format!("[+]{name} ok\n")),
            Err(reason) => {
                failed = true;
                tracing::error!(path, check = name, reason, "Health check error");
                lines.push_str(&format!("[-]{name} failed: {reason}\n"));
            }
        }
    }
    let mut response = match (failed, query.verbose) {
        (true, _) => refusal(StatusCode::SERVICE_UNAVAILABLE, format!("{lines}\n")),
        (false, true) => text(StatusCode::OK, PLAIN, format!("{lines}ok\n")),
        (false, false) => text(StatusCode::OK, PLAIN, "ok\n"),
    };
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}

fn count(front: &Front, path: &str, name: &str, success: bool) {
    let kind = if path.starts_with("/livez") { "livez" } else { "readyz" };
    let families = &front.metrics.health;
    families.check.with_label_values(&[kind, name]).set(i64::from(success));
    let status = if success { "success" } else { "error" };
    families.checks.with_label_values(&[kind, name, status]).inc();
}

async fn check(front: &Front, condition: &Condition, name: &str) -> Result<(), String> {
    match name {
        "data_corruption" if condition.has_alarm(pb::AlarmType::Corrupt) => {
            Err("alarm activated: CORRUPT".into())
        }
        "data_corruption" if condition.yields => Err(SECOND_CLUSTER.to_string()),
        "data_corruption" if condition.refuses_keys() => Err(DAMAGED.to_string()),
        "non_learner" if condition.is_learner => Err("not supported for learner".into()),
        "data_corruption" | "non_learner" => Ok(()),
        "linearizable_read" => probe(front, condition, false).await,
        _ => probe(front, condition, true).await,
    }
}
