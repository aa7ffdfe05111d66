//! Reads of the current store, and the estimate whether one is short enough for a serving thread.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_api::etcdserverpb::response_op::Response;
use stanchion_api::mvccpb::KeyValue;
use stanchion_mvcc::{DeferredRows, KeyRange, RangeOptions, RangeResult, Store};
use stanchion_replica::apply::{Deferral, DeferredTxn, Failure, Reply, fails, range_options, read_txn};

use crate::runtime::requests::deferred;
use crate::runtime::requests::replies::{encode, error_of};
use crate::shared::{Shared, StoreCell, Trace, UNTRUSTED};
use stanchion_member::flows::ROW_COST;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Answer, Caller, Encoded, Identity};

/// Maximum number of pairs in a short read, which takes some tenths of a millisecond.
const SHORT_READ_PAIRS: u64 = 1_000;
/// Maximum expected size of a short read in bytes, computed from the average size of a pair.
const SHORT_READ_BYTES: u64 = 512 << 10;
/// The same for pairs from the store's cache. Copying them takes less time than sending them.
const CACHED_READ_BYTES: u64 = 1 << 20;

/// Size of the pairs from which a response shares their memory with the store's cache, in bytes.
const SHARED_BYTES: usize = 16 << 10;
/// Minimum time that the store keeps the result of a long range.
const CACHE_PERIOD: Duration = Duration::from_secs(15);

/// Reads a range after `barrier`, which a linearizable read has.
pub(crate) fn range(
    shared: Arc<Shared>,
    barrier: Option<impl Future<Output = Result<(), RpcError>> + Send + 'static>,
    caller: Caller,
    request: pb::RangeRequest,
) -> Answer<Encoded<pb::RangeResponse>> {
    let mut trace = Trace::since("range", Instant::now());
    Box::pin(async move {
        let may_read = |identity: &Identity| identity.check_read(&request.key, &request.range_end);
        let (identity, began) = begin_read(barrier, &shared, &caller, &mut trace, may_read).await?;
        if let Some(loading) = shared.cold.loading(|plan| plan.range(&request)) {
            loading.await;
        }
        let store = shared.store.now();
        let options = range_options(&request).map_err(error_of)?;
        let (snapshot, range) = (store.read(), KeyRange::from_request(&request.key, &request.range_end));
        let read = store.range_within(&snapshot, range, &options, shared.response_bytes_max());
        let rows = read
            .as_ref()
            .ok()
            .map(|(result, deferred)| deferred.as_ref().map_or(result.rows.len(), DeferredRows::len));
        let ended = trace.step("range keys from the store");
        shared.request_metrics.range(&request, ended - began, rows);
        let (result, deferred) = read.map_err(|error| read_failed(&shared, error.into()))?;
        shared.access.confirm(identity.as_ref())?;
        let revision = snapshot.revision();
        let header = shared.header(revision);
        let answer = match deferred {
            None => range_response(result, header),
            Some(deferred) => {
                let (kvs, more, count) = (vec![KeyValue::default()], result.more, result.count as i64);
                let response = pb::RangeResponse { header: Some(header), kvs, more, count };
                deferred::response(
                    header,
                    Response::ResponseRange(response),
                    vec![deferred],
                    snapshot,
                    &store,
                    &shared,
                )
            }
        };
        let answer = answer.with_rows(rows.unwrap_or(0));
        trace.step("assemble the response");
        trace.end(|| {
            let key = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
            vec![
                ("range_begin", key(&request.key)),
                ("range_end", key(&request.range_end)),
                ("response_count", rows.unwrap_or(0).to_string()),
                ("response_revision", revision.to_string()),
            ]
        });
        Ok(answer)
    })
}

/// Builds an encoded range response around the stored key-value pairs without decoding them.
fn range_response(result: RangeResult, header: pb::ResponseHeader) -> Encoded<pb::RangeResponse> {
    let head = pb::RangeResponse { header: Some(header), ..Default::default() };
    let tail = pb::RangeResponse { more: result.more, count: result.count as i64, ..Default::default() };
    let (head, tail) = (head.encode_to_vec(), tail.encode_to_vec());
    if result.rows.framed().len() < SHARED_BYTES {
        return Encoded::from_bytes(result.rows.framed_between(&head, &tail));
    }
    Encoded::from_parts(head.into(), vec![result.rows.into_framed(), tail.into()])
}

