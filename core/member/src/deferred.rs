//! Deferred responses: the rows of their large ranges stay in the store, and are read in pieces while they are sent.

use std::fmt;

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::response_op::Response;

use crate::refusal::RpcError;

/// Field numbers: of the operations in a `TxnResponse`, and of a range and a transaction in an operation.
const RESPONSES_FIELD: u32 = 3;
const RANGE_FIELD: u32 = 1;
const TXN_FIELD: u32 = 4;

/// The rows of the deferred ranges of one response. Ranges are numbered in the order of the response.
pub trait RowSource: Send + Sync {
    /// Returns the exact size of the unread rows of each range, in bytes.
    fn sizes(&self) -> Vec<usize>;
    /// Returns the memory that names the unread rows, in bytes.
    fn memory(&self) -> usize;
    /// Returns the size of the next [`read`](Self::read) in bytes. It can take as long as that.
    fn piece_len(&self, _range: usize, bytes: usize) -> usize {
        bytes
    }
    /// Returns about `bytes` of a range, but at least one row, as an encoded `RangeResponse` that has only pairs. Returns
    /// `None` at the end of the range.
    fn read(&mut self, range: usize, bytes: usize) -> Result<Option<Bytes>, RpcError>;
    /// Moves to the current snapshot of the store, because an old one prevents the reuse of pages. Returns `false` if a
    /// compaction has removed unread rows, so that the old one must stay.
    fn refresh(&mut self) -> bool;
    /// Whether an old snapshot does harm: a defragmentation waits for it, or it has doubled the disk space of the store.
    fn is_obstacle(&self) -> bool {
        false
    }
}

/// A response with deferred ranges.
pub struct Deferred {
    /// A range or a transaction. Each deferred range has one empty pair in the place of its rows.
    pub response: Response,
    /// The rows.
    pub rows: Box<dyn RowSource>,
}

impl fmt::Debug for Deferred {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deferred").field("sizes", &self.rows.sizes()).finish_non_exhaustive()
    }
}

impl Deferred {
    /// Returns the encoding before each deferred range, and after the last one.
    #[must_use]
    pub fn frame(&self) -> Vec<Bytes> {
        let frame = Frame::of(&self.response, &mut self.rows.sizes().into_iter());
        frame.before_rows.into_iter().chain([frame.last]).map(BytesMut::freeze).collect()
    }

    /// Reads all rows, and returns the whole encoding.
    pub(crate) fn into_bytes(mut self) -> Result<Bytes, RpcError> {
        let (mut whole, ranges) = (BytesMut::new(), self.rows.sizes().len());
        for (range, part) in self.frame().into_iter().enumerate() {
            whole.put(part);
            if range < ranges {
                whole.extend(self.rows.read(range, usize::MAX)?);
            }
        }
        Ok(whole.freeze())
    }
}

/// The encoding of a message around its deferred rows.
#[derive(Default)]
struct Frame {
    before_rows: Vec<BytesMut>,
    last: BytesMut,
    /// Size of the deferred rows in bytes.
    rows_len: usize,
}

impl Frame {
    /// Encodes a range or a transaction. `sizes` are those of its deferred ranges.
    fn of(response: &Response, sizes: &mut impl Iterator<Item = usize>) -> Frame {
        let mut frame = Frame::default();
        match response {
            Response::ResponseRange(range) if range.kvs.first().is_some_and(|pair| pair.key.is_empty()) => {
                pb::RangeResponse { header: range.header, ..Default::default() }.encode_raw(&mut frame.last);
                frame.before_rows.push(frame.last.split());
                frame.rows_len = sizes.next().unwrap_or(0);
                let tail = pb::RangeResponse { more: range.more, count: range.count, ..Default::default() };
                tail.encode_raw(&mut frame.last);
            }
            Response::ResponseRange(range) => range.encode_raw(&mut frame.last),
            Response::ResponsePut(put) => put.encode_raw(&mut frame.last),
            Response::ResponseDeleteRange(delete) => delete.encode_raw(&mut frame.last),
            Response::ResponseTxn(txn) => {
                let head =
                    pb::TxnResponse { header: txn.header, succeeded: txn.succeeded, responses: vec![] };
                head.encode_raw(&mut frame.last);
                for response in txn.responses.iter().flat_map(|operation| &operation.response) {
                    let mut operation = Frame::default();
                    match response {
                        Response::ResponseRange(_) => operation.nest(RANGE_FIELD, Frame::of(response, sizes)),
                        Response::ResponseTxn(_) => operation.nest(TXN_FIELD, Frame::of(response, sizes)),
                        write => write.encode(&mut operation.last),
                    }
                    frame.nest(RESPONSES_FIELD, operation);
                }
            }
        }
        frame
    }

    /// Appends a message as a field.
    fn nest(&mut self, field: u32, inner: Frame) {
        let len = inner.before_rows.iter().map(BytesMut::len).sum::<usize>() + inner.last.len();
        encode_key(field, WireType::LengthDelimited, &mut self.last);
        encode_varint((len + inner.rows_len) as u64, &mut self.last);
        for part in inner.before_rows {
            self.last.put(part);
            self.before_rows.push(self.last.split());
        }
        self.last.put(inner.last);
        self.rows_len += inner.rows_len;
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::mvccpb::KeyValue;

    use super::*;

    struct Stored(Vec<Option<Bytes>>);

    impl RowSource for Stored {
        fn sizes(&self) -> Vec<usize> {
            self.0.iter().flatten().map(Bytes::len).collect()
        }
        fn memory(&self) -> usize {
            0
        }
        fn read(&mut self, range: usize, _: usize) -> Result<Option<Bytes>, RpcError> {
            Ok(self.0[range].take())
        }
        fn refresh(&mut self) -> bool {
            true
        }
    }

    #[test]
    fn the_frame_and_the_rows_form_the_usual_encoding() {
        let pairs = |count| {
            vec![KeyValue { key: "k".into(), value: vec![1; 100].into(), ..Default::default() }; count]
        };
        let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
        let range = |kvs| Response::ResponseRange(pb::RangeResponse { header, kvs, more: true, count: 9 });
        let txn = |responses: Vec<Response>| {
            let responses = responses.into_iter().map(|one| pb::ResponseOp { response: Some(one) }).collect();
            pb::TxnResponse { header, succeeded: true, responses }
        };
        let response = |first, second| {
            let put = Response::ResponsePut(pb::PutResponse { header, prev_kv: None });
            let nested = Response::ResponseTxn(txn(vec![range(vec![]), range(second), put.clone()]));
            txn(vec![put, range(first), range(pairs(1)), nested])
        };
        let rows = |count| {
            Some(pb::RangeResponse { kvs: pairs(count), ..Default::default() }.encode_to_vec().into())
        };
        let deferred = Deferred {
            response: Response::ResponseTxn(response(vec![KeyValue::default()], vec![KeyValue::default()])),
            rows: Box::new(Stored(vec![rows(2), rows(300)])),
        };
        assert_eq!(deferred.into_bytes().unwrap(), response(pairs(2), pairs(300)).encode_to_vec());
    }
}
