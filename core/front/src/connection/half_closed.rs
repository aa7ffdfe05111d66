//! Support for clients that close their sending side after a request, as `nc` does. The HTTP library
//! interprets this as a closed connection and drops the request.
//!
//! As in etcd, plain requests are still answered, and gateway requests are cancelled.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, ReadBuf};

/// Whether the connection is processing a request that must be answered even if the client has closed its
/// sending side.
#[derive(Clone, Default)]
pub(crate) struct PendingResponse(Arc<State>);

#[derive(Default)]
struct State {
    is_pending: AtomicBool,
    /// The reader to wake when the end of the input may be reported.
    reader: AtomicWaker,
}

impl PendingResponse {
    /// Runs `answer`, which must end without further input. The end of the input is hidden from this call on,
    /// not from the first poll, because the library reads in between.
    pub(crate) fn until<T>(self, answer: impl Future<Output = T>) -> impl Future<Output = T> {
        self.0.is_pending.store(true, Ordering::Relaxed);
        async move {
            let answer = answer.await;
            self.0.is_pending.store(false, Ordering::Relaxed);
            self.0.reader.wake();
            answer
        }
    }
}

/// The input of a socket. It hides its end while a response is being created.
pub(crate) struct HalfClosed<S> {
    pub(crate) stream: S,
    pub(crate) response: PendingResponse,
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClosed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buf);
        let ended = matches!(read, Poll::Ready(Ok(()))) && buf.filled().len() == before;
        if ended && self.response.0.is_pending.load(Ordering::Relaxed) {
            self.response.0.reader.register(context.waker());
            return Poll::Pending;
        }
        read
    }
}
