//! Probes a peer periodically to measure the round-trip time and the difference of the clocks.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use http::{HeaderValue, Method, StatusCode};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::{sleep_until, timeout};

use crate::client::{Connection, Whole, empty, read_whole, timed_out};
use crate::shared::Shared;
use crate::url::UrlPick;

/// Difference of the clocks that is logged.
const CLOCK_DIFFERENCE: Duration = Duration::from_secs(1);
/// Minimum time between two log lines of the same kind.
const REPEAT: Duration = Duration::from_secs(30);
const ANSWER_LIMIT: usize = 4 << 10;
/// Fills a probe up to a whole Ethernet packet. A link with a wrong MTU passes heartbeats, but no larger entries.
const PADDING: [u8; 1400] = [b'0'; 1400];

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    #[serde(rename = "OK")]
    ok: bool,
    now: String,
}

/// Response to a probe, in etcd's form.
pub(crate) fn answer() -> Vec<u8> {
    let now = OffsetDateTime::from(SystemTime::now()).format(&Rfc3339).unwrap_or_default();
    let mut json = serde_json::to_vec(&Health { ok: true, now }).unwrap_or_default();
    json.push(b'\n');
    json
}

/// Probes one peer until the task is dropped.
pub(crate) async fn run(peer_id: u64, shared: Arc<Shared>, urls: Arc<UrlPick>) {
    let mut kept: Option<Connection> = None;
    // Time of the last log line of each kind.
    let (mut drifted, mut unreached): (Option<Instant>, Option<Instant>) = (None, None);
    let padding = HeaderValue::from_bytes(&PADDING).expect("digits are valid");
    loop {
        sleep_until(shared.schedule.next(shared.timing.probe, tokio::time::Instant::now())).await;
        let url = urls.pick();
        let probing = async {
            let mut connection = match kept.take().filter(Connection::is_open) {
                Some(connection) => connection,
                None => shared.connect(&url).await?,
            };
            let mut headers = shared.identity.headers();
            headers.insert("x-padding", padding.clone());
            // The measurement excludes the connection setup.
            let started = Instant::now();
            let response = connection.send(Method::GET, "/raft/probing", headers, empty()).await?;
            let whole = read_whole(response, ANSWER_LIMIT).await?;
            Ok::<_, io::Error>((connection, whole, started.elapsed()))
        };
        let probed = timeout(shared.timing.read, probing).await.unwrap_or_else(|_| Err(timed_out("a probe")));
        let (connection, whole, took) = match probed {
            Ok(probed) => probed,
            Err(error) => {
                urls.failed(&url);
                if unreached.is_none_or(|at| at.elapsed() > REPEAT) {
                    unreached = Some(Instant::now());
                    tracing::warn!(peer = %format_args!("{peer_id:x}"), %error, "prober detected unhealthy status");
                }
                continue;
            }
        };
        kept = Some(connection);
        let Some(ahead) = clock_ahead(&whole) else { continue };
        shared.observer.round_trip(peer_id, took);
        let apart = ahead.unsigned_abs().saturating_sub(took);
        if apart > CLOCK_DIFFERENCE && drifted.is_none_or(|at| at.elapsed() > REPEAT) {
            drifted = Some(Instant::now());
            tracing::warn!(peer = %format_args!("{peer_id:x}"), difference = ?apart, "prober found high clock drift");
        }
    }
}

/// Difference of the peer's clock to this one; `None` if the response is invalid.
fn clock_ahead(answer: &Whole) -> Option<time::Duration> {
    if answer.status != StatusCode::OK {
        return None;
    }
    let health: Health = serde_json::from_slice(&answer.body).ok()?;
    let now = OffsetDateTime::parse(&health.now, &Rfc3339).ok()?;
    health.ok.then(|| now - OffsetDateTime::from(SystemTime::now()))
}
