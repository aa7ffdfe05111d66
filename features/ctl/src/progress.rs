//! Progress of long operations: one line on a terminal, first shown after 1 s.

use std::io::{self, IsTerminal as _, Write as _};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{RecvTimeoutError, Sender, unbounded};

use crate::output::{has_commands, size};

/// Delay before an operation shows its progress.
const QUIET: Duration = Duration::from_secs(1);
/// Minimum time between two updates of the progress line.
const PACE: Duration = Duration::from_millis(200);

/// Progress line on standard error. It appears only on a terminal and is erased on drop.
#[derive(Debug)]
pub(crate) struct Progress {
    is_terminal: bool,
    next: Instant,
    is_shown: bool,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        let is_terminal = io::stderr().is_terminal() && has_commands();
        Progress { is_terminal, next: Instant::now() + QUIET, is_shown: false }
    }

    /// Waits for `operation` and shows the elapsed time.
    pub(crate) async fn of<T>(what: &str, operation: impl Future<Output = T>) -> T {
        let mut progress = Progress::new();
        if !progress.is_terminal {
            return operation.await;
        }
        let start = Instant::now();
        let mut operation = std::pin::pin!(operation);
        loop {
            tokio::select! {
                result = &mut operation => return result,
                () = tokio::time::sleep(PACE) => {
                    progress.show(|| format!("waiting for {what}: {} s", start.elapsed().as_secs()));
                }
            }
        }
    }

    /// Shows `text` if the last update is old enough.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let now = Instant::now();
        if !self.is_terminal || now < self.next {
            return;
        }
        self.next = now + PACE;
        self.is_shown = true;
        let _ = write!(io::stderr(), "\r\x1b[K{}", text());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

/// Thread that updates a [`Progress`] for a blocking operation, until it is dropped.
pub(crate) struct Ticker(Option<(Sender<()>, JoinHandle<()>)>);

impl Ticker {
    /// `done` returns the number of finished bytes out of `total`. If `total` is 0, only the elapsed time is shown.
    pub(crate) fn show(what: &'static str, total: u64, done: impl Fn() -> u64 + Send + 'static) -> Ticker {
        let (mut progress, begin, (stop, stopped)) = (Progress::new(), Instant::now(), unbounded());
        Ticker(progress.is_terminal.then(|| {
            let thread = thread::spawn(move || {
                while stopped.recv_timeout(PACE) == Err(RecvTimeoutError::Timeout) {
                    progress.show(|| line(what, done(), total, begin.elapsed()));
                }
            });
            (stop, thread)
        }))
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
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
