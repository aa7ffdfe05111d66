//! Reads the requests of a watch stream even while its client reads no response, and notes when each has arrived.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use stanchion_api::etcdserverpb::WatchRequest;
use tokio::sync::mpsc;
use tonic::Status;

use crate::{Front, Inbound};

/// Number of requests that may wait, as in etcd.
const WAITING_MAX: usize = 128;
/// Wait from which a request is late. A prompt one needs no history, so its events keep their order among the watchers.
pub(super) const LATE: Duration = Duration::from_millis(10);

/// The waiting requests. They are boxed, because each channel allocates 32 places.
pub(super) type Arrivals = mpsc::Receiver<Box<(Result<WatchRequest, Status>, Arrival)>>;

/// The time of an arrival, and the revision then.
pub(super) type Arrival = (Instant, i64);

/// Starts the task that reads `requests`. It ends with them, or with the result.
pub(super) fn arrivals(front: Arc<Front>, requests: Inbound<WatchRequest>) -> Arrivals {
    let (sender, arrivals) = mpsc::channel(WAITING_MAX);
    tokio::spawn(async move {
        let mut requests = pin!(requests.take_until(sender.closed()));
        while let Some(request) = requests.next().await {
            let arrival = (Instant::now(), front.shown_header().revision);
            // A closed channel ends the loop.
            let _ = sender.send(Box::new((request.map(|it| it.message), arrival))).await;
        }
    });
    arrivals
}
