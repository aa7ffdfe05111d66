//! The state of a member that has ceased to work, after a fatal error or on request.

use std::sync::atomic::Ordering;

use super::Shared;

/// An error after which a member cannot continue, such as a failed write of its log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {error}")]
pub struct Fatal {
    pub(crate) what: &'static str,
    pub(crate) error: String,
}

impl Shared {
    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::SeqCst)
    }

    /// Keeps raft and the applier from further steps, and ends the waits for proposals.
    pub(crate) fn halt(&self) {
        self.is_halted.store(true, Ordering::SeqCst);
        self.reads_are_free.store(false, Ordering::SeqCst);
        self.waiters.close();
    }

    /// Halts the member, and reports the first error to its owner.
    pub(crate) fn fail(&self, fatal: Fatal) {
        self.halt();
        tracing::error!(error = fatal.error, "fatal: {}", fatal.what);
        self.failure.send_modify(|first| _ = first.get_or_insert(fatal));
    }
}
