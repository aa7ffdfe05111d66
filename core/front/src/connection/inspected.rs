//! A socket that follows the HTTP/2 frames in both directions, for the ping policy, the window of the link, the
//! authority and the code of resets. The library has no interface for these.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;

use crate::connection::authority::AuthorityMask;
use crate::connection::frames::{ACK, DATA, Frames, PREFACE, RST_STREAM, SETTINGS};
use crate::connection::link_window::LinkWindow;
use crate::connection::pings::{PingPolicy, TOO_MANY_PINGS};

/// Header of a `WINDOW_UPDATE` frame for the connection.
const UPDATE: [u8; 9] = [0, 0, 4, 8, 0, 0, 0, 0, 0];
/// Length of a `WINDOW_UPDATE` or `RST_STREAM` frame.
const CONTROL_LEN: usize = 13;
/// The code with which the library resets a dropped stream. etcd's clients give up a watch after it.
const CANCEL: u8 = 8;
/// The code that replaces it. They resume a watch, and repeat no write.
const INTERNAL_ERROR: u8 = 2;

fn is_cancel(frame: &[u8]) -> bool {
    matches!(frame, [0, 0, 4, RST_STREAM, _, _, _, _, _, 0, 0, 0, CANCEL, ..])
}

/// A connection. Other protocols than HTTP/2 pass unchanged.
pub(crate) struct Inspected<S> {
    stream: S,
    /// Number of bytes of the HTTP/2 preface received. `None` for another protocol.
    preface: Option<usize>,
    inbound: Frames,
    outbound: Frames,
    authority: AuthorityMask,
    policy: Option<PingPolicy>,
    window: LinkWindow,
    /// The unsent part of the frames that this type has created.
    own: Vec<u8>,
    /// Set after too many pings: the `GOAWAY` frame, or nothing once that is queued. Nothing more is read from the client.
    goaway: Option<&'static [u8]>,
    /// Connection permit, released when the socket is closed. A websocket keeps the socket open after the end
    /// of its HTTP connection.
    _permit: OwnedSemaphorePermit,
}

impl<S> Inspected<S> {
    /// Without `min`, the minimum interval between pings, clients may ping as often as they like.
    pub(crate) fn new(stream: S, min: Option<Duration>, permit: OwnedSemaphorePermit) -> Inspected<S> {
        Inspected {
            stream,
            _permit: permit,
            preface: Some(0),
            inbound: Frames::default(),
            outbound: Frames::default(),
            authority: AuthorityMask::default(),
            policy: min.map(PingPolicy::new),
            window: LinkWindow::new(Instant::now()),
            own: Vec::new(),
            goaway: None,
        }
    }

    fn inspect(&mut self, mut bytes: &mut [u8]) {
        let Some(seen) = self.preface else { return };
        if seen < PREFACE.len() {
            let part = bytes.len().min(PREFACE.len() - seen);
            if bytes[..part] != PREFACE[seen..seen + part] {
                self.preface = None;
                return;
            }
            self.preface = Some(seen + part);
            bytes = &mut bytes[part..];
        }
        self.authority.apply(bytes);
        let now = Instant::now();
        let mut too_many = false;
        self.inbound.feed(bytes, |frame| match frame.kind {
            DATA => self.window.received(frame.len, now),
            SETTINGS if frame.flags & ACK != 0 => self.window.acknowledged(now),
            _ => too_many |= self.policy.as_mut().is_some_and(|policy| policy.received(frame, now)),
        });
        if too_many {
            self.goaway = Some(TOO_MANY_PINGS);
        }
    }
}

impl<S: AsyncWrite + Unpin> Inspected<S> {
    /// Sends a window update or the `GOAWAY` frame, if one is due and may follow. The library flushes after its reads, so none
    /// is left behind.
    fn send_own(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.outbound.is_between() {
            if let Some(goaway) = &mut self.goaway {
                self.own.extend(std::mem::take(goaway));
            } else if let Some(increment) = self.window.update() {
                self.own.extend(UPDATE.into_iter().chain(increment.to_be_bytes()));
            }
        }
        while !self.own.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.own))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => _ = self.own.drain(..written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Inspected<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.goaway.is_none() {
            let before = buf.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(context, buf))?;
            self.inspect(&mut buf.filled_mut()[before..]);
            if self.goaway.is_none() {
                return Poll::Ready(Ok(()));
            }
            buf.set_filled(before);
        }
        self.poll_flush(context)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Inspected<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.preface.is_none() {
            return Pin::new(&mut self.stream).poll_write(context, buf);
        }
        ready!(self.send_own(context))?;
        let Inspected { stream, outbound, policy, window, own, .. } = &mut *self;
        // A write ends before a frame that needs a change, so that the next one begins with all of it.
        let changed = outbound.find(buf, |frame| frame.starts_with(&UPDATE) || is_cancel(frame));
        let written = match (changed, buf.first_chunk::<CONTROL_LEN>()) {
            (Some(0), Some([reset @ .., _])) if is_cancel(buf) => {
                own.extend(reset.iter().chain(&[INTERNAL_ERROR]));
                CONTROL_LEN
            }
            (Some(0), Some(&[.., a, b, c, d])) => {
                window.hold(u32::from_be_bytes([a, b, c, d]));
                return Poll::Ready(Ok(CONTROL_LEN));
            }
            (Some(end @ 1..), _) => ready!(Pin::new(stream).poll_write(context, &buf[..end]))?,
            _ => ready!(Pin::new(stream).poll_write(context, buf))?,
        };
        outbound.feed(&buf[..written], |frame| {
            if let Some(policy) = policy {
                policy.sent(frame);
            }
        });
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.send_own(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::connection::frames::{CONTINUATION, END_HEADERS, HEADERS, PREFACE};

    #[tokio::test]
    async fn an_update_is_held_back_until_data_arrives_and_splits_no_frame_or_header_block() {
        let update = [&UPDATE[..], &[0, 0, 0, 77]].concat();
        // Their payloads look like updates.
        let [data, headers, rest] = [(DATA, 0), (HEADERS, 0), (CONTINUATION, END_HEADERS)]
            .map(|(kind, flags)| [&[0, 0, 13, kind, flags, 0, 0, 0, 1], &update[..]].concat());
        for capacity in 1..60 {
            let (near, mut far) = duplex(capacity);
            let mut near =
                Inspected::new(near, None, Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap());
            near.inspect(&mut PREFACE.to_vec());
            let writing = async {
                near.write_all(&[&data[..], &update[..], &headers[..11]].concat()).await.unwrap();
                near.inspect(&mut [0, 64, 0, DATA, 0, 0, 0, 0, 1]);
                near.write_all(&headers[11..]).await.unwrap();
                near.write_all(&rest).await.unwrap();
                near.flush().await.unwrap();
                near.shutdown().await.unwrap();
            };
            let mut seen = Vec::new();
            tokio::join!(writing, far.read_to_end(&mut seen)).1.unwrap();
            assert_eq!(seen, [&data[..], &headers[..], &rest[..], &update[..]].concat());
        }
    }
}
