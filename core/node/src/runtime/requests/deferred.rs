//! The rows of a deferred response in the store.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::response_op::Response;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Deferred, Encoded, RowSource};
use stanchion_mvcc::{DeferredRows, ReadTxn, Store};

use crate::shared::{Shared, damaged};

/// Creates a response that reads `ranges` from `snapshot`, or from later snapshots of `store`.
pub(crate) fn response<M>(
    header: pb::ResponseHeader,
    response: Response,
    ranges: Vec<DeferredRows>,
    snapshot: ReadTxn,
    store: &Arc<Store>,
    shared: &Shared,
) -> Encoded<M> {
    let (store, is_defragmenting) = (Arc::downgrade(store), shared.is_defragmenting.clone());
    let rows = Box::new(StoredRows { ranges, snapshot, store, kept_at: None, is_defragmenting });
    Encoded::from_deferred(&header, Deferred { response, rows })
}

struct StoredRows {
    ranges: Vec<DeferredRows>,
    snapshot: ReadTxn,
    /// Empty if a leader's snapshot has replaced the store.
    store: Weak<Store>,
    /// The size of the file in bytes at the time since which the snapshot must stay.
    kept_at: Option<u64>,
    is_defragmenting: Arc<AtomicBool>,
}

impl RowSource for StoredRows {
    fn sizes(&self) -> Vec<usize> {
        self.ranges.iter().map(DeferredRows::framed_len).collect()
    }

    fn memory(&self) -> usize {
        self.ranges.iter().map(DeferredRows::memory).sum()
    }

    fn piece_len(&self, range: usize, bytes: usize) -> usize {
        // The read itself reports an error.
        let piece = self.ranges.get(range).and_then(|rows| rows.clone().read(&self.snapshot, bytes).ok());
        piece.map_or(0, |piece| piece.into_framed().len())
    }

    fn read(&mut self, range: usize, bytes: usize) -> Result<Option<Bytes>, RpcError> {
        let Some(rows) = self.ranges.get_mut(range).filter(|rows| !rows.is_empty()) else { return Ok(None) };
        Ok(Some(rows.read(&self.snapshot, bytes).map_err(|error| damaged(&error))?.into_framed()))
    }

    fn refresh(&mut self) -> bool {
        let Some(store) = self.store.upgrade().filter(|_| self.kept_at.is_none()) else { return false };
        let later = store.read();
        if self.ranges.iter().all(|rows| matches!(rows.survive(&self.snapshot, &later), Ok(true))) {
            self.snapshot = later;
        } else {
            self.kept_at = Some(store.size());
        }
        self.kept_at.is_none()
    }

    fn is_obstacle(&self) -> bool {
        let has_doubled = |store: Arc<Store>| self.kept_at.is_some_and(|size| store.size() / 2 > size);
        self.is_defragmenting.load(Ordering::Relaxed) || self.store.upgrade().is_none_or(has_doubled)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use prost::Message as _;
    use stanchion_api::etcdserverpb::request_op::Request;
    use stanchion_api::raft_request::RequestKind;
    use stanchion_disk::SimDisk;
    use stanchion_member::{Caller, Reads as _, Writes as _};
    use stanchion_observe::metrics::Metrics;

    use super::*;
    use crate::runtime::Runtime;
    use crate::runtime::supervisor::tests::config;

    async fn start() -> Runtime {
        let metrics = Arc::new(Metrics::new(false).unwrap());
        Runtime::start_on(Arc::new(SimDisk::new(1)), config(Path::new("/data")), &metrics).await.unwrap()
    }

    fn txn(operations: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
        let success = operations.into_iter().map(|one| pb::RequestOp { request: Some(one) }).collect();
        pb::TxnRequest { success, ..Default::default() }
    }

    fn puts(value: u8) -> impl Iterator<Item = Request> {
        let put = move |key| pb::PutRequest {
            key: vec![b'k', key].into(),
            value: vec![value; 99].into(),
            ..Default::default()
        };
        (0..50).map(put).map(Request::RequestPut)
    }

    fn list() -> pb::RangeRequest {
        pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
    }

    async fn write(member: &Runtime, txn: pb::TxnRequest) -> Encoded<()> {
        member.handle.write(Caller::default(), RequestKind::Txn, txn.encode_to_vec().into()).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn deferred_responses_equal_whole_ones_also_after_a_compaction_of_their_rows() {
        let mut responses = Vec::new();
        for limit in [usize::MAX, 200] {
            let member = start().await;
            member.handle.limit_responses(Arc::new(move || limit));
            write(&member, txn(puts(1))).await;
            let range = || Request::RequestRange(list());
            let short = Request::RequestRange(pb::RangeRequest { limit: 1, ..list() });
            let nested = Request::RequestTxn(txn([short.clone(), range()]));
            let mut unsent = [
                member.handle.range(Caller::default(), list()).await.unwrap().untyped(),
                member.handle.read_txn(Caller::default(), txn([range(), short])).await.unwrap().untyped(),
                write(&member, txn([range()].into_iter().chain(puts(2)).chain([nested]))).await,
            ]
            .map(Encoded::into_deferred);
            assert!(unsent.iter().all(|response| response.is_ok() == (limit == 200)));
            assert!(unsent.iter_mut().flatten().all(|deferred| deferred.rows.refresh()));

            write(&member, txn(puts(3))).await;
            let compaction = pb::CompactionRequest { revision: 4, physical: true }.encode_to_vec();
            member
                .handle
                .propose(Caller::default(), RequestKind::Compaction, compaction.into())
                .await
                .unwrap();
            assert!(unsent.iter_mut().flatten().all(|deferred| !deferred.rows.refresh()));
            for is_running in [true, false] {
                member.handle.shared.set_defragmenting(is_running);
                assert!(unsent.iter().flatten().all(|deferred| deferred.rows.is_obstacle() == is_running));
            }
            let deferred = |deferred: Box<_>| Encoded::from_deferred(&Default::default(), *deferred);
            responses.push(unsent.map(|one| one.map_or_else(|whole| whole, deferred).into_bytes().unwrap()));
            member.stop().unwrap();
        }
        assert!(responses[0] == responses[1]);
    }
}
