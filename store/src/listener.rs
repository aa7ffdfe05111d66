//! Wakes a task at the next change of the store.

use std::sync::Arc;
use std::task::{Context, Poll};

use crate::engine::{Engine, Progress};

/// A place for one waker. Dropping it removes the waker, so cancelled tasks leave nothing in an idle store.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) engine: Arc<Engine>,
    id: u64,
}

impl Listener {
    pub(crate) fn new(engine: &Arc<Engine>) -> Self {
        let mut progress = engine.progress.lock();
        progress.listeners += 1;
        Self { engine: engine.clone(), id: progress.listeners }
    }

    /// Is ready if the condition holds. Otherwise the next change wakes the task.
    pub(crate) fn poll(&self, cx: &Context<'_>, holds: impl FnOnce(&Progress) -> bool) -> Poll<()> {
        let mut progress = self.engine.progress.lock();
        if holds(&progress) {
            return Poll::Ready(());
        }
        let former = progress.wakers.insert(self.id, cx.waker().clone());
        // Dropping a waker can drop its task, which may call the store.
        drop((progress, former));
        Poll::Pending
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut progress = self.engine.progress.lock();
        let waker = progress.wakers.remove(&self.id);
        drop((progress, waker));
    }
}
