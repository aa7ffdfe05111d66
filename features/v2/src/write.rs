//! Decides the effect of a write from the nodes that were read at one revision, and builds its transaction.
//!
//! The transaction compares everything that the decision depends on. If a compare fails, another write was faster: the
//! caller reads and decides again.

use bytes::Bytes;
use http::Method;
use prost::Message as _;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use stanchion_api::etcdserverpb::request_op::Request;

use crate::error::{Code, Error};
use crate::node::{Event, Node};
use crate::order;
use crate::path::Path;
use crate::record::{self, Action, MARK, Mark, Record};
use crate::request::Parameters;

/// A write that a client or the removal of expired nodes requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    /// The operation.
    pub(crate) operation: Operation,
    /// The node. For [`Operation::CreateInOrder`], the directory of the new node.
    pub(crate) path: Path,
    /// The new node is a directory, or a directory may be removed.
    pub(crate) dir: bool,
    /// A directory may be removed with its content.
    pub(crate) recursive: bool,
    /// Required value of the node before the write.
    pub(crate) prev_value: Option<Vec<u8>>,
    /// Required `modifiedIndex` of the node before the write; 0 = any.
    pub(crate) prev_index: u64,
    /// The new value.
    pub(crate) value: Bytes,
    /// The value stays, and watchers do not see the write.
    pub(crate) refresh: bool,
    /// New time of expiry in nanoseconds since 1970.
    pub(crate) expires: Option<i64>,
    /// Time of the request in nanoseconds since 1970.
    pub(crate) time: i64,
}

/// Operation of a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Creates a node with a name of its own that follows all earlier ones in the directory.
    CreateInOrder,
    /// The operation of this event.
    Plain(Action),
}

impl Operation {
    /// Kind of the resulting event.
    #[must_use]
    pub(crate) fn action(self) -> Action {
        match self {
            Operation::CreateInOrder => Action::Create,
            Operation::Plain(action) => action,
        }
    }
}

impl Write {
    /// Selects the operation for a request. The first matching rule counts. `now` is the time in nanoseconds since 1970.
    #[must_use]
    pub(crate) fn of_request(method: &Method, path: Path, parameters: Parameters, now: i64) -> Write {
        let compares = parameters.prev_index > 0 || parameters.prev_value.is_some();
        let operation = match (method, parameters.prev_exist) {
            (&Method::POST, _) => Operation::CreateInOrder,
            (&Method::DELETE, _) if compares => Operation::Plain(Action::CompareAndDelete),
            (&Method::DELETE, _) => Operation::Plain(Action::Delete),
            (_, Some(false)) => Operation::Plain(Action::Create),
            _ if compares => Operation::Plain(Action::CompareAndSwap),
            (_, Some(true)) => Operation::Plain(Action::Update),
            (_, None) => Operation::Plain(Action::Set),
        };
        // A time beyond the year 2262 means never.
        let nanoseconds = parameters.ttl.and_then(|ttl| i64::try_from(ttl).ok()?.checked_mul(1_000_000_000));
        Write {
            operation,
            path,
            dir: parameters.dir || parameters.recursive && method == Method::DELETE,
            recursive: parameters.recursive,
            prev_value: parameters.prev_value,
            prev_index: parameters.prev_index,
            value: parameters.value.into(),
            refresh: parameters.refresh,
            expires: nanoseconds.and_then(|ttl| ttl.checked_add(now)),
            time: now,
        }
    }

    /// The TTL in seconds; 0 if there is none.
    #[must_use]
    pub(crate) fn ttl(&self) -> i64 {
        self.expires.map_or(0, |expires| expires.saturating_sub(self.time) / 1_000_000_000)
    }
}

/// State of the store at one revision, as far as a write depends on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    /// The revision.
    pub(crate) revision: i64,
    /// Distance of the names in a directory from the revision. It is read only for [`Operation::CreateInOrder`].
    pub(crate) lead: u64,
    /// The node.
    pub(crate) node: Option<Node>,
    /// Revision of the key with the node's path; 0 = missing.
    pub(crate) key_revision: i64,
    /// Revision of the node's record; 0 = missing.
    pub(crate) record_revision: i64,
    /// Whether this record is that of a directory.
    pub(crate) has_directory_record: bool,
    /// Whether nothing is below the node.
    pub(crate) is_empty: bool,
    /// The directories above the node.
    pub(crate) above: Above,
}

/// The directories above a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Above {
    /// This file is in the way.
    File(Path),
    /// The lowest directory that exists with a record, and all below it, which lack a record.
    Directories {
        /// With the create revision of its record. `None` for the root directory, which needs no record.
        recorded: Option<(Path, i64)>,
        /// From the top. A directory without a record exists if v3 clients have written keys below it.
        unrecorded: Vec<(Path, Option<Node>)>,
    },
}

