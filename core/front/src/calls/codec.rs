//! Decoder for the requests of a stream. It keeps the original bytes.

use std::marker::PhantomData;

use bytes::Buf;
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};

use crate::Raw;

/// Decodes `Req` and keeps its bytes.
pub(crate) struct RawDecoder<Req>(PhantomData<fn() -> Req>);

impl<Req> Default for RawDecoder<Req> {
    fn default() -> Self {
        RawDecoder(PhantomData)
    }
}

/// Initial receive buffer of a stream, in bytes. It grows with the messages. A member may have many idle
/// streams, and the library's default is eight times larger.
const STREAM_BUFFER: usize = 1024;

impl<Req: Message + Default> Decoder for RawDecoder<Req> {
    type Item = Raw<Req>;
    type Error = Status;

    fn buffer_settings(&self) -> BufferSettings {
        // The second size applies to encoders only.
        BufferSettings::new(STREAM_BUFFER, STREAM_BUFFER)
    }

    fn decode(&mut self, src: &mut DecodeBuf<'_>) -> Result<Option<Raw<Req>>, Status> {
        let bytes = src.copy_to_bytes(src.remaining());
        let message = Req::decode(bytes.clone())
            .map_err(|e| Status::internal(format!("grpc: error unmarshalling request: {e}")))?;
        Ok(Some(Raw { message, bytes }))
    }
}
