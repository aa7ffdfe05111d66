//! The HTTP/2 window of a connection as its client sees it. It is a state machine with time as an argument.
//!
//! A client passes all data that the window allows to its socket, and a lease renewal waits behind it. The library's window is
//! far too large for a narrow link, because it also covers unread requests. So its updates are held back, and the client may
//! send about as much as has arrived within the last [`QUEUE`] and two round trips. While the window limits the rate, it
//! nearly doubles in each round trip.
//!
//! The library's adaptive window does not fit: unread requests would block their connection.

use std::time::{Duration, Instant};

/// First and smallest window in bytes. HTTP/2 defines the first one.
const SIZE_MIN: i64 = 65_535;
/// Largest window in bytes, as in gRPC's Go server.
const SIZE_MAX: i64 = 16 << 20;
/// Time that data may wait for the link. It also covers a round trip that grows after its measurement.
const QUEUE: Duration = Duration::from_millis(250);
/// Limit for the measured round trip, which may include a pause of the client or the server.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// Size from which a frame can shrink the window, in bytes. Small requests leave it open for the next large one.
const BULK_FRAME: i64 = 8 << 10;

/// Amounts are in bytes.
#[derive(Debug)]
pub(super) struct LinkWindow {
    size: i64,
    /// The credit of the client. It is negative if the client ignores the window.
    open: i64,
    /// The credit that the library allows beyond `open`.
    held: i64,
    /// Received data with exponential decay, and the time of the last frame.
    recent: (f64, Instant),
    began: Instant,
    round_trip: Option<Duration>,
}

impl LinkWindow {
    /// The server sends its settings `now`.
    pub(super) fn new(now: Instant) -> LinkWindow {
        LinkWindow {
            size: SIZE_MIN,
            open: SIZE_MIN,
            held: 0,
            recent: (0.0, now),
            began: now,
            round_trip: None,
        }
    }

    /// Takes the client's acknowledgement of the settings.
    pub(super) fn acknowledged(&mut self, now: Instant) {
        self.round_trip.get_or_insert((now - self.began).min(ROUND_TRIP_MAX));
    }

    /// Takes a DATA frame of the client.
    pub(super) fn received(&mut self, len: u32, now: Instant) {
        let (len, (mut recent, last)) = (i64::from(len), self.recent);
        if now != last {
            recent *= (-(now - last).div_duration_f64(QUEUE + 2 * self.round_trip.unwrap_or_default())).exp();
        }
        self.recent = (recent + len as f64, now);
        self.open -= len;
        let kept = if len < BULK_FRAME { self.size } else { self.size - len };
        self.size = kept.max(SIZE_MIN + self.recent.0 as i64).min(SIZE_MAX);
    }

    /// Takes a window update of the library.
    pub(super) fn hold(&mut self, increment: u32) {
        self.held += i64::from(increment);
    }

    /// Returns the increment of an update for the client, as soon as a quarter of the window is used.
    pub(super) fn update(&mut self) -> Option<u32> {
        let used = self.size - self.open;
        let increment = used.min(self.held).min(SIZE_MAX);
        (used >= self.size / 4 && increment > 0).then(|| {
            self.open += increment;
            self.held -= increment;
            increment as u32
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Returns a window with a round trip of `millis`.
    fn connected(millis: u64) -> LinkWindow {
        let mut window = LinkWindow::new(Instant::now());
        window.acknowledged(window.began + Duration::from_millis(millis));
        window.hold(1 << 30);
        window
    }

    /// Sends `bytes` on a link with a round trip and a rate in bytes per second. Returns the seconds that it takes.
    fn upload(window: &mut LinkWindow, millis: u64, rate: f64, mut bytes: u32) -> f64 {
        let (start, mut now) = (window.recent.1, window.recent.1);
        let mut updates = VecDeque::from([(now, window.open as u32)]);
        while bytes > 0 {
            let (usable, increment) = updates.pop_front().expect("the window stays closed");
            let len = increment.min(bytes).min(16 << 10);
            if len < increment {
                updates.push_front((usable, increment - len));
            }
            now = now.max(usable) + Duration::from_secs_f64(f64::from(len) / rate);
            bytes -= len;
            window.received(len, now);
            updates.extend(window.update().map(|increment| (now + Duration::from_millis(millis), increment)));
        }
        (now - start).as_secs_f64()
    }

    #[test]
    fn a_narrow_link_is_full_and_has_a_short_queue_also_after_it_was_fast() {
        let window = &mut connected(20);
        for _ in 0..2 {
            assert!(upload(window, 20, 3e5, 30_000_000) < 101.0);
            assert!(window.open < 170_000, "{window:?}");
            assert!(upload(window, 20, 1e8, 100_000_000) < 1.3);
        }
    }

    #[test]
    fn a_distant_client_fills_its_link() {
        for (measured, millis) in [(200, 200), (600, 600), (0, 200)] {
            let window = &mut connected(measured);
            upload(window, millis, 1e7, 100_000_000);
            assert!(upload(window, millis, 1e7, 100_000_000) < 12.0, "{measured} {millis}");
        }
    }

    #[test]
    fn small_requests_leave_the_window_open() {
        let window = &mut connected(200);
        upload(window, 200, 1e8, 5_000_000);
        for _ in 0..10_000 {
            upload(window, 200, 1e3, 1000);
        }
        assert!(upload(window, 200, 1e8, 1_400_000) < 0.1);
    }

    #[test]
    fn the_client_gets_no_more_than_the_library_allows() {
        let mut window = LinkWindow::new(Instant::now());
        window.received(65_535, window.began);
        assert_eq!(window.update(), None);
        window.hold(7);
        assert_eq!([window.update(), window.update()], [Some(7), None]);
    }
}
