//! Sending of a deferred response. A worker reads each piece of its rows when the connection has taken the previous one.
//!
//! If a compaction removes unread rows, the response has to keep its snapshot, which prevents the reuse of pages and blocks a
//! defragmentation. It therefore reads all of them ahead, as soon as they fit into the overdraft of the budget.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use stanchion_member::RowSource;
use stanchion_member::refusal::{COMPACTED, RpcError};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::Front;
use crate::connection::transfers::RECHECK;
use crate::flows::{Party, Permit, READ_BYTES_MAX};

/// Work for a byte of a piece, which is looked up, copied and sent, relative to a byte of a range.
const PIECE_WORK: usize = 4;
/// Maximum size of a piece in bytes. Its work fits into the reserve of the processors, so it does not wait for long reads.
const PIECE_BYTES_MAX: usize = READ_BYTES_MAX / 4 / PIECE_WORK;

/// Converts the encoded pairs of a piece for the wire. The second argument tells whether they are the first of their range.
pub(crate) type Convert = fn(Bytes, bool) -> Result<Bytes, RpcError>;

type Sender = mpsc::UnboundedSender<Result<Bytes, RpcError>>;

impl Front {
    /// Returns the parts of `frame` with the ranges of `rows` between them.
    pub(crate) fn pieces(
        self: &Arc<Self>,
        party: Party,
        frame: Vec<Bytes>,
        rows: Box<dyn RowSource>,
        convert: Convert,
    ) -> impl Stream<Item = Result<Bytes, RpcError>> + use<> {
        let ((sender, pieces), taken) = (mpsc::unbounded_channel(), Arc::new(Notify::new()));
        let charge = self.flows.transfers.charge(rows.memory() + frame.iter().map(Bytes::len).sum::<usize>());
        let response = Response { front: self.clone(), party, rows, convert, taken: taken.clone() };
        self.event_loops.workers().spawn(async move {
            let sent = tokio::select! {
                sent = response.send(frame, &sender) => sent,
                () = sender.closed() => Ok(()),
            };
            drop(charge);
            if let Err(error) = sent {
                // Fails if the client has gone.
                let _ = sender.send(Err(error));
            }
        });
        UnboundedReceiverStream::new(pieces).inspect(move |_| taken.notify_one())
    }
}

struct Response {
    front: Arc<Front>,
    party: Party,
    rows: Box<dyn RowSource>,
    convert: Convert,
    /// Signals that the connection has taken a piece.
    taken: Arc<Notify>,
}

impl Response {
    async fn send(mut self, frame: Vec<Bytes>, sender: &Sender) -> Result<(), RpcError> {
        let (transfers, party) = (self.front.flows.transfers.clone(), self.party.clone());
        // Fails if the client has gone, which also cancels this future.
        let send = |piece| _ = sender.send(Ok(transfers.until_part_sent(&party.origin, piece)));
        for (range, part) in frame.into_iter().enumerate() {
            send(part);
            for number in 0_u64.. {
                let (bytes, _processor) = self.next_turn().await?;
                let Some(piece) = self.rows.read(range, bytes)? else { break };
                send((self.convert)(piece, number == 0)?);
                // Reading ahead never waits, and other tasks need the worker too.
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(())
    }

    /// Waits until the next piece is due. Returns its size in bytes, and a processor.
    ///
    /// # Errors
    /// The compacted rows do not fit into memory, and the connection has taken no piece within the request timeout.
    async fn next_turn(&mut self) -> Result<(usize, Permit), RpcError> {
        let Response { front, party, rows, taken, .. } = self;
        if refreshing(&mut **rows, taken.notified()).await.is_none() {
            let unread = rows.sizes().iter().sum();
            if !front.flows.fits_overdraft(unread)
                && timeout(front.limits.request_timeout, taken.notified()).await.is_err()
            {
                tracing::warn!(
                    client = &*party.flow.client,
                    unread,
                    "ended a paused range whose rows are compacted"
                );
                return Err(COMPACTED);
            }
        }
        let bytes = front.flows.transfers.piece_bytes(&party.origin).min(PIECE_BYTES_MAX);
        let processor =
            match refreshing(&mut **rows, front.flows.take_to_respond(party, bytes * PIECE_WORK)).await {
                Some(processor) => processor,
                None => front.flows.take_processor(party, bytes * PIECE_WORK).await,
            };
        Ok((bytes, processor))
    }
}

/// Waits for `future`, and keeps the snapshot of the rows current meanwhile. Returns `None` as soon as they are compacted.
async fn refreshing<T>(rows: &mut dyn RowSource, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    while rows.refresh() {
        if let Ok(value) = timeout(RECHECK, future.as_mut()).await {
            return Some(value);
        }
    }
    None
}
