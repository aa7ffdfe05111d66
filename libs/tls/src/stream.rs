//! A TLS connection after its handshake.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::clients::InUse;
use crate::text::translated;

/// A TLS connection over `IO`. Errors have the texts of Go's TLS library.
pub struct TlsStream<IO> {
    inner: tokio_rustls::TlsStream<IO>,
    _certificate: Option<InUse>,
}

impl<IO> TlsStream<IO> {
    pub(crate) fn new(stream: impl Into<tokio_rustls::TlsStream<IO>>) -> Self {
        Self { inner: stream.into(), _certificate: None }
    }

    /// Keeps the certificate of the other side in use until the connection is dropped.
    pub(crate) fn using(self, certificate: Option<InUse>) -> Self {
        Self { _certificate: certificate, ..self }
    }

    /// Gives a failed write its reason. A side that refuses the other's certificate sends an alert and closes the connection,
    /// so that the next write fails before the alert is read.
    fn explained<T>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let Poll::Ready(Err(error)) = written else { return written };
        let is_client = matches!(self.inner, tokio_rustls::TlsStream::Client(_));
        let is_closed = matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset);
        // Without room in the buffer, no data is taken from later reads.
        match Pin::new(&mut self.inner).poll_read(cx, &mut ReadBuf::new(&mut [])) {
            Poll::Ready(Err(alert)) if alert.kind() == io::ErrorKind::InvalidData => {
                Poll::Ready(Err(translated(alert)))
            }
            // A closed socket is readable, but the runtime has not noticed that yet.
            Poll::Pending if is_client && is_closed => Poll::Pending,
            _ => Poll::Ready(Err(translated(error))),
        }
    }

    /// The connection below.
    pub fn io_mut(&mut self) -> &mut IO {
        self.inner.get_mut().0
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
        Pin::new(&mut self.inner).poll_read(cx, buf).map_err(translated)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<IO> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.explained(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.explained(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.inner).poll_flush(cx);
        self.explained(cx, written)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx).map_err(translated)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use crate::{Acceptor, Authority, Connector, Settings};

    #[tokio::test]
    async fn a_write_to_a_server_that_has_refused_the_certificate_fails_with_its_alert() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new(folder.path()).unwrap();
        let own = authority.issue("server", &["127.0.0.1".to_owned()]).unwrap();
        let nobody = Settings { trusted_ca_file: authority.certificate(), ..Settings::default() };
        let server = Settings { cert_file: own.cert_file, key_file: own.key_file, ..nobody.clone() };
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let server = std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                listener.set_nonblocking(true).unwrap();
                let (socket, _) = TcpListener::from_std(listener).unwrap().accept().await.unwrap();
                assert!(Acceptor::new(server, &[]).unwrap().accept(socket, None).await.is_err());
            });
        });
        let mut stream = Connector::new(nobody).unwrap().connect(socket, "127.0.0.1").await.unwrap();
        // The runtime of this thread cannot notice the alert meanwhile.
        server.join().unwrap();
        let error = loop {
            if let Err(error) = stream.write_all(b"request").await {
                break error;
            }
        };
        assert_eq!(error.to_string(), "remote error: tls: certificate required");
    }
}
