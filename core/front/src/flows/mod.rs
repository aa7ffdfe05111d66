//! Protection of clients from each other: the table of flows, the queues for scarce resources, and the limits file.
//!
//! `scheduler`, `table`, `rates` and `window` are state machines. [`Flows`] gives them locks and a clock, and
//! `calls/turns.rs` selects the resources of each request. A request takes memory before any other resource, so waits form no
//! cycle. No queue waits for a client's network: `connection/transfers.rs` counts that memory.

mod flow;
mod gate;
mod limits;
mod lost_writes;
pub(crate) mod passwords;
mod rates;
mod rules;
mod scheduler;
mod shares;
mod sizes;
mod table;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use stanchion_member::Budget;
use stanchion_member::flows::{FlowReport, FlowUsage, Usage};
use stanchion_member::refusal::{RpcError, TIMEOUT, TOO_MANY_REQUESTS};
use stanchion_observe::metrics::Metrics;
use stanchion_sync::{Mutex, RwLock};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

pub(crate) use self::flow::{Flow, Prefix};
use self::gate::Gate;
pub(crate) use self::gate::Permit;
use self::limits::InForce;
pub use self::limits::LimitsFile;
use self::scheduler::Sizes;
use self::shares::Shares;
pub(crate) use self::sizes::Claim;
use self::table::Table;
use self::window::{Sample, WINDOW_MIN, Window};
use crate::connection::origin::Origin;
use crate::connection::transfers::Transfers;

/// Size from which a message or a read needs a turn, in bytes.
pub(crate) const LARGE: usize = 64 << 10;
/// Memory of a waiting call without its message, in bytes.
pub(crate) const CALL_BYTES: usize = 2 << 10;
/// Amount of a write without its bytes. About 1,500 small writes fill the smallest window.
const WRITE_BYTES: usize = 1 << 10;
/// Size from which a read occupies a processor alone, in bytes.
pub(crate) const READ_BYTES_MAX: usize = 4 << 20;
/// Maximum wait in a queue. kube-apiserver ends its own requests after this time.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Number of tables. Threads use different ones, so that they rarely wait for each other.
const TABLES: usize = 8;

/// A resource with a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    /// Bytes of large requests.
    Memory,
    /// Bytes of writes between proposal and result.
    Writes,
    /// Processors for large reads, in bytes of their results.
    Reads,
    /// Event loops for large watch responses. A stream needs a turn for each, so it would fall behind in the queue of reads.
    Events,
    /// Threads that hash passwords.
    Passwords,
}

impl Resource {
    const ALL: [Resource; 5] = [Self::Memory, Self::Writes, Self::Reads, Self::Events, Self::Passwords];

    fn name(self) -> &'static str {
        ["memory", "writes", "reads", "events", "passwords"][self as usize]
    }

    fn sizes(self, budget: Budget) -> Sizes {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let (main, reserve) = match self {
            Resource::Memory => (budget.requests() / 4 * 3, budget.requests() / 4),
            Resource::Writes => (WINDOW_MIN, WINDOW_MIN / 4),
            // The other processors remain for connections and raft.
            Resource::Reads | Resource::Events => (READ_BYTES_MAX * processors.div_ceil(2), READ_BYTES_MAX),
            Resource::Passwords => (passwords::threads(), 0),
        };
        Sizes { main, reserve }
    }
}

/// The sender of a request. It is shared, because each copy would enlarge the future of every call.
pub(crate) type Requester = Arc<RequesterParts>;

/// The parts of a [`Requester`].
#[derive(Clone, Debug)]
pub(crate) struct RequesterParts {
    pub(crate) flow: Flow,
    pub(crate) origin: Origin,
    /// Whether the request has its memory. No later queue refuses it.
    pub(crate) is_admitted: bool,
}

/// The place of a write in the window.
pub(crate) struct WriteTurn {
    permit: Permit,
    sample: Sample,
    began: Instant,
}

