//! The journal of damage, with its log lines and metrics.

use std::fmt::Display;
use std::sync::Arc;

use parking_lot::Mutex;
use stanchion_observe::metrics::Metrics;
use stanchion_replica::repair::{Event, Journal, PENDING, Part, Remedy};

use crate::unix_ms;

/// The journal of a member. Any thread can change it, and then waits for the disk.
#[derive(Debug)]
pub(crate) struct SharedJournal {
    journal: Mutex<Journal>,
    metrics: Arc<Metrics>,
}

impl SharedJournal {
    pub(crate) fn new(journal: Journal, metrics: Arc<Metrics>) -> SharedJournal {
        SharedJournal { journal: Mutex::new(journal), metrics }
    }

    /// Runs `change` on the journal. Logs the new findings and repairs, and shows them in the metrics.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Journal) -> T) -> T {
        let mut journal = self.journal.lock();
        let before = journal.events().to_vec();
        let result = change(&mut journal);
        let gauges = &self.metrics.server.damage;
        gauges.reset();
        for event @ Event { at, part, what, remedy, .. } in journal.events() {
            let repair = remedy.map_or_else(|| PENDING.to_owned(), |remedy| remedy.to_string());
            gauges.with_label_values(&[&part.to_string(), &repair]).set(at.cast_signed());
            let was_tolerated = |last: &Event| last.remedy == Some(Remedy::None) && last.what == *what;
            match remedy {
                _ if before.contains(event) => {}
                // The repair of a known finding begins.
                None if before.last().is_some_and(was_tolerated) => {}
                None | Some(Remedy::None) => tracing::error!(%part, damage = what, repair, "found damage"),
                Some(_) => tracing::warn!(%part, damage = what, repair, "repaired damage"),
            }
        }
        result
    }

    /// Records that a damaged file was written again.
    pub(crate) fn record_rewritten(&self, part: Part, what: &dyn Display) {
        let event = Event { remedy: Some(Remedy::Rewritten), ..Event::new(unix_ms() / 1000, part, what) };
        if let Err(error) = self.change(|journal| journal.record(event)) {
            tracing::warn!(%error, "the damage could not be recorded");
        }
    }

    /// See [`Journal::find_damage`].
    pub(crate) fn find_damage(&self) -> Option<String> {
        self.journal.lock().find_damage()
    }
}
