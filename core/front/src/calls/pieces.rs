//! Sending of a deferred response. A worker reads each piece of its rows when the connection has taken the previous one.
//!
//! If a compaction removes unread rows, the response has to keep its snapshot, which prevents the reuse of pages and blocks a
//! defragmentation. It therefore reads all of them ahead, as soon as they fit into the overdraft of the budget. Otherwise it
//! keeps the snapshot, and fails only if that does harm while its client pauses.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use stanchion_member::RowSource;
use stanchion_member::refusal::{COMPACTED, RpcError};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::Front;
use crate::connection::transfers::{COUNTED, RECHECK, keeping};
use crate::flows::{LARGE, Permit, READ_BYTES_MAX, Requester, Resource};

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
        requester: Requester,
        frame: Vec<Bytes>,
        rows: Box<dyn RowSource>,
        convert: Convert,
    ) -> impl Stream<Item = Result<Bytes, RpcError>> + use<> {
        let ((sender, pieces), taken) = (mpsc::unbounded_channel(), Arc::new(Notify::new()));
        let charge = self.flows.transfers.charge(rows.memory() + frame.iter().map(Bytes::len).sum::<usize>());
        let response =
            Response { front: self.clone(), requester, rows, convert, taken: taken.clone(), ahead: None };
        self.event_loops.readers().spawn(async move {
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
    requester: Requester,
    rows: Box<dyn RowSource>,
    convert: Convert,
    /// Signals that the connection has taken a piece.
    taken: Arc<Notify>,
    /// Memory for all unread rows in bytes, if they are read ahead.
    ahead: Option<OwnedSemaphorePermit>,
}

impl Response {
    async fn send(mut self, frame: Vec<Bytes>, sender: &Sender) -> Result<(), RpcError> {
        for (range, part) in frame.into_iter().enumerate() {
            self.queue(part, sender);
            for number in 0_u64.. {
                let (bytes, _processor) = self.next_turn(range).await?;
                let Some(piece) = self.rows.read(range, bytes)? else { break };
                self.queue((self.convert)(piece, number == 0)?, sender);
                // Reading ahead never waits, and other tasks need the worker too.
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(())
    }

    /// Queues a piece, and counts its memory until it is sent.
    fn queue(&mut self, piece: Bytes, sender: &Sender) {
        let piece = match &mut self.ahead {
            Some(memory) => {
                let part = memory.split(piece.len().min(memory.num_permits()));
                keeping(piece, part)
            }
            None => self.front.flows.transfers.until_part_sent(&self.requester.origin, piece),
        };
        // Fails if the client has gone, which also ends the task.
        let _ = sender.send(Ok(piece));
    }

    /// Waits until the next piece is due. Returns its size in bytes, and a processor.
    ///
    /// # Errors
    /// The compacted rows do not fit into memory, their snapshot is an obstacle, and the stream has taken no piece within the
    /// request timeout.
    async fn next_turn(&mut self, range: usize) -> Result<(usize, Permit), RpcError> {
        let Response { front, requester, rows, taken, ahead, .. } = self;
        if ahead.is_none() && refreshing(&mut **rows, taken.notified()).await.is_none() {
            let unread = rows.sizes().iter().sum();
            *ahead = front.flows.overdraw(unread);
            let patience = Instant::now() + front.limits.request_timeout;
            while ahead.is_none() && timeout(RECHECK, taken.notified()).await.is_err() {
                if Instant::now() > patience && rows.is_obstacle() {
                    let client = &*requester.flow.client;
                    tracing::warn!(client, unread, "ended a paused range whose rows are compacted");
                    return Err(COMPACTED);
                }
                *ahead = front.flows.overdraw(unread);
            }
        }
        let (transfers, mut has_large_row) = (&front.flows.transfers, None);
        loop {
            let bytes = transfers.piece_bytes(&requester.origin).min(PIECE_BYTES_MAX);
            let mut turn = pin!(front.flows.take_processor(Resource::Reads, requester, bytes * PIECE_WORK));
            let processor = match refreshing(&mut **rows, turn.as_mut()).await {
                Some(processor) => processor,
                None => turn.await,
            };
            if ahead.is_some() || !transfers.is_overdrawn_by(&requester.origin) {
                return Ok((bytes, processor));
            }
            // A small piece takes no more memory than the buffers of its stream, but each has at least one row.
            if !*has_large_row.get_or_insert_with(|| rows.piece_len(range, COUNTED) >= LARGE) {
                return Ok((COUNTED, processor));
            }
            drop(processor);
            sleep(RECHECK).await;
        }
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
