//! The Maintenance service.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use sha2::{Digest, Sha256};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use tonic_health::ServingStatus;

use crate::calls::admission::Call;
use crate::{Front, Outbound, Raw};
use stanchion_member::refusal::RpcError;
use stanchion_member::{Encoded, Image};

/// Size of a snapshot chunk in bytes.
const SNAPSHOT_CHUNK: usize = 32 * 1024;

/// Error for an unknown alarm action. Such an action must never reach the log, because etcd members stop when
/// they apply it.
const UNKNOWN_ALARM: RpcError = RpcError::fixed(Code::InvalidArgument, "etcdserver: unknown alarm action");

pub(crate) async fn alarm(
    front: Arc<Front>,
    call: Call,
    request: Raw<pb::AlarmRequest>,
) -> Result<Encoded<pb::AlarmResponse>, RpcError> {
    use pb::alarm_request::AlarmAction;
    let action = AlarmAction::try_from(request.message.action);
    if action != Ok(AlarmAction::Get) {
        front.require_root(&call.caller)?;
    }
    if action.is_err() {
        return Err(UNKNOWN_ALARM);
    }
    front.propose(call, RequestKind::Alarm, request.bytes).await
}

pub(crate) async fn status(
    front: Arc<Front>,
    _: Call,
    _: Raw<pb::StatusRequest>,
) -> Result<Encoded<pb::StatusResponse>, RpcError> {
    let mut status = front.backend.reader()?.status().await?;
    status.header = Some(front.header());
    Ok(status.into())
}

pub(crate) async fn defragment(
    front: Arc<Front>,
    _: Call,
    _: Raw<pb::DefragmentRequest>,
) -> Result<Encoded<pb::DefragmentResponse>, RpcError> {
    // Runs in its own task, so that the health status is restored even if the caller disconnects.
    let defragmenting = tokio::spawn(async move {
        let stops = front.limits.stop_on_defrag;
        if stops {
            front.health.set_service_status("", ServingStatus::NotServing).await;
        }
        let done = front.backend.member()?.defragment().await;
        if stops {
            front.health.set_service_status("", ServingStatus::Serving).await;
        }
        done
    });
    defragmenting.await.map_err(RpcError::unknown)??;
    Ok(pb::DefragmentResponse { header: None }.into())
}

pub(crate) async fn hash(
    front: Arc<Front>,
    _: Call,
    _: Raw<pb::HashRequest>,
) -> Result<Encoded<pb::HashResponse>, RpcError> {
    let hash = front.backend.reader()?.hash().await?;
    Ok(pb::HashResponse { header: Some(front.header()), hash }.into())
}

pub(crate) async fn hash_kv(
    front: Arc<Front>,
    _: Call,
    request: Raw<pb::HashKvRequest>,
) -> Result<Encoded<pb::HashKvResponse>, RpcError> {
    let mut hashed = front.backend.reader()?.hash_kv(request.message.revision).await?;
    hashed.header = Some(front.header());
    Ok(hashed.into())
}

pub(crate) async fn move_leader(
    front: Arc<Front>,
    _: Call,
    request: Raw<pb::MoveLeaderRequest>,
) -> Result<Encoded<pb::MoveLeaderResponse>, RpcError> {
    front.backend.member()?.move_leader(request.message.target_id).await?;
    Ok(pb::MoveLeaderResponse { header: None }.into())
}

/// Streams a database snapshot in chunks with the number of remaining bytes. The last message contains the
/// checksum.
pub(crate) async fn snapshot(
    front: Arc<Front>,
    _: Call,
    _: Raw<pb::SnapshotRequest>,
) -> Result<Outbound<pb::SnapshotResponse>, RpcError> {
    let image = front.backend.reader()?.image().await?;
    let (chunks, out) = mpsc::channel(2);
    // A worker runs it, because computing the checksum takes CPU time.
    front.event_loops.workers().spawn(async move {
        if let Err(refusal) = send_image(image, &chunks).await {
            // Fails if the client no longer listens.
            let _ = chunks.send(Err(refusal.into())).await;
        }
    });
    Ok(Box::pin(ReceiverStream::new(out)))
}

type Chunks = mpsc::Sender<Result<Encoded<pb::SnapshotResponse>, Status>>;

async fn send_image(mut image: Image, chunks: &Chunks) -> Result<(), RpcError> {
    let mut digest = Sha256::new();
    let mut waiting = BytesMut::new();
    let mut left = image.size;
    loop {
        let piece = image.pieces.recv().await;
        let ended = piece.is_none();
        if let Some(piece) = piece {
            waiting.extend_from_slice(&piece?);
        }
        while waiting.len() >= SNAPSHOT_CHUNK || (ended && !waiting.is_empty()) {
            let blob = waiting.split_to(waiting.len().min(SNAPSHOT_CHUNK)).freeze();
            left = left.checked_sub(blob.len() as u64).ok_or_else(|| wrong_size(image.size))?;
            digest.update(&blob);
            if !send_chunk(chunks, blob, left, &image.version).await {
                return Ok(());
            }
        }
        if ended {
            break;
        }
    }
    if left != 0 {
        return Err(wrong_size(image.size));
    }
    let sum = Bytes::copy_from_slice(&digest.finalize());
    send_chunk(chunks, sum, 0, &image.version).await;
    Ok(())
}

async fn send_chunk(chunks: &Chunks, blob: Bytes, remaining_bytes: u64, version: &str) -> bool {
    let chunk = pb::SnapshotResponse { header: None, remaining_bytes, blob, version: version.to_owned() };
    chunks.send(Ok(chunk.into())).await.is_ok()
}

fn wrong_size(size: u64) -> RpcError {
    RpcError::unknown(format_args!("the database image does not have its {size} bytes"))
}
