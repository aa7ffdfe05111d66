//! Rate limit for log lines about rejected connections: one line per minute for each address and reason. A peer
//! with a wrong certificate connects many times per second.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use stanchion_sync::Mutex;

/// Minimum time between two lines with the same address and reason.
const INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of lines per interval, because anyone can connect.
const LINES_MAX: usize = 256;

/// Lines of the last interval.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    logged: Mutex<HashMap<(Option<IpAddr>, String), Logged>>,
}

#[derive(Debug)]
struct Logged {
    at: Instant,
    suppressed: u64,
}

impl Rejections {
    /// Whether a rejection is to be logged at `now`. Returns the number of equal ones that were suppressed since the
    /// last line, or `None` if this one is suppressed, too.
    pub(crate) fn admit(&self, now: Instant, from: Option<IpAddr>, reason: &str) -> Option<u64> {
        // The reason can contain the current time.
        let reason: String = reason.chars().filter(|char| !char.is_ascii_digit()).collect();
        let is_over = |logged: &Logged| now.saturating_duration_since(logged.at) >= INTERVAL;
        let mut lines = self.logged.lock();
        let key = (from, reason);
        let suppressed = match lines.get_mut(&key) {
            Some(logged) if !is_over(logged) => {
                logged.suppressed += 1;
                return None;
            }
            Some(logged) => logged.suppressed,
            None => 0,
        };
        if lines.len() >= LINES_MAX {
            lines.retain(|_, logged| !is_over(logged));
        }
        if lines.len() >= LINES_MAX {
            return None;
        }
        lines.insert(key, Logged { at: now, suppressed: 0 });
        Some(suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_and_reason_has_one_line_per_minute() {
        let (rejections, start) = (Rejections::default(), Instant::now());
        let [a, b] = [1, 2].map(|last| Some(IpAddr::from([127, 0, 0, last])));
        for (second, from, reason, expected) in [
            (0, a, "expired: current time 10:00:00", Some(0)),
            (1, a, "expired: current time 10:00:01", None),
            (2, a, "unknown authority", Some(0)),
            (3, b, "expired: current time 10:00:03", Some(0)),
            (59, a, "expired: current time 10:00:59", None),
            (60, a, "expired: current time 10:01:00", Some(2)),
            (61, a, "expired: current time 10:01:01", None),
        ] {
            let admitted = rejections.admit(start + Duration::from_secs(second), from, reason);
            assert_eq!(admitted, expected, "{second} s, {from:?}, {reason}");
        }
    }

    #[test]
    fn many_reasons_do_not_make_it_grow() {
        let (rejections, start) = (Rejections::default(), Instant::now());
        let reason = |n: usize| "x".repeat(n);
        let admitted = |now| (0..1000).filter(|n| rejections.admit(now, None, &reason(*n)).is_some()).count();
        assert_eq!(admitted(start), LINES_MAX);
        assert_eq!(admitted(start + INTERVAL), LINES_MAX);
        assert_eq!(rejections.logged.lock().len(), LINES_MAX);
    }
}
