//! Transactions nested to any depth, decoded without recursion.
//!
//! A transaction may hold further transactions. etcd accepts as many levels as `--max-txn-ops` says, 128 by default.
//! prost decodes a nested message by recursion and stops at 100 messages, which are 50 transactions. This module keeps
//! all transactions of a request in one row instead, so that the depth costs memory in proportion to the request and
//! no stack.

use std::any::{Any, TypeId};
use std::fmt;

use bytes::{Buf as _, Bytes};
use prost::encoding::{DecodeContext, WireType, bytes as delimited, decode_key, message, skip_field};
use prost::{DecodeError, Message};

use crate::etcdserverpb::{Compare, RequestOp, TxnRequest, request_op};

/// Levels of transactions up to which [`decode`] makes one message of them. Such a message is walked, encoded and
/// dropped by recursion, for which the smallest stacks of the server must suffice.
pub const MAX_MESSAGE_LEVELS: usize = 256;

/// One transaction of a row. Those nested in it stand behind it in the same row.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Txn {
    /// Conditions that select the branch.
    pub compare: Vec<Compare>,
    /// The branch for compares that hold.
    pub success: Vec<Operation>,
    /// The other branch.
    pub failure: Vec<Operation>,
    /// How many transactions this one is nested in.
    pub depth: usize,
}

/// One operation of a [`Txn`].
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// A single operation; `None` if the client named none.
    Single(Option<request_op::Request>),
    /// A nested transaction: its place in the row.
    Nested(usize),
}

/// Decodes an encoded [`TxnRequest`] into a row. The first one is the request itself.
///
/// # Errors
/// The bytes are no `TxnRequest`.
pub fn decode_row(request: Bytes) -> Result<Vec<Txn>, DecodeError> {
    let mut row = Vec::new();
    // Found, but not decoded yet: the encoding and the depth of each transaction, at its place in the row.
    let mut found = vec![(request, 0)];
    while let Some((encoded, depth)) = found.get_mut(row.len()) {
        let (encoded, depth) = (std::mem::take(encoded), *depth);
        row.push(decode_one(encoded, depth, &mut found)?);
    }
    Ok(row)
}

fn decode_one(mut rest: Bytes, depth: usize, found: &mut Vec<(Bytes, usize)>) -> Result<Txn, DecodeError> {
    let context = DecodeContext::default;
    let mut txn = Txn { depth, ..Txn::default() };
    while rest.has_remaining() {
        let (field, wire) = decode_key(&mut rest)?;
        let branch = match field {
            1 => {
                message::merge_repeated(wire, &mut txn.compare, &mut rest, context())?;
                continue;
            }
            2 => &mut txn.success,
            3 => &mut txn.failure,
            _ => {
                skip_field(wire, field, &mut rest, context())?;
                continue;
            }
        };
        branch.push(match decode_operation(take(wire, &mut rest)?)? {
            Ok(single) => Operation::Single(single),
            Err(nested) => {
                found.push((nested, depth + 1));
                Operation::Nested(found.len() - 1)
            }
        });
    }
    Ok(txn)
}

/// The operation in an encoded `RequestOp`, or the encoding of the transaction that it is.
fn decode_operation(mut rest: Bytes) -> Result<Result<Option<request_op::Request>, Bytes>, DecodeError> {
    let mut single = None;
    let mut nested: Vec<Bytes> = Vec::new();
    while rest.has_remaining() {
        let (field, wire) = decode_key(&mut rest)?;
        match field {
            1..=3 => {
                // The last kind of operation counts.
                nested.clear();
                request_op::Request::merge(&mut single, field, wire, &mut rest, DecodeContext::default())?;
            }
            4 => {
                single = None;
                nested.push(take(wire, &mut rest)?);
            }
            _ => skip_field(wire, field, &mut rest, DecodeContext::default())?,
        }
    }
    Ok(match nested.len() {
        0 => Ok(single),
        1 => Err(nested.swap_remove(0)),
        // A message field given several times is merged, and merging encodings is joining them.
        _ => Err(nested.concat().into()),
    })
}

fn take(wire: WireType, rest: &mut Bytes) -> Result<Bytes, DecodeError> {
    let mut content = Bytes::new();
    delimited::merge(wire, &mut content, rest, DecodeContext::default())?;
    Ok(content)
}

/// Why [`decode`] made no message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageError {
    /// The bytes are no such message.
    Malformed(DecodeError),
    /// Transactions are nested too deep.
    TooDeep,
}

impl fmt::Display for MessageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(error) => error.fmt(f),
            Self::TooDeep => {
                write!(f, "transactions are nested in more than {MAX_MESSAGE_LEVELS} levels")
            }
        }
    }
}

impl std::error::Error for MessageError {}

impl From<DecodeError> for MessageError {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

/// Decodes a message as [`Message::decode`] does, and a [`TxnRequest`] of up to [`MAX_MESSAGE_LEVELS`] levels.
///
/// # Errors
/// [`MessageError`].
pub fn decode<M: Message + Default + 'static>(bytes: Bytes) -> Result<M, MessageError> {
    M::decode(bytes.clone()).or_else(|error| {
        let whole = decode_deep(TypeId::of::<M>(), bytes, &error)?;
        whole.downcast::<M>().map(|whole| *whole).map_err(|_| error.into())
    })
}

/// Decodes a message that prost refuses with `error`. It is not generic, so that it is compiled once for all messages.
fn decode_deep(kind: TypeId, bytes: Bytes, error: &DecodeError) -> Result<Box<dyn Any>, MessageError> {
    if kind != TypeId::of::<TxnRequest>() {
        return Err(error.clone().into());
    }
    Ok(Box::new(decode_txn(bytes)?))
}

/// Decodes a transaction of up to [`MAX_MESSAGE_LEVELS`] levels.
///
/// # Errors
/// [`MessageError`].
pub fn decode_txn(bytes: Bytes) -> Result<TxnRequest, MessageError> {
    message_of(decode_row(bytes)?).ok_or(MessageError::TooDeep)
}

/// One message of a whole row; `None` if it has too many levels.
fn message_of(mut row: Vec<Txn>) -> Option<TxnRequest> {
    if row.iter().any(|txn| txn.depth >= MAX_MESSAGE_LEVELS) {
        return None;
    }
    // From the end of the row, so that the nested ones are there first.
    let mut done: Vec<TxnRequest> = vec![TxnRequest::default(); row.len()];
    while let Some(txn) = row.pop() {
        let mut branch = |operations: Vec<Operation>| {
            let operations = operations.into_iter().map(|operation| match operation {
                Operation::Single(request) => request,
                Operation::Nested(at) => Some(request_op::Request::RequestTxn(std::mem::take(&mut done[at]))),
            });
            operations.map(|request| RequestOp { request }).collect()
        };
        let (success, failure) = (branch(txn.success), branch(txn.failure));
        done[row.len()] = TxnRequest { compare: txn.compare, success, failure };
    }
    done.into_iter().next()
}
