//! Parts of the tree that are loaded when they are first needed.

use std::fmt;
use std::sync::{Arc, OnceLock};

use super::tree::Node;

/// A subtree of the index. All parts of an index have the same height.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    /// No key of the part is lower, except in the first part.
    pub(super) first: Vec<u8>,
    pub(super) node: Arc<Node>,
}

impl Part {
    /// Creates a part with `live` existing keys at the main revision `revision`. It is loaded when it is first needed.
    pub(crate) fn deferred(first: Vec<u8>, live: u64, revision: i64, source: Arc<dyn LoadPart>) -> Self {
        let deferred = Deferred { live, revision, source, node: OnceLock::new() };
        Self { first, node: Arc::new(Node::Deferred(deferred)) }
    }
}

/// Source of a deferred part.
pub(crate) trait LoadPart: fmt::Debug + Send + Sync {
    /// Loads the part. If that fails, the part is empty, and the source makes the store refuse all results of the index.
    fn load(&self) -> Part;
}

/// A node that is loaded when it is first needed. Snapshots of the index share it.
#[derive(Clone, Debug)]
pub(super) struct Deferred {
    pub(super) live: u64,
    /// No change of the part has a higher main revision.
    pub(super) revision: i64,
    source: Arc<dyn LoadPart>,
    node: OnceLock<Arc<Node>>,
}

impl Deferred {
    /// The loaded node. Concurrent callers wait for the first one.
    pub(super) fn node(&self) -> &Arc<Node> {
        self.node.get_or_init(|| self.source.load().node)
    }
}
