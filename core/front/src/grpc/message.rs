//! Wire format of a unary gRPC call: one message in, one message out. It avoids the overhead of the streaming
//! code.

use std::io::Read as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use flate2::read::GzDecoder;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::{BodyExt as _, StreamBody};
use tokio_stream::StreamExt as _;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;

use crate::Front;
use crate::calls::upload::Upload;
use crate::flows::{LARGE, Permit, Requester};
use crate::grpc::messages::{Messages, failed};
use crate::grpc::prefixed::{PREFIX_LEN, Prefixed, prefix};
use crate::grpc::status;
use stanchion_member::{Deferred, Encoded};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
/// Maximum size of the data that the HTTP/2 library gets at once, in bytes. It gives a stream the connection's window for
/// all of its data, so that a lease renewal would wait for a large part of each list on the connection.
const TURN_BYTES: usize = 32 << 10;

/// A received message with its memory from the budget, if it is large.
pub(crate) struct Received {
    pub(crate) message: Bytes,
    pub(crate) memory: Option<Box<Permit>>,
}

/// Receives the single message of a request, at most `limit` bytes. Without `upload`, its memory does not count.
pub(crate) async fn receive<B>(
    mut body: B,
    headers: &HeaderMap,
    limit: usize,
    mut upload: Option<Upload<'_>>,
) -> Result<Received, Status>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let mut frames = Frames::default();
    loop {
        let frame = match &mut upload {
            Some(upload) => upload.next(frames.len, announced(&frames.first), body.frame()).await?,
            None => body.frame().await,
        };
        let frame = frame.transpose();
        let frame = frame.map_err(|error| Status::internal(format!("the request was cut short: {error}")))?;
        let Some(Ok(data)) = frame.map(Frame::into_data) else { break };
        frames.push(data);
        let len = announced(&frames.first);
        if body.is_end_stream() || len.is_some_and(|len| len > limit || frames.len > PREFIX_LEN + len) {
            break;
        }
    }
    let mut whole = frames.into_bytes();
    let Some(len) = announced(&whole) else { return Err(Status::internal("Missing request message.")) };
    if len > limit {
        return Err(too_large(len, limit));
    }
    if whole.len() != PREFIX_LEN + len {
        return Err(Status::internal("Unexpected EOF decoding stream."));
    }
    let flag = whole[0];
    whole.advance(PREFIX_LEN);
    let compression = if flag == 0 { None } else { headers.get(GRPC_ENCODING) };
    let message = match (flag, compression.map(HeaderValue::as_bytes)) {
        (0, _) => whole,
        (1, Some(b"gzip")) => unpack(&whole, limit)?,
        (1, None | Some(b"identity")) => {
            return Err(Status::internal("grpc: compressed flag set with identity or empty encoding"));
        }
        (1, Some(other)) => return Err(unknown_encoding(other)),
        (flag, _) => {
            return Err(Status::internal(format!("grpc: received unexpected payload format {flag}")));
        }
    };
    let memory = match upload {
        Some(upload) if message.len() >= LARGE => Box::pin(upload.finish(message.len())).await?,
        _ => None,
    };
    Ok(Received { message, memory })
}

fn unknown_encoding(name: &[u8]) -> Status {
    let name = String::from_utf8_lossy(name);
    Status::unimplemented(format!("grpc: Decompressor is not installed for grpc-encoding {name:?}"))
}

/// Returns the compression of a request stream.
pub(crate) fn encoding(headers: &HeaderMap) -> Result<Option<CompressionEncoding>, Status> {
    match headers.get(GRPC_ENCODING).map(HeaderValue::as_bytes) {
        None | Some(b"identity") => Ok(None),
        Some(b"gzip") => Ok(Some(CompressionEncoding::Gzip)),
        Some(other) => Err(unknown_encoding(other)),
    }
}

/// etcd's error for a message beyond the limit.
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

fn unpack(packed: &[u8], limit: usize) -> Result<Bytes, Status> {
    let mut plain = Vec::new();
    let most = limit as u64 + 1;
    GzDecoder::new(packed).take(most).read_to_end(&mut plain).map_err(|error| {
        Status::internal(format!("grpc: failed to decompress the received message: {error}"))
    })?;
    if plain.len() > limit {
        let text = format!("grpc: received message after decompression larger than max {limit}");
        return Err(Status::resource_exhausted(text));
    }
    Ok(plain.into())
}

