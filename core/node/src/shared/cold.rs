//! Reads of rows that are not in the page cache. They wait for the disk on other threads, many at a time.
//!
//! A check of the cache takes system calls. So checks get a small share of the time, and further reads go unchecked. All are
//! checked during an overdue sync, and after a miss until many in sequence have found their rows.
//!
//! Waking a thread costs more processor time than reading a page. So reads of single keys that arrive together share one.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::compare::CompareTarget;
use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_api::raft_request::{RaftRequest, RequestKind};
use stanchion_mvcc::{PlannedRead, Store};
use stanchion_raft::{Entry, EntryType};
use stanchion_replica::apply::{fails, range_options};
use stanchion_sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::StoreCell;

/// While no read has missed, checks take at most one part in this many of a thread's time.
const TIME_PER_CHECK: u32 = 50;
/// Period over which that share is averaged, so that it covers a burst of reads.
const BURST: Duration = Duration::from_secs(1);
/// Number of reads that are checked after a miss, and after the start.
const CHECKED_READS: u32 = 4096;
/// Maximum number of rows that are checked or loaded for a request. Further ones cause page faults.
const ROWS_MAX: usize = 10_000;
/// Maximum number of keys of a request that shares a thread. Larger requests would delay the others.
const SHARED_READS_MAX: usize = 4;
/// Maximum number of threads that wait for the disk.
const THREADS_MAX: usize = 64;

/// Finds and loads the missing rows of reads.
#[derive(Debug)]
pub(crate) struct ColdReads {
    store: Arc<StoreCell>,
    /// Number of further reads to check.
    to_check: AtomicU32,
    disk_may_hang: AtomicBool,
    budget: CheckBudget,
    /// Origin of the budget's times.
    clock: Instant,
    threads: Arc<Semaphore>,
    /// Reads of single keys that no thread has taken yet.
    waiting: Mutex<Batch>,
}

/// A token bucket for the duration of checks.
#[derive(Debug, Default)]
struct CheckBudget {
    /// Time at which the bucket is full again, in microseconds. A lost update only allows one more check.
    full_at: AtomicU64,
}

impl CheckBudget {
    fn full_at(&self) -> Duration {
        Duration::from_micros(self.full_at.load(Relaxed))
    }

    fn allows(&self, now: Duration) -> bool {
        self.full_at() < now + BURST
    }

    fn charge(&self, began: Duration, ended: Duration) {
        // A thread may have lost the processor during its check.
        let cost = (ended.saturating_sub(began) * TIME_PER_CHECK).min(BURST / 2);
        self.full_at.store((self.full_at().max(began) + cost).as_micros() as u64, Relaxed);
    }
}

/// Reads that one thread loads together.
#[derive(Debug, Default)]
struct Batch {
    reads: Vec<PlannedRead>,
    /// Their requests continue when these are dropped.
    requests: Vec<oneshot::Sender<()>>,
}

impl ColdReads {
    pub(crate) fn new(store: Arc<StoreCell>) -> Arc<ColdReads> {
        let threads = Arc::new(Semaphore::new(THREADS_MAX));
        Arc::new(ColdReads {
            store,
            to_check: CHECKED_READS.into(),
            disk_may_hang: false.into(),
            budget: CheckBudget::default(),
            clock: Instant::now(),
            threads,
            waiting: Mutex::default(),
        })
    }

