//! The limit for the size of the ranges in responses. Larger ranges name their rows, which are read while they are sent.

use stanchion_api::{etcdserverpb as pb, mvccpb};
use stanchion_mvcc::{DeferredRows, RangeResult, ReadTxn};

use super::error::Failure;
use super::kv::{decode, header};

/// The ranges of responses that share a limit.
#[derive(Debug)]
pub struct Deferral {
    /// Size of the pairs that further ranges may copy, in bytes.
    pub(super) bytes_left: usize,
    /// No client gets the response from this member, so the ranges of a write read no rows.
    pub(super) only_counts: bool,
    /// The rows of the ranges that were too large, in the order of the response. In it, each of these ranges has one empty
    /// pair. A stored pair always has a key.
    pub rows: Vec<DeferredRows>,
}

impl Deferral {
    /// Creates a limit of `bytes` for all ranges together.
    #[must_use]
    pub fn beyond(bytes: usize) -> Deferral {
        Deferral { bytes_left: bytes, only_counts: false, rows: Vec::new() }
    }

    /// Decodes the result of a range into a response.
    pub(super) fn response(
        &mut self,
        revision: i64,
        (result, deferred): (RangeResult, Option<DeferredRows>),
    ) -> Result<pb::RangeResponse, Failure> {
        self.bytes_left -= result.rows.framed().len();
        let pairs = (0..result.rows.len()).filter_map(|n| result.rows.get(n)).map(decode);
        let mut kvs = pairs.collect::<Result<Vec<_>, _>>()?;
        if let Some(rows) = deferred {
            self.rows.push(rows);
            kvs.push(mvccpb::KeyValue::default());
        }
        Ok(pb::RangeResponse { header: header(revision), kvs, more: result.more, count: result.count as i64 })
    }
}

/// The response to a transaction with deferred ranges.
#[derive(Clone, Debug)]
pub struct DeferredTxn {
    /// The response without the rows.
    pub response: pb::TxnResponse,
    /// See [`Deferral::rows`].
    pub rows: Vec<DeferredRows>,
    /// A snapshot that has the rows.
    pub snapshot: ReadTxn,
}

impl PartialEq for DeferredTxn {
    fn eq(&self, other: &DeferredTxn) -> bool {
        self.response == other.response && self.rows == other.rows
    }
}
