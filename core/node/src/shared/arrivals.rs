//! Snapshots that this member receives or installs. Its own proposals get no results meanwhile.

use std::time::Instant;

/// The transfers and installations of snapshots.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    running: usize,
    /// Time at which the last successful one ended.
    succeeded: Option<Instant>,
}

impl Arrivals {
    pub(crate) fn begin(&mut self) {
        self.running += 1;
    }

    pub(crate) fn end(&mut self, now: Instant, has_succeeded: bool) {
        self.running -= 1;
        self.succeeded = has_succeeded.then_some(now).or(self.succeeded);
    }

    /// Tells whether one runs, or has succeeded after `since`.
    pub(crate) fn any_since(&self, since: Instant) -> bool {
        self.running > 0 || self.succeeded.is_some_and(|ended| ended >= since)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn failed_and_earlier_snapshots_do_not_count() {
        let (mut arrivals, start) = (Arrivals::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        arrivals.begin();
        assert!(arrivals.any_since(at(0)));
        arrivals.end(at(1), false);
        assert!(!arrivals.any_since(at(0)));
        arrivals.begin();
        arrivals.end(at(2), true);
        assert!(arrivals.any_since(at(0)) && !arrivals.any_since(at(3)));
    }
}