    /// Returns a future that loads the rows of the planned reads, if some are known to be missing.
    pub(crate) fn loading(
        self: &Arc<Self>,
        plan: impl FnOnce(&mut Plan<'_>),
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        let reads = self.missing(plan)?;
        Some(Box::pin(self.clone().load(reads)))
    }

    /// Waits for the rows of `reads`. After a failure, the request loads them itself.
    async fn load(self: Arc<Self>, reads: Vec<PlannedRead>) {
        let (request, mut loaded) = oneshot::channel();
        if reads.len() > SHARED_READS_MAX || reads.iter().any(|read| !read.range_end.is_empty()) {
            let turn = self.threads.clone().acquire_owned().await.ok();
            self.start(Batch { reads, requests: vec![request] }, turn);
        } else {
            self.waiting.lock().add(reads, request);
            // The other requests of this thread add their reads meanwhile.
            tokio::task::yield_now().await;
            // Each request tries to start the batch, because any other one may be cancelled.
            let turn = tokio::select! {
                biased;
                _ = &mut loaded => return,
                turn = self.threads.clone().acquire_owned() => turn.ok(),
            };
            let batch = std::mem::take(&mut *self.waiting.lock());
            self.start(batch, turn);
        }
        let _ = loaded.await;
    }

    fn start(&self, batch: Batch, turn: Option<OwnedSemaphorePermit>) {
        if batch.reads.is_empty() {
            return;
        }
        let store = self.store.clone();
        drop(tokio::task::spawn_blocking(move || {
            store.reads.run(|| store.now().load(&batch.reads, ROWS_MAX));
            drop((turn, batch.requests));
        }));
    }

    /// Loads the rows that applying `entries` reads. The calling thread waits for all of them together.
    pub(crate) fn load_for(&self, entries: &[Entry]) {
        if let Some(reads) = self.missing(|plan| entries.iter().for_each(|entry| _ = plan.entry(entry))) {
            self.store.now().load(&reads, ROWS_MAX);
        }
    }

    /// Checks all reads while the disk may hang. An unchecked one could block its thread until the disk returns.
    pub(crate) fn suspect_disk(&self, may_hang: bool) {
        self.disk_may_hang.store(may_hang, Relaxed);
    }

    fn missing(&self, plan: impl FnOnce(&mut Plan<'_>)) -> Option<Vec<PlannedRead>> {
        if self.disk_may_hang.load(Relaxed)
            || self.to_check.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
        {
            return self.check(plan);
        }
        let began = Some(self.clock.elapsed()).filter(|now| self.budget.allows(*now))?;
        let missing = self.check(plan);
        self.budget.charge(began, self.clock.elapsed());
        missing
    }

    fn check(&self, plan: impl FnOnce(&mut Plan<'_>)) -> Option<Vec<PlannedRead>> {
        let store = self.store.now();
        let mut planned = Plan { store: &store, reads: Vec::new() };
        plan(&mut planned);
        let reads = planned.reads;
        if reads.is_empty() || store.is_cached(&reads, ROWS_MAX) {
            return None;
        }
        self.to_check.store(CHECKED_READS, Relaxed);
        Some(reads)
    }
}

impl Batch {
    fn add(&mut self, reads: Vec<PlannedRead>, request: oneshot::Sender<()>) {
        self.reads.extend(reads);
        self.requests.push(request);
    }
}

/// Collects the reads of requests.
pub(crate) struct Plan<'a> {
    store: &'a Store,
    reads: Vec<PlannedRead>,
}

impl Plan<'_> {
    /// Adds the pair that a key had at `revision`.
    pub(crate) fn pair(&mut self, key: &Bytes, revision: i64) {
        self.range(&pb::RangeRequest { key: key.clone(), revision, ..Default::default() });
    }

    pub(crate) fn range(&mut self, request: &pb::RangeRequest) {
        let (key, range_end) = (request.key.clone(), request.range_end.clone());
        self.reads.extend(range_options(request).map(|options| PlannedRead { key, range_end, options }));
    }

    /// Adds the compares that need rows, and the branch that will probably run. If the rows decide that, adds both.
    pub(crate) fn txn(&mut self, request: &pb::TxnRequest) {
        let before = self.reads.len();
        for pb::Compare { key, range_end, target, .. } in &request.compare {
            let is_of_row = [CompareTarget::Value as i32, CompareTarget::Lease as i32].contains(target);
            if is_of_row || !range_end.is_empty() {
                self.keys(key, range_end);
            }
        }
        let branches = match self.reads.len() > before {
            true => [&request.success[..], &request.failure],
            false if fails(&mut self.store.read(), &request.compare) => [&request.failure[..], &[]],
            false => [&request.success[..], &[]],
        };
        let operations = branches.into_iter().flatten().filter_map(|operation| operation.request.as_ref());
        operations.for_each(|operation| self.operation(operation));
    }

    fn operation(&mut self, operation: &Request) {
        match operation {
            Request::RequestRange(range) => self.range(range),
            Request::RequestPut(put) if put.prev_kv || put.ignore_value || put.ignore_lease => {
                self.pair(&put.key, 0)
            }
            Request::RequestDeleteRange(delete) if delete.prev_kv => {
                self.keys(&delete.key, &delete.range_end)
            }
            Request::RequestTxn(txn) => self.txn(txn),
            Request::RequestPut(_) | Request::RequestDeleteRange(_) => {}
        }
    }

    fn keys(&mut self, key: &Bytes, range_end: &Bytes) {
        self.reads.push(PlannedRead {
            key: key.clone(),
            range_end: range_end.clone(),
            ..PlannedRead::default()
        });
    }

    /// Returns `None` if the entry has no request for keys.
    fn entry(&mut self, entry: &Entry) -> Option<()> {
        let data = (entry.entry_type == EntryType::Normal).then(|| entry.data.clone())?;
        let operation = match RaftRequest::parse(data).ok()?.request? {
            (RequestKind::Put, body) => Request::RequestPut(Message::decode(body).ok()?),
            (RequestKind::DeleteRange, body) => Request::RequestDeleteRange(Message::decode(body).ok()?),
            (RequestKind::Txn, body) => Request::RequestTxn(Message::decode(body).ok()?),
            _ => return None,
        };
        self.operation(&operation);
        Some(())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::path::Path;

    use futures_util::FutureExt as _;
    use rustix::fs::{Advice, fadvise};
    use stanchion_api::raft_request::wrap;
    use stanchion_disk::RealDisk;
    use stanchion_mvcc::{Put, StoreOptions};

    use super::*;

    fn key(number: u32) -> Bytes {
        format!("k{number:05}").into()
    }

    fn compare(number: u32, target: CompareTarget) -> pb::TxnRequest {
        let compare = vec![pb::Compare { key: key(number), target: target.into(), ..Default::default() }];
        pb::TxnRequest { compare, ..Default::default() }
    }

    /// Opens a store with 400 large values. Removes the file from the page cache before the rows are mapped.
    fn cold_store(dir: &Path) -> Arc<StoreCell> {
        let (store, _) = Store::open(Arc::new(RealDisk), &dir.join("db"), &StoreOptions::default()).unwrap();
        let mut txn = store.write();
        (0..400).for_each(|number| _ = txn.put(Put::new(&key(number), &[7; 20_000])).unwrap());
        drop(txn.end());
        store.commit().unwrap();
        fadvise(std::fs::File::open(dir.join("db")).unwrap(), 0, None, Advice::DontNeed).unwrap();
        StoreCell::new(Arc::new(store))
    }

    #[tokio::test]
    async fn single_keys_are_loaded_together_also_if_the_first_request_is_cancelled() {
        let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let cold = ColdReads::new(cold_store(dir.path()));
        let loading = |number| cold.loading(|plan| plan.pair(&key(number), 0));
        let [mut first, mut second, third] = [100, 200, 300].map(|number| loading(number).unwrap());
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(first);
        third.await;
        assert_eq!([200, 300, 304].map(|number| loading(number).is_some()), [false, false, true]);
        second.await;
    }

    #[tokio::test]
    async fn missing_rows_are_loaded_without_their_neighbours() {
        // The usual temporary directory may be in memory, where no page is ever missing.
        let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let cold = ColdReads::new(cold_store(dir.path()));
        let is_missing = |number| cold.loading(|plan| plan.pair(&key(number), 0)).is_some();
        cold.loading(|plan| plan.pair(&key(100), 0)).unwrap().await;
        assert_eq!([96, 100, 104].map(is_missing), [true, false, true]);

        assert!(
            cold.loading(|plan| plan.txn(&compare(200, CompareTarget::Mod))).is_none(),
            "the index has it"
        );
        let txn = compare(200, CompareTarget::Value).encode_to_vec();
        let data = wrap(&pb::RequestHeader::default(), RequestKind::Txn, &txn);
        cold.load_for(&[Entry { data, ..Entry::default() }]);
        assert_eq!([196, 200, 204].map(is_missing), [true, false, true]);

        (0..CHECKED_READS).for_each(|_| assert!(!is_missing(100)));
        assert!(is_missing(300), "the budget covers the read");
        cold.budget.full_at.store(u64::MAX, Relaxed);
        assert!(is_missing(304), "after a miss, checks need no budget");
        (0..CHECKED_READS).for_each(|_| assert!(!is_missing(100)));
        assert!(!is_missing(308));
        cold.suspect_disk(true);
        assert!(is_missing(308));
    }

    #[test]
    fn checks_cover_all_reads_of_a_quiet_member_and_a_fiftieth_of_a_busy_one() {
        let checks_in_10_s = |pause| {
            let budget = CheckBudget::default();
            let times = (0..10_000_000).step_by(pause).map(Duration::from_micros);
            let checks = times.filter(|now| budget.allows(*now));
            checks.inspect(|now| budget.charge(*now, *now + Duration::from_micros(10))).count()
        };
        assert_eq!([1_000, 20].map(checks_in_10_s), [10_000, 22_000]);
    }
}
