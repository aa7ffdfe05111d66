//! Compression of responses. As in etcd, a call that names gzip as its encoding gets it back.

use std::io::Write as _;
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use stanchion_member::Encoded;
use stanchion_member::refusal::{RpcError, STOPPED};
use tonic::Status;

use crate::Front;
use crate::connection::event_loops::run_on;
use crate::connection::transfers::COUNTED;
use crate::flows::{Requester, Resource};
use crate::grpc::prefixed::Prefixed;

/// Work for a byte that is compressed, relative to a byte of a range.
const GZIP_WORK: usize = 16;

/// Compresses a message. A large one needs a processor, and stays plain if memory for its copy is short.
pub(super) async fn compress(
    front: Arc<Front>,
    requester: Requester,
    message: Encoded<()>,
) -> Result<Prefixed, Status> {
    let work = match message.encoded_len() {
        0 => return Ok(Prefixed::message(message)),
        1..COUNTED => return Ok(Prefixed::compressed(pack(&message)?)),
        bytes => bytes.saturating_mul(GZIP_WORK),
    };
    // A task returns the processor even if the connection no longer polls the stream.
    let readers = front.event_loops.readers().clone();
    let packing = async move {
        let _processor = front.flows.take_processor(Resource::Reads, &requester, work).await;
        if front.flows.transfers.is_used_up() {
            return Ok(Prefixed::message(message));
        }
        Ok(Prefixed::compressed(front.until_sent(&requester, pack(&message)?)))
    };
    run_on(&readers, packing).await.ok_or(STOPPED)?
}

fn pack(message: &Encoded<()>) -> Result<Encoded<()>, RpcError> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    message.parts().try_for_each(|part| encoder.write_all(part)).map_err(RpcError::unknown)?;
    Ok(Encoded::from_bytes(encoder.finish().map_err(RpcError::unknown)?.into()))
}
