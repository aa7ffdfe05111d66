//! Bodies of responses, and the wire format of a response with one message.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderValue, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::StreamBody;
use tokio_stream::StreamExt as _;
use tonic::Status;
use tonic::body::Body;

use crate::Front;
use crate::flows::Requester;
use crate::grpc::messages::Messages;
use crate::grpc::prefixed::{Prefixed, prefix};
use crate::grpc::status::{self, failed, succeeded};
use stanchion_member::Deferred;

/// Maximum size of the data that the HTTP/2 library gets at once, in bytes. It gives a stream the connection's window for
/// all of its data, so that a lease renewal would wait for a large part of each list on the connection.
const TURN_BYTES: usize = 32 << 10;

/// Creates a gRPC response.
pub(crate) fn response(body: Answer) -> Response<Answer> {
    let mut response = Response::new(body);
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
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
    response(Answer::Any(Body::new(StreamBody::new(frames))))
}

/// Creates a response that consists of headers only.
pub(crate) fn refused(status: &Status) -> Response<Answer> {
    let mut response = response(Answer::Ended);
    status::add(response.headers_mut(), status);
    response
}

/// Body of a response.
pub(crate) enum Answer {
    /// A unary response. `Some` contains the message to send; `None` means that only the trailers remain. The
    /// library does not poll the body after the trailers.
    Message(Option<Prefixed>),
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
                    return Poll::Ready(Some(Ok(Frame::data(message))));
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
    use std::io::IoSlice;

    use bytes::{Buf as _, BufMut as _};
    use http_body_util::BodyExt as _;
    use stanchion_member::Encoded;

    use super::*;
    use crate::calls::codec::PREFIX_LEN;

    #[tokio::test]
    async fn a_large_response_takes_short_turns() {
        let message: Bytes = (0..3 * TURN_BYTES + 1).map(|at| (at % 251) as u8).collect();
        let parts = vec![message.slice(7..TURN_BYTES + 9), message.slice(TURN_BYTES + 9..)];
        let mut body =
            Answer::Message(Some(Prefixed::message(Encoded::<()>::from_parts(message.slice(..7), parts))));
        let mut sent = Vec::new();
        while let Ok(data) = body.frame().await.unwrap().unwrap().into_data() {
            assert!(data.remaining() <= PREFIX_LEN + TURN_BYTES);
            sent.put(data);
        }
        assert!(sent == [&prefix(message.len())[..], &message].concat() && body.is_end_stream());
    }

    #[tokio::test]
    async fn a_response_has_a_message_and_trailers() {
        let mut body = Answer::Message(Some(Prefixed::message(Encoded::<()>::from_bytes("abc".into()))));
        let mut data = body.frame().await.unwrap().unwrap().into_data().ok().unwrap();
        let mut slices = [IoSlice::new(&[]); 4];
        assert_eq!(data.chunks_vectored(&mut slices), 2);
        assert_eq!(data.copy_to_bytes(data.remaining()), b"\0\0\0\0\x03abc"[..]);
        let trailers = body.frame().await.unwrap().unwrap().into_trailers().ok().unwrap();
        assert_eq!(trailers.get("grpc-status").unwrap(), "0");
        assert!(body.is_end_stream() && body.frame().await.is_none());
    }
}