/// The transaction of a write, and its result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Change {
    mark: Mark,
    value: Option<Bytes>,
    before: Option<Bytes>,
    /// The transaction. It fails if the store has changed since it was read.
    pub(crate) transaction: pb::TxnRequest,
}

impl Change {
    /// The event if the transaction took effect at `revision`.
    #[must_use]
    pub(crate) fn event(&self, revision: i64) -> Option<Event> {
        Event::of_mark(self.mark.clone(), revision, self.value.clone(), self.before.clone())
    }

    /// The put of a file with a TTL, which needs a lease.
    pub(crate) fn file_to_lease(&mut self) -> Option<&mut pb::PutRequest> {
        let path = self.mark.path.clone();
        let expires = self.mark.node.expires != 0 && !self.mark.node.dir;
        self.transaction.success.iter_mut().filter(|_| expires).find_map(|op| match &mut op.request {
            Some(Request::RequestPut(put)) if put.key == path => Some(put),
            _ => None,
        })
    }
}

/// Checks the conditions of a write and builds its transaction.
///
/// # Errors
/// The error for the client, if the state in `seen` is current.
pub(crate) fn decide(write: &Write, seen: &Seen) -> Result<Change, Error> {
    let path = &write.path;
    let action = write.operation.action();
    if path.is_root() && write.operation != Operation::CreateInOrder {
        return Err(match action {
            Action::CompareAndDelete => Error::new(Code::NotFile, ""),
            _ => Error::new(Code::RootReadOnly, "/"),
        });
    }
    if let Above::File(file) = &seen.above {
        return Err(Error::at(Code::NotDirectory, file));
    }
    match write.operation {
        Operation::CreateInOrder => create_in_order(write, seen),
        Operation::Plain(Action::Set | Action::Create) => put(write, seen),
        Operation::Plain(Action::Update | Action::CompareAndSwap) => replace(write, seen),
        Operation::Plain(Action::Delete | Action::CompareAndDelete | Action::Expire) => remove(write, seen),
    }
}

fn put(write: &Write, seen: &Seen) -> Result<Change, Error> {
    let path = &write.path;
    let mut value = write.value.clone();
    match &seen.node {
        Some(_) if write.operation.action() == Action::Create => return Err(Error::at(Code::Exists, path)),
        Some(node) if node.dir => return Err(Error::at(Code::NotFile, path)),
        Some(node) if write.refresh => value = node.value.clone().unwrap_or_default(),
        None if write.refresh && write.operation.action() == Action::Set => return Err(missing(path, seen)),
        _ => {}
    }
    let mut transaction = Transaction::guarded(seen, path);
    transaction.add_directories(&seen.above);
    let record = Record { dir: write.dir, expires: write.expires.unwrap_or(0), ..Record::default() };
    if write.dir {
        if seen.key_revision != 0 {
            transaction.delete(path.key(), Bytes::new());
        }
        transaction.put_record(path, &record);
    } else {
        transaction.put(path.key(), value.clone());
        if write.expires.is_some() {
            transaction.put_record(path, &record);
        } else if seen.record_revision != 0 {
            transaction.delete(record::key(path), Bytes::new());
        }
    }
    let hidden = write.refresh && write.operation.action() == Action::Set;
    Ok(transaction.finish(write, path, record, seen.node.as_ref(), Some(value), hidden))
}

fn create_in_order(write: &Write, seen: &Seen) -> Result<Change, Error> {
    let directory = &write.path;
    if seen.node.as_ref().is_some_and(|node| !node.dir) {
        return Err(Error::at(Code::NotDirectory, directory));
    }
    // Every such write replaces the record of the directory, so only one of several concurrent ones succeeds. Names
    // therefore rise in the order of creation.
    let path = directory.join(order::name(seen.revision, seen.lead).as_bytes());
    let mut transaction = Transaction::default();
    transaction.compare(record::key(directory), Bytes::new(), seen.record_revision);
    transaction.compare(path.key(), Bytes::new(), 0);
    transaction.compare(record::key(&path), Bytes::new(), 0);
    if !directory.is_root() {
        transaction.compare_kind(directory, seen);
    }
    transaction.add_directories(&seen.above);
    let listed = seen.node.as_ref().map(Node::record);
    transaction.put_record(directory, &listed.unwrap_or(Record { dir: true, ..Record::default() }));
    let record = Record { dir: write.dir, expires: write.expires.unwrap_or(0), ..Record::default() };
    if !write.dir {
        transaction.put(path.key(), write.value.clone());
    }
    if write.dir || write.expires.is_some() {
        transaction.put_record(&path, &record);
    }
    Ok(transaction.finish(write, &path, record, None, Some(write.value.clone()), false))
}

