//! Limit for the memory of events that were read from history. They count until their last response is sent.
//!
//! The hub gives an empty stream a response of any size, so its own limit does not hold for many slow streams. Scans wait only
//! while those streams exceed the [overdraft](stanchion_member::Budget::overdraft).

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use stanchion_member::Budget;
use stanchion_watch::{Event, History, HistoryError};

/// Time between two checks of a scan that waits.
const PAUSE: Duration = Duration::from_millis(2);
/// Time without a released event after which the clients of the present events count as stalled.
const STALLED: Duration = Duration::from_millis(500);

/// Decides when the next scan may begin. All sizes are in bytes.
#[derive(Debug)]
struct Brake {
    limit: usize,
    /// Size of the events of stalled clients. They must not stop the scans for all others.
    stalled: usize,
    /// Memory for all others, if the stalled clients exceed the limit.
    reserve: usize,
    /// The lowest size during the present wait, and its time.
    lowest: Option<(usize, Instant)>,
}

impl Brake {
    fn allows(&mut self, now: Instant, used: usize) -> bool {
        self.stalled = self.stalled.min(used);
        if used < self.limit.max(self.stalled.saturating_add(self.reserve)) {
            self.lowest = None;
            return true;
        }
        match self.lowest.filter(|(lowest, _)| used >= *lowest) {
            Some((_, since)) if now - since >= STALLED => self.stalled = used,
            Some(_) => {}
            None => self.lowest = Some((used, now)),
        }
        false
    }
}

/// The memory for the events of all scans.
#[derive(Debug)]
pub(crate) struct HistoryMemory {
    used: Arc<AtomicUsize>,
    brake: Brake,
}

impl HistoryMemory {
    pub(crate) fn new(budget: Budget) -> HistoryMemory {
        let reserve = (budget.events() / 8).max(1);
        let brake = Brake { limit: budget.overdraft(), stalled: 0, reserve, lowest: None };
        HistoryMemory { used: Arc::default(), brake }
    }

    /// Blocks until there is memory for a scan.
    pub(crate) fn await_memory(&mut self) {
        while !self.brake.allows(Instant::now(), self.used.load(Ordering::Relaxed)) {
            std::thread::sleep(PAUSE);
        }
    }

    /// Returns the same history with events that count.
    pub(crate) fn counting<H: History>(&self, history: H) -> impl History {
        Counting { history, used: self.used.clone() }
    }
}

struct Counting<H> {
    history: H,
    used: Arc<AtomicUsize>,
}

impl<H: History> History for Counting<H> {
    fn compact_revision(&self) -> i64 {
        self.history.compact_revision()
    }

    fn scan(
        &self,
        from: i64,
        to: i64,
        wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(Event) -> ControlFlow<()>,
    ) -> Result<(), HistoryError> {
        self.history.scan(from, to, wanted, &mut |event| {
            self.used.fetch_add(Counted::size(&event.encoded), Ordering::Relaxed);
            let encoded = Bytes::from_owner(Counted { encoded: event.encoded, used: self.used.clone() });
            visit(Event { encoded, ..event })
        })
    }
}

struct Counted {
    encoded: Bytes,
    used: Arc<AtomicUsize>,
}

impl Counted {
    fn size(encoded: &Bytes) -> usize {
        encoded.len() + size_of::<(Event, Counted)>()
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.encoded
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.used.fetch_sub(Counted::size(&self.encoded), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffers_of_a_hundred_slow_streams_delay_no_scan_on_a_machine_of_128_mib() {
        assert!(HistoryMemory::new(Budget(64 << 20)).brake.allows(Instant::now(), 100 * (256 << 10)));
    }

    #[test]
    fn scans_wait_for_clients_that_read_but_not_for_stalled_ones() {
        let (mut brake, start) =
            (Brake { limit: 100, stalled: 0, reserve: 25, lowest: None }, Instant::now());
        let mut at = |steps, used| brake.allows(start + STALLED * steps, used);
        assert_eq!(
            [at(0, 99), at(0, 130), at(1, 120), at(2, 110), at(3, 99)],
            [true, false, false, false, true]
        );
        assert_eq!(
            [at(4, 110), at(5, 110), at(5, 110), at(5, 134), at(5, 135)],
            [false, false, true, true, false]
        );
        assert_eq!([at(6, 0), at(6, 100)], [true, false], "the stalled clients have left");
    }
}