/// Creates a response with one message.
pub(crate) fn answer(message: Encoded<()>) -> Response<Answer> {
    let mut response = Response::new(Answer::Message(Some(message)));
    *response.headers_mut() = grpc_headers();
    response
}

/// Creates a response with one message that is sent in pieces.
pub(crate) fn answer_in_pieces(
    front: &Arc<Front>,
    requester: Requester,
    message: Deferred,
) -> Response<Answer> {
    let mut frame = message.frame();
    let len = frame.iter().map(Bytes::len).chain(message.rows.sizes()).sum();
    if i32::try_from(len).is_err() {
        let text = format!("grpc: trying to send message larger than max ({len} vs. {})", i32::MAX);
        return refused(&Status::resource_exhausted(text));
    }
    frame[0] = [&prefix(len)[..], &frame[0]].concat().into();
    let pieces = front.pieces(requester, frame, message.rows, |pairs, _| Ok(pairs));
    // The library takes no frame after the first trailers.
    let frames =
        pieces.map(|piece| piece.map_or_else(|error| Frame::trailers(failed(&error.into())), Frame::data));
    let frames = frames.chain(tokio_stream::once(Frame::trailers(succeeded()))).map(Ok::<_, Status>);
    let mut response = Response::new(Answer::Any(Body::new(StreamBody::new(frames))));
    *response.headers_mut() = grpc_headers();
    response
}

/// Headers of every response with messages.
pub(crate) fn grpc_headers() -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(1);
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers
}

/// Creates a response that consists of headers only.
pub(crate) fn refused(status: &Status) -> Response<Answer> {
    let mut response = Response::new(Answer::Ended);
    *response.headers_mut() = grpc_headers();
    status::add(response.headers_mut(), status);
    response
}

/// Trailers of a successful call.
pub(crate) fn succeeded() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

/// Body of a response.
pub(crate) enum Answer {
    /// A unary response. `Some` contains the message to send; `None` means that only the trailers remain. The
    /// library does not poll the body after the trailers.
    Message(Option<Encoded<()>>),
    /// A stream of messages.
    Messages(Messages),
    /// The trailers are sent.
    Ended,
    /// A message in pieces, or plain HTTP/2.
    Any(Body),
    /// Plain HTTP/1.1. Its frames are not divided, because clients such as etcd3gw parse each chunk as one message.
    Chunks(Body),
    /// The rest of a large frame, and the body that follows it.
    Divided(Box<(Prefixed, Answer)>),
}