/// A call in a queue. Dropping it returns its memory, and counts its time.
struct Queued<'a> {
    flows: &'a Flows,
    flow: &'a Flow,
    bytes: usize,
    began: Instant,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.flows.waiting.lock().change(self.flow, self.bytes, 0);
        let waited_micros = micros(self.began.elapsed());
        self.flows.count(self.flow, &Usage { waited_micros, ..Usage::default() });
    }
}

pub(crate) fn micros(time: Duration) -> u64 {
    time.as_secs() * 1_000_000 + u64::from(time.subsec_micros())
}

/// The flows of one server.
pub(crate) struct Flows {
    began: Instant,
    budget: Budget,
    metrics: Arc<Metrics>,
    tables: [Mutex<Table>; TABLES],
    gates: [Arc<Gate>; Resource::ALL.len()],
    /// Memory of the calls in all queues, in bytes.
    waiting: Mutex<Shares>,
    window: Mutex<Window>,
    /// A write has found no room in the window.
    window_filled: Notify,
    pub(crate) transfers: Arc<Transfers>,
    overdraft: Arc<Semaphore>,
    /// Whether `limits` has a value. Without a limits file, a request takes no lock for it.
    has_limits: AtomicBool,
    limits: RwLock<Option<Arc<InForce>>>,
    /// Reason why the present limits file is not in force, or empty.
    limits_error: Mutex<String>,
}

