//! Errors and panics after which a member cannot continue.
//!
//! Such an error halts the member: raft and the applier take no further step, and no further request is acknowledged. The owner
//! of the member then stops its threads. The process continues, and the next start recovers from the log.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::shared::{Fatal, Shared};

impl Fatal {
    pub(crate) fn new(what: &'static str, error: impl Display) -> Fatal {
        Fatal { what, error: error.to_string() }
    }
}

/// Runs `work`, and turns its panic into an error.
pub(crate) fn caught<T>(work: impl FnOnce() -> Result<T, Fatal>) -> Result<T, Fatal> {
    // A halted member no longer uses the state that the panic has left.
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(Fatal::new("a thread has panicked", text.unwrap_or("no message")))
    })
}

/// A state machine that several threads step.
pub(crate) trait Guarded: Sized {
    fn shared(&self) -> &Shared;

    /// Runs `step` unless the member is halted, and halts it after an error or a panic. That happens before the caller releases
    /// the machine's lock, so no other thread continues with a half-done step.
    fn guarded<T>(&mut self, step: impl FnOnce(&mut Self) -> Result<T, Fatal>) -> Option<T> {
        if self.shared().is_halted() {
            return None;
        }
        caught(|| step(self)).map_err(|fatal| self.shared().fail(fatal)).ok()
    }
}
