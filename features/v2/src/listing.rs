//! Builds the listing of a directory from the keys and records below it.

use std::iter::Peekable;
use std::{mem, slice};

use bytes::Bytes;
use prost::Message as _;
use stanchion_api::mvccpb::KeyValue;

use crate::node::{Node, field, write_node};
use crate::path::{Path, is_hidden};
use crate::record::{self, Record};

/// Bytes of a node's JSON besides its path and value: the names of all fields, two indexes and a time.
const JSON_OVERHEAD: usize = 128;

/// A directory with its visible content. Add all keys first, then all records, each in order.
pub(crate) struct Listing {
    directory: Node,
    recursive: bool,
    /// The visible files, and directories without a record. A directory can occur several times, and also as a file.
    nodes: Vec<Node>,
    /// Position of the first file in `nodes` that the next record can describe.
    described: usize,
    /// The visible directories with a record.
    recorded: Vec<Node>,
}

impl Listing {
    /// An empty listing. Without `recursive`, it contains one level.
    pub(crate) fn new(directory: Node, recursive: bool) -> Listing {
        Listing { directory, recursive, nodes: Vec::new(), described: 0, recorded: Vec::new() }
    }

    /// Adds a key of the store. If the following ones do not matter, it returns the next key that does.
    pub(crate) fn add_key(&mut self, kv: KeyValue) -> Option<Bytes> {
        let path = Path::of_key(kv.key.clone())?;
        let relative = self.directory.path.relative(path.as_bytes())?;
        let name = relative.split(|byte| *byte == b'/').next()?;
        let child = || self.directory.path.join(name);
        let is_deeper = name.len() < relative.len();
        if is_hidden(name) {
            return is_deeper.then(|| child().inside(b"").1);
        }
        if !self.recursive && is_deeper {
            let child = child();
            let end = child.inside(b"").1;
            self.insert(Node::implied(child, kv.create_revision));
            return Some(end);
        }
        self.insert(Node::file(path, &kv, None));
        None
    }

    /// Adds a record. If the following ones do not matter, it returns the next key that does.
    pub(crate) fn add_record(&mut self, kv: KeyValue) -> Option<Bytes> {
        let path = record::path(&kv.key)?;
        let record = Record::decode(kv.value).ok()?;
        let relative = self.directory.path.relative(path.as_bytes())?;
        let name = relative.split(|byte| *byte == b'/').next()?;
        if is_hidden(name) || !self.recursive && name.len() < relative.len() {
            return Some(record::inside(&self.directory.path.join(name)).1);
        }
        if record.dir {
            // The directories above it have records, too.
            let node = Node::new(path, &record, kv.mod_revision, None);
            self.recorded.extend(Some(node).filter(|node| !self.directory.path.hides(&node.path)));
            return None;
        }
        let following = &self.nodes[self.described..];
        self.described += following.iter().take_while(|node| node.dir || node.path < path).count();
        let file = self.nodes.get_mut(self.described);
        // Otherwise a v3 client has replaced the file since.
        if let Some(file) = file.filter(|file| file.path == path && file.modified == kv.mod_revision) {
            *file = Node::new(file.path.clone(), &record, file.modified, file.value.take());
        }
        None
    }

    /// Adds a node, and the directories between that the previous node has not added.
    fn insert(&mut self, node: Node) {
        if self.directory.path.hides(&node.path) {
            return;
        }
        if self.recursive {
            let last = self.nodes.last().map(|last| last.path.clone());
            let is_new = |above: &Path| {
                self.directory.path.relative(above.as_bytes()).is_some()
                    && last.as_ref().is_none_or(|last| above.relative(last.as_bytes()).is_none())
            };
            let above = node.path.ancestors().into_iter().filter(is_new);
            self.nodes.extend(above.map(|above| Node::implied(above, node.created)));
        }
        self.nodes.push(node);
    }

