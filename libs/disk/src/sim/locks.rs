//! Advisory locks of a simulated disk. Open-file-description locks and `flock` locks are independent of each other.

use super::tree::NodeId;
use crate::LockKind;

/// A lock that a handle holds on a file.
#[derive(Debug)]
struct Lock {
    node: NodeId,
    handle: u64,
    kind: LockKind,
}

#[derive(Debug, Default)]
pub(super) struct Locks(Vec<Lock>);

/// Whether two locks of different handles conflict.
fn conflict(a: LockKind, b: LockKind) -> bool {
    use LockKind::{FlockExclusive, FlockShared, OfdExclusive};
    matches!(
        (a, b),
        (OfdExclusive, OfdExclusive)
            | (FlockExclusive, FlockExclusive | FlockShared)
            | (FlockShared, FlockExclusive)
    )
}

/// Whether taking `new` replaces the lock `old` of the same handle, as `flock` does.
fn replaces(new: LockKind, old: LockKind) -> bool {
    (new == LockKind::OfdExclusive) == (old == LockKind::OfdExclusive)
}

impl Locks {
    pub(super) fn try_lock(&mut self, node: NodeId, handle: u64, kind: LockKind) -> bool {
        if self.0.iter().any(|held| held.node == node && held.handle != handle && conflict(kind, held.kind)) {
            return false;
        }
        self.unlock(node, handle, kind);
        self.0.push(Lock { node, handle, kind });
        true
    }

    pub(super) fn unlock(&mut self, node: NodeId, handle: u64, kind: LockKind) {
        self.0.retain(|held| (held.node, held.handle) != (node, handle) || !replaces(kind, held.kind));
    }

    /// Releases all locks of a closed handle.
    pub(super) fn release(&mut self, node: NodeId, handle: u64) {
        self.0.retain(|held| (held.node, held.handle) != (node, handle));
    }
}
