//! Interface to the cluster behind a proxy, which executes most calls.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use tokio_stream::Stream;

use crate::refusal::RpcError;
use crate::services::State;
use crate::{Answer, Caller, WatchStream};

/// Highest revision that a client connection has received. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SeenRevision(Arc<AtomicI64>);

impl SeenRevision {
    /// Returns the revision.
    #[must_use]
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Records that the client receives `revision`.
    pub fn raise(&self, revision: i64) {
        self.0.fetch_max(revision, Ordering::Relaxed);
    }
}

/// A call that is forwarded to the cluster.
#[derive(Clone, Debug)]
pub struct ForwardedCall {
    /// gRPC path of the method.
    pub path: &'static str,
    /// Credentials of the client.
    pub caller: Caller,
    /// Only a member that knows a leader may execute the call.
    pub needs_leader: bool,
    /// Encoded request.
    pub request: Bytes,
    /// Revisions that the client's connection has received. `None` if the connection belongs to several clients.
    pub seen: Option<SeenRevision>,
}

/// Encoded responses of a call.
pub type Responses = Pin<Box<dyn Stream<Item = Result<Bytes, RpcError>> + Send>>;

/// The cluster behind a proxy. Its members check requests, permissions and quotas.
pub trait Upstream: State {
    /// Forwards a call with one response, which is returned with its header.
    fn call(&self, call: ForwardedCall) -> Answer<Bytes>;
    /// Forwards a call with a stream of responses.
    fn stream(&self, call: ForwardedCall) -> Answer<Responses>;
    /// Renews a lease. See [`Leases::lease_renew`](crate::Leases::lease_renew).
    fn lease_renew(&self, caller: Caller, id: i64) -> Answer<i64>;
    /// Confirms that the caller may read a range now. A watcher that is created afterwards starts at the revision of the
    /// confirmation or a later one.
    fn permit_watch(&self, caller: &Caller, key: &Bytes, range_end: &Bytes) -> Answer<()>;
    /// Opens a watch stream for a caller. See [`Reads::watch_stream`](crate::Reads::watch_stream).
    fn watch_stream(&self, client: WatchClient, response_bytes: usize) -> WatchStream;
}

/// The client of a watch stream.
#[derive(Debug)]
pub struct WatchClient {
    /// Its credentials.
    pub caller: Caller,
    /// The highest revision that its connection has received.
    pub seen: Option<SeenRevision>,
    /// It expects the end of the stream if the member loses its leader.
    pub needs_leader: bool,
}
