//! Sends a snapshot in one request: the length of the raft message, the message, and the database.

use std::convert::Infallible;
use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::Method;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use tokio::sync::{mpsc, oneshot};

use crate::client::{PeerError, read_whole, timed_out};
use crate::codec::SENT_FORM;
use crate::handler::{OutgoingSnapshot, SnapshotOutcome};
use crate::pipeline::{judge, post_headers};
use crate::shared::Shared;
use crate::status::Status;
use crate::url::UrlPick;

/// Size of a buffer in bytes.
const PIECE: usize = 256 << 10;
/// Number of buffers between the reading thread and the socket. With one more at each end, a transfer takes
/// 1.5 MiB.
const PIECES: usize = 4;
const ANSWER_LIMIT: usize = 64 << 10;
/// Lowest expected rate of the receiver's disk, in bytes per second. It may sync the whole database before it responds.
const DISK_RATE_MIN: u64 = 1 << 20;
/// Pause after a failure, as a multiple of that between two connection attempts.
const RETRY_REDIALS: u32 = 5;

/// Sends a snapshot and reports the result.
pub(crate) async fn send(
    shared: Arc<Shared>,
    status: Arc<Status>,
    urls: Arc<UrlPick>,
    snapshot: OutgoingSnapshot,
) {
    let (peer_id, size) = (snapshot.message.to, snapshot.size);
    let started = Instant::now();
    shared.observer.snapshot_send_started(peer_id);
    let url = urls.pick();
    let result = transfer(&shared, &url, snapshot).await;
    shared.observer.snapshot_send_ended(peer_id, started.elapsed(), result.is_ok());
    let peer = format!("{peer_id:x}");
    match result {
        Ok(()) => {
            tracing::info!(peer, bytes = size, took = ?started.elapsed(), "sent database snapshot");
            status.activate();
            shared.observer.sent(peer_id, usize::try_from(size).unwrap_or(usize::MAX));
            shared.handler.report_snapshot(peer_id, SnapshotOutcome::Finished);
        }
        Err(error) => {
            tracing::warn!(peer, bytes = size, %error, "failed to send database snapshot");
            urls.failed(&url);
            status.fail_request("snapshot to peer", &error);
            shared.observer.send_failed(peer_id);
            shared.handler.report_unreachable(peer_id);
            if matches!(error, PeerError::Removed) {
                shared.handler.removed_by(peer_id);
            }
            // Raft repeats the snapshot after the next heartbeat, and each read causes one.
            tokio::time::sleep(shared.timing.redial * RETRY_REDIALS).await;
            shared.handler.report_snapshot(peer_id, SnapshotOutcome::Failed);
        }
    }
}

async fn transfer(
    shared: &Shared,
    url: &crate::url::PeerUrl,
    snapshot: OutgoingSnapshot,
) -> Result<(), PeerError> {
    let mut connection = shared.connect(url).await?;
    let headers = post_headers(shared, "application/octet-stream");
    let sync = Duration::from_secs(snapshot.size / DISK_RATE_MIN);
    let (body, body_ended) = DatabaseBody::start(snapshot, shared.timing.snapshot_rate);
    // Raft sends nothing else to the member meanwhile.
    let silence = async {
        let _ = body_ended.await;
        tokio::time::sleep(shared.timing.snapshot_stall + sync).await;
    };
    let response = tokio::select! {
        response = connection.send(Method::POST, "/raft/snapshot", headers, body.boxed_unsync()) => response?,
        () = silence => return Err(timed_out("the answer").into()),
    };
    let reading = read_whole(response, ANSWER_LIMIT);
    let answer = tokio::time::timeout(shared.timing.read, reading).await;
    judge(&answer.map_err(|_| timed_out("the answer"))??)
}

/// Beginning of the body: the raft message, preceded by its length.
fn envelope(snapshot: &OutgoingSnapshot) -> Bytes {
    let message = snapshot.message.encode(SENT_FORM);
    let mut head = Vec::with_capacity(8 + message.len());
    head.extend_from_slice(&(message.len() as u64).to_be_bytes());
    head.extend_from_slice(&message);
    head.into()
}

/// Buffers from a thread that reads the database.
struct DatabaseBody {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    /// The connection drops the body after its last buffer.
    _alive: oneshot::Sender<Infallible>,
}

impl DatabaseBody {
    /// Also returns a channel that closes when the body is dropped.
    fn start(snapshot: OutgoingSnapshot, rate: u64) -> (DatabaseBody, oneshot::Receiver<Infallible>) {
        let (sender, pieces) = mpsc::channel(PIECES);
        tokio::task::spawn_blocking(move || {
            let head = envelope(&snapshot);
            if sender.blocking_send(Ok(head)).is_err() {
                return;
            }
            if let Err(error) = send_all(snapshot, rate, &sender) {
                // Aborts the request. The body has no length, so the receiver could not detect the missing
                // part otherwise.
                let _ = sender.blocking_send(Err(error));
            }
        });
        let (alive, dropped) = oneshot::channel();
        (DatabaseBody { pieces, _alive: alive }, dropped)
    }
}

/// Sends the database with at most `rate` bytes per second. Its size must equal the announced one.
fn send_all(snapshot: OutgoingSnapshot, rate: u64, to: &mpsc::Sender<io::Result<Bytes>>) -> io::Result<()> {
    let mut pieces = Pieces { to, piece: BytesMut::with_capacity(PIECE), sent: 0, rate, due: Instant::now() };
    (snapshot.database)(&mut pieces)?;
    pieces.flush()?;
    if pieces.sent == snapshot.size {
        return Ok(());
    }
    let what = format!("the database has {} bytes, {} were announced", pieces.sent, snapshot.size);
    Err(io::Error::new(io::ErrorKind::UnexpectedEof, what))
}

/// Collects written bytes into buffers. It blocks while the socket is slow or the rate is exceeded.
struct Pieces<'a> {
    to: &'a mpsc::Sender<io::Result<Bytes>>,
    piece: BytesMut,
    sent: u64,
    rate: u64,
    /// Earliest time of the next buffer. Time lost in a pause is not made up for.
    due: Instant,
}

impl Pieces<'_> {
    fn pace(&mut self, bytes: usize) {
        let now = Instant::now();
        self.due = self.due.max(now) + Duration::from_secs_f64(bytes as f64 / self.rate as f64);
        std::thread::sleep(self.due - now);
    }
}

impl Write for Pieces<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let taken = data.len().min(PIECE - self.piece.len());
        self.piece.extend_from_slice(&data[..taken]);
        if self.piece.len() == PIECE {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        let piece = std::mem::replace(&mut self.piece, BytesMut::with_capacity(PIECE)).freeze();
        let bytes = piece.len();
        self.sent += bytes as u64;
        if bytes > 0 {
            self.to.blocking_send(Ok(piece)).map_err(|_| io::ErrorKind::BrokenPipe)?;
            self.pace(bytes);
        }
        Ok(())
    }
}

impl Body for DatabaseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.pieces.poll_recv(cx).map(|piece| piece.map(|piece| piece.map(Frame::data)))
    }
}
