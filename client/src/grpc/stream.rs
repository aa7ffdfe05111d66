//! One gRPC call: its messages and its status.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Response, StatusCode};
use percent_encoding::percent_decode_str;
use prost::Message;

use crate::error::{Code, Error};
use crate::grpc::Method;
use crate::grpc::connection::Shared;

/// Size of the gRPC message header: one byte of flags and four bytes of length.
const MESSAGE_HEAD_BYTES: usize = 5;

/// A message with its gRPC header. Clones share the memory, so that a retry does not encode the message again.
#[derive(Clone, Debug)]
pub(crate) struct Frame(Bytes);

impl Frame {
    /// Encodes a message.
    pub(crate) fn of(message: &impl Message) -> Result<Frame, Error> {
        Frame::new(message.encoded_len(), |out| message.encode(out).expect("a BytesMut grows"))
    }

    /// Wraps an encoded message.
    pub(crate) fn of_encoded(message: &[u8]) -> Result<Frame, Error> {
        Frame::new(message.len(), |out| out.put_slice(message))
    }

    fn new(length: usize, write: impl FnOnce(&mut BytesMut)) -> Result<Frame, Error> {
        let Ok(length_field) = u32::try_from(length) else {
            return Err(Error::Invalid(format!("a request of {length} bytes; gRPC allows 4 GiB")));
        };
        let mut frame = BytesMut::with_capacity(MESSAGE_HEAD_BYTES + length);
        frame.put_u8(0);
        frame.put_u32(length_field);
        write(&mut frame);
        Ok(Frame(frame.freeze()))
    }

    /// Length of the message in bytes.
    pub(crate) fn message_len(&self) -> usize {
        self.0.len() - MESSAGE_HEAD_BYTES
    }
}

enum Receive {
    Head(ResponseFuture),
    Body(RecvStream),
    Done,
}

/// An open call. Dropping it cancels the call.
pub struct Stream {
    method: Method,
    shared: Arc<Shared>,
    send: SendStream<Bytes>,
    receive: Receive,
    /// Received bytes that are not decoded yet.
    buffer: Bytes,
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream")
            .field("method", &self.method)
            .field("endpoint", &self.shared.endpoint)
            .finish_non_exhaustive()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.shared.open_calls.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Stream {
    pub(crate) fn new(
        method: Method,
        shared: Arc<Shared>,
        send: SendStream<Bytes>,
        response: ResponseFuture,
    ) -> Stream {
        shared.open_calls.fetch_add(1, Ordering::Relaxed);
        Stream { method, shared, send, receive: Receive::Head(response), buffer: Bytes::new() }
    }

    pub(crate) fn uses(&self, connection: &Arc<Shared>) -> bool {
        Arc::ptr_eq(&self.shared, connection)
    }

    /// Returns the address of the server.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.shared.endpoint
    }

    /// Pings the server, because an answer is overdue. If it does not respond, all calls of the connection end.
    pub fn check_server(&self) {
        self.shared.doubt.notify_one();
    }

    /// Queues one message for sending; `end` marks the last one. The call does not wait: data beyond the
    /// flow-control window stays in the queue.
    ///
    /// # Errors
    /// [`Error::Lost`], or [`Error::Invalid`] for a message above 4 GiB.
    pub fn send(&mut self, message: &impl Message, end: bool) -> Result<(), Error> {
        self.send_frame(Frame::of(message)?, end)
    }

    pub(crate) fn send_frame(&mut self, Frame(bytes): Frame, end: bool) -> Result<(), Error> {
        self.send.send_data(bytes, end).map_err(|error| self.lost(&error))
    }

    /// Returns the first message.
    pub(crate) async fn first(&mut self) -> Result<Bytes, Error> {
        self.next_bytes().await?.ok_or_else(|| self.malformed("an empty answer"))
    }

    /// Returns the response of a unary call.
    pub(crate) async fn only(&mut self) -> Result<Bytes, Error> {
        let answer = self.first().await?;
        // The server sends the status after the message.
        match self.next_bytes().await? {
            None => Ok(answer),
            Some(_) => Err(self.malformed("two answers to one request")),
        }
    }

    /// Returns the next message, or `None` after the last one if the server reports success. Dropping the
    /// future loses no message.
    ///
    /// # Errors
    /// [`Error::Refused`], [`Error::Lost`] or [`Error::Malformed`].
    pub async fn next<A: Message + Default>(&mut self) -> Result<Option<A>, Error> {
        match self.next_bytes().await? {
            Some(bytes) => self.decoded(bytes).map(Some),
            None => Ok(None),
        }
    }