/// Frees the cached results of ranges that clients no longer read. Ends when the member stops.
pub(crate) async fn keep_trimming_cache(store: Weak<StoreCell>) {
    loop {
        tokio::time::sleep(CACHE_PERIOD).await;
        let Some(store) = store.upgrade() else { return };
        store.now().trim_range_cache();
    }
}

/// Converts a read error into etcd's error.
pub(crate) fn read_failed(shared: &Shared, failure: Failure) -> RpcError {
    match failure {
        Failure::Refused(refusal) => error_of(refusal),
        Failure::Store(error) => shared.refusal_of(&error),
    }
}

/// Whether a read-only transaction needs a barrier.
pub(crate) fn is_linearizable(request: &pb::TxnRequest) -> bool {
    let waits = |op: &pb::RequestOp| matches!(&op.request, Some(Request::RequestRange(r)) if !r.serializable);
    request.success.iter().chain(&request.failure).any(waits)
}

/// Runs a read-only transaction after `barrier`, which a [linearizable](is_linearizable) one has.
pub(crate) fn txn(
    shared: Arc<Shared>,
    barrier: Option<impl Future<Output = Result<(), RpcError>> + Send + 'static>,
    caller: Caller,
    request: pb::TxnRequest,
) -> Answer<Encoded<pb::TxnResponse>> {
    Box::pin(async move { run_txn(&shared, barrier, &caller, &request).await.map(|(answer, _)| answer) })
}

/// Whether a transaction probably fails without writing, and reads little. The state may change until it is answered.
pub(crate) fn seems_to_fail(store: &Store, request: &pb::TxnRequest) -> bool {
    let mut operations = request.failure.iter().map(|operation| &operation.request);
    let reads = operations.all(|op| matches!(op, Some(Request::RequestRange(r)) if is_short_read(store, r)));
    reads && fails(&mut store.read(), &request.compare)
}

/// Runs a transaction without its success branch after `barrier`. Returns `None` if it must be proposed.
pub(crate) fn failed_txn(
    shared: Arc<Shared>,
    barrier: impl Future<Output = Result<(), RpcError>> + Send + 'static,
    caller: Caller,
    request: pb::TxnRequest,
) -> Answer<Option<Encoded<pb::TxnResponse>>> {
    Box::pin(async move {
        let (answer, succeeded) = run_txn(&shared, Some(barrier), &caller, &request).await?;
        Ok((!succeeded).then_some(answer))
    })
}

/// Returns the response of a read-only transaction, and whether its compares hold.
async fn run_txn(
    shared: &Shared,
    barrier: Option<impl Future<Output = Result<(), RpcError>>>,
    caller: &Caller,
    request: &pb::TxnRequest,
) -> Result<(Encoded<pb::TxnResponse>, bool), RpcError> {
    let mut trace = Trace::since("transaction", Instant::now());
    let may_read = |identity: &Identity| check_read_txn(identity, request);
    let (identity, began) = begin_read(barrier, shared, caller, &mut trace, may_read).await?;
    if let Some(loading) = shared.cold.loading(|plan| plan.txn(request)) {
        loading.await;
    }
    let (mut snapshot, mut deferral) =
        (shared.store.now().read(), Deferral::beyond(shared.response_bytes_max()));
    let response =
        read_txn(&mut snapshot, request, &mut deferral).map_err(|failure| read_failed(shared, failure));
    shared.request_metrics.read_txn(request, began, response.is_ok());
    trace.step("read the operations' ranges");
    let response = response?;
    let succeeded = response.succeeded;
    let rows = response.responses.iter().map(|op| match &op.response {
        Some(Response::ResponseRange(range)) => range.kvs.len(),
        _ => 0,
    });
    // A deferred range has one pair in the place of its rows.
    let rows = rows.chain(deferral.rows.iter().map(|rows| rows.len() - 1)).sum();
    shared.access.confirm(identity.as_ref())?;
    trace.end(|| vec![("read_only", "true".to_owned())]);
    let reply = match deferral.rows {
        rows if rows.is_empty() => Reply::Txn(response),
        rows => Reply::DeferredTxn(Box::new(DeferredTxn { response, rows, snapshot })),
    };
    Ok((encode(reply, shared).with_rows(rows), succeeded))
}

