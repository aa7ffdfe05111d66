//! Protection of clients from each other: the table of flows, the queues for scarce resources, and the limits file.
//!
//! `scheduler`, `table`, `rates` and `stalls` are state machines. [`Flows`] gives them locks and a clock, and
//! `calls/turns.rs` selects the resources of each request. A request takes memory before any other resource, and does not wait
//! for memory while it holds some. Waits therefore form no cycle.

mod flow;
mod gate;
mod limits;
mod rates;
mod rules;
mod scheduler;
mod sizes;
mod stalls;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_member::flows::{FlowReport, FlowUsage, Usage};
use stanchion_member::refusal::{RpcError, TOO_MANY_REQUESTS};
use stanchion_member::{Budget, Encoded};
use stanchion_observe::metrics::Metrics;
use stanchion_sync::{Mutex, RwLock};
use tokio::time::timeout;

pub(crate) use self::flow::{Client, Flow, Prefix};
use self::gate::Gate;
pub(crate) use self::gate::Permit;
use self::limits::InForce;
pub use self::limits::LimitsFile;
use self::scheduler::Sizes;
pub(crate) use self::sizes::Claim;
use self::stalls::Stalls;
use self::table::Table;
use crate::connection::origin::Origin;
use crate::services::passwords;

/// Size from which a message needs memory from the budget, in bytes. Point reads and lease renewals are smaller.
pub(crate) const LARGE: usize = 64 << 10;
/// Memory of a waiting call without its message, in bytes.
pub(crate) const CALL_BYTES: usize = 2 << 10;
/// Amount of a write without its bytes. About 1,500 small writes are in progress at a time. With 500, the batches of 1,000
/// clients are smaller, and a put costs a third more CPU time.
pub(crate) const WRITE_BYTES: usize = 1 << 10;
/// Bytes of writes between proposal and result. More would only lengthen the wait of each write for the log and the applier.
const WRITES_BYTES: usize = 2 << 20;
/// Size from which a read occupies a processor alone, in bytes.
pub(crate) const READ_BYTES_MAX: usize = 4 << 20;
/// Maximum wait in a queue. kube-apiserver ends its own requests after this time.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Maximum time between two searches of a waiting request for overdue transfers.
const STALL_CHECK: Duration = Duration::from_secs(1);
/// Number of tables. Threads use different ones, so that they rarely wait for each other.
const TABLES: usize = 8;

/// A resource with a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Bytes of large messages.
    Memory,
    /// Bytes of writes between proposal and result.
    Writes,
    /// Processors for large reads, in bytes of their results.
    Reads,
    /// Threads that hash passwords.
    Passwords,
}

impl Lane {
    const ALL: [Lane; 4] = [Lane::Memory, Lane::Writes, Lane::Reads, Lane::Passwords];

    fn name(self) -> &'static str {
        ["memory", "writes", "reads", "passwords"][self as usize]
    }

    fn sizes(self, budget: Budget) -> Sizes {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let (main, reserve) = match self {
            Lane::Memory => (budget.messages() / 4 * 3, budget.messages() / 4),
            Lane::Writes => (WRITES_BYTES, WRITES_BYTES / 4),
            // The other processors remain for connections and raft.
            Lane::Reads => (READ_BYTES_MAX * processors.div_ceil(2), READ_BYTES_MAX),
            Lane::Passwords => (passwords::threads(), 0),
        };
        let narrow = if self == Lane::Writes { main / 8 } else { main };
        Sizes { main: main.max(1), narrow, reserve, queue_bytes: budget.waiting() }
    }
}

/// The sender of a request. It is shared, because each copy would enlarge the future of every call.
pub(crate) type Party = Arc<Sender>;

/// The parts of a [`Party`].
#[derive(Clone, Debug)]
pub(crate) struct Sender {
    pub(crate) flow: Flow,
    pub(crate) origin: Origin,
    /// Memory for each byte of an encoded response. It is more than 1 if the response becomes JSON.
    pub(crate) expansion: usize,
}

/// Memory of a large message. Dropping it returns the memory to the budget.
#[derive(Debug)]
pub struct Room {
    _permit: Permit,
    /// The deadline, while the client transfers the message.
    transfer: Option<(Arc<Mutex<Stalls<Origin>>>, stalls::Key)>,
}

impl Room {
    /// Ends the deadline of a request, because all its bytes have arrived.
    pub(crate) fn arrived(&mut self) {
        if let Some((stalls, key)) = self.transfer.take() {
            stalls.lock().end(key);
        }
    }

    /// Makes a response keep this memory until it is sent.
    pub(crate) fn until_sent<M>(self, response: Encoded<M>) -> Encoded<M> {
        response.followed_by(keeping(Bytes::new(), self))
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.arrived();
    }
}

/// Returns `bytes`, which drop `owner` with their last clone.
pub(crate) fn keeping<T: Send + 'static>(bytes: Bytes, owner: T) -> Bytes {
    struct Keeping<T>(Bytes, T);
    impl<T> AsRef<[u8]> for Keeping<T> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Keeping(bytes, owner))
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
    gates: [Arc<Gate>; Lane::ALL.len()],
    stalls: Arc<Mutex<Stalls<Origin>>>,
    stall_check: Duration,
    /// Whether `limits` has a value. Without a limits file, a request takes no lock for it.
    has_limits: AtomicBool,
    limits: RwLock<Option<Arc<InForce>>>,
    /// Reason why the present limits file is not in force, or empty.
    limits_error: Mutex<String>,
}

