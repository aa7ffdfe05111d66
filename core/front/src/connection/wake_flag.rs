//! Wakers that tell a task which of its parts must be polled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_util::task::AtomicWaker;

/// Records the wake-ups of one part of a task, and wakes the task only if necessary.
pub(crate) struct WakeFlag {
    state: Arc<State>,
    waker: Waker,
}

struct State {
    is_woken: AtomicBool,
    task: Arc<AtomicWaker>,
}

impl WakeFlag {
    /// Creates a flag in the woken state, so that a new part is polled once. Each poll of the task must register its waker in
    /// `task` before it reads the flag, because each wake-up removes the waker.
    pub(crate) fn new(task: &Arc<AtomicWaker>) -> WakeFlag {
        let state = Arc::new(State { is_woken: AtomicBool::new(true), task: task.clone() });
        WakeFlag { waker: state.clone().into(), state }
    }

    /// Returns the context in which the part is polled.
    pub(crate) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }

    /// Returns whether there was a wake-up since the last call, and resets the state.
    pub(crate) fn take(&self) -> bool {
        self.state.is_woken.swap(false, Ordering::AcqRel)
    }

    /// Requests another poll of the part without waking the task, which continues anyway.
    pub(crate) fn set(&self) {
        self.state.is_woken.store(true, Ordering::Release);
    }

    pub(crate) fn is_woken(&self) -> bool {
        self.state.is_woken.load(Ordering::Acquire)
    }
}

impl Wake for State {
    fn wake(self: Arc<State>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<State>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            self.task.wake();
        }
    }
}