/// Changes an existing node and keeps its `createdIndex`.
fn replace(write: &Write, seen: &Seen) -> Result<Change, Error> {
    let path = &write.path;
    let Some(node) = &seen.node else { return Err(missing(path, seen)) };
    if node.dir && (write.operation.action() == Action::CompareAndSwap || !write.value.is_empty()) {
        return Err(Error::at(Code::NotFile, path));
    }
    compare(write, node)?;
    let value = if write.refresh { node.value.clone().unwrap_or_default() } else { write.value.clone() };
    let mut transaction = Transaction::guarded(seen, path);
    let record = Record {
        expires: write.expires.unwrap_or(0),
        modified: if node.dir { node.modified } else { 0 },
        ..node.record()
    };
    if !node.dir {
        transaction.put(path.key(), value.clone());
    }
    transaction.put_record(path, &record);
    let shown = Record { modified: 0, ..record };
    Ok(transaction.finish(write, path, shown, Some(node), Some(value), write.refresh))
}

fn remove(write: &Write, seen: &Seen) -> Result<Change, Error> {
    let path = &write.path;
    let Some(node) = &seen.node else { return Err(missing(path, seen)) };
    let compares = write.operation.action() == Action::CompareAndDelete;
    if node.dir && (compares || !write.dir) {
        return Err(Error::at(Code::NotFile, path));
    }
    if node.dir && !write.recursive && !seen.is_empty {
        return Err(Error::at(Code::NotEmpty, path));
    }
    compare(write, node)?;
    let mut transaction = Transaction::guarded(seen, path);
    if node.dir {
        for (start, end) in [path.inside(b""), record::inside(path)] {
            if write.recursive {
                transaction.delete(start, end);
            } else {
                transaction.compare(start, end, 0);
            }
        }
    }
    // A file that the directory hides is outside it, and has other permissions.
    if !node.dir {
        transaction.delete(path.key(), Bytes::new());
    }
    if !node.dir || seen.has_directory_record {
        transaction.delete(record::key(path), Bytes::new());
    }
    let record = Record { dir: node.dir, created: node.created, ..Record::default() };
    Ok(transaction.finish(write, path, record, Some(node), None, false))
}

/// Returns the transaction that removes an expired file, unless it has changed since `revision`. It needs no mark, because
/// the removed record describes the event.
pub(crate) fn remove_file(path: &Path, revision: i64) -> pb::TxnRequest {
    let mut transaction = Transaction::default();
    for key in [path.key(), record::key(path)] {
        transaction.compare(key.clone(), Bytes::new(), revision);
        transaction.delete(key, Bytes::new());
    }
    transaction.0
}

/// Returns the transaction that removes the record of a file that a v3 client has replaced or removed.
pub(crate) fn forget(path: &Path, seen: &Seen) -> pb::TxnRequest {
    let mut transaction = Transaction::default();
    transaction.compare(record::key(path), Bytes::new(), seen.record_revision);
    transaction.delete(record::key(path), Bytes::new());
    transaction.0
}

fn compare(write: &Write, node: &Node) -> Result<(), Error> {
    let value = node.value.as_deref().unwrap_or_default();
    let modified = u64::try_from(node.modified).unwrap_or_default();
    let mut failed = Vec::new();
    if let Some(given) = write.prev_value.as_ref().filter(|given| *given != value) {
        failed.push(format!("[{} != {}]", String::from_utf8_lossy(given), String::from_utf8_lossy(value)));
    }
    if write.prev_index != 0 && write.prev_index != modified {
        failed.push(format!("[{} != {modified}]", write.prev_index));
    }
    if failed.is_empty() { Ok(()) } else { Err(Error::new(Code::CompareFailed, failed.join(" "))) }
}

/// Error for a missing node. It names the first missing part of the path.
pub(crate) fn missing(path: &Path, seen: &Seen) -> Error {
    match &seen.above {
        Above::File(file) => Error::at(Code::NotDirectory, file),
        Above::Directories { unrecorded, .. } => {
            let first = unrecorded.iter().find(|(_, node)| node.is_none());
            Error::at(Code::KeyNotFound, first.map_or(path, |(path, _)| path))
        }
    }
}

#[derive(Default)]
struct Transaction(pb::TxnRequest);

impl Transaction {
    /// A transaction that fails if the node has changed since it was read.
    fn guarded(seen: &Seen, path: &Path) -> Transaction {
        let mut transaction = Transaction::default();
        transaction.compare(record::key(path), Bytes::new(), seen.record_revision);
        transaction.compare_kind(path, seen);
        transaction
    }

