//! Maintenance requests: hashes and database snapshots.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Answer, Image};
use stanchion_mvcc::ReadTxn;
use tokio::sync::mpsc;

use crate::runtime::committer::commit_now;
use crate::runtime::requests::reads::read_failed;
use crate::shared::Shared;

/// Number of chunks of a database snapshot that are buffered for a slow reader. Memory per reader is limited
/// to this times [`PIECE`].
const PIECES_AHEAD: usize = 4;
/// Size of a chunk in bytes.
const PIECE: usize = 256 * 1024;

/// Runs `read` on a thread that may block on disk I/O.
async fn on_disk<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, RpcError> + Send + 'static,
) -> Result<T, RpcError> {
    tokio::task::spawn_blocking(read).await.map_err(RpcError::unknown)?
}

/// Hashes the whole database file after committing all applied entries.
pub(crate) fn hash_file(shared: Arc<Shared>) -> Answer<u32> {
    Box::pin(on_disk(move || {
        let _timer = shared.metrics.mvcc.hash_duration.start_timer();
        let store = shared.store.now();
        commit_now(&store, &shared.metrics).map_err(RpcError::unknown)?;
        store.read().hash_file().map_err(RpcError::unknown)
    }))
}

/// Hashes the history of the store up to `revision`; 0 = the current one.
pub(crate) fn hash_history(shared: Arc<Shared>, revision: i64) -> Answer<pb::HashKvResponse> {
    Box::pin(on_disk(move || {
        let _timer = shared.metrics.mvcc.hash_rev_duration.start_timer();
        let hash = shared.store.now().hash_kv(revision);
        let hash = hash.map_err(|error| read_failed(&shared, error.into()))?;
        Ok(pb::HashKvResponse {
            header: None,
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.revision,
        })
    }))
}

/// Commits pending changes and opens a snapshot of the database. Writes continue meanwhile.
pub(crate) fn open_image(shared: Arc<Shared>) -> Answer<Image> {
    Box::pin(async move {
        let version = shared.versions().storage.unwrap_or_default();
        let metrics = shared.metrics.clone();
        let is_behind = shared.disk_is_full.load(Ordering::Relaxed);
        let image = on_disk(move || {
            let store = shared.store.now();
            if is_behind {
                tracing::warn!(
                    "the disk is full: the snapshot lacks the last writes, which only the log has"
                );
            } else {
                commit_now(&store, &shared.metrics).map_err(RpcError::unknown)?;
            }
            Ok(store.read())
        });
        let image = image.await?;
        let size = image.file_size();
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        // The task ends after the last chunk, or when the receiver is dropped.
        drop(tokio::task::spawn_blocking(move || {
            let _timer = metrics.backend.snapshot_duration.start_timer();
            send_image(&image, sender);
        }));
        Ok(Image { size, version, is_behind, pieces })
    })
}

/// Writer that sends a database snapshot into a channel in chunks.
struct Pieces {
    sender: mpsc::Sender<Result<Bytes, RpcError>>,
}

impl Write for Pieces {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let piece = &data[..data.len().min(PIECE)];
        let sent = self.sender.blocking_send(Ok(Bytes::copy_from_slice(piece)));
        sent.map(|()| piece.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn send_image(image: &ReadTxn, sender: mpsc::Sender<Result<Bytes, RpcError>>) {
    let (began, total_bytes) = (Instant::now(), image.file_size());
    tracing::info!(total_bytes, "sending database snapshot to client");
    let mut pieces = Pieces { sender };
    let written = image.write_file_to(&mut pieces);
    match written {
        Ok(_) => {
            tracing::info!(total_bytes, took = ?began.elapsed(), "successfully sent database snapshot to client");
        }
        Err(error) if pieces.sender.is_closed() => {
            tracing::debug!(%error, "a client has broken off a database snapshot");
        }
        Err(error) => {
            tracing::warn!(%error, "an image of the database could not be read");
            // Fails if the client has disconnected.
            let _ = pieces.sender.blocking_send(Err(RpcError::unknown(error)));
        }
    }
}
