//! Put, delete, range and compaction within a write transaction.

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::{etcdserverpb as pb, mvccpb};
use stanchion_mvcc::{KeyRange, Put, RangeOptions, RevisionFilter, SortOrder, SortTarget, WriteTxn};

use super::damaged::Leases;
use super::error::Failure;
use super::{ApplyError, Deferral};

/// Response header with only a revision.
pub(super) fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..Default::default() })
}

pub(super) fn put(
    txn: &mut WriteTxn<'_>,
    leases: Leases<'_>,
    request: &pb::PutRequest,
) -> Result<pb::PutResponse, Failure> {
    check_put(txn, leases, request)?;
    let put = Put {
        key: &request.key,
        value: (!request.ignore_value).then_some(&request.value[..]),
        lease: (!request.ignore_lease).then_some(request.lease),
        prev_kv: request.prev_kv,
    };
    let prev = match txn.put(put) {
        // The row is older than the transaction, and so is the state of the lessor.
        Err(stanchion_mvcc::Error::DamagedKey { .. }) if request.ignore_lease => {
            txn.put(Put { lease: leases.of(put.key), ..put })
        }
        prev => prev,
    }?;
    let prev_kv = prev.map(decode).transpose()?;
    Ok(pb::PutResponse { header: header(txn.revision()), prev_kv })
}

/// Checks a put against the current state of the transaction.
pub(super) fn check_put(
    txn: &WriteTxn<'_>,
    leases: Leases<'_>,
    request: &pb::PutRequest,
) -> Result<(), ApplyError> {
    if request.key.is_empty() {
        return Err(ApplyError::EmptyKey);
    }
    if request.lease != 0 && !leases.lessor.contains(request.lease) {
        return Err(ApplyError::LeaseNotFound);
    }
    if (request.ignore_value || request.ignore_lease) && txn.meta(&request.key).is_none() {
        return Err(ApplyError::KeyNotFound);
    }
    Ok(())
}

pub(super) fn delete_range(
    txn: &mut WriteTxn<'_>,
    request: &pb::DeleteRangeRequest,
) -> Result<pb::DeleteRangeResponse, Failure> {
    if request.key.is_empty() {
        return Err(ApplyError::EmptyKey.into());
    }
    let range = KeyRange::from_request(&request.key, &request.range_end);
    let deleted = txn.delete_range(range, request.prev_kv)?;
    let prev_kvs = (0..deleted.prev_kvs.len()).filter_map(|n| deleted.prev_kvs.get(n)).map(decode);
    Ok(pb::DeleteRangeResponse {
        header: header(txn.revision()),
        deleted: deleted.count as i64,
        prev_kvs: prev_kvs.collect::<Result<_, _>>()?,
    })
}

pub(super) fn range(
    txn: &mut WriteTxn<'_>,
    request: &pb::RangeRequest,
    deferral: &mut Deferral,
) -> Result<pb::RangeResponse, Failure> {
    let range = KeyRange::from_request(&request.key, &request.range_end);
    let mut options = range_options(request)?;
    options.count_only |= deferral.only_counts;
    let read = txn.range_within(range, &options, deferral.bytes_left)?;
    deferral.response(txn.revision(), read)
}

/// Converts the options of a range request.
///
/// # Errors
/// [`ApplyError::Unknown`] for invalid sort options. `front` refuses them first.
pub fn range_options(request: &pb::RangeRequest) -> Result<RangeOptions, ApplyError> {
    use pb::range_request as asked;
    let unknown = |what: &str, number: i32| ApplyError::Unknown { what: format!("{what} {number}") };
    let sort_order = match asked::SortOrder::try_from(request.sort_order) {
        Ok(asked::SortOrder::None) => SortOrder::None,
        Ok(asked::SortOrder::Ascend) => SortOrder::Ascend,
        Ok(asked::SortOrder::Descend) => SortOrder::Descend,
        Err(_) => return Err(unknown("sort order", request.sort_order)),
    };
    let sort_target = match asked::SortTarget::try_from(request.sort_target) {
        Ok(asked::SortTarget::Key) => SortTarget::Key,
        Ok(asked::SortTarget::Version) => SortTarget::Version,
        Ok(asked::SortTarget::Create) => SortTarget::Create,
        Ok(asked::SortTarget::Mod) => SortTarget::Mod,
        Ok(asked::SortTarget::Value) => SortTarget::Value,
        Err(_) => return Err(unknown("sort target", request.sort_target)),
    };
    Ok(RangeOptions {
        revision: request.revision,
        limit: usize::try_from(request.limit).unwrap_or(0),
        count_only: request.count_only,
        keys_only: request.keys_only,
        sort_target,
        sort_order,
        filter: RevisionFilter {
            min_mod: request.min_mod_revision,
            max_mod: request.max_mod_revision,
            min_create: request.min_create_revision,
            max_create: request.max_create_revision,
        },
    })
}

/// Decodes a stored pair.
pub(super) fn decode(row: Bytes) -> Result<mvccpb::KeyValue, Failure> {
    Ok(mvccpb::KeyValue::decode(row)?)
}