impl Flows {
    /// A transfer may take `patience` in addition to the time for its bytes.
    pub(crate) fn new(budget: Budget, patience: Duration, metrics: Arc<Metrics>) -> Flows {
        Flows {
            began: Instant::now(),
            budget,
            metrics,
            tables: Default::default(),
            gates: Lane::ALL.map(|lane| Gate::new(lane.sizes(budget))),
            stalls: Arc::new(Mutex::new(Stalls::new(patience))),
            stall_check: patience.min(STALL_CHECK),
            has_limits: AtomicBool::new(false),
            limits: RwLock::default(),
            limits_error: Mutex::default(),
        }
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub(crate) fn gate(&self, lane: Lane) -> &Arc<Gate> {
        &self.gates[lane as usize]
    }

    /// Takes an amount of a resource in the turn of the flow. The request occupies `bytes` while it waits.
    ///
    /// # Errors
    /// The queue is full for this flow, or the wait is too long.
    pub(crate) async fn take(
        &self,
        lane: Lane,
        party: &Party,
        amount: usize,
        bytes: usize,
    ) -> Result<Permit, RpcError> {
        if let Some(permit) = self.gate(lane).try_take(&party.flow, amount) {
            return Ok(permit);
        }
        // Boxed, because most calls do not wait, and their futures should stay small.
        let waited = Box::pin(self.wait(lane, party, amount, bytes + CALL_BYTES, WAIT_MAX)).await;
        waited.ok_or_else(|| self.refuse(party, lane.name(), TOO_MANY_REQUESTS))
    }

    /// Takes an amount for a stream, which is never refused.
    pub(crate) async fn take_patiently(&self, lane: Lane, party: &Party, amount: usize) -> Permit {
        let gate = self.gate(lane);
        match gate.try_take(&party.flow, amount) {
            Some(permit) => permit,
            None => self.wait(lane, party, amount, 0, Duration::MAX).await.unwrap_or_else(|| gate.nothing()),
        }
    }

    async fn wait(
        &self,
        lane: Lane,
        party: &Party,
        amount: usize,
        bytes: usize,
        most: Duration,
    ) -> Option<Permit> {
        let mut waiting = self.gate(lane).enqueue(&party.flow, amount, bytes)?;
        self.metrics.clients.delayed.with_label_values(&[lane.name()]).inc();
        let began = self.now();
        let mut counted = began;
        loop {
            let turn = timeout(self.stall_check, waiting.turn()).await.ok();
            let now = self.now();
            let waited_micros = micros(now - std::mem::replace(&mut counted, now));
            self.count_at(now, &party.flow, &Usage { waited_micros, ..Usage::default() });
            if turn.is_some() || now - began >= most {
                return turn;
            }
            if lane == Lane::Memory {
                self.close_stalled(now, &party.origin);
            }
        }
    }

    fn close_stalled(&self, now: Duration, waiting: &Origin) {
        for origin in self.stalls.lock().overdue(now, waiting).filter(|origin| origin.close()) {
            self.metrics.clients.stalled.inc();
            let remote = origin.address();
            tracing::warn!(
                remote,
                "closing a connection whose unfinished transfer holds memory that others wait for"
            );
        }
    }

    /// Counts a refusal, and returns `error`.
    pub(crate) fn refuse(&self, party: &Party, reason: &str, error: RpcError) -> RpcError {
        self.metrics.clients.refused.with_label_values(&[reason]).inc();
        self.count(&party.flow, &Usage { refused: 1, ..Usage::default() });
        error
    }

    /// Begins the transfer of a message of `bytes`, for which `permit` has the memory.
    pub(crate) fn transfer(&self, party: &Party, permit: Permit, bytes: usize) -> Room {
        let key = self.stalls.lock().begin(self.now(), party.origin.clone(), bytes);
        Room { _permit: permit, transfer: Some((self.stalls.clone(), key)) }
    }

    /// Adds traffic to the table.
    pub(crate) fn count(&self, flow: &Flow, usage: &Usage) {
        self.count_at(self.now(), flow, usage);
    }

    /// The same for a caller that has just read the clock.
    pub(crate) fn count_ended(&self, now: Instant, flow: &Flow, usage: &Usage) {
        self.count_at(now - self.began, flow, usage);
    }

    fn count_at(&self, now: Duration, flow: &Flow, usage: &Usage) {
        self.table().lock().add(now, flow, usage);
    }

    /// Returns the average size of the rows that a flow has read lately, in bytes.
    pub(crate) fn row_bytes(&self, flow: &Flow) -> Option<u64> {
        let others = || self.tables.iter().find_map(|table| table.lock().row_bytes(flow));
        let own = self.table().lock().row_bytes(flow);
        own.or_else(others)
    }

    fn table(&self) -> &Mutex<Table> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static NUMBER: usize = THREADS.fetch_add(1, Ordering::Relaxed) % TABLES);
        &self.tables[NUMBER.with(|number| *number)]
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
        for lane in Lane::ALL {
            families.waiting.with_label_values(&[lane.name()]).set(gauge(self.gate(lane).state().1));
        }
        families.message_bytes.set(gauge(self.gate(Lane::Memory).state().0));
        families.budget_bytes.set(gauge(self.budget.0));
    }
}
