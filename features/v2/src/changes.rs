//! Converts the changes of one revision of the v3 store to events of v2.

use std::collections::HashSet;

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::mvccpb::event::EventType;
use stanchion_api::mvccpb::{self, KeyValue};

use crate::expiry::Expiring;
use crate::node::{Event, Node};
use crate::path::Path;
use crate::record::{self, Action, MARK, Mark, Record};

/// Effects of one revision.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// One event for a write through v2. A transaction of a v3 client can cause several.
    pub(crate) events: Vec<Event>,
    /// Paths of removed keys and records.
    pub(crate) removed: HashSet<Path>,
    /// Nodes whose records have changed, and the new records of those that expire.
    pub(crate) expiries: Vec<(Path, Option<Expiring>)>,
}

impl Changes {
    /// Converts the changed keys of revision `index`. `now` is the time in nanoseconds since 1970.
    #[must_use]
    pub(crate) fn new(index: i64, changed: &[mvccpb::Event], now: i64) -> Changes {
        let mut changes = Changes::default();
        let (mut mark, mut records) = (None, Vec::new());
        for change in changed {
            let Some(kv) = &change.kv else { continue };
            let is_put = change.r#type() == EventType::Put;
            if kv.key == MARK {
                mark = Mark::decode(kv.value.clone()).ok().filter(|_| is_put);
            } else if let Some(path) = record::path(&kv.key) {
                let record = Record::decode(kv.value.clone()).ok().filter(|_| is_put);
                let expiring = record.and_then(|record| Expiring::new(record, index));
                if !is_put {
                    changes.removed.insert(path.clone());
                }
                changes.expiries.push((path.clone(), expiring));
                records.push((path, change));
            } else if !is_put && let Some(path) = Path::of_key(kv.key.clone()) {
                changes.removed.insert(path);
            }
        }
        changes.events = match mark {
            Some(mark) => of_mark(mark, index, changed).into_iter().collect(),
            None => changed.iter().filter_map(|change| of_key(index, change, &records, now)).collect(),
        };
        changes
    }
}

/// The event of a write through v2. The mark describes it, and the node's key has the values.
fn of_mark(mark: Mark, index: i64, changed: &[mvccpb::Event]) -> Option<Event> {
    let of_node = |change: &&mvccpb::Event| change.kv.as_ref().is_some_and(|kv| kv.key == mark.path);
    let change = changed.iter().find(of_node);
    let value = |kv: &Option<KeyValue>| kv.as_ref().map(|kv| kv.value.clone());
    let is_put = change.is_some_and(|change| change.r#type() == EventType::Put);
    let new: Option<Bytes> = change.filter(|_| is_put).and_then(|change| value(&change.kv));
    let before = change.and_then(|change| value(&change.prev_kv));
    Event::of_mark(mark, index, new, before)
}

/// The event of a change that needs no mark: any by a v3 client, `set` of a file, and its end. The end of a lease and the
/// removal of a key with a lease look the same, and are both `expire`. `records` are the changed ones with their paths.
fn of_key(index: i64, change: &mvccpb::Event, records: &[(Path, &mvccpb::Event)], now: i64) -> Option<Event> {
    let kv = change.kv.as_ref()?;
    let path = Path::of_key(kv.key.clone())?;
    let record = records.iter().find(|(of, _)| *of == path).map(|(_, change)| change);
    let file = |kv: &KeyValue, record: Option<&KeyValue>| {
        let record = record.filter(|record| record.mod_revision == kv.mod_revision);
        Node::file(path.clone(), kv, record.and_then(|record| Record::decode(record.value.clone()).ok()))
    };
    let before =
        change.prev_kv.as_ref().map(|kv| file(kv, record.and_then(|change| change.prev_kv.as_ref())));
    let (action, node) = if change.r#type() == EventType::Put {
        (Action::Set, file(kv, record.and_then(|change| change.kv.as_ref())))
    } else {
        let had_lease = change.prev_kv.as_ref().is_some_and(|kv| kv.lease != 0);
        let had_ttl = before.as_ref().is_some_and(|node| node.expires.is_some());
        let created = before.as_ref().map_or(0, |node| node.created);
        let node = Node::new(path, &Record { created, ..Record::default() }, index, None);
        (if had_lease || had_ttl { Action::Expire } else { Action::Delete }, node)
    };
    Some(Event { index, action, node, before, refresh: false, time: now })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &'static str, revision: i64, lease: i64) -> KeyValue {
        let (create_revision, mod_revision) = (revision, revision);
        KeyValue { key: key.into(), value: "v".into(), create_revision, mod_revision, lease, version: 1 }
    }

    fn change(kind: EventType, kv: KeyValue, prev_kv: Option<KeyValue>) -> mvccpb::Event {
        mvccpb::Event { r#type: kind.into(), kv: Some(kv), prev_kv }
    }

    /// A put is `set`, a deletion is `delete`, and the deletion of a key with a lease is `expire`.
    #[test]
    fn writes_of_v3_clients_are_events() {
        let removed = |key| KeyValue { key, mod_revision: 7, ..Default::default() };
        let changes = Changes::new(
            7,
            &[
                change(EventType::Put, kv("/a", 7, 0), Some(kv("/a", 3, 0))),
                change(EventType::Delete, removed("/b".into()), Some(kv("/b", 4, 0))),
                change(EventType::Delete, removed("/c".into()), Some(kv("/c", 5, 9))),
                change(EventType::Put, kv("no path", 7, 0), None),
            ],
            0,
        );
        let json: Vec<String> =
            changes.events.iter().map(|event| String::from_utf8(event.json()).unwrap()).collect();
        let node = |key: &str, index: i64| {
            format!(r#"{{"key":"{key}","value":"v","modifiedIndex":{index},"createdIndex":{index}}}"#)
        };
        let gone = |action: &str, key: &str, index: i64| {
            let gone = format!(r#"{{"key":"{key}","modifiedIndex":7,"createdIndex":{index}}}"#);
            format!(r#"{{"action":"{action}","node":{gone},"prevNode":{}}}"#, node(key, index)) + "\n"
        };
        let set =
            format!(r#"{{"action":"set","node":{},"prevNode":{}}}"#, node("/a", 7), node("/a", 3)) + "\n";
        assert_eq!(json, [set, gone("delete", "/b", 4), gone("expire", "/c", 5)]);
    }
}
