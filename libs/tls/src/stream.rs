//! A TLS connection after its handshake.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::text::translated;

/// A TLS connection over `IO`. Errors have the texts of Go's TLS library.
pub struct TlsStream<IO>(tokio_rustls::TlsStream<IO>);

impl<IO> TlsStream<IO> {
    pub(crate) fn new(stream: impl Into<tokio_rustls::TlsStream<IO>>) -> Self {
        Self(stream.into())
    }

    /// The reason for a failed write. A side that refuses the other's certificate sends an alert and closes the connection,
    /// so that the next write fails before the alert is read.
    fn write_error(&mut self, cx: &mut Context<'_>, error: io::Error) -> io::Error
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        // Without room in the buffer, no data is taken from later reads.
        match Pin::new(&mut self.0).poll_read(cx, &mut ReadBuf::new(&mut [])) {
            Poll::Ready(Err(alert)) if alert.kind() == io::ErrorKind::InvalidData => translated(alert),
            _ => translated(error),
        }
    }

    /// The connection below.
    pub fn io_mut(&mut self) -> &mut IO {
        self.0.get_mut().0
    }
}

impl<IO> fmt::Debug for TlsStream<IO> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsStream")
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf).map_err(translated)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.0).poll_write(cx, buf);
        written.map_err(|error| self.write_error(cx, error))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.0).poll_write_vectored(cx, bufs);
        written.map_err(|error| self.write_error(cx, error))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.0).poll_flush(cx);
        written.map_err(|error| self.write_error(cx, error))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx).map_err(translated)
    }
}