    pub(crate) fn decoded<A: Message + Default>(&self, bytes: Bytes) -> Result<A, Error> {
        A::decode(bytes).map_err(|error| self.malformed(&error.to_string()))
    }

    /// Returns the next message without decoding it.
    ///
    /// # Errors
    /// Those of [`next`](Self::next).
    pub async fn next_bytes(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(message) = self.take_message()? {
                return Ok(Some(message));
            }
            match &mut self.receive {
                Receive::Head(_) => self.begun().await?,
                Receive::Body(body) => match body.data().await {
                    Some(Ok(data)) => {
                        self.shared.received.fetch_add(1, Ordering::Relaxed);
                        let released = body.flow_control().release_capacity(data.len());
                        released.map_err(|error| self.lost(&error))?;
                        self.append(data);
                    }
                    Some(Err(error)) => return Err(self.lost(&error)),
                    None => {
                        let trailers = body.trailers().await.map_err(|error| self.lost(&error))?;
                        self.receive = Receive::Done;
                        let trailers =
                            trailers.ok_or_else(|| self.malformed("an answer without a status"))?;
                        self.check_status(&trailers)?;
                    }
                },
                Receive::Done if self.buffer.is_empty() => return Ok(None),
                Receive::Done => return Err(self.malformed("half a message at the end")),
            }
        }
    }

    /// Waits until the server begins its response. A server that rejects the call does so here.
    pub(crate) async fn begun(&mut self) -> Result<(), Error> {
        let Receive::Head(response) = &mut self.receive else { return Ok(()) };
        let head = response.await.map_err(|error| self.lost(&error))?;
        self.shared.received.fetch_add(1, Ordering::Relaxed);
        self.begin_body(head)
    }

    fn begin_body(&mut self, head: Response<RecvStream>) -> Result<(), Error> {
        let (parts, body) = head.into_parts();
        self.receive = if body.is_end_stream() { Receive::Done } else { Receive::Body(body) };
        if parts.status != StatusCode::OK {
            return Err(self.malformed(&format!("HTTP status {}", parts.status)));
        }
        // An error response may consist of headers only.
        if parts.headers.contains_key("grpc-status") {
            self.check_status(&parts.headers)?;
        }
        Ok(())
    }

    fn check_status(&self, headers: &HeaderMap) -> Result<(), Error> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        match text("grpc-status").and_then(|code| code.parse().ok()) {
            Some(0) => Ok(()),
            Some(code) => {
                let message = percent_decode_str(text("grpc-message").unwrap_or_default())
                    .decode_utf8_lossy()
                    .into_owned();
                Err(Error::Refused { code: Code::from_number(code), message })
            }
            None => Err(self.malformed("an answer without a status")),
        }
    }

    fn append(&mut self, data: Bytes) {
        if self.buffer.is_empty() {
            self.buffer = data;
            return;
        }
        // The parts of a message arrive in order. Appending in place copies a large message only once.
        let mut joined = match std::mem::take(&mut self.buffer).try_into_mut() {
            Ok(mut owned) => {
                owned.reserve(data.len());
                owned
            }
            Err(shared) => {
                let mut copy = BytesMut::with_capacity(shared.len() + data.len());
                copy.extend_from_slice(&shared);
                copy
            }
        };
        joined.extend_from_slice(&data);
        self.buffer = joined.freeze();
    }

    fn take_message(&mut self) -> Result<Option<Bytes>, Error> {
        let Some((head, rest)) = self.buffer.split_at_checked(MESSAGE_HEAD_BYTES) else { return Ok(None) };
        if head[0] != 0 {
            return Err(self.malformed("a compressed message, which was not asked for"));
        }
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let limit = self.shared.message_bytes_max;
        if length > limit {
            return Err(Error::Refused {
                code: Code::ResourceExhausted,
                message: format!("received message larger than max ({length} vs. {limit})"),
            });
        }
        if rest.len() < length {
            return Ok(None);
        }
        self.buffer.advance(MESSAGE_HEAD_BYTES);
        Ok(Some(self.buffer.split_to(length)))
    }

    fn lost(&self, error: &h2::Error) -> Error {
        let endpoint = &self.shared.endpoint;
        // With this reason, the server states that it has not processed the request.
        if error.is_reset() && error.is_remote() && error.reason() == Some(Reason::REFUSED_STREAM) {
            return Error::Unreachable { reason: format!("{endpoint}: {error}") };
        }
        Error::Lost { endpoint: endpoint.clone(), reason: error.to_string() }
    }

    fn malformed(&self, what: &str) -> Error {
        Error::Malformed {
            endpoint: self.shared.endpoint.clone(),
            what: format!("{}: {what}", self.method.path()),
        }
    }
}