impl Answer {
    /// Returns the next frame. Only the rest of a divided one has a bounded size.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Prefixed>, Status>>> {
        match self {
            Answer::Divided(divided) => {
                let (rest, following) = &mut **divided;
                if let Some(front) = rest.split_front(TURN_BYTES) {
                    return Poll::Ready(Some(Ok(Frame::data(front))));
                }
                let last = std::mem::replace(rest, Prefixed::bare(Bytes::new()));
                *self = std::mem::replace(following, Answer::Ended);
                Poll::Ready(Some(Ok(Frame::data(last))))
            }
            Answer::Message(message) => {
                if let Some(message) = message.take() {
                    return Poll::Ready(Some(Ok(Frame::data(Prefixed::message(message)))));
                }
                *self = Answer::Ended;
                Poll::Ready(Some(Ok(Frame::trailers(succeeded()))))
            }
            Answer::Messages(messages) => {
                let frame = ready!(messages.poll_frame(context));
                if frame.is_trailers() {
                    *self = Answer::Ended;
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Answer::Ended => Poll::Ready(None),
            Answer::Any(body) | Answer::Chunks(body) => {
                Pin::new(body).poll_frame(context).map_ok(|frame| frame.map_data(Prefixed::bare))
            }
        }
    }
}

impl HttpBody for Answer {
    type Data = Prefixed;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Prefixed>, Status>>> {
        if matches!(*self, Answer::Chunks(_)) {
            return self.poll_next(context);
        }
        self.poll_next(context).map_ok(|frame| {
            frame.map_data(|mut data| {
                let Some(front) = data.split_front(TURN_BYTES) else { return data };
                let following = std::mem::replace(&mut *self, Answer::Ended);
                *self = Answer::Divided(Box::new((data, following)));
                front
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Answer::Message(_) | Answer::Messages(_) | Answer::Divided(_) => false,
            Answer::Ended => true,
            Answer::Any(body) | Answer::Chunks(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            // gRPC responses have no `content-length`.
            Answer::Message(_) | Answer::Messages(_) | Answer::Divided(_) => SizeHint::default(),
            Answer::Ended => SizeHint::with_exact(0),
            Answer::Any(body) | Answer::Chunks(body) => body.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{IoSlice, Write as _};

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use http_body_util::Full;
    use tonic::Code;

    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        let mut whole = vec![flag];
        whole.extend((message.len() as u32).to_be_bytes());
        whole.extend(message);
        whole
    }

    fn encoding(name: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(GRPC_ENCODING, HeaderValue::from_static(name))])
    }

    async fn received(whole: Vec<u8>, headers: &HeaderMap) -> Result<Bytes, Code> {
        let received = receive(Full::new(Bytes::from(whole)), headers, 1000, None).await;
        received.map(|received| received.message).map_err(|status| status.code())
    }

    #[tokio::test]
    async fn a_message_may_arrive_in_any_chunks() {
        let whole = framed(0, b"some message");
        for piece in 1..=whole.len() {
            let pieces: Vec<_> = whole.chunks(piece).map(Bytes::copy_from_slice).collect();
            let frames = pieces.into_iter().map(|piece| Ok::<_, Status>(Frame::data(piece)));
            let body = StreamBody::new(tokio_stream::iter(frames));
            let received = receive(body, &HeaderMap::new(), 1000, None).await.unwrap();
            assert_eq!(received.message, "some message");
        }
        assert_eq!(received(framed(0, b""), &HeaderMap::new()).await, Ok(Bytes::new()));
    }

    #[tokio::test]
    async fn anything_but_one_message_is_refused() {
        let none = HeaderMap::new();
        for wrong in [vec![], vec![0, 0, 0, 0], framed(0, b"abc")[..7].to_vec(), framed(7, b"abc")] {
            assert_eq!(received(wrong, &none).await, Err(Code::Internal));
        }
        let two = [framed(0, b"a"), framed(0, b"b")].concat();
        assert_eq!(received(two, &none).await, Err(Code::Internal));
        // The announced length is sufficient; the server does not wait for the rest.
        assert_eq!(received(vec![0, 0, 0, 3, 233], &none).await, Err(Code::ResourceExhausted));
        assert_eq!(received(vec![0, 255, 255, 255, 255], &none).await, Err(Code::ResourceExhausted));
    }

    #[tokio::test]
    async fn compressed_messages_are_unpacked_within_the_limit() {
        let pack = |plain: &[u8]| {
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(plain).unwrap();
            framed(1, &packed.finish().unwrap())
        };
        assert_eq!(received(pack(b"plain"), &encoding("gzip")).await.unwrap(), "plain");
        assert_eq!(received(pack(&[0; 1001]), &encoding("gzip")).await, Err(Code::ResourceExhausted));
        assert_eq!(received(pack(b"plain"), &HeaderMap::new()).await, Err(Code::Internal));
        assert_eq!(received(framed(1, b"no gzip"), &encoding("gzip")).await, Err(Code::Internal));
        assert_eq!(received(pack(b"plain"), &encoding("snappy")).await, Err(Code::Unimplemented));
    }

    #[tokio::test]
    async fn a_large_response_takes_short_turns() {
        let message: Bytes = (0..3 * TURN_BYTES + 1).map(|at| (at % 251) as u8).collect();
        let parts = vec![message.slice(7..TURN_BYTES + 9), message.slice(TURN_BYTES + 9..)];
        let mut body = answer(Encoded::<()>::from_parts(message.slice(..7), parts)).into_body();
        let mut sent = Vec::new();
        while let Ok(data) = body.frame().await.unwrap().unwrap().into_data() {
            assert!(data.remaining() <= PREFIX_LEN + TURN_BYTES);
            sent.put(data);
        }
        assert!(sent == framed(0, &message) && body.is_end_stream());
    }

    #[tokio::test]
    async fn a_response_has_a_message_and_trailers() {
        let mut body = answer(Encoded::<()>::from_bytes(Bytes::from_static(b"abc"))).into_body();
        let mut data = body.frame().await.unwrap().unwrap().into_data().ok().unwrap();
        let mut slices = [IoSlice::new(&[]); 4];
        assert_eq!(data.chunks_vectored(&mut slices), 2);
        assert_eq!(data.copy_to_bytes(data.remaining()), b"\0\0\0\0\x03abc"[..]);
        let trailers = body.frame().await.unwrap().unwrap().into_trailers().ok().unwrap();
        assert_eq!(trailers.get("grpc-status").unwrap(), "0");
        assert!(body.is_end_stream() && body.frame().await.is_none());
    }
}
