//! The supervisor as all threads see it: they report damage to it, and read its decisions.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use stanchion_member::refusal::{self, Code, RpcError};
use stanchion_mvcc::DamageHandler;
use stanchion_replica::repair::{Part, peers_can_repair};
use stanchion_replica::supervisor::{Condition, Damage, Finding, Phase, Supervisor};
use stanchion_sync::Mutex;
use tokio::sync::{Notify, watch};

use super::{Shared, SharedJournal};

/// The supervisor of one run of a member. `runtime::supervisor` drives it.
#[derive(Debug)]
pub(crate) struct Supervision {
    /// Empty while the files are opened, because the start handles its errors itself. A standby has none.
    supervisor: OnceLock<Mutex<Supervisor>>,
    /// Origin of the supervisor's time.
    clock: Instant,
    /// Copies of its decisions for the paths of requests, which take no lock.
    refuses_keys: AtomicBool,
    is_stalled: AtomicBool,
    yields: AtomicBool,
    pauses_appends: AtomicBool,
    changed: Notify,
    pub(crate) journal: SharedJournal,
    /// The condition after the last turn of the driver.
    pub(crate) conditions: watch::Sender<Condition>,
    /// The damaged part, when the member must stop for its repair.
    pub(crate) repair: watch::Sender<Option<Part>>,
}

impl Supervision {
    pub(crate) fn new(journal: SharedJournal) -> Arc<Supervision> {
        Arc::new(Supervision {
            supervisor: OnceLock::new(),
            clock: Instant::now(),
            refuses_keys: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            yields: AtomicBool::new(false),
            pauses_appends: AtomicBool::new(false),
            changed: Notify::new(),
            journal,
            conditions: watch::Sender::new(Condition { phase: Phase::Starting, ..Condition::default() }),
            repair: watch::Sender::new(None),
        })
    }

    /// Takes the supervisor of a member that has opened its files.
    pub(crate) fn begin(&self, supervisor: Supervisor) {
        self.supervisor.set(Mutex::new(supervisor)).expect("a run has one supervisor");
    }

    /// The time for the supervisor.
    pub(crate) fn now(&self) -> Duration {
        self.clock.elapsed()
    }

    /// Calls the supervisor of an open member. `call` must not use the store, which reports damage while it holds its locks.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut Supervisor) -> T) -> T {
        let mut supervisor = self.supervisor.get().expect("the member is open").lock();
        let result = call(&mut supervisor);
        let damage = supervisor.damage();
        self.refuses_keys.store(damage.is_some_and(Damage::affects_all_keys), Ordering::SeqCst);
        self.yields.store(supervisor.yields(), Ordering::SeqCst);
        self.is_stalled.store(damage == Some(Damage::Stalled), Ordering::SeqCst);
        self.pauses_appends.store(supervisor.pauses_appends(), Ordering::SeqCst);
        result
    }

    /// Asks for a tick, because the member's state has changed.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    /// Waits for [`wake`](Self::wake).
    pub(crate) async fn woken(&self) {
        self.changed.notified().await;
    }

    /// Returns the handler for a store.
    pub(crate) fn handler(self: &Arc<Self>) -> DamageHandler {
        let supervision = self.clone();
        DamageHandler::new(move |error| supervision.report(Damage::Rows, error))
    }

    /// Reports damage. It takes effect before this call returns.
    pub(crate) fn report(&self, damage: Damage, what: &dyn Display) {
        self.report_finding(Finding::new(damage, what));
    }

    /// Same as [`report`](Self::report).
    pub(crate) fn report_finding(&self, finding: Finding) {
        // The journal logs only the first damage of a file.
        let stall = (finding.damage == Damage::Stalled).then(|| finding.what.clone());
        if self.supervisor.get().is_some() && self.with(|supervisor| supervisor.handle_damage(finding)) {
            if let Some(cause) = stall {
                tracing::error!(cause, "this member applies no entries until its repair");
            }
            self.wake();
        }
    }

    /// Records that the leader's database differs from that of another member, when this one installs it.
    pub(crate) fn join_dispute(&self) {
        tracing::error!("the members have different data, and this one gets that of the leader");
        self.with(Supervisor::handle_disputed_copy);
        let dispute = Finding::new(Damage::Disputed, "");
        if let Err(error) = self.journal.change(|journal| journal.record_finding(0, &dispute, false)) {
            tracing::warn!(%error, "the dispute could not be recorded");
        }
    }

    pub(crate) fn has_damaged_database(&self) -> bool {
        let damage = self.supervisor.get().and_then(|supervisor| supervisor.lock().damage());
        damage.is_some_and(Damage::is_in_database)
    }

    /// See [`Supervisor::keeps_log`].
    pub(crate) fn keeps_log(&self) -> bool {
        self.supervisor.get().is_some_and(|supervisor| supervisor.lock().keeps_log())
    }

    /// See [`Damage::affects_all_keys`].
    pub(crate) fn refuses_keys(&self) -> bool {
        self.refuses_keys.load(Ordering::SeqCst)
    }

    /// See [`Condition::yields`].
    pub(crate) fn yields(&self) -> bool {
        self.yields.load(Ordering::SeqCst)
    }

    /// See [`Supervisor::pauses_appends`].
    pub(crate) fn pauses_appends(&self) -> bool {
        self.pauses_appends.load(Ordering::SeqCst)
    }

    /// See [`Damage::Stalled`].
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::SeqCst)
    }
}

/// The refusal of a member that [refuses all keys](Supervision::refuses_keys). Clients repeat reads at another member.
pub(crate) const UNTRUSTED: RpcError =
    RpcError::fixed(Code::Unavailable, "etcdserver: the database is damaged: use another member");

/// The refusal of a request that needs damaged rows.
pub(crate) fn damaged(what: &dyn Display) -> RpcError {
    RpcError { message: format!("{}: {what}", refusal::DAMAGED.message).into(), ..refusal::DAMAGED }
}

impl Shared {
    /// Converts an error of a read. With three or more voters, clients repeat it at another member.
    pub(crate) fn refusal_of(&self, error: &stanchion_mvcc::Error) -> RpcError {
        if !error.is_damage() {
            RpcError::unknown(error)
        } else if peers_can_repair(&self.view.read().cluster, self.identity.member_id) {
            RpcError { code: Code::Unavailable, ..damaged(error) }
        } else {
            damaged(error)
        }
    }
}
