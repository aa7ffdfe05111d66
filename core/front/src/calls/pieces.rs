//! Sending of a deferred response. A worker reads each piece of its rows when the connection has taken the previous one.
//!
//! If a compaction removes unread rows, the response has to keep its snapshot, which prevents the reuse of pages and blocks a
//! defragmentation. It therefore reads all of them ahead, as soon as they fit into the overdraft of the budget.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_member::RowSource;
use stanchion_member::refusal::{COMPACTED, RpcError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_stream::{Stream, StreamExt as _};

use crate::Front;
use crate::connection::transfers::RECHECK;
use crate::flows::{Party, READ_BYTES_MAX};

/// Work for a byte of a piece, which is looked up, copied and sent, relative to a byte of a range.
const PIECE_WORK: usize = 4;
/// Maximum size of a piece in bytes. Its work fits into the reserve of the processors, so it does not wait for long reads.
const PIECE_BYTES_MAX: usize = READ_BYTES_MAX / 4 / PIECE_WORK;
/// Time for which a client that reads nothing may keep a snapshot with compacted rows. `etcdctl defrag` waits 5 s.
const COMPACTED_WAIT_MAX: Duration = Duration::from_secs(3);

/// Converts the encoded pairs of a piece for the wire. The second argument tells whether they are the first of their range.
pub(crate) type Convert = fn(Bytes, bool) -> Result<Bytes, RpcError>;

/// Takes each piece with the permit for the next one. Pieces that are read ahead need none.
type Sender = mpsc::UnboundedSender<(Result<Bytes, RpcError>, Option<OwnedSemaphorePermit>)>;

impl Front {
    /// Returns the parts of `frame` with the ranges of `rows` between them.
    pub(crate) fn pieces(
        self: &Arc<Self>,
        party: Party,
        frame: Vec<Bytes>,
        rows: Box<dyn RowSource>,
        convert: Convert,
    ) -> impl Stream<Item = Result<Bytes, RpcError>> + use<> {
        let (sender, pieces) = mpsc::unbounded_channel();
        let charge = self.flows.transfers.charge(rows.memory() + frame.iter().map(Bytes::len).sum::<usize>());
        let response = Response { front: self.clone(), party, rows, convert };
        self.event_loops.workers().spawn(async move {
            let sent = tokio::select! {
                sent = response.send(frame, &sender) => sent,
                () = sender.closed() => Ok(()),
            };
            drop(charge);
            if let Err(error) = sent {
                // Fails if the client has gone.
                let _ = sender.send((Err(error), None));
            }
        });
        UnboundedReceiverStream::new(pieces).map(|(piece, _permit)| piece)
    }
}

struct Response {
    front: Arc<Front>,
    party: Party,
    rows: Box<dyn RowSource>,
    convert: Convert,
}

impl Response {
    async fn send(mut self, frame: Vec<Bytes>, sender: &Sender) -> Result<(), RpcError> {
        let (front, party, room) = (self.front.clone(), self.party.clone(), Arc::new(Semaphore::new(1)));
        let flows = &front.flows;
        // Fails if the client has gone, which also cancels this future.
        let send = |piece, permit| {
            _ = sender.send((Ok(flows.transfers.until_part_sent(&party.origin, piece)), permit))
        };
        for (range, part) in frame.into_iter().enumerate() {
            send(part, None);
            for number in 0_u64.. {
                let permit = self.unless_ahead(room.clone().acquire_owned()).await?.and_then(Result::ok);
                let bytes = flows.transfers.piece_bytes(&party.origin).min(PIECE_BYTES_MAX);
                let work = bytes * PIECE_WORK;
                let _processor = match self.unless_ahead(flows.take_to_respond(&party, work)).await? {
                    Some(processor) => processor,
                    None => flows.take_processor(&party, work).await,
                };
                let Some(piece) = self.rows.read(range, bytes)? else { break };
                send((self.convert)(piece, number == 0)?, permit);
                // Reading ahead never waits, and other tasks need the worker too.
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(())
    }

    /// Waits for `future`, and keeps the snapshot of the rows current meanwhile. Returns `None` if they are to be read ahead.
    async fn unless_ahead<T>(&mut self, future: impl Future<Output = T>) -> Result<Option<T>, RpcError> {
        let (mut future, mut deadline) = (pin!(future), None);
        loop {
            if !self.rows.refresh() {
                let unread = self.rows.sizes().iter().sum();
                if self.front.flows.fits_overdraft(unread) {
                    return Ok(None);
                }
                if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + COMPACTED_WAIT_MAX) {
                    let client = &*self.party.flow.client;
                    tracing::warn!(client, unread, "ended a paused range whose rows are compacted");
                    return Err(COMPACTED);
                }
            }
            if let Ok(value) = timeout(RECHECK, future.as_mut()).await {
                return Ok(Some(value));
            }
        }
    }
}
