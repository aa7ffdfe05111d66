//! Lease renewals. All clients with the same credentials share one stream of the cluster.
//!
//! A member answers the renewals of a stream in order, and a refusal ends the stream. The refusal thus belongs to the oldest
//! unanswered renewal. The others are repeated on a new stream, as after the loss of a member.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use stanchion_client::grpc::Method;
use stanchion_client::proto::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use stanchion_client::{Client, Error};
use stanchion_member::Caller;
use stanchion_member::refusal::{RpcError, STOPPED};
use stanchion_sync::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::{Cluster, may_pass, refusal};

/// Time for which a renewal is repeated after the loss of a member. Clients renew after a third of the TTL.
const REPEAT_TIME: Duration = Duration::from_secs(5);
const REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// Time without an answer after which the renewals move to another member. It doubles with each move until an answer arrives,
/// up to the second value.
const OVERDUE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(4));
/// Time after which a stream without renewals ends.
const IDLE_TIME: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Renewal {
    id: i64,
    asked: Instant,
    /// Receives the TTL in seconds, or 0 if the lease does not exist.
    result: oneshot::Sender<Result<i64, RpcError>>,
}

impl Renewal {
    fn answer(self, result: Result<i64, RpcError>) {
        // The client may have left.
        let _ = self.result.send(result);
    }
}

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
    pub(super) fn new(cluster: Arc<Cluster>) -> Renewals {
        Renewals { cluster, runtime: Handle::current(), streams: Mutex::default() }
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if it does not exist.
    pub(super) async fn renew(&self, caller: &Caller, id: i64) -> Result<i64, RpcError> {
        let (result, renewed) = oneshot::channel();
        self.queue(caller, Renewal { id, asked: Instant::now(), result })?;
        renewed.await.unwrap_or(Err(STOPPED)).inspect(|_| self.cluster.tokens.add(caller))
    }

    /// Queues a renewal in the stream of the caller. Starts the stream if there is none.
    fn queue(&self, caller: &Caller, renewal: Renewal) -> Result<(), RpcError> {
        let token = if let Caller::Token(token) = caller { Some(token.clone()) } else { None };
        let mut streams = self.streams.lock();
        let unsent = match streams.get(&token) {
            Some(stream) => stream.send(renewal).err().map(|unsent| unsent.0),
            None => Some(renewal),
        };
        if let Some(renewal) = unsent {
            let (cluster, client) = (self.cluster.clone(), self.cluster.client_of(caller)?);
            let (stream, arriving) = mpsc::unbounded_channel();
            streams.retain(|_, stream| !stream.is_closed());
            streams.insert(token, stream);
            let waiting = [renewal].into();
            self.runtime.spawn(Renewer { cluster, client, arriving, waiting, patience: OVERDUE.0 }.run());
        }
        Ok(())
    }
}

/// The task that sends the renewals with one token.
struct Renewer {
    cluster: Arc<Cluster>,
    client: Client,
    arriving: mpsc::UnboundedReceiver<Renewal>,
    /// Unanswered renewals, oldest first.
    waiting: VecDeque<Renewal>,
    patience: Duration,
}

impl Renewer {
    /// Opens one stream after the other while renewals wait.
    async fn run(mut self) {
        while !self.waiting.is_empty() {
            match self.exchange().await {
                Ok(()) => return,
                Err(error) if may_pass(&error) => {
                    while let Some(late) = self.waiting.pop_front_if(|one| one.asked.elapsed() >= REPEAT_TIME)
                    {
                        late.answer(Err(refusal(error.clone())));
                    }
                    sleep(REPEAT_PAUSE).await;
                }
                Err(error) => {
                    if let Some(refused) = self.waiting.pop_front() {
                        refused.answer(Err(refusal(error)));
                    }
                }
            }
            self.waiting.retain(|renewal| !renewal.result.is_closed());
            if self.waiting.is_empty() && self.arriving.is_empty() {
                self.arriving.close();
            }
            while let Ok(renewal) = self.arriving.try_recv() {
                self.waiting.push_back(renewal);
            }
        }
    }

    /// Runs a stream until an error ends it or no client uses it.
    async fn exchange(&mut self) -> Result<(), Error> {
        let mut stream = self.client.open_stream(Method::LeaseKeepAlive).await?;
        let (mut sent, mut heard) = (0, Instant::now());
        let error = loop {
            for renewal in self.waiting.range(sent..) {
                // If the stream has ended, its receiving side has the reason.
                let _ = stream.send(&LeaseKeepAliveRequest { id: renewal.id }, false);
            }
            sent = self.waiting.len();
            if sent == 0 && self.arriving.is_closed() && self.arriving.is_empty() {
                return Ok(());
            }
            let oldest = self.waiting.front().map_or(heard, |oldest| oldest.asked.max(heard));
            tokio::select! {
                biased;
                answer = stream.next::<LeaseKeepAliveResponse>() => match answer {
                    Ok(Some(answer)) => {
                        self.cluster.saw(&answer.header.unwrap_or_default());
                        self.waiting.pop_front().into_iter().for_each(|renewal| renewal.answer(Ok(answer.ttl)));
                        (sent, heard, self.patience) = (self.waiting.len(), Instant::now(), OVERDUE.0);
                    }
                    Ok(None) => break Error::Unreachable { reason: "the member has ended the renewals".to_owned() },
                    Err(error) => break error,
                },
                () = sleep_until(oldest + self.patience), if sent > 0 => {
                    // If the member hangs, this also moves the watches and calls of the connection.
                    stream.check_server();
                    let limit = self.patience;
                    self.patience = OVERDUE.1.min(2 * limit);
                    break Error::TimedOut { limit, cause: None };
                }
                Some(renewal) = self.arriving.recv() => self.waiting.push_back(renewal),
                // Renewals that have arrived meanwhile are still served.
                () = sleep(IDLE_TIME), if sent == 0 => self.arriving.close(),
            }
        };
        if may_pass(&error) {
            self.client.leave_server_of(&stream);
        }
        Err(error)
    }
}
