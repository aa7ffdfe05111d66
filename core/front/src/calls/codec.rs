//! Decoder of gRPC messages, for unary calls and streams. Its errors are those of gRPC's Go server.

use std::error::Error;
use std::io::{self, Read as _};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use futures_util::stream::try_unfold;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use prost::Message;
use tonic::{Code, Status};

use crate::calls::upload::Upload;
use crate::{Inbound, Raw};

/// Length of the prefix of a message: compression flag and length.
pub(crate) const PREFIX_LEN: usize = 5;

/// An HTTP body with gRPC messages.
pub(crate) trait Source:
    Body<Data = Bytes, Error: Error + Send + Sync> + Unpin + Send + 'static
{
}
impl<B: Body<Data = Bytes, Error: Error + Send + Sync> + Unpin + Send + 'static> Source for B {}

/// The kind of a call. The Go server words some errors differently for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Unary,
    Stream,
}

impl Kind {
    fn truncated(self) -> Status {
        Status::new(if self == Kind::Unary { Code::Unknown } else { Code::Internal }, "unexpected EOF")
    }

    /// The error for an invalid protobuf message.
    pub(crate) fn malformed(self, error: impl Error) -> Status {
        Status::internal(match self {
            Kind::Unary => format!("grpc: error unmarshalling request: {error}"),
            Kind::Stream => format!("grpc: failed to unmarshal the received message: {error}"),
        })
    }
}

/// Takes the messages out of a body.
pub(crate) struct Decoder<B> {
    body: B,
    frames: Frames,
    kind: Kind,
    /// Maximum size of a message in bytes, before and after its decompression.
    limit: usize,
    has_gzip: bool,
}

impl<B: Source> Decoder<B> {
    pub(crate) fn new(body: B, kind: Kind, limit: usize) -> Decoder<B> {
        Decoder { body, frames: Frames::default(), kind, limit, has_gzip: false }
    }

    /// Sets whether messages may be compressed.
    pub(crate) fn with_gzip(self, has_gzip: bool) -> Decoder<B> {
        Decoder { has_gzip, ..self }
    }

    /// Receives the next message, or `None` at the end of the body. Without `upload`, its memory does not count.
    pub(crate) async fn next(
        &mut self,
        mut upload: Option<&mut Upload<'_>>,
    ) -> Result<Option<Bytes>, Status> {
        loop {
            let len = announced(&self.frames.first);
            match len {
                Some(len) if len > self.limit => return Err(too_large(len, self.limit)),
                Some(len) if self.frames.len - PREFIX_LEN >= len => return self.take(len).map(Some),
                _ => {}
            }
            let frame = match &mut upload {
                Some(upload) => upload.next(self.frames.len, len, self.body.frame()).await?,
                None => self.body.frame().await,
            };
            match frame.transpose().map_err(|error| Status::from_error(error.into()))?.map(Frame::into_data) {
                Some(Ok(data)) => self.frames.push(data),
                _ if len.is_some() => return Err(self.kind.truncated()),
                _ => return Ok(None),
            }
        }
    }

    /// Returns the stream of all messages, which ends after its first error. A cancellation is not an error.
    pub(crate) fn into_stream<M: Message + Default + 'static>(self) -> Inbound<M> {
        Box::pin(try_unfold(self, |mut decoder| async move {
            let bytes = match decoder.next(None).await {
                Ok(Some(bytes)) => bytes,
                Err(status) if status.code() != Code::Cancelled => return Err(status),
                Ok(None) | Err(_) => return Ok(None),
            };
            let message = M::decode(bytes.clone()).map_err(|error| decoder.kind.malformed(error))?;
            Ok(Some((Raw { message, bytes }, decoder)))
        }))
    }

    /// Takes a message of `len` bytes that has arrived.
    fn take(&mut self, len: usize) -> Result<Bytes, Status> {
        let mut message = std::mem::take(&mut self.frames).into_bytes();
        self.frames.push(message.split_off(PREFIX_LEN + len));
        let flag = message[0];
        message.advance(PREFIX_LEN);
        match flag {
            0 => Ok(message),
            1 if self.has_gzip => unpack(&message, self.limit),
            1 => Err(Status::internal("grpc: compressed flag set with identity or empty encoding")),
            _ => Err(Status::internal(format!("grpc: received unexpected payload format {flag}"))),
        }
    }
}

/// The error for a message beyond the limit.
pub(crate) fn too_large(len: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({len} vs. {limit})"))
}

/// The data of a message so far. No memory is allocated for the length that the client has announced.
#[derive(Default)]
struct Frames {
    first: Bytes,
    later: Vec<Bytes>,
    len: usize,
}

impl Frames {
    /// Size below which frames are joined at once, in bytes. Each frame keeps its buffer of the HTTP library.
    const SMALL: usize = 8 << 10;

