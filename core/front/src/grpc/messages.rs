//! Wire format of a streaming gRPC response.

use std::task::{Context, Poll};

use bytes::{Buf as _, BufMut as _, BytesMut};
use futures_util::stream::BoxStream;
use http::HeaderMap;
use http_body::Frame;
use tonic::Status;

use crate::grpc::prefixed::Prefixed;
use crate::grpc::status::{failed, succeeded};

/// Size from which messages are sent without copying, in bytes.
const UNCOPIED_BYTES: usize = 4 * 1024;

/// Maximum size of the short messages in one frame, in bytes.
const SHARED_FRAME_BYTES: usize = 16 * 1024;

/// Response body with a stream of messages. It polls the stream only when the connection can send, so that a
/// slow client occupies little memory. Short messages that are ready together share a frame.
pub(crate) struct Messages {
    messages: BoxStream<'static, Result<Prefixed, Status>>,
    /// A long message that follows short messages just sent.
    next_long: Option<Prefixed>,
    /// The trailers, after the last message.
    trailers: Option<HeaderMap>,
}

impl Messages {
    pub(crate) fn new(messages: BoxStream<'static, Result<Prefixed, Status>>) -> Messages {
        Messages { messages, next_long: None, trailers: None }
    }

    /// Returns the next data frame, or the trailers at the end.
    pub(crate) fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Frame<Prefixed>> {
        if let Some(next_long) = self.next_long.take() {
            return Poll::Ready(Frame::data(next_long));
        }
        let mut short = BytesMut::new();
        while self.trailers.is_none() && short.len() < SHARED_FRAME_BYTES {
            match self.messages.as_mut().poll_next(context) {
                Poll::Pending if short.is_empty() => return Poll::Pending,
                Poll::Pending => break,
                Poll::Ready(Some(Ok(message))) if message.remaining() >= UNCOPIED_BYTES => {
                    if short.is_empty() {
                        return Poll::Ready(Frame::data(message));
                    }
                    self.next_long = Some(message);
                    break;
                }
                Poll::Ready(Some(Ok(message))) => short.put(message),
                Poll::Ready(Some(Err(status))) => self.trailers = Some(failed(&status)),
                Poll::Ready(None) => self.trailers = Some(succeeded()),
            }
        }
        match self.trailers.take_if(|_| short.is_empty()) {
            Some(trailers) => Poll::Ready(Frame::trailers(trailers)),
            None => Poll::Ready(Frame::data(Prefixed::bare(short.freeze()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::BodyExt as _;
    use tokio_stream::wrappers::ReceiverStream;
    use tokio_stream::{Stream, StreamExt as _};

    use super::*;
    use crate::grpc::message::Answer;
    use crate::grpc::prefixed::prefix;
    use stanchion_member::Encoded;

    type Item = Result<Bytes, Status>;

    fn body(messages: impl Stream<Item = Item> + Send + 'static) -> Answer {
        let messages =
            Box::pin(messages.map(|message| message.map(Encoded::<()>::from_bytes).map(Prefixed::message)));
        Answer::Messages(Messages::new(messages))
    }

    /// Returns the lengths of all data frames, their content and the trailers.
    async fn sent(mut body: Answer) -> (Vec<usize>, Vec<u8>, HeaderMap) {
        let (mut lengths, mut bytes) = (Vec::new(), Vec::new());
        loop {
            let frame = body.frame().await.unwrap().unwrap();
            match frame.into_data() {
                Ok(data) => {
                    lengths.push(bytes::Buf::remaining(&data));
                    bytes.put(data);
                }
                Err(frame) => {
                    assert!(http_body::Body::is_end_stream(&body));
                    return (lengths, bytes, frame.into_trailers().unwrap_or_default());
                }
            }
        }
    }

    #[tokio::test]
    async fn short_messages_share_frames_and_long_ones_have_their_own() {
        let lengths = [10, 20, 5000, 0, 3000, 3000, 3000, 3000, 3000, 3000, 3000];
        let messages = lengths.map(|len| Bytes::from(vec![len as u8; len]));
        let expected: Vec<u8> =
            messages.iter().flat_map(|message| [&prefix(message.len())[..], &message[..]].concat()).collect();
        let stream = tokio_stream::iter(messages.map(Ok));
        let (frames, bytes, trailers) = sent(body(stream)).await;
        assert_eq!(frames, [40, 5005, 5 + 6 * 3005, 3005]);
        assert_eq!(bytes, expected);
        assert_eq!(trailers["grpc-status"], "0");
    }

    #[tokio::test]
    async fn messages_before_an_error_are_sent() {
        let messages = [Ok(Bytes::from_static(b"a")), Err(Status::unavailable("gone"))];
        let (frames, _, trailers) = sent(body(tokio_stream::iter(messages))).await;
        assert_eq!(frames, [6]);
        assert_eq!(trailers["grpc-status"], "14");
        assert_eq!(trailers["grpc-message"], "gone");
    }

    #[tokio::test]
    async fn a_ready_message_is_sent_at_once() {
        let (messages, stream) = tokio::sync::mpsc::channel::<Item>(2);
        let mut body = body(ReceiverStream::new(stream));
        messages.send(Ok(Bytes::from_static(b"a"))).await.unwrap();
        assert!(body.frame().await.unwrap().unwrap().is_data());
        drop(messages);
        assert!(body.frame().await.unwrap().unwrap().is_trailers());
    }
}
