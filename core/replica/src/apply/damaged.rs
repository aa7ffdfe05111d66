//! Writes that meet a damaged row. A member that cannot apply an entry applies no later one, so it decides without the row
//! wherever the state is then the same as on a sound member.
//!
//! | need | source |
//! |---|---|
//! | revisions and version | the index |
//! | lease | the lessor |
//! | whether the value equals another one | the checksum of the row |
//! | pairs in the response | none: the write takes effect without a response |
//! | the value itself, or its order | none: the member stalls |

use stanchion_api::etcdserverpb as pb;
use stanchion_api::txn::Operation;
use stanchion_lease::Lessor;
use stanchion_mvcc::{KeyRange, RangeOptions, WriteTxn};

use super::txn::holds_for;
use super::{Request, kv};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Single;

/// The leases before an entry.
#[derive(Clone, Copy)]
pub(super) struct Leases<'a> {
    pub(super) lessor: &'a Lessor,
    /// Some rows name a lease that does not exist. The lessor does not know their keys.
    pub(super) has_orphans: bool,
}

impl Leases<'_> {
    /// The lease in the row of an existing key, if it is certain.
    pub(super) fn of(self, key: &[u8]) -> Option<i64> {
        self.lessor.lease_of(key).or((!self.has_orphans).then_some(0))
    }
}

/// Decides a compare whose range has a damaged row, if that is possible.
pub(super) fn holds(txn: &mut WriteTxn<'_>, leases: Leases<'_>, compare: &pb::Compare) -> Option<bool> {
    let range = KeyRange::from_request(&compare.key, &compare.range_end);
    let keys = txn.range(range, &RangeOptions { keys_only: true, ..RangeOptions::default() }).ok()?.rows;
    let mut all = Some(true);
    for key in (0..keys.len()).filter_map(|n| keys.get(n)) {
        match holds_for_key(txn, leases, compare, &kv::decode(key).ok()?.key) {
            Some(true) => {}
            Some(false) => return Some(false),
            None => all = None,
        }
    }
    all
}

fn holds_for_key(
    txn: &mut WriteTxn<'_>,
    leases: Leases<'_>,
    compare: &pb::Compare,
    key: &[u8],
) -> Option<bool> {
    if let Ok(row) = txn.get(key) {
        return Some(holds_for(&kv::decode(row?).ok()?, compare));
    }
    let mut pair = stanchion_api::mvccpb::KeyValue { lease: leases.of(key)?, ..Default::default() };
    if let Some(TargetUnion::Value(value)) = &compare.target_union {
        pair.value = value.clone();
    }
    let is_known = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Lease) => true,
        Ok(CompareTarget::Value) => txn.matches_checksum(key, &pair.value, pair.lease)?,
        _ => return None,
    };
    match CompareResult::try_from(compare.result) {
        _ if is_known => Some(holds_for(&pair, compare)),
        Ok(CompareResult::Equal) => Some(false),
        Ok(CompareResult::NotEqual) => Some(true),
        _ => None,
    }
}

impl Request {
    /// Makes the response contain no pairs. The effect stays the same. Returns false if the request is of a kind without pairs.
    pub(super) fn omit_pairs(&mut self) -> bool {
        match self {
            Request::Put(put) => put.prev_kv = false,
            Request::DeleteRange(delete) => delete.prev_kv = false,
            Request::Range(range) => range.count_only = true,
            Request::Txn(row) => {
                for operation in row.iter_mut().flat_map(|txn| txn.success.iter_mut().chain(&mut txn.failure))
                {
                    match operation {
                        Operation::Single(Some(Single::RequestPut(put))) => put.prev_kv = false,
                        Operation::Single(Some(Single::RequestDeleteRange(delete))) => delete.prev_kv = false,
                        Operation::Single(Some(Single::RequestRange(range))) => range.count_only = true,
                        _ => {}
                    }
                }
            }
            _ => return false,
        }
        true
    }
}
