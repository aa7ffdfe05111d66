//! Coalescing writer for a socket: sends all writes of a connection during one poll with one system call. The
//! HTTP/2 library writes frame headers and payloads separately, and flushes after each large DATA frame.
//! The bytes that the socket moves count as the progress of its connection.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use stanchion_sync::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::connection::origin::Origin;

/// Maximum number of buffered bytes. More data is written before the flush.
const BUFFERED_MAX: usize = 64 * 1024;

/// Size up to which the buffer grows step by step, in bytes. Then it gets its full size, because each step copies its data.
const GROWN_MAX: usize = 4 * 1024;

/// The socket with the data written since the last flush. Clones share it.
pub(crate) struct CoalescingWriter<S>(Arc<Mutex<Buffered<S>>>);

struct Buffered<S> {
    stream: S,
    origin: Origin,
    out: BytesMut,
    /// Whether flushes have no effect, because [`CoalescingWriter::run`] flushes after the poll.
    is_delayed: bool,
    /// Error of such a flush, for the connection's next poll.
    error: Option<io::Error>,
}

impl<S> Clone for CoalescingWriter<S> {
    fn clone(&self) -> CoalescingWriter<S> {
        CoalescingWriter(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> CoalescingWriter<S> {
    pub(crate) fn new(stream: S, origin: Origin) -> CoalescingWriter<S> {
        CoalescingWriter(Arc::new(Mutex::new(Buffered {
            stream,
            origin,
            out: BytesMut::new(),
            is_delayed: false,
            error: None,
        })))
    }

    /// Polls `connection`, which uses a clone of this writer and shuts it down at its end. With `is_delayed`, its
    /// flushes take effect at the end of each poll.
    pub(crate) fn run<C: Future>(
        self,
        mut connection: Pin<&mut C>,
        is_delayed: bool,
    ) -> impl Future<Output = C::Output> {
        poll_fn(move |context| {
            self.0.lock().is_delayed = is_delayed;
            let polled = connection.as_mut().poll(context);
            let mut buffered = self.0.lock();
            buffered.is_delayed = false;
            // A full socket wakes the connection when it has space, and the flush continues after that poll.
            if polled.is_pending()
                && let Poll::Ready(Err(error)) = buffered.flush(context)
            {
                buffered.error = Some(error);
                context.waker().wake_by_ref();
            }
            polled
        })
    }
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    /// Writes the whole buffer to the socket.
    fn send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.out.is_empty() {
            let written = ready!(
                self.origin.account().written(Pin::new(&mut self.stream).poll_write(context, &self.out))
            )?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.out.advance(written);
        }
        // Free the buffer, so that an idle connection uses no memory for it.
        self.out = BytesMut::new();
        Poll::Ready(Ok(()))
    }

    fn flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.send(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn write(&mut self, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.out.len() + buf.len() > BUFFERED_MAX {
            ready!(self.send(context))?;
        }
        if self.out.is_empty() && buf.len() > BUFFERED_MAX / 4 {
            return self.origin.account().written(Pin::new(&mut self.stream).poll_write(context, buf));
        }
        if self.out.len() + buf.len() > self.out.capacity().max(GROWN_MAX) {
            self.out.reserve(BUFFERED_MAX - self.out.len());
        }
        self.out.extend_from_slice(buf);
        Poll::Ready(Ok(buf.len()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingWriter<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (Buffered { stream, origin, .. }, before) = (&mut *self.0.lock(), buf.filled().len());
        Pin::new(stream)
            .poll_read(context, buf)
            .map_ok(|()| origin.account().progress(buf.filled().len() - before))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingWriter<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().write(context, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        if let Some(error) = buffered.error.take() {
            return Poll::Ready(Err(error));
        }
        if buffered.is_delayed {
            return Poll::Ready(Ok(()));
        }
        buffered.flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        ready!(buffered.send(context))?;
        Pin::new(&mut buffered.stream).poll_shutdown(context)
    }
}
#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn data_arrives_in_order_after_a_flush() {
        let (near, mut far) = tokio::io::duplex(1000);
        let mut near = CoalescingWriter::new(near, Origin::new(None, None));
        near.write_all(b"ab").await.unwrap();
        near.write_all(b"c").await.unwrap();
        let mut seen = [0; 3];
        assert!(tokio::time::timeout(std::time::Duration::ZERO, far.read(&mut seen)).await.is_err());
        near.flush().await.unwrap();
        far.read_exact(&mut seen).await.unwrap();
        assert_eq!(&seen, b"abc");
        let pieces: Vec<u8> = (0..300_000u32).map(|n| n as u8).collect();
        let sent = pieces.clone();
        let writing = tokio::spawn(async move {
            for piece in sent.chunks(7000).chain([&[1u8; 40_000][..], b"end"]) {
                near.write_all(piece).await.unwrap();
            }
            near.shutdown().await.unwrap();
        });
        let mut all = Vec::new();
        far.read_to_end(&mut all).await.unwrap();
        writing.await.unwrap();
        assert_eq!(all.len(), 340_003);
        assert_eq!(all[..300_000], pieces);
        assert!(all.ends_with(b"end"));
    }

    #[tokio::test]
    async fn a_connection_sends_once_per_poll() {
        let (near, mut far) = tokio::io::duplex(1000);
        let writer = CoalescingWriter::new(near, Origin::new(None, None));
        let mut socket = writer.clone();
        let (begin, begun) = oneshot::channel();
        tokio::spawn(async move {
            let connection = pin!(async {
                for _ in 0..3 {
                    socket.write_all(b"ab").await.unwrap();
                    socket.flush().await.unwrap();
                }
                begin.send(()).unwrap();
                pending::<()>().await;
            });
            writer.run(connection, true).await;
        });
        begun.await.unwrap();
        let mut seen = [0; 10];
        assert_eq!(far.read(&mut seen).await.unwrap(), 6);
        assert_eq!(&seen[..6], b"ababab");
    }

    #[tokio::test]
    async fn the_rest_follows_when_a_full_socket_has_space() {
        let (near, mut far) = tokio::io::duplex(10);
        let writer = CoalescingWriter::new(near, Origin::new(None, None));
        let mut socket = writer.clone();
        tokio::spawn(async move {
            let connection = pin!(async {
                socket.write_all(&[7; 1000]).await.unwrap();
                socket.flush().await.unwrap();
                pending::<()>().await;
            });
            writer.run(connection, true).await;
        });
        let mut seen = [0; 1000];
        far.read_exact(&mut seen).await.unwrap();
        assert_eq!(seen, [7; 1000]);
    }

    #[tokio::test]
    async fn a_connection_learns_of_an_error_after_its_poll() {
        let (near, far) = tokio::io::duplex(10);
        drop(far);
        let writer = CoalescingWriter::new(near, Origin::new(None, None));
        let mut socket = writer.clone();
        let connection = pin!(async {
            socket.write_all(b"ab").await.unwrap();
            poll_fn(|context| match Pin::new(&mut socket).poll_flush(context) {
                Poll::Ready(Err(error)) => Poll::Ready(error.kind()),
                _ => Poll::Pending,
            })
            .await
        });
        assert_eq!(writer.run(connection, true).await, io::ErrorKind::BrokenPipe);
    }
}
