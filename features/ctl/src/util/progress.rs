//! Progress display of long operations: a terminal line, first shown after 1 s.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::output::size;

/// Delay before the first update, and interval between updates.
const PERIOD: Duration = Duration::from_secs(1);

/// Shows progress until it is dropped. Prints nothing if there is no terminal.
pub(super) struct Progress {
    ticker: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Progress {
    /// Starts the display. `done` returns the number of finished bytes out of `total`. If `total` is 0, only
    /// the elapsed time is shown.
    pub(super) fn show(what: &'static str, total: u64, done: impl Fn() -> u64 + Send + 'static) -> Self {
        if !io::stderr().is_terminal() {
            return Self { ticker: None };
        }
        let (stop, stopped) = channel();
        let begin = Instant::now();
        let thread = thread::spawn(move || {
            let mut shown = false;
            while stopped.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                // Return the cursor to the start of the line and clear the line.
                let _ = write!(io::stderr(), "\r\x1b[K{}", line(what, done(), total, begin.elapsed()));
                shown = true;
            }
            if shown {
                let _ = write!(io::stderr(), "\r\x1b[K");
            }
        });
        Self { ticker: Some((stop, thread)) }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.ticker.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

fn line(what: &str, done: u64, total: u64, elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    if total == 0 {
        return format!("{what}: {seconds} s");
    }
    let done = done.min(total);
    format!("{what}: {} % of {}, {seconds} s", done * 100 / total, size(total))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_tells_part_and_time() {
        let elapsed = Duration::from_secs(3);
        assert_eq!(line("copying", 500_000_000, 2_000_000_000, elapsed), "copying: 25 % of 2.0 GB, 3 s");
        assert_eq!(line("copying", 7, 5, elapsed), "copying: 100 % of 5 B, 3 s");
        assert_eq!(line("hashing", 7, 0, elapsed), "hashing: 3 s");
    }
}