/// Waits for `barrier`, which a linearizable read has, and checks the caller's permissions. Returns the caller, and the
/// time at which the read itself begins.
async fn begin_read(
    barrier: Option<impl Future<Output = Result<(), RpcError>>>,
    shared: &Shared,
    caller: &Caller,
    trace: &mut Trace,
    may_read: impl FnOnce(&Identity) -> Result<(), RpcError>,
) -> Result<(Option<Identity>, Instant), RpcError> {
    // A cluster that yields may have no quorum. Its clients should not wait for one.
    if shared.supervision.yields() {
        return Err(refusal::SECOND_CLUSTER);
    }
    let began = if let Some(barrier) = barrier {
        barrier.await?;
        // etcd's name of the step.
        trace.step("agreement among raft nodes before linearized reading")
    } else {
        Instant::now()
    };
    if shared.supervision.yields() {
        return Err(refusal::SECOND_CLUSTER);
    }
    if shared.supervision.refuses_keys() {
        return Err(UNTRUSTED);
    }
    // The server may read everything, so a change of users must not fail its reads.
    let identity = if *caller == Caller::Server { None } else { shared.access.identify(caller)? };
    identity.as_ref().map_or(Ok(()), may_read)?;
    Ok((identity, began))
}

/// Checks that a user may read all keys of a read-only transaction.
fn check_read_txn(identity: &Identity, request: &pb::TxnRequest) -> Result<(), RpcError> {
    for compare in &request.compare {
        identity.check_read(&compare.key, &compare.range_end)?;
    }
    for operation in request.success.iter().chain(&request.failure) {
        if let Some(Request::RequestRange(range)) = &operation.request {
            identity.check_read(&range.key, &range.range_end)?;
        }
    }
    Ok(())
}

/// Estimates the processor time of [`range`] from the keys of the current revision and the average size of a pair, in bytes.
pub(crate) fn work(store: &Store, request: &pb::RangeRequest) -> usize {
    if request.count_only {
        return 0;
    }
    let (txn, range) = (store.read(), KeyRange::from_request(&request.key, &request.range_end));
    let keys = txn.count(range, 0).unwrap_or(0);
    let rows = if request.limit > 0 { keys.min(request.limit.unsigned_abs()) } else { keys };
    // The size includes the history, which has at least one pair for each revision.
    let pairs = store.key_count().max(store.revision().abs_diff(store.compact_revision())).max(1);
    // The single row that a lock asks for costs no more than a point read.
    let row_bytes = if request.keys_only || request.limit == 1 { 0 } else { store.size_in_use() / pairs };
    // Sorting and filters visit all keys.
    let options = range_options(request).map(|options| RangeOptions { revision: 0, ..options });
    let visited = options.ok().and_then(|options| txn.pairs_at_most(range, &options)).unwrap_or(keys);
    usize::try_from(rows * row_bytes + visited * ROW_COST).unwrap_or(usize::MAX)
}

/// Whether [`range`] takes no longer than the other work of a serving thread for the call.
pub(crate) fn is_short_range(store: &Store, request: &pb::RangeRequest) -> bool {
    let is_cached = || {
        let range = KeyRange::from_request(&request.key, &request.range_end);
        let size =
            range_options(request).ok().and_then(|options| store.estimate_cached_range(range, &options));
        size.is_some_and(|size| size.pairs <= SHORT_READ_PAIRS && size.bytes <= CACHED_READ_BYTES)
    };
    is_short_read(store, request) || is_cached()
}

