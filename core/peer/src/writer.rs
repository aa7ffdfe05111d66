//! Sending end of a stream. The peer has opened the connection, and the response body is the stream.

use std::convert::Infallible;
use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame};
use stanchion_raft::{Message, MessageType};
use stanchion_sync::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::codec::{StreamEncoder, StreamKind};
use crate::evidence::Opener;
use crate::queue::{Pushed, Queue, payload};
use crate::shared::Shared;
use crate::status::{OpenStream, Status};

/// Size in bytes at which encoded messages are sent. A larger message is not split.
const CHUNK_BYTES: usize = 256 << 10;

/// Sends messages to the stream that the peer opened last.
pub(crate) struct Writer {
    kind: StreamKind,
    peer_id: u64,
    shared: Arc<Shared>,
    status: Arc<Status>,
    queue: Mutex<Option<Arc<Queue>>>,
}

impl Writer {
    pub(crate) fn new(kind: StreamKind, peer_id: u64, shared: Arc<Shared>, status: Arc<Status>) -> Arc<Self> {
        Arc::new(Self { kind, peer_id, shared, status, queue: Mutex::default() })
    }

    /// Adds a message to the queue. Without a stream, the result is [`Pushed::Closed`].
    pub(crate) fn push(&self, message: Message) -> Pushed {
        match &*self.queue.lock() {
            Some(queue) => queue.push(message),
            None => Pushed::Closed(message),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.queue.lock().is_some()
    }

    /// Creates a new stream for the peer, which replaces the previous one.
    pub(crate) fn attach(self: &Arc<Self>) -> StreamBody {
        let queue = Arc::new(Queue::default());
        let before = self.queue.lock().replace(queue.clone());
        if let Some(before) = before {
            self.end(&before);
        }
        let open = self.status.open_stream(Opener::Peer);
        self.shared.observer.stream_opened(self.peer_id, self.kind);
        let beat = self.shared.schedule.next(self.shared.timing.heartbeat, Instant::now());
        StreamBody {
            encoder: StreamEncoder::new(self.kind),
            beat: Box::pin(sleep_until(beat)),
            queue,
            writer: self.clone(),
            _open: open,
        }
    }

    /// Closes the stream, if there is one.
    pub(crate) fn close(&self) {
        let queue = self.queue.lock().take();
        if let Some(queue) = queue {
            self.end(&queue);
            self.shared.observer.stream_closed(self.peer_id, self.kind);
        }
    }

    fn end(&self, queue: &Queue) {
        if queue.close() > 0 {
            self.shared.handler.report_unreachable(self.peer_id);
        }
    }

    /// Removes the stream of `queue` after an error.
    fn detach(&self, queue: &Arc<Queue>) {
        let was_current = {
            let mut current = self.queue.lock();
            let is_current = current.as_ref().is_some_and(|current| Arc::ptr_eq(current, queue));
            if is_current {
                *current = None;
            }
            is_current
        };
        self.end(queue);
        if was_current {
            self.shared.observer.stream_closed(self.peer_id, self.kind);
            self.status.deactivate("stream to peer", &"closed");
        }
    }
}

/// Response body without an end. It sends all queued messages together, and heartbeats at intervals.
pub(crate) struct StreamBody {
    encoder: StreamEncoder,
    beat: Pin<Box<Sleep>>,
    queue: Arc<Queue>,
    writer: Arc<Writer>,
    _open: OpenStream,
}

impl StreamBody {
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let mut out = Vec::new();
        let mut ended = false;
        while out.len() < CHUNK_BYTES {
            match self.queue.poll_next(cx) {
                Poll::Ready(Some((added, message))) => {
                    let before = out.len();
                    out.reserve(payload(&message));
                    self.encoder.encode(&message, &mut out);
                    if message.msg_type == MessageType::App {
                        let (observer, bytes) = (&self.writer.shared.observer, out.len() - before);
                        observer.append_sent(self.writer.peer_id, bytes, added.elapsed());
                    }
                }
                Poll::Ready(None) => {
                    ended = true;
                    break;
                }
                Poll::Pending => break,
            }
        }
        // Heartbeats are sent even during other traffic, because the other side may rely on them. A heartbeat
        // that is due soon is sent together with messages, which saves a wake-up on both sides.
        let interval = self.writer.shared.timing.heartbeat;
        let mut is_soon = !out.is_empty() && self.beat.deadline() < Instant::now() + interval / 8;
        while std::mem::take(&mut is_soon) || self.beat.as_mut().poll(cx).is_ready() {
            self.encoder.encode_heartbeat(&mut out);
            let last = self.beat.deadline().max(Instant::now());
            self.beat.as_mut().reset(self.writer.shared.schedule.next(interval, last));
        }
        match (out.is_empty(), ended) {
            (false, _) => Poll::Ready(Some(out.into())),
            (true, true) => Poll::Ready(None),
            (true, false) => Poll::Pending,
        }
    }
}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = std::task::ready!(self.poll_chunk(cx));
        if let Some(chunk) = &chunk {
            self.writer.shared.observer.sent(self.writer.peer_id, chunk.len());
        }
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}

impl Drop for StreamBody {
    fn drop(&mut self) {
        self.writer.detach(&self.queue);
    }
}

/// Converts the impossible error of a body to the common error type.
pub(crate) fn never(error: Infallible) -> io::Error {
    match error {}
}