    /// Requires that a node without a directory's record remains a file, a directory or missing.
    fn compare_kind(&mut self, path: &Path, seen: &Seen) {
        self.compare(path.key(), Bytes::new(), seen.key_revision);
        let (start, end) = path.inside(b"");
        match &seen.node {
            _ if seen.has_directory_record => {}
            Some(node) if node.dir => self.require(start, end),
            _ => self.compare(start, end, 0),
        }
    }

    /// Requires that a key or a range exists.
    fn require(&mut self, key: Bytes, range_end: Bytes) {
        self.0.compare.push(pb::Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Mod.into(),
            key,
            range_end,
            target_union: Some(TargetUnion::ModRevision(0)),
        });
    }

    /// Requires that all keys of a range have this revision; 0 = there are none.
    fn compare(&mut self, key: Bytes, range_end: Bytes, revision: i64) {
        self.0.compare.push(pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key,
            range_end,
            target_union: Some(TargetUnion::ModRevision(revision)),
        });
    }

    /// Creates the missing directories above a node, and requires that the existing one stays.
    fn add_directories(&mut self, above: &Above) {
        let Above::Directories { recorded, unrecorded } = above else { return };
        if let Some((path, created)) = recorded {
            // Only the removal of a directory lets a file take its place, and then this revision changes.
            self.0.compare.push(pb::Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Create.into(),
                key: record::key(path),
                range_end: Bytes::new(),
                target_union: Some(TargetUnion::CreateRevision(*created)),
            });
        }
        for (path, node) in unrecorded {
            self.compare(record::key(path), Bytes::new(), 0);
            match node {
                Some(_) => {
                    let (start, end) = path.inside(b"");
                    self.require(start, end);
                }
                None => self.compare(path.key(), Bytes::new(), 0),
            }
            let record = node.as_ref().map(Node::record);
            self.put_record(path, &record.unwrap_or(Record { dir: true, ..Record::default() }));
        }
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.add(Request::RequestPut(pb::PutRequest { key, value, ..Default::default() }));
    }

    fn put_record(&mut self, path: &Path, record: &Record) {
        self.put(record::key(path), record.encode_to_vec().into());
    }

    fn delete(&mut self, key: Bytes, range_end: Bytes) {
        self.add(Request::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv: false }));
    }

    fn add(&mut self, request: Request) {
        self.0.success.push(pb::RequestOp { request: Some(request) });
    }

    fn finish(
        mut self,
        write: &Write,
        path: &Path,
        node: Record,
        before: Option<&Node>,
        value: Option<Bytes>,
        refresh: bool,
    ) -> Change {
        let action = write.operation.action();
        // The changed keys alone describe the event if a file is set.
        let needs_mark = action != Action::Set || node.dir || refresh;
        let mark = Mark {
            action: action.into(),
            path: path.key(),
            node,
            before: before.map(Node::record),
            refresh,
            time: write.time,
        };
        if needs_mark {
            self.put(MARK, mark.encode_to_vec().into());
        }
        let before = before.and_then(|node| node.value.clone());
        Change { mark, value, before, transaction: self.0 }
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::mvccpb::KeyValue;

    use super::*;

    /// With `dir=true`, an update of a file changes its value and keeps it a file.
    #[test]
    fn only_files_that_expire_need_a_lease() {
        let path = Path::of_key("/a".into()).unwrap();
        let kv = KeyValue { key: "/a".into(), create_revision: 5, mod_revision: 5, ..Default::default() };
        let file = Seen {
            revision: 5,
            lead: 0,
            node: Some(Node::file(path.clone(), &kv, None)),
            key_revision: 5,
            record_revision: 0,
            has_directory_record: false,
            is_empty: true,
            above: Above::Directories { recorded: None, unrecorded: Vec::new() },
        };
        let missing = Seen { node: None, key_revision: 0, ..file.clone() };
        for (action, seen, dir, expires, needs_lease) in [
            (Action::Update, &file, true, Some(9), true),
            (Action::Update, &file, false, Some(9), true),
            (Action::Update, &file, true, None, false),
            (Action::Create, &missing, false, Some(9), true),
            (Action::Create, &missing, true, Some(9), false),
        ] {
            let write = Write {
                operation: Operation::Plain(action),
                path: path.clone(),
                dir,
                recursive: false,
                prev_value: None,
                prev_index: 0,
                value: Bytes::new(),
                refresh: false,
                expires,
                time: 1,
            };
            let mut change = decide(&write, seen).unwrap();
            assert_eq!(
                change.file_to_lease().is_some(),
                needs_lease,
                "{action:?}, dir={dir}, expires={expires:?}"
            );
        }
    }
}