/// Whether a read without the store's cache is that short.
fn is_short_read(store: &Store, request: &pb::RangeRequest) -> bool {
    if request.range_end.is_empty() {
        return true;
    }
    // An invalid request fails immediately.
    let Ok(options) = range_options(request) else { return true };
    let range = KeyRange::from_request(&request.key, &request.range_end);
    let Some(pairs) = store.read().pairs_at_most(range, &options) else { return false };
    // The size includes old revisions and the tree, so this is an overestimate.
    let average = store.size_in_use() / store.key_count().max(1);
    pairs <= SHORT_READ_PAIRS && (options.keys_only || pairs.saturating_mul(average) <= SHORT_READ_BYTES)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stanchion_disk::RealDisk;
    use stanchion_mvcc::{Put, StoreOptions};

    use super::*;

    #[test]
    fn history_does_not_enlarge_the_work_of_a_range() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let (store, _) = Store::open(Arc::new(RealDisk), &path, &StoreOptions::default()).unwrap();
        for _ in 0..200 {
            let mut txn = store.write();
            txn.put(Put::new(b"k1", &[0; 10_000])).unwrap();
            let _ = txn.end();
        }
        store.commit().unwrap();
        let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        assert!((5_000..50_000).contains(&work(&store, &all)));
        assert!(work(&store, &pb::RangeRequest { limit: 1, ..all }) < 1_000);
    }

    #[test]
    fn short_reads_have_few_pairs_and_few_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let (store, _) = Store::open(Arc::new(RealDisk), &path, &StoreOptions::default()).unwrap();
        let all = || pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let one = pb::RangeRequest { key: "k1".into(), ..Default::default() };
        assert!(is_short_read(&store, &all()), "nothing");
        let fill = |count: u64, value: &str| {
            let mut txn = store.write();
            for n in 0..count {
                txn.put(Put::new(format!("k{n:05}").as_bytes(), value.as_bytes())).unwrap();
            }
            let _ = txn.end();
            store.commit().unwrap();
        };
        fill(SHORT_READ_PAIRS, "v");
        assert!(is_short_read(&store, &all()));
        assert!(!is_short_read(&store, &pb::RangeRequest { revision: 1, ..all() }), "the past is walked");
        fill(SHORT_READ_PAIRS + 1, "v");
        assert!(!is_short_read(&store, &all()));
        assert!(is_short_read(&store, &pb::RangeRequest { limit: 10, ..all() }));
        assert!(is_short_read(&store, &pb::RangeRequest { count_only: true, ..all() }));
        assert!(is_short_read(&store, &one));

        // A page of a list is short while its rows are cached.
        fill(SHORT_READ_PAIRS, &"v".repeat(1024));
        let page = pb::RangeRequest { limit: 500, revision: store.revision(), ..all() };
        fill(1, "v");
        assert!(!is_short_range(&store, &page));
        store.range(KeyRange::ALL, &range_options(&all()).unwrap()).unwrap();
        assert!(is_short_range(&store, &page));
        assert!(!is_short_range(&store, &all()));

        fill(SHORT_READ_PAIRS, &"v".repeat(4096));
        assert!(!is_short_read(&store, &pb::RangeRequest { limit: 500, ..all() }), "2 MB");
        assert!(is_short_read(&store, &pb::RangeRequest { limit: 500, keys_only: true, ..all() }));
        assert!(is_short_read(&store, &pb::RangeRequest { limit: 50, ..all() }));

        // A transaction that fails is answered on the serving thread only if it then reads little.
        let op = |request| pb::RequestOp { request: Some(request) };
        let range = |range| op(Request::RequestRange(range));
        let txn = |version, failure| {
            let target_union = Some(pb::compare::TargetUnion::Version(version));
            let compare = vec![pb::Compare { key: "k00001".into(), target_union, ..Default::default() }];
            pb::TxnRequest { compare, failure, ..Default::default() }
        };
        assert!(seems_to_fail(&store, &txn(9, Vec::new())));
        assert!(seems_to_fail(&store, &txn(9, vec![range(one.clone())])));
        assert!(!seems_to_fail(&store, &txn(4, vec![range(one.clone())])), "the compare holds");
        assert!(!seems_to_fail(&store, &txn(9, vec![range(one), range(all())])), "a long read");
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        assert!(!seems_to_fail(&store, &txn(9, vec![op(Request::RequestPut(put))])), "a write");
    }
}
