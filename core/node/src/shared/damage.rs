//! The damage that a member has found in its files. `stanchion_replica::repair` decides the repair.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use stanchion_member::refusal::{self, RpcError};
use stanchion_mvcc::DamageHandler;
use stanchion_observe::metrics::Metrics;
use stanchion_replica::boot::BootError;
use stanchion_replica::membership::Cluster;
use stanchion_replica::repair::{Event, Journal, Part, Remedy, peers_can_repair};
use stanchion_sync::Mutex;
use tokio::sync::watch;

use crate::unix_ms;

/// The findings of one run of a member. Any thread can report.
#[derive(Debug)]
pub(crate) struct Damage {
    state: Mutex<State>,
    /// False until the member is open. The start handles its errors itself, and holds the lock of the state.
    is_open: AtomicBool,
    /// The damaged part, if the member must stop for its repair.
    stop: watch::Sender<Option<Part>>,
    metrics: Arc<Metrics>,
}

#[derive(Debug)]
struct State {
    journal: Journal,
    peers_can_repair: bool,
    /// The database is damaged, and the member continues with it.
    is_tolerated: bool,
}

impl Damage {
    pub(crate) fn new(journal: Journal, metrics: Arc<Metrics>) -> Arc<Damage> {
        let state = Mutex::new(State { journal, peers_can_repair: false, is_tolerated: false });
        Arc::new(Damage { state, is_open: AtomicBool::new(false), stop: watch::Sender::new(None), metrics })
    }

    /// Returns the handler for a store.
    pub(crate) fn handler(self: &Arc<Self>) -> DamageHandler {
        let damage = self.clone();
        DamageHandler::new(move |error| {
            if damage.is_open.load(Ordering::SeqCst) {
                damage.found(Part::Database, error);
            }
        })
    }

    /// Takes the current members of an open member.
    pub(crate) fn follow(&self, cluster: &Cluster, own: u64) {
        let others = cluster.members().filter(|member| member.id != own);
        let mut state = self.state.lock();
        state.journal.set_peers(others.flat_map(|member| member.peer_urls.clone()).collect());
        state.peers_can_repair = peers_can_repair(cluster, own);
        self.is_open.store(true, Ordering::SeqCst);
    }

    /// Runs `change` on the journal. Logs the new findings and repairs, and shows them in the metrics.
    pub(crate) fn journal<T>(&self, change: impl FnOnce(&mut Journal) -> T) -> T {
        self.state.lock().change(&self.metrics, change)
    }

    /// Records damage of the database or the log. The member stops if its next start can repair it.
    pub(crate) fn found(&self, part: Part, what: &dyn Display) {
        let mut state = self.state.lock();
        let stops = part == Part::Log || state.peers_can_repair;
        if self.stops() || (!stops && std::mem::replace(&mut state.is_tolerated, true)) {
            return;
        }
        let event = Event { remedy: (!stops).then_some(Remedy::None), ..Event::new(now(), part, what) };
        warn(state.change(&self.metrics, |journal| journal.record(event)));
        if stops {
            self.stop.send_replace(Some(part));
        }
    }

    /// Records that a damaged file was written again.
    pub(crate) fn rewritten(&self, part: Part, what: &dyn Display) {
        let event = Event { remedy: Some(Remedy::Rewritten), ..Event::new(now(), part, what) };
        warn(self.journal(|journal| journal.record(event)));
    }

    /// The damaged part, if the member stops for its repair.
    pub(crate) fn part(&self) -> Option<Part> {
        *self.stop.borrow()
    }

    /// Whether the member stops for a repair.
    pub(crate) fn stops(&self) -> bool {
        self.part().is_some()
    }

    /// Resolves when the member must stop for a repair.
    pub(crate) async fn until_stop(&self) {
        let _ = self.stop.subscribe().wait_for(Option::is_some).await;
    }

    /// Whether the member runs with a damaged database.
    pub(crate) fn is_tolerated(&self) -> bool {
        self.state.lock().is_tolerated
    }

    /// Converts an error of a read. Clients repeat the request at another member if this one stops.
    pub(crate) fn refusal(&self, error: &stanchion_mvcc::Error) -> RpcError {
        match (error.is_damage(), self.stops()) {
            (true, true) => refusal::STOPPED,
            (true, false) => damaged(error),
            (false, _) => RpcError::unknown(error),
        }
    }
}

impl State {
    fn change<T>(&mut self, metrics: &Metrics, change: impl FnOnce(&mut Journal) -> T) -> T {
        let before = self.journal.events().to_vec();
        let result = change(&mut self.journal);
        let gauges = &metrics.server.damage;
        gauges.reset();
        for event @ Event { at, part, what, remedy } in self.journal.events() {
            let repair = remedy.map_or_else(|| "pending".to_owned(), |remedy| remedy.to_string());
            gauges.with_label_values(&[&part.to_string(), &repair]).set(at.cast_signed());
            match remedy {
                _ if before.contains(event) => {}
                None | Some(Remedy::None) => tracing::error!(%part, damage = what, repair, "found damage"),
                Some(_) => tracing::warn!(%part, damage = what, repair, "repaired damage"),
            }
        }
        result
    }
}

/// The refusal of a request that needs damaged rows.
pub(crate) fn damaged(what: &dyn Display) -> RpcError {
    RpcError { message: format!("{}: {what}", refusal::DAMAGED.message).into(), ..refusal::DAMAGED }
}

fn now() -> u64 {
    unix_ms() / 1000
}

/// Logs a failed write of the journal. The checks find the damage again.
fn warn(written: Result<(), BootError>) {
    if let Err(error) = written {
        tracing::warn!(%error, "the damage could not be recorded");
    }
}
