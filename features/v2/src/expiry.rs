//! Times at which nodes expire, and the transactions that remove them.

use std::collections::{BTreeSet, HashMap};

use stanchion_api::etcdserverpb as pb;

use crate::path::Path;
use crate::record::{Action, Record};
use crate::write::{Operation, Seen, Write, decide, forget, remove_file};

/// Record of a node that expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiring {
    /// The record.
    pub(crate) record: Record,
    /// Its revision.
    pub(crate) revision: i64,
    /// A removal was tried. The node may have changed without its record.
    pub(crate) is_tried: bool,
}

impl Expiring {
    /// Returns the record if its node expires.
    #[must_use]
    pub(crate) fn new(record: Record, revision: i64) -> Option<Expiring> {
        (record.expires != 0).then_some(Expiring { record, revision, is_tried: false })
    }

    /// Returns the transaction that removes a file unless it has changed since its record was written. Returns `None`
    /// after a first removal, and for a directory, because its content is unknown.
    #[must_use]
    pub(crate) fn removal(&self, path: &Path) -> Option<pb::TxnRequest> {
        (!self.record.dir && !self.is_tried).then(|| remove_file(path, self.revision))
    }
}

/// Nodes that expire.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    nodes: HashMap<Path, Expiring>,
    order: BTreeSet<(i64, Path)>,
}

impl Deadlines {
    /// Sets or removes the record of a node.
    pub(crate) fn set(&mut self, path: Path, expiring: Option<Expiring>) {
        if let Some(old) = self.nodes.remove(&path) {
            self.order.remove(&(old.record.expires, path.clone()));
        }
        if let Some(expiring) = expiring {
            let path = path.detached();
            self.nodes.insert(path.clone(), expiring);
            self.order.insert((expiring.record.expires, path));
        }
    }

    /// Nodes that have expired before or at `now`, in the order of their times.
    #[must_use]
    pub(crate) fn due(&mut self, now: i64) -> Vec<(Path, Expiring)> {
        let due = self.order.iter().take_while(|(expires, _)| *expires <= now);
        let take = |(_, path): &(i64, Path)| {
            let expiring = self.nodes.get_mut(path)?;
            Some((path.clone(), std::mem::replace(expiring, Expiring { is_tried: true, ..*expiring })))
        };
        due.filter_map(take).collect()
    }
}

/// Returns the transaction that removes an expired node. Returns `None` if the node expires later or never.
///
/// The transaction fails if the node has been written since it was read. If a v3 client has replaced or removed a file,
/// only the old record is removed.
#[must_use]
pub(crate) fn expire(path: &Path, seen: &Seen, now: i64) -> Option<pb::TxnRequest> {
    let Some((node, expires)) = seen.node.as_ref().and_then(|node| Some((node, node.expires?))) else {
        let is_current = seen.has_directory_record || seen.record_revision == seen.key_revision;
        return (seen.record_revision != 0 && !is_current).then(|| forget(path, seen));
    };
    if expires > now {
        return None;
    }
    if !node.dir {
        return Some(remove_file(path, seen.key_revision));
    }
    let write = Write {
        operation: Operation::Plain(Action::Expire),
        path: path.clone(),
        dir: true,
        recursive: true,
        prev_value: None,
        prev_index: 0,
        value: bytes::Bytes::new(),
        refresh: false,
        expires: None,
        time: now,
    };
    decide(&write, seen).ok().map(|change| change.transaction)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Node;
    use crate::write::Above;

    /// The time of expiry may have been removed after the search for expired nodes.
    #[test]
    fn only_expired_nodes_and_old_records_are_removed() {
        let path = Path::of_key("/a".into()).unwrap();
        let seen = |dir, expires, key_revision, record_revision| Seen {
            lead: 0,
            revision: 9,
            node: Some(Node::new(path.clone(), &Record { dir, expires, ..Record::default() }, 5, None)),
            key_revision,
            record_revision,
            has_directory_record: dir,
            is_empty: true,
            above: Above::Directories { recorded: None, unrecorded: Vec::new() },
        };
        for (seen, removals) in [
            (seen(false, 7, 5, 5), 2),
            (seen(false, 8, 5, 5), 0),
            (seen(false, 0, 5, 5), 0),
            (seen(false, 0, 6, 5), 1),
            (seen(false, 0, 5, 0), 0),
            (seen(true, 0, 0, 5), 0),
        ] {
            let transaction = expire(&path, &seen, 7).unwrap_or_default();
            assert_eq!(transaction.success.len(), removals, "{seen:?}");
        }
    }
}
