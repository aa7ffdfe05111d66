//! The socket of a TLS connection. It can move to another event loop together with the TLS session.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Handle;

/// A TCP or Unix socket.
#[derive(Debug)]
pub(crate) enum TlsSocket {
    Tcp(TcpStream),
    Unix(UnixStream),
    /// The move to another event loop failed.
    Lost,
}

impl TlsSocket {
    /// Registers the socket with the event loop of `runtime`.
    pub(crate) fn move_to(&mut self, runtime: &Handle) -> io::Result<()> {
        let _guard = runtime.enter();
        *self = match std::mem::replace(self, TlsSocket::Lost) {
            TlsSocket::Tcp(stream) => TlsSocket::Tcp(TcpStream::from_std(stream.into_std()?)?),
            TlsSocket::Unix(stream) => TlsSocket::Unix(UnixStream::from_std(stream.into_std()?)?),
            TlsSocket::Lost => return Err(io::ErrorKind::NotConnected.into()),
        };
        Ok(())
    }
}

/// Runs the same expression for either kind of socket.
macro_rules! with {
    ($socket:expr, $stream:ident => $call:expr) => {
        match $socket.get_mut() {
            TlsSocket::Tcp(stream) => {
                let $stream = Pin::new(stream);
                $call
            }
            TlsSocket::Unix(stream) => {
                let $stream = Pin::new(stream);
                $call
            }
            TlsSocket::Lost => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    };
}

impl AsyncRead for TlsSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        with!(self, stream => stream.poll_read(context, buf))
    }
}

impl AsyncWrite for TlsSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        with!(self, stream => stream.poll_write(context, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with!(self, stream => stream.poll_write_vectored(context, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        with!(self, stream => stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        with!(self, stream => stream.poll_shutdown(context))
    }
}
