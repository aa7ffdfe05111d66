//! Probe that detects a server which gets no events: it has no leader, or it is sick and cannot forward.
//!
//! Such a server ends the watch streams that can move, and refuses new ones. So the probe keeps one idle stream open.

use std::time::Duration;

use http::HeaderMap;
use stanchion_api::etcdserverpb::watch_request::RequestUnion;
use stanchion_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::error::Error;
use crate::grpc::{Connection, Method, Stream};

/// Minimum time between two streams.
const PAUSE: Duration = Duration::from_millis(500);
/// Number of consecutive refusals that do not count. A sick member needs about a second to begin forwarding.
const REFUSALS_IGNORED: u32 = 3;

/// The probe of one connection. The holder of the lock runs it for all waiters, and the next one continues it.
#[derive(Default)]
pub(super) struct WatchRefusals(Mutex<Probe>);

#[derive(Default)]
struct Probe {
    /// The earliest time for the next stream.
    next_at: Option<Instant>,
    /// Number of consecutive refusals.
    refusals: u32,
    /// The last refusal that counts, and its time.
    result: Option<(Instant, Error)>,
}

impl WatchRefusals {
    /// Waits for the next refusal that counts.
    pub(super) async fn next(&self, connection: &Connection, headers: &HeaderMap) -> Error {
        let asked = Instant::now();
        let probe = &mut *self.0.lock().await;
        loop {
            if let Some((_, error)) = probe.result.as_ref().filter(|(time, _)| *time > asked) {
                return error.clone();
            }
            sleep_until(probe.next_at.unwrap_or(asked)).await;
            probe.next_at = Some(Instant::now() + PAUSE);
            match admitted(connection, headers).await {
                Ok(mut stream) => {
                    probe.refusals = 0;
                    while let Ok(Some(_)) = stream.next::<WatchResponse>().await {}
                }
                Err(_) if probe.refusals < REFUSALS_IGNORED => probe.refusals += 1,
                Err(error) => probe.result = Some((Instant::now(), error)),
            }
        }
    }
}

/// Opens a stream, and waits for its first response, which may refuse the watcher.
async fn admitted(connection: &Connection, headers: &HeaderMap) -> Result<Stream, Error> {
    let mut stream = connection.open(Method::Watch, headers).await?;
    let create = WatchCreateRequest { start_revision: i64::MAX / 2, ..Default::default() };
    // If the server has refused the stream already, its receiving side has the reason.
    let _ = stream.send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }, false);
    stream.next::<WatchResponse>().await?;
    Ok(stream)
}
