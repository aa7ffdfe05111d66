//! The Maintenance service.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use ring::digest::{Context, SHA256};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::raft_request::RequestKind;
use tokio::sync::mpsc::error::SendTimeoutError;
use tonic::Code;

use crate::calls::admission::Call;
use crate::calls::request::{Responder, produced};
use crate::{Front, Outbound, Raw};
use stanchion_member::flows::{FlowReport, FlowsRequest, FlowsResponse};
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Encoded, Image};

/// Time after which a snapshot ends if its client takes no chunk. The database reuses no page while a snapshot is open.
const SNAPSHOT_STALL: Duration = Duration::from_secs(60);
/// Size of a snapshot chunk in bytes.
const SNAPSHOT_CHUNK: usize = 32 * 1024;
/// Number of chunks that wait for the connection. With fewer, the two threads would wake each other for each one.
const CHUNKS_AHEAD: usize = 16;
/// Number of the field `blob` of a `SnapshotResponse`.
const BLOB_FIELD: u32 = 3;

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
    call: Call,
    request: Raw<pb::StatusRequest>,
) -> Result<Encoded<pb::StatusResponse>, RpcError> {
    let mut status = front.backend.reader()?.status().await?;
    status.header = Some(front.header());
    let status = Encoded::from(status);
    if !FlowsRequest::decode(request.bytes).is_ok_and(|flows| flows.is_wanted) {
        return Ok(status);
    }
    let mut report = front.flows.report();
    // The names of clients and prefixes are not public.
    if front.require_root(&call.caller).is_err() {
        let mut flows = report.flows;
        flows.retain(|flow| flow.client == *call.requester.flow.client);
        report = FlowReport { millis: report.millis, flows, is_partial: true, ..FlowReport::default() };
    }
    Ok(status.followed_by(FlowsResponse { report: Some(report) }.encode_to_vec().into()))
}

pub(crate) async fn defragment(
    front: Arc<Front>,
    _: Call,
    _: Raw<pb::DefragmentRequest>,
) -> Result<Encoded<pb::DefragmentResponse>, RpcError> {
    front.catch_up_for(0).await?;
    // Runs in its own task, so that the health status is restored even if the caller disconnects.
    let defragmenting = tokio::spawn(async move {
        let defragmented = front.backend.member()?.defragment();
        front.is_defragmenting.send_replace(front.limits.stop_on_defrag);
        let done = defragmented.await;
        front.is_defragmenting.send_replace(false);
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
    front.catch_up_for(request.message.revision).await?;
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
    front.catch_up().await?;
    let image = front.backend.reader()?.image().await?;
    // A worker runs it, because the checksum takes CPU time. Without SHA instructions, `ring` is twice as fast as `sha2`.
    let send = |chunks| async move { send_image(image, &chunks, SNAPSHOT_STALL).await };
    Ok(produced(front.event_loops.workers(), CHUNKS_AHEAD, send))
}

type Chunks = Responder<pb::SnapshotResponse>;

async fn send_image(mut image: Image, chunks: &Chunks, stall: Duration) -> Result<(), RpcError> {
    let mut digest = Context::new(&SHA256);
    let mut begun = BytesMut::new();
    let mut left = image.size;
    while let Some(piece) = image.pieces.recv().await {
        let mut piece = piece?;
        if (begun.len() + piece.len()) as u64 > left {
            return Err(wrong_size(image.size));
        }
        digest.update(&piece);
        while let Some(blob) = next_chunk(&mut begun, &mut piece, left.min(SNAPSHOT_CHUNK as u64) as usize) {
            left -= blob.len() as u64;
            if !send_chunk(chunks, encode_chunk(blob, left, &image.version), stall).await? {
                return Ok(());
            }
        }
    }
    if left != 0 {
        return Err(wrong_size(image.size));
    }
    let sum = Bytes::copy_from_slice(digest.finish().as_ref());
    send_chunk(chunks, encode_chunk(sum, 0, &image.version), stall).await.map(drop)
}

/// Takes the next chunk of `len` bytes, or moves the rest of `piece` to `begun`. Only chunks from several pieces are copied.
fn next_chunk(begun: &mut BytesMut, piece: &mut Bytes, len: usize) -> Option<Bytes> {
    if piece.is_empty() {
        return None;
    }
    let part = piece.split_to(piece.len().min(len - begun.len()));
    if part.len() == len {
        return Some(part);
    }
    begun.extend_from_slice(&part);
    (begun.len() == len).then(|| begun.split().freeze())
}

async fn send_chunk(
    chunks: &Chunks,
    chunk: Encoded<pb::SnapshotResponse>,
    stall: Duration,
) -> Result<bool, RpcError> {
    match chunks.send_timeout(Ok(chunk), stall).await {
        Err(SendTimeoutError::Timeout(_)) => {
            tracing::warn!(?stall, "ended a snapshot that its client does not read");
            Err(refusal::SNAPSHOT_STALLED)
        }
        sent => Ok(sent.is_ok()),
    }
}

/// Encodes a response around its blob, which is not copied.
fn encode_chunk(blob: Bytes, remaining_bytes: u64, version: &str) -> Encoded<pb::SnapshotResponse> {
    let mut head = pb::SnapshotResponse { remaining_bytes, ..Default::default() }.encode_to_vec();
    encode_key(BLOB_FIELD, WireType::LengthDelimited, &mut head);
    encode_varint(blob.len() as u64, &mut head);
    let tail = pb::SnapshotResponse { version: version.to_owned(), ..Default::default() }.encode_to_vec();
    Encoded::from_parts(head.into(), vec![blob, tail.into()])
}

fn wrong_size(size: u64) -> RpcError {
    RpcError::unknown(format_args!("the database image does not have its {size} bytes"))
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn the_database_is_released_if_the_client_takes_no_chunk() {
        let ((database, pieces), (chunks, _unread)) = (mpsc::channel(1), mpsc::channel(1));
        database.try_send(Ok(vec![0; 100_000].into())).unwrap();
        let image = Image { size: 200_000, version: String::new(), is_behind: false, pieces };
        assert_eq!(
            send_image(image, &chunks, Duration::from_millis(1)).await,
            Err(refusal::SNAPSHOT_STALLED)
        );
        assert!(database.is_closed());
    }

    #[tokio::test]
    async fn pieces_of_any_size_become_chunks_of_one_size() {
        let file: Bytes = (0..100_000_u32).map(|n| (n % 251) as u8).collect();
        for (piece, size) in [(1000, 100_000), (70_000, 100_000), (70_000, 99_999), (70_000, 100_001)] {
            let ((sender, pieces), (chunks, mut out)) = (mpsc::channel(100), mpsc::channel(100));
            file.chunks(piece).for_each(|piece| sender.try_send(Ok(file.slice_ref(piece))).unwrap());
            drop(sender);
            let sent = send_image(
                Image { size, version: "3.7.0".to_owned(), is_behind: false, pieces },
                &chunks,
                SNAPSHOT_STALL,
            )
            .await;
            assert_eq!(sent.is_ok(), size == 100_000);
            let blobs =
                file.chunks(SNAPSHOT_CHUNK).map(<[u8]>::to_vec).chain([Sha256::digest(&file).to_vec()]);
            for (blob, remaining_bytes) in blobs.zip([67_232, 34_464, 1696, 0, 0]).filter(|_| sent.is_ok()) {
                let version = "3.7.0".to_owned();
                let expected =
                    pb::SnapshotResponse { header: None, remaining_bytes, blob: blob.into(), version };
                assert_eq!(out.try_recv().unwrap().unwrap().into_bytes().unwrap(), expected.encode_to_vec());
            }
        }
    }
}
