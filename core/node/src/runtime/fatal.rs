//! The end of the process when one of the member's threads cannot continue.

use std::time::Duration;

/// Stops the process after an unrecoverable error, so that no further request is acknowledged. A restart
/// recovers from the log.
pub(super) fn fatal(what: &str, error: &dyn std::fmt::Display) -> ! {
    tracing::error!(%error, "fatal: {what}");
    // The thread that writes log lines needs time to write this one.
    std::thread::sleep(Duration::from_millis(50));
    std::process::exit(1)
}

/// Guard that aborts the process when its thread panics. Without that thread, the member would accept
/// requests but never respond. Acknowledged writes are already in the WAL.
pub(super) struct EndsWithIt;

impl Drop for EndsWithIt {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}
