//! Watch that tells whether the cluster has a leader. Clients may require one for their streams.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use stanchion_client::grpc::{Method, Stream};
use stanchion_client::proto::watch_request::RequestUnion;
use stanchion_client::proto::{WatchCreateRequest, WatchRequest, WatchResponse};
use stanchion_client::{Code, Error};
use stanchion_member::Caller;
use tokio::time::sleep;

use super::cluster::Cluster;

/// Key without a value, as in etcd's proxy.
const KEY: &str = "__lostleader";
/// Pause before the next member is asked, and the same during an outage.
const PAUSES: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(250));

/// Observes the leader until the task is aborted.
pub(super) async fn observe(cluster: Arc<Cluster>) {
    let mut failures = 0;
    loop {
        let (has_worked, error) = watch(&cluster).await;
        tracing::debug!(%error, "the watch for the leader has ended");
        // A member ends the watch when it loses its leader or stops. Another member may still know the leader.
        failures = if has_worked { 0 } else { failures + 1 };
        // An attempt to connect has tried all endpoints.
        let is_unreachable = !has_worked && matches!(error, Error::Unreachable { .. });
        let is_outage = is_unreachable || failures >= cluster.client.endpoints().len();
        if is_outage {
            cluster.set_outage(Some(error));
        }
        sleep(if is_outage { PAUSES.1 } else { PAUSES.0 }).await;
    }
}

/// Watches the key until the stream ends. Returns whether a member has confirmed the watch, and the error.
async fn watch(cluster: &Cluster) -> (bool, Error) {
    let mut stream = match cluster.client.open_stream(Method::Watch).await {
        Ok(stream) => stream,
        Err(error) => return (false, error),
    };
    let mut has_worked = false;
    let Err(error) = receive(cluster, &mut stream, &mut has_worked).await;
    if error.code() == Some(Code::Unavailable) {
        cluster.client.leave_server_of(&stream);
    }
    (has_worked, error)
}

async fn receive(cluster: &Cluster, stream: &mut Stream, has_worked: &mut bool) -> Result<Infallible, Error> {
    let create = WatchCreateRequest { key: KEY.into(), start_revision: i64::MAX / 2, ..Default::default() };
    // If the member has refused the stream already, its receiving side has the reason.
    let _ = stream.send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }, false);
    while let Some(response) = stream.next::<WatchResponse>().await? {
        let header = response.header.unwrap_or_default();
        cluster.saw(&header);
        if response.canceled && !response.created {
            return Err(Error::Refused { code: Code::Unavailable, message: response.cancel_reason });
        }
        // The first response shows that there is a leader, even if it refuses the key.
        *has_worked = true;
        cluster.set_outage(None);
        if response.created && header.revision < cluster.standing().revision {
            // With access control, this read is refused, and the next call of a user reveals a restore.
            let _ = cluster.confirm(Caller::Anonymous, KEY.into(), Bytes::new()).await;
        }
    }
    Err(Error::Unreachable { reason: "the member has ended the watch".to_owned() })
}
