//! Nodes and events, and their JSON.

use std::io::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use stanchion_api::mvccpb::KeyValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::path::Path;
use crate::record::{Action, Mark, Record};

/// A second in nanoseconds.
pub(crate) const SECOND: i64 = 1_000_000_000;

/// The wall clock in nanoseconds since 1970.
pub(crate) fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// A file or a directory at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// Its path.
    pub(crate) path: Path,
    /// Whether it is a directory.
    pub(crate) dir: bool,
    /// Content of a file. `None` for directories and removed files.
    pub(crate) value: Option<Bytes>,
    /// `createdIndex`.
    pub(crate) created: i64,
    /// `modifiedIndex`.
    pub(crate) modified: i64,
    /// Time of expiry in nanoseconds since 1970.
    pub(crate) expires: Option<i64>,
}

impl Node {
    /// The node that `record` describes, written at `revision`.
    pub(crate) fn new(path: Path, record: &Record, revision: i64, value: Option<Bytes>) -> Node {
        let or_revision = |index| if index == 0 { revision } else { index };
        Node {
            path,
            dir: record.dir,
            value: value.filter(|_| !record.dir),
            created: or_revision(record.created),
            modified: or_revision(record.modified),
            expires: (record.expires != 0).then_some(record.expires),
        }
    }

    /// The root directory. It has no indexes.
    pub(crate) fn root() -> Node {
        Node { path: Path::root(), dir: true, value: None, created: 0, modified: 0, expires: None }
    }

    /// A directory without a record, which exists because a key is below it.
    pub(crate) fn implied(path: Path, revision: i64) -> Node {
        Node { path, dir: true, value: None, created: revision, modified: revision, expires: None }
    }

    /// A file with its key and the record that belongs to it.
    pub(crate) fn file(path: Path, key: &KeyValue, record: Option<Record>) -> Node {
        Node::new(path, &record.unwrap_or_default(), key.mod_revision, Some(key.value.clone()))
    }

    /// A record with the same indexes and time of expiry.
    pub(crate) fn record(&self) -> Record {
        Record {
            dir: self.dir,
            created: self.created,
            modified: self.modified,
            expires: self.expires.unwrap_or(0),
        }
    }

    /// The same node with memory of its own, because its value may be a part of a large response.
    fn detached(self) -> Node {
        Node {
            value: self.value.map(|value| Bytes::copy_from_slice(&value)),
            path: self.path.detached(),
            ..self
        }
    }

    /// Number of bytes of its path and value.
    pub(crate) fn size(&self) -> usize {
        self.path.as_bytes().len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// A change of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    /// Revision of the change.
    pub(crate) index: i64,
    /// Its kind.
    pub(crate) action: Action,
    /// The node after the change.
    pub(crate) node: Node,
    /// The node before the change.
    pub(crate) before: Option<Node>,
    /// Whether watchers do not see the event.
    pub(crate) refresh: bool,
    /// Time of the change in nanoseconds since 1970, for the TTLs.
    pub(crate) time: i64,
}

impl Event {
    /// The event of a write through v2 at revision `index`. Returns `None` if the mark is invalid.
    pub(crate) fn of_mark(
        mark: Mark,
        index: i64,
        value: Option<Bytes>,
        before: Option<Bytes>,
    ) -> Option<Event> {
        let path = Path::of_key(mark.path)?;
        let action = Action::try_from(mark.action).ok()?;
        let before = mark.before.map(|record| Node::new(path.clone(), &record, index, before));
        let node = Node::new(path, &mark.node, index, value);
        Some(Event { index, action, node, before, refresh: mark.refresh, time: mark.time })
    }

    /// Whether the write has created the node. Its answer then has status 201.
    #[must_use]
    pub(crate) fn has_created(&self) -> bool {
        self.action == Action::Create || self.action == Action::Set && self.before.is_none()
    }

    /// The same event with memory of its own.
    #[must_use]
    pub(crate) fn detached(self) -> Event {
        Event { node: self.node.detached(), before: self.before.map(Node::detached), ..self }
    }

    /// Number of bytes that the event keeps in memory.
    #[must_use]
    pub(crate) fn size(&self) -> usize {
        self.node.size() + self.before.as_ref().map_or(0, Node::size)
    }