impl Flows {
    pub(crate) fn new(budget: Budget, metrics: Arc<Metrics>) -> Flows {
        Flows {
            began: Instant::now(),
            budget,
            metrics,
            tables: Default::default(),
            gates: Resource::ALL.map(|resource| Gate::new(resource.sizes(budget))),
            waiting: Mutex::default(),
            window: Mutex::new(Window::new(budget.requests())),
            window_filled: Notify::new(),
            transfers: Transfers::new(budget.transfers()),
            overdraft: Arc::new(Semaphore::new(budget.overdraft().min(Semaphore::MAX_PERMITS))),
            has_limits: AtomicBool::new(false),
            limits: RwLock::default(),
            limits_error: Mutex::default(),
        }
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn gate(&self, resource: Resource) -> &Arc<Gate> {
        &self.gates[resource as usize]
    }

    /// Takes an amount of a resource in the turn of the flow. The request occupies `bytes` while it waits.
    ///
    /// # Errors
    /// The waiting calls of this client use up their memory, or the wait is too long.
    pub(crate) async fn take(
        &self,
        resource: Resource,
        requester: &Requester,
        amount: usize,
        bytes: usize,
    ) -> Result<Permit, RpcError> {
        if let Some(permit) = self.gate(resource).try_take(&requester.flow, amount) {
            return Ok(permit);
        }
        // Boxed, because most calls do not wait, and their futures should stay small.
        Box::pin(async move {
            let (bytes, most) =
                (if requester.is_admitted { 0 } else { bytes + CALL_BYTES }, self.budget.waiting());
            if bytes > 0
                && !self.waiting.lock().try_add(&requester.flow, bytes, [most, most / 16 * 15, most / 8 * 7])
            {
                return Err(self.refuse(requester, resource.name(), TOO_MANY_REQUESTS));
            }
            timeout(WAIT_MAX, self.wait(resource, requester, amount, bytes)).await.map_err(|_| TIMEOUT)
        })
        .await
    }

    /// Takes a processor for the `work` of a call that is admitted.
    pub(crate) async fn take_processor(&self, of: Resource, requester: &Requester, work: usize) -> Permit {
        let amount = work.clamp(1, READ_BYTES_MAX);
        match self.gate(of).try_take(&requester.flow, amount) {
            Some(permit) => permit,
            None => self.wait(of, requester, amount, 0).await,
        }
    }

    /// Takes `bytes` from the overdraft of the budget, if it has them.
    pub(crate) fn overdraw(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.overdraft.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()
    }

    async fn wait(&self, resource: Resource, requester: &Requester, amount: usize, bytes: usize) -> Permit {
        let _queued = Queued { flows: self, flow: &requester.flow, bytes, began: Instant::now() };
        self.metrics.clients.delayed.with_label_values(&[resource.name()]).inc();
        self.gate(resource).enqueue(&requester.flow, amount).turn().await
    }

    /// Takes a place in the window for a write of `bytes`, whose ranges need `work`.
    pub(crate) async fn begin_write(
        &self,
        requester: &Requester,
        bytes: usize,
        work: usize,
    ) -> Result<WriteTurn, RpcError> {
        let amount = bytes + WRITE_BYTES + work.min(WINDOW_MIN);
        let (permit, has_waited) = match self.gate(Resource::Writes).try_take(&requester.flow, amount) {
            Some(permit) => (permit, false),
            None => {
                self.window_filled.notify_one();
                (self.take(Resource::Writes, requester, amount, bytes).await?, true)
            }
        };
        let window = self.window.lock().size;
        let sample = Sample { window, began_alone: permit.is_first(), has_waited, delay: None };
        Ok(WriteTurn { permit, sample, began: Instant::now() })
    }

    /// Adapts the window to the delay of a write. Returns its place.
    pub(crate) fn end_write(&self, turn: WriteTurn, is_applied: bool) -> Permit {
        let sample = Sample { delay: is_applied.then(|| turn.began.elapsed()), ..turn.sample };
        let mut window = self.window.lock();
        let before = window.open_bytes();
        window.measure(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(), sample);
        if window.open_bytes() != before {
            self.gate(Resource::Writes).change(|scheduler| scheduler.sizes.main = window.open_bytes());
        }
        turn.permit
    }

    /// Frees the places of [lost writes](lost_writes) in the window. `probe` proposes an entry, and says whether it was applied.
    pub(crate) async fn free_lost_writes<P: Future<Output = bool>>(&self, probe: impl Fn() -> P) {
        loop {
            self.window_filled.notified().await;
            lost_writes::free(self.gate(Resource::Writes), &probe).await;
        }
    }

    /// Counts a refusal, and returns `error`.
    pub(crate) fn refuse(&self, requester: &Requester, reason: &str, error: RpcError) -> RpcError {
        self.metrics.clients.refused.with_label_values(&[reason]).inc();
        self.count(&requester.flow, &Usage { refused: 1, ..Usage::default() });
        error
    }

    /// Adds traffic to the table.
    pub(crate) fn count(&self, flow: &Flow, usage: &Usage) {
        self.count_ended(Instant::now(), flow, usage);
    }

    /// The same for a caller that has just read the clock.
    pub(crate) fn count_ended(&self, now: Instant, flow: &Flow, usage: &Usage) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static NUMBER: usize = THREADS.fetch_add(1, Ordering::Relaxed) % TABLES);
        self.tables[NUMBER.with(|number| *number)].lock().add(now - self.began, flow, usage);
    }

    pub(crate) fn report(&self) -> FlowReport {
        let now = self.now();
        let mut sums = BTreeMap::<_, Usage>::new();
        for row in self.tables.iter().flat_map(|table| table.lock().rows(now)) {
            *sums.entry((row.client, row.prefix)).or_default() += &row.usage;
        }
        let mut report = FlowReport {
            millis: micros(Table::span(now)) / 1000,
            flows: sums
                .into_iter()
                .map(|((client, prefix), usage)| FlowUsage { client, prefix, usage })
                .collect(),
            limits_error: self.limits_error.lock().clone(),
            ..FlowReport::default()
        };
        if let Some(limits) = self.limits() {
            limits.describe(&mut report);
        }
        report
    }

    pub(crate) fn set_gauges(&self) {
        let gauge = |value: usize| i64::try_from(value).unwrap_or(i64::MAX);
        let families = &self.metrics.clients;
        for resource in Resource::ALL {
            families.waiting.with_label_values(&[resource.name()]).set(gauge(self.gate(resource).state().1));
        }
        families.message_bytes.set(gauge(self.gate(Resource::Memory).state().0 + self.transfers.used()));
        families.budget_bytes.set(gauge(self.budget.0));
    }
}