    /// JSON of the answer to GET. `now` determines the remaining TTLs.
    pub(crate) fn json(mut self, now: i64) -> Vec<u8> {
        // The answer has the order of the names. A directory replaces a file with the same path, and has the indexes of
        // its record.
        self.nodes.append(&mut self.recorded);
        self.nodes.sort_by(|one, other| one.path.parts().cmp(other.path.parts()));
        self.nodes.dedup_by(|next, kept| {
            let is_same = next.path == kept.path;
            if is_same {
                mem::swap(next, kept);
            }
            is_same
        });
        let sizes = self.nodes.iter().chain([&self.directory]).map(|node| node.size() + JSON_OVERHEAD);
        let mut json = Vec::with_capacity(sizes.sum());
        json.extend_from_slice(br#"{"action":"get","node":"#);
        write(&mut json, &self.directory, &mut self.nodes.iter().peekable(), now);
        json.extend_from_slice(b"}\n");
        json
    }
}

/// Writes a node and those of the following ones that are below it.
fn write(json: &mut Vec<u8>, node: &Node, following: &mut Peekable<slice::Iter<'_, Node>>, now: i64) {
    write_node(json, node, now, |json| {
        let is_below = |other: &&Node| node.path.relative(other.path.as_bytes()).is_some();
        let mut separator = b'[';
        while let Some(child) = following.next_if(is_below) {
            if separator == b'[' {
                field(json, "nodes");
            }
            json.push(separator);
            separator = b',';
            write(json, child, following, now);
        }
        if separator == b',' {
            json.push(b']');
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &'static str, revision: i64, value: impl Into<Bytes>) -> KeyValue {
        let (create_revision, mod_revision) = (revision, revision);
        KeyValue { key: key.into(), value: value.into(), create_revision, mod_revision, ..Default::default() }
    }

    fn list(recursive: bool) -> String {
        let mut listing = Listing::new(Node::root(), recursive);
        let mut next = Bytes::new();
        for kv in [
            kv("/_h/x", 2, "hidden"),
            kv("/a", 4, "written by v3 after its record"),
            kv("/b", 5, "updated"),
            kv("/d/_h/x", 6, "hidden"),
            kv("/r/a", 8, ""),
            kv("/v", 6, "below a directory"),
            kv("/v-", 6, ""),
            kv("/v/w", 7, ""),
            kv("/v/x//y", 7, "no path"),
            kv("/w/d-", 8, ""),
            kv("/w/d/e/f", 9, ""),
            kv("/w/d/g", 9, ""),
        ] {
            if kv.key >= next {
                next = listing.add_key(kv).unwrap_or_default();
            }
        }
        let directory = Record { dir: true, ..Record::default() }.encode_to_vec();
        let old = Record { created: 1, ..Record::default() }.encode_to_vec();
        for (key, revision, record) in [
            (".etcd-v2/node/", 9, &directory),
            (".etcd-v2/node/_h", 2, &directory),
            (".etcd-v2/node/a", 2, &old),
            (".etcd-v2/node/b", 5, &old),
            (".etcd-v2/node/d", 3, &directory),
            (".etcd-v2/node/d/_h", 3, &directory),
            (".etcd-v2/node/r", 3, &directory),
        ] {
            listing.add_record(kv(key, revision, record.clone()));
        }
        String::from_utf8(listing.json(0)).unwrap()
    }

    /// Listings are sorted and omit hidden nodes. A directory hides a file with its path, and outdated records do not count.
    #[test]
    fn a_listing_contains_the_visible_nodes_in_order() {
        let recorded = r#","nodes":[{"key":"/r/a","value":"","modifiedIndex":8,"createdIndex":8}]"#;
        let below = r#","nodes":[{"key":"/v/w","value":"","modifiedIndex":7,"createdIndex":7}]"#;
        let file = |key: &str, index| {
            format!(r#"{{"key":"{key}","value":"","modifiedIndex":{index},"createdIndex":{index}}}"#)
        };
        let directory = |key: &str, nodes: &str| {
            format!(r#"{{"key":"{key}","dir":true,"nodes":[{nodes}],"modifiedIndex":9,"createdIndex":9}}"#)
        };
        let deepest = directory("/w/d/e", &file("/w/d/e/f", 9));
        let deep = directory("/w/d", &format!("{deepest},{}", file("/w/d/g", 9)));
        let deep = format!(r#","nodes":[{deep},{}]"#, file("/w/d-", 8));
        for (recursive, recorded, below, deep) in
            [(true, recorded, below, deep.as_str()), (false, "", "", "")]
        {
            let expected = format!(
                r#"{{"action":"get","node":{{"dir":true,"nodes":[{},{},{},{},{{"key":"/v","dir":true{below},{}}},{},{}]}}}}"#,
                r#"{"key":"/a","value":"written by v3 after its record","modifiedIndex":4,"createdIndex":4}"#,
                r#"{"key":"/b","value":"updated","modifiedIndex":5,"createdIndex":1}"#,
                r#"{"key":"/d","dir":true,"modifiedIndex":3,"createdIndex":3}"#,
                format_args!(r#"{{"key":"/r","dir":true{recorded},"modifiedIndex":3,"createdIndex":3}}"#),
                r#""modifiedIndex":7,"createdIndex":7"#,
                r#"{"key":"/v-","value":"","modifiedIndex":6,"createdIndex":6}"#,
                format_args!(r#"{{"key":"/w","dir":true{deep},"modifiedIndex":8,"createdIndex":8}}"#),
            );
            assert_eq!(list(recursive), expected + "\n");
        }
    }
}
