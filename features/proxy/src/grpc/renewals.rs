//! Lease renewals. All clients with the same credentials share one stream of the cluster.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use stanchion_client::grpc::{Method, Stream};
use stanchion_client::proto::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use stanchion_client::{Client, Error};
use stanchion_member::Caller;
use stanchion_member::refusal::{RpcError, STOPPED};
use stanchion_sync::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::cluster::{Cluster, refusal};

/// Time for which a renewal is repeated after the loss of a member. Clients renew after a third of the TTL.
const REPEAT_TIME: Duration = Duration::from_secs(3);
const REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// Time after which a stream without renewals ends.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// A renewal and the receiver of its result: the TTL in seconds, or 0 if the lease does not exist.
type Renewal = (i64, oneshot::Sender<Result<i64, RpcError>>);

/// The streams for renewals.
#[derive(Debug)]
pub(super) struct Renewals {
    cluster: Arc<Cluster>,
    runtime: Handle,
    /// By token; `None` for clients without one.
    streams: Mutex<HashMap<Option<Arc<str>>, mpsc::UnboundedSender<Renewal>>>,
}

impl Renewals {
    /// Must be called on the tokio runtime that runs the streams.
    pub(super) fn new(cluster: Arc<Cluster>) -> Arc<Renewals> {
        Arc::new(Renewals { cluster, runtime: Handle::current(), streams: Mutex::default() })
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if it does not exist.
    pub(super) async fn renew(&self, caller: &Caller, id: i64) -> Result<i64, RpcError> {
        let deadline = Instant::now() + REPEAT_TIME;
        loop {
            match self.ask(caller, id)?.await.unwrap_or(Err(STOPPED)) {
                Err(refusal) if refusal.code == Code::Unavailable && Instant::now() < deadline => {
                    sleep(REPEAT_PAUSE).await;
                }
                renewed => return renewed,
            }
        }
    }

    /// Queues a renewal in the stream of the caller. Starts the stream if there is none.
    fn ask(&self, caller: &Caller, id: i64) -> Result<oneshot::Receiver<Result<i64, RpcError>>, RpcError> {
        let (sender, renewed) = oneshot::channel();
        let token = match caller {
            Caller::Token(token) => Some(token.clone()),
            _ => None,
        };
        let mut streams = self.streams.lock();
        let unsent = match streams.get(&token) {
            Some(stream) => stream.send((id, sender)).err().map(|unsent| unsent.0),
            None => Some((id, sender)),
        };
        if let Some(renewal) = unsent {
            let client = self.cluster.client_of(caller)?;
            let (stream, renewals) = mpsc::unbounded_channel();
            // The receiver exists.
            let _ = stream.send(renewal);
            streams.retain(|_, stream| !stream.is_closed());
            streams.insert(token, stream);
            self.runtime.spawn(run(client, renewals));
        }
        Ok(renewed)
    }
}

/// Runs a stream until an error ends it or no client uses it.
async fn run(client: Client, mut renewals: mpsc::UnboundedReceiver<Renewal>) {
    let mut waiting = VecDeque::new();
    let Err(error) = renew_all(&client, &mut renewals, &mut waiting).await else { return };
    renewals.close();
    while let Ok(renewal) = renewals.try_recv() {
        waiting.push_back(renewal);
    }
    let refusal = refusal(error);
    for (_, renewed) in waiting {
        // The client may have left.
        let _ = renewed.send(Err(refusal.clone()));
    }
}

async fn renew_all(
    client: &Client,
    renewals: &mut mpsc::UnboundedReceiver<Renewal>,
    waiting: &mut VecDeque<Renewal>,
) -> Result<(), Error> {
    let mut stream = client.open_stream(Method::LeaseKeepAlive).await?;
    let ended = exchange(&mut stream, renewals, waiting).await;
    if ended.as_ref().is_err_and(|error| error.code() == Some(stanchion_client::Code::Unavailable)) {
        // Another member may know the leader.
        client.leave_server_of(&stream);
    }
    ended
}

async fn exchange(
    stream: &mut Stream,
    renewals: &mut mpsc::UnboundedReceiver<Renewal>,
    waiting: &mut VecDeque<Renewal>,
) -> Result<(), Error> {
    while !(renewals.is_closed() && renewals.is_empty() && waiting.is_empty()) {
        tokio::select! {
            Some(renewal) = renewals.recv() => {
                let id = renewal.0;
                waiting.push_back(renewal);
                stream.send(&LeaseKeepAliveRequest { id }, false)?;
            }
            // Renewals that have arrived meanwhile are still served.
            () = sleep(IDLE_TIME), if waiting.is_empty() => renewals.close(),
            // A stream has one answer for each renewal, in the same order.
            answer = stream.next::<LeaseKeepAliveResponse>() => {
                let lost = || Error::Unreachable { reason: "the member has ended the renewals".to_owned() };
                let answer = answer?.ok_or_else(lost)?;
                if let Some((_, renewed)) = waiting.pop_front() {
                    // The client may have left.
                    let _ = renewed.send(Ok(answer.ttl));
                }
            }
        }
    }
    Ok(())
}
