//! Records of directories, times of expiry and kept indexes, which the keys of the v3 store cannot express.
//!
//! | key | content |
//! |---|---|
//! | `.etcd-v2/node/a/b` | [`Record`] of the node `/a/b` |
//! | `.etcd-v2/event` | [`Mark`] of a write through v2, if its event does not follow from the other changed keys |
//!
//! The file `/a/b` itself is the key `/a/b`. No path begins with a dot, so the records are unreachable through v2.

use bytes::Bytes;
use prost::Message;

use crate::path::Path;

/// Prefix of all records. Only requests to `/v2/keys` write keys that begin with it.
pub const RESERVED: &[u8] = b".etcd-v2/";

/// Key of the [`Mark`].
pub(crate) const MARK: Bytes = Bytes::from_static(b".etcd-v2/event");

const NODE: &[u8] = b".etcd-v2/node";

/// Properties of a node in addition to its key.
///
/// A directory has a record, unless only v3 clients have written below it. A file has one if it expires or if a write
/// has kept its `createdIndex`. A file's record counts only if it was written at the revision of the file's key.
/// Otherwise a v3 client has replaced the file since.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Record {
    #[prost(bool, tag = "1")]
    pub(crate) dir: bool,
    /// `createdIndex`; 0 = the revision of the record.
    #[prost(int64, tag = "2")]
    pub(crate) created: i64,
    /// `modifiedIndex` of a directory; 0 = the revision of the record.
    #[prost(int64, tag = "3")]
    pub(crate) modified: i64,
    /// Time of expiry in nanoseconds since 1970; 0 = never.
    #[prost(int64, tag = "4")]
    pub(crate) expires: i64,
}

/// Description of a write through v2. Together with the changed keys, it forms the event for watchers.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Mark {
    #[prost(enumeration = "Action", tag = "1")]
    pub(crate) action: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) path: Bytes,
    /// The node after the write.
    #[prost(message, required, tag = "3")]
    pub(crate) node: Record,
    /// The node before the write.
    #[prost(message, optional, tag = "4")]
    pub(crate) before: Option<Record>,
    /// Whether watchers do not see the event.
    #[prost(bool, tag = "5")]
    pub(crate) refresh: bool,
    /// Time of the write in nanoseconds since 1970. The event shows the TTLs of that time.
    #[prost(int64, tag = "6")]
    pub(crate) time: i64,
}

/// Kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Action {
    /// A write without conditions.
    Set = 0,
    /// A write that required a missing node.
    Create = 1,
    /// A write that required an existing node.
    Update = 2,
    /// A write with `prevValue` or `prevIndex`.
    CompareAndSwap = 3,
    /// A removal.
    Delete = 4,
    /// A removal with `prevValue` or `prevIndex`.
    CompareAndDelete = 5,
    /// A removal because of the node's TTL.
    Expire = 6,
}

impl Action {
    /// The name in answers.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Action::Set => "set",
            Action::Create => "create",
            Action::Update => "update",
            Action::CompareAndSwap => "compareAndSwap",
            Action::Delete => "delete",
            Action::CompareAndDelete => "compareAndDelete",
            Action::Expire => "expire",
        }
    }

    /// Whether the node is missing afterwards.
    #[must_use]
    pub(crate) fn removes(self) -> bool {
        matches!(self, Action::Delete | Action::CompareAndDelete | Action::Expire)
    }
}

/// Key of a node's record.
pub(crate) fn key(path: &Path) -> Bytes {
    [NODE, path.as_bytes()].concat().into()
}

/// Range of the records below a directory: start and exclusive end.
pub(crate) fn inside(path: &Path) -> (Bytes, Bytes) {
    path.inside(NODE)
}

/// Path of the node to which a record belongs, or `None` if the key is none of a record. The result is never `/`.
pub(crate) fn path(key: &Bytes) -> Option<Path> {
    key.starts_with(NODE).then(|| Path::of_key(key.slice(NODE.len()..)))?
}
