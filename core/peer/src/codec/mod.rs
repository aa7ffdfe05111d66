//! Encoding and decoding of the two stream formats between members.
//!
//! The module handles frames, their limits, and the shared state of a `msgapp` stream. It does not know
//! sockets or HTTP.
//!
//! A decoder removes complete frames from the front of the received bytes and stores nothing else. It refuses
//! a frame above the limit as soon as the length has arrived. Payloads share the receive buffer.

mod message;
mod msgapp;

use bytes::{Buf, Bytes, BytesMut};
use stanchion_raft::{DecodeError, Message, WireForm};

pub use message::{MessageDecoder, MessageEncoder};
pub use msgapp::{MsgAppDecoder, MsgAppEncoder};

/// Largest frame in bytes. etcd has the same limit for the `message` stream.
pub const FRAME_LIMIT: usize = 512 << 20;

/// Encoding of sent messages. It is the smallest one, and every release reads it.
pub const SENT_FORM: WireForm = WireForm::Etcd37;

/// The two streams of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamKind {
    /// Any message, preceded by its length.
    Message,
    /// Append requests of a leader in a compressed form ("v2").
    MsgApp,
}

impl StreamKind {
    /// Path element after `/raft/stream/`.
    #[must_use]
    pub fn path(self) -> &'static str {
        match self {
            Self::Message => "message",
            Self::MsgApp => "msgapp",
        }
    }
}

/// Reason for closing a stream. After an error the next frame cannot be found, so the stream must be opened
/// again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// A frame exceeds the limit.
    #[error("a frame announces {announced} bytes, the limit is {limit}")]
    TooLong {
        /// Length in the frame.
        announced: u64,
        /// Limit in bytes.
        limit: usize,
    },
    /// The frame type does not exist.
    #[error("unknown frame type {found:#04x}")]
    UnknownType {
        /// First byte of the frame.
        found: u8,
    },
    /// The content of a frame is invalid.
    #[error("{what} cannot be decoded: {source}")]
    Protobuf {
        /// `Message` or `Entry`.
        what: &'static str,
        /// Error of the protobuf decoder.
        source: DecodeError,
    },
}

/// A frame of either stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Sign of life.
    Heartbeat,
    /// A raft message.
    Message(Box<Message>),
}

/// Decoder of either stream.
#[derive(Debug)]
pub enum StreamDecoder {
    /// For the `message` stream.
    Message(MessageDecoder),
    /// For the `msgapp` stream.
    MsgApp(MsgAppDecoder),
}

impl StreamDecoder {
    /// Creates a decoder for a stream that member `local` has opened at member `remote`.
    #[must_use]
    pub fn new(kind: StreamKind, local: u64, remote: u64) -> Self {
        match kind {
            StreamKind::Message => Self::Message(MessageDecoder::new(FRAME_LIMIT)),
            StreamKind::MsgApp => Self::MsgApp(MsgAppDecoder::new(local, remote, FRAME_LIMIT)),
        }
    }

    /// Removes one frame from the front of `buf`; `None` if it is incomplete.
    ///
    /// # Errors
    /// [`StreamError`]: close the stream.
    pub fn decode(&mut self, buf: &mut BytesMut) -> Result<Option<Frame>, StreamError> {
        match self {
            Self::Message(decoder) => decoder.decode(buf),
            Self::MsgApp(decoder) => decoder.decode(buf),
        }
    }
}

/// Encoder of either stream.
#[derive(Debug)]
pub enum StreamEncoder {
    /// For the `message` stream.
    Message(MessageEncoder),
    /// For the `msgapp` stream.
    MsgApp(MsgAppEncoder),
}

impl StreamEncoder {
    /// Creates an encoder for a stream of `kind`.
    #[must_use]
    pub fn new(kind: StreamKind) -> Self {
        match kind {
            StreamKind::Message => Self::Message(MessageEncoder),
            StreamKind::MsgApp => Self::MsgApp(MsgAppEncoder::default()),
        }
    }

    /// Appends the frame of a message.
    pub fn encode(&mut self, message: &Message, out: &mut Vec<u8>) {
        match self {
            Self::Message(encoder) => encoder.encode(message, out),
            Self::MsgApp(encoder) => encoder.encode(message, out),
        }
    }

    /// Appends a heartbeat frame.
    pub fn encode_heartbeat(&mut self, out: &mut Vec<u8>) {
        match self {
            Self::Message(encoder) => encoder.encode_heartbeat(out),
            Self::MsgApp(encoder) => encoder.encode_heartbeat(out),
        }
    }
}

/// Appends the output of `write`, preceded by its length in eight bytes.
fn put_delimited(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.extend_from_slice(&[0; 8]);
    write(out);
    let len = (out.len() - at - 8) as u64;
    out[at..at + 8].copy_from_slice(&len.to_be_bytes());
}

/// Length at offset `at`; `None` if it is incomplete.
fn peek_length(buf: &[u8], at: usize, limit: usize) -> Result<Option<usize>, StreamError> {
    let Some(bytes) = buf.get(at..at + 8) else { return Ok(None) };
    let mut number = [0; 8];
    number.copy_from_slice(bytes);
    let announced = u64::from_be_bytes(number);
    match usize::try_from(announced) {
        Ok(length) if length <= limit => Ok(Some(length)),
        _ => Err(StreamError::TooLong { announced, limit }),
    }
}

/// Removes `skip + length` bytes from the front and returns the last `length`; `None` if they are incomplete.
fn take(buf: &mut BytesMut, skip: usize, length: usize) -> Option<Bytes> {
    if buf.len() < skip + length {
        return None;
    }
    buf.advance(skip);
    Some(buf.split_to(length).freeze())
}

fn decode_message(bytes: Bytes) -> Result<Message, StreamError> {
    Message::decode(bytes).map_err(|source| StreamError::Protobuf { what: "Message", source })
}