    fn push(&mut self, data: Bytes) {
        self.len += data.len();
        let last = self.later.last_mut().unwrap_or(&mut self.first);
        if last.len() < Frames::SMALL || data.len() < Frames::SMALL {
            *last = joined(std::mem::take(last), data);
        } else {
            self.later.push(data);
        }
    }

    fn into_bytes(mut self) -> Bytes {
        if self.later.is_empty() {
            return self.first;
        }
        self.later.insert(0, self.first);
        self.later.concat().into()
    }
}

/// Appends `data` to `whole`. Most messages arrive in one part, which is not copied.
fn joined(whole: Bytes, data: Bytes) -> Bytes {
    if whole.is_empty() {
        return data;
    }
    if data.is_empty() {
        return whole;
    }
    let mut joined = match whole.try_into_mut() {
        Ok(joined) => joined,
        Err(whole) => {
            let mut joined = BytesMut::with_capacity(2 * (whole.len() + data.len()));
            joined.put(whole);
            joined
        }
    };
    joined.put(data);
    joined.freeze()
}

/// Returns the length in the message prefix, or `None` if the prefix is incomplete.
pub(crate) fn announced(whole: &[u8]) -> Option<usize> {
    let length: [u8; 4] = whole.get(1..PREFIX_LEN)?.try_into().ok()?;
    usize::try_from(u32::from_be_bytes(length)).ok()
}

/// Decompresses all members of a gzip stream.
fn unpack(packed: &[u8], limit: usize) -> Result<Bytes, Status> {
    let (decoder, mut plain) = (MultiGzDecoder::new(packed), Vec::new());
    let step = if decoder.header().is_some() { "read decompressed data" } else { "decompress the message" };
    let failed = |error: io::Error| Status::internal(format!("grpc: failed to {step}: {error}"));
    decoder.take(limit as u64 + 1).read_to_end(&mut plain).map_err(failed)?;
    if plain.len() > limit {
        let text = format!("grpc: received message after decompression larger than max {limit}");
        return Err(Status::resource_exhausted(text));
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use http_body_util::{Full, StreamBody};

    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        [&[flag][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    async fn first(whole: Vec<u8>, has_gzip: bool) -> Result<Option<Bytes>, Code> {
        let mut decoder = Decoder::new(Full::new(Bytes::from(whole)), Kind::Stream, 1000).with_gzip(has_gzip);
        decoder.next(None).await.map_err(|status| status.code())
    }

    #[tokio::test]
    async fn messages_may_arrive_in_any_chunks() {
        let messages = [12, 0, 30_000, 1].map(|len| Bytes::from_iter((0..len).map(|at| at as u8)));
        let whole: Vec<u8> = messages.iter().flat_map(|message| framed(0, message)).collect();
        for piece in (1..25).chain(10_005..10_015).chain([whole.len()]) {
            let frames =
                whole.chunks(piece).map(|it| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(it))));
            let body = StreamBody::new(tokio_stream::iter(Vec::from_iter(frames)));
            let mut decoder = Decoder::new(body, Kind::Stream, 30_000);
            for expected in messages.iter().map(Some).chain([None]) {
                assert!(decoder.next(None).await.unwrap().as_ref() == expected, "pieces of {piece}");
            }
        }
    }

    #[tokio::test]
    async fn a_truncated_or_large_message_is_refused() {
        for wrong in [framed(0, b"abc")[..7].to_vec(), framed(7, b"abc")] {
            assert_eq!(first(wrong, false).await, Err(Code::Internal));
        }
        assert_eq!(first(vec![0; 4], false).await, Ok(None));
        // The announced length is sufficient; the server does not wait for the rest.
        assert_eq!(first(vec![0, 0, 0, 3, 233], false).await, Err(Code::ResourceExhausted));
        assert_eq!(first(vec![0, 255, 255, 255, 255], false).await, Err(Code::ResourceExhausted));
    }

    #[tokio::test]
    async fn all_members_of_a_gzip_stream_are_unpacked_within_the_limit() {
        let pack = |plain: &[u8]| {
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(plain).unwrap();
            packed.finish().unwrap()
        };
        for (members, expected) in [
            ([pack(b"pla"), pack(b"in")], Ok(Some("plain".into()))),
            ([pack(&[0; 1000]), pack(&[0])], Err(Code::ResourceExhausted)),
            ([pack(b"plain"), vec![0]], Err(Code::Internal)),
            ([b"no gzip".to_vec(), vec![]], Err(Code::Internal)),
            ([vec![], vec![]], Err(Code::Internal)),
        ] {
            assert_eq!(first(framed(1, &members.concat()), true).await, expected);
        }
        assert_eq!(first(framed(1, &pack(b"plain")), false).await, Err(Code::Internal));
    }
}