    /// JSON of the event and a line feed.
    #[must_use]
    pub(crate) fn json(&self) -> Vec<u8> {
        let mut json = Vec::with_capacity(self.size() + 256);
        json.extend_from_slice(br#"{"action":""#);
        json.extend_from_slice(self.action.name().as_bytes());
        json.extend_from_slice(br#"","node":"#);
        write_node(&mut json, &self.node, self.time, |_| {});
        if let Some(before) = &self.before {
            json.extend_from_slice(br#","prevNode":"#);
            write_node(&mut json, before, self.time, |_| {});
        }
        json.extend_from_slice(b"}\n");
        json
    }
}

/// Writes a node. `children` writes the field `nodes` with a comma in front.
pub(crate) fn write_node(json: &mut Vec<u8>, node: &Node, now: i64, children: impl FnOnce(&mut Vec<u8>)) {
    json.push(b'{');
    if !node.path.is_root() {
        field(json, "key");
        write_text(json, node.path.as_bytes());
    }
    if let Some(value) = &node.value {
        field(json, "value");
        write_text(json, value);
    }
    if node.dir {
        field(json, "dir");
        json.extend_from_slice(b"true");
    }
    if let Some(expires) = node.expires {
        field(json, "expiration");
        json.push(b'"');
        let _ = OffsetDateTime::from_unix_timestamp_nanos(expires.into())
            .map(|time| time.format_into(json, &Rfc3339));
        json.push(b'"');
        // Go rounds towards zero, and then up.
        let left = expires.saturating_sub(now);
        let seconds = left / SECOND + i64::from(left % SECOND > 0);
        if seconds != 0 {
            field(json, "ttl");
            let _ = write!(json, "{seconds}");
        }
    }
    children(json);
    for (name, index) in [("modifiedIndex", node.modified), ("createdIndex", node.created)] {
        if index != 0 {
            field(json, name);
            let _ = write!(json, "{index}");
        }
    }
    json.push(b'}');
}

/// Writes the name of a field, after a comma unless it is the first one.
pub(crate) fn field(json: &mut Vec<u8>, name: &str) {
    if json.last() != Some(&b'{') {
        json.push(b',');
    }
    json.push(b'"');
    json.extend_from_slice(name.as_bytes());
    json.extend_from_slice(b"\":");
}

/// Writes a JSON string as Go does. Each byte that is not UTF-8 becomes U+FFFD (A-7).
pub(crate) fn write_text(json: &mut Vec<u8>, text: &[u8]) {
    json.push(b'"');
    for chunk in text.utf8_chunks() {
        let is_special = |letter: char| {
            matches!(letter, '"' | '\\' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..' ')
        };
        for part in chunk.valid().split_inclusive(is_special) {
            let plain = part.trim_end_matches(is_special);
            json.extend_from_slice(plain.as_bytes());
            match part[plain.len()..].chars().next() {
                None => {}
                Some(letter @ ('"' | '\\')) => json.extend_from_slice(&[b'\\', letter as u8]),
                Some('\n') => json.extend_from_slice(b"\\n"),
                Some('\r') => json.extend_from_slice(b"\\r"),
                Some('\t') => json.extend_from_slice(b"\\t"),
                Some(letter) => _ = write!(json, "\\u{:04x}", u32::from(letter)),
            }
        }
        json.extend(std::iter::repeat_n(b"\\ufffd", chunk.invalid().len()).flatten());
    }
    json.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(node: &Node, now: i64) -> String {
        let mut json = Vec::new();
        write_node(&mut json, node, now, |_| {});
        String::from_utf8(json).unwrap()
    }

    /// Fields have etcd's order, text has Go's escapes, and a TTL is rounded up.
    #[test]
    fn nodes_look_as_in_etcd() {
        let path = Path::of_key("/a<b".into()).unwrap();
        let mut node =
            Node::new(path, &Record::default(), 5, Some(Bytes::from_static(b"\x01\xff\xfe\xc3\"")));
        assert_eq!(
            text(&node, 0),
            r#"{"key":"/a\u003cb","value":"\u0001\ufffd\ufffd\ufffd\"","modifiedIndex":5,"createdIndex":5}"#
        );
        node.value = Some(Bytes::new());
        node.expires = Some(1_500_000_000);
        for (now, expected) in [
            (0, r#""expiration":"1970-01-01T00:00:01.5Z","ttl":2"#),
            (500_000_000, r#""expiration":"1970-01-01T00:00:01.5Z","ttl":1"#),
            (1_500_000_000, r#""expiration":"1970-01-01T00:00:01.5Z""#),
            (2_500_000_000, r#""expiration":"1970-01-01T00:00:01.5Z","ttl":-1"#),
        ] {
            let whole =
                format!(r#"{{"key":"/a\u003cb","value":"",{expected},"modifiedIndex":5,"createdIndex":5}}"#);
            assert_eq!(text(&node, now), whole);
        }
        assert_eq!(text(&Node::root(), 0), r#"{"dir":true}"#);
    }
}
