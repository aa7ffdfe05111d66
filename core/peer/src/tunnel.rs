//! Tunnels: connections to the peer port that an HTTP upgrade turns into plain byte streams. etcd has none.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::header::{CONNECTION, HeaderMap, HeaderValue, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Path of the request, before the id of the receiver. The query describes the tunnel.
pub(crate) const PATH: &str = "/members/tunnel/";

/// Takes a tunnel that [`Endpoints::tunnel`](crate::Endpoints::tunnel) has admitted, when it is open.
pub type TunnelSink = Box<dyn FnOnce(Tunnel) + Send>;

/// A byte stream to another member.
#[derive(Debug)]
pub struct Tunnel(TokioIo<Upgraded>);

impl Tunnel {
    pub(crate) fn new(upgraded: Upgraded) -> Tunnel {
        Tunnel(TokioIo::new(upgraded))
    }
}

/// Adds the headers of the upgrade to a request or a response.
pub(crate) fn add_upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("stanchion-tunnel"));
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
