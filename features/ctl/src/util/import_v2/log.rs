//! Applies log entries to the v2 store, as etcd 2.3 to 3.5 did.

use std::borrow::Cow;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use super::tree::{Condition, Content, Tree, Write};

/// `etcdserverpb.Request`. Texts may be other bytes than UTF-8.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) value: Bytes,
    #[prost(bool, tag = "5")]
    is_directory: bool,
    #[prost(bytes = "bytes", tag = "6")]
    previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    previous_index: u64,
    #[prost(bool, optional, tag = "8")]
    previous_exists: Option<bool>,
    /// Nanoseconds since 1970; 0 for none.
    #[prost(int64, tag = "9")]
    expiration: i64,
    #[prost(bool, tag = "12")]
    is_recursive: bool,
    /// The leader's clock, for `SYNC`.
    #[prost(int64, tag = "15")]
    time: i64,
    #[prost(bool, tag = "17")]
    is_refresh: bool,
}

/// The fields of `etcdserverpb.InternalRaftRequest` that change the v2 store.
#[derive(Clone, PartialEq, Message)]
struct Wrapper {
    #[prost(message, tag = "2")]
    v2: Option<Request>,
    #[prost(message, tag = "1300")]
    cluster_version: Option<ClusterVersion>,
    #[prost(message, tag = "1301")]
    attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Message)]
struct ClusterVersion {
    #[prost(string, tag = "1")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct Attributes {
    #[prost(uint64, tag = "1")]
    member_id: u64,
}

/// `raftpb.ConfChange`.
#[derive(Clone, PartialEq, Message)]
struct MemberChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member_id: u64,
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

const METHODS: [&[u8]; 5] = [b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC"];
const VERSION: &str = "/0/version";

/// Returns the request of the v2 API that an entry contains without a wrapper.
pub(crate) fn request_in(data: &Bytes) -> Option<Request> {
    // Where a request of v2 has its method, the wrapper of v3 has a message, and no method is a valid message.
    Request::decode(data.clone()).ok().filter(|request| METHODS.contains(&&request.method[..]))
}

/// Applies the data of a normal entry.
pub(super) fn apply(tree: &mut Tree, data: &Bytes) -> Result<(), prost::DecodeError> {
    if let Some(request) = request_in(data) {
        apply_request(tree, &request);
        return Ok(());
    }
    let wrapper = Wrapper::decode(data.clone())?;
    if let Some(request) = wrapper.v2 {
        apply_request(tree, &request);
    }
    if let Some(ClusterVersion { version }) = wrapper.cluster_version {
        tree.set(VERSION, &Write { value: version.as_bytes(), ..Write::default() });
    }
    if let Some(Attributes { member_id }) = wrapper.attributes {
        publish(tree, &format!("/0/members/{member_id:x}/attributes"), &Write::default());
    }
    Ok(())
}

fn apply_request(tree: &mut Tree, request: &Request) {
    let path = text(&request.path);
    let condition = Condition { index: request.previous_index, value: &request.previous_value };
    let has_condition = condition.index > 0 || !condition.value.is_empty();
    let write = Write {
        is_directory: request.is_directory,
        value: &request.value,
        expires: Some(request.expiration).filter(|time| *time != 0),
        is_refresh: request.is_refresh,
    };
    match (&request.method[..], request.previous_exists) {
        (b"POST", _) => tree.create_in_order(&path, &write),
        (b"PUT", Some(false)) => tree.create(&path, &write),
        (b"PUT", _) if has_condition => tree.compare_and_swap(&path, condition, &write),
        (b"PUT", Some(true)) => {
            let version = tree.find(VERSION).map(|id| &tree.node(id).content);
            let is_3_5 = matches!(version, Some(Content::File(version)) if version.starts_with(b"3.5"));
            tree.update(&path, &write, is_3_5);
        }
        (b"PUT", None) if path.starts_with("/0/members/") => publish(tree, &path, &write),
        (b"PUT", None) => tree.set(&path, &write),
        (b"DELETE", _) if has_condition => tree.compare_and_delete(&path, condition),
        (b"DELETE", _) => tree.delete(&path, request.is_directory, request.is_recursive),
        (b"SYNC", _) => tree.expire(request.time),
        _ => {}
    }
}

/// Stores the attributes of a member, unless it was removed.
fn publish(tree: &mut Tree, path: &str, write: &Write<'_>) {
    if path.rsplit_once('/').is_some_and(|(member, _)| tree.find(member).is_some()) {
        tree.set(path, write);
    }
}

/// Applies the data of a membership change. The members themselves do not matter, but each write counts.
pub(super) fn apply_member_change(tree: &mut Tree, data: &Bytes) -> Result<(), prost::DecodeError> {
    #[derive(Default, Deserialize)]
    struct Context {
        #[serde(rename = "isPromote", default)]
        is_promotion: bool,
    }
    const REMOVE: i32 = 1;
    const UPDATE: i32 = 2;
    let change = MemberChange::decode(data.clone())?;
    let member = format!("/0/members/{:x}", change.member_id);
    let attributes = format!("{member}/raftAttributes");
    let context: Context = serde_json::from_slice(&change.context).unwrap_or_default();
    match change.kind {
        REMOVE if tree.find(&member).is_some() => {
            tree.delete(&member, true, true);
            tree.create(&format!("/0/removed_members/{:x}", change.member_id), &Write::default());
        }
        REMOVE => {}
        UPDATE => tree.update(&attributes, &Write::default(), false),
        _ if context.is_promotion => tree.update(&attributes, &Write::default(), false),
        _ => tree.create(&attributes, &Write::default()),
    }
    Ok(())
}

/// Decodes text as Go does for JSON: each byte that is not UTF-8 becomes one replacement character.
pub(super) fn text(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return text.into();
    }
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &'static str, path: &str, value: &'static str) -> Request {
        Request {
            method: method.into(),
            path: Bytes::copy_from_slice(path.as_bytes()),
            value: value.into(),
            ..Request::default()
        }
    }

    #[test]
    fn requests_are_found_in_both_forms() {
        let mut tree = Tree::new();
        let first = request("PUT", "/1/a", "1");
        // Releases 2 and 3 write the id first.
        let bare = [&[0x08, 0x07][..], &first.encode_to_vec()].concat();
        apply(&mut tree, &bare.into()).unwrap();
        let second = Request { previous_exists: Some(false), ..request("PUT", "/1/b", "2") };
        apply(&mut tree, &Wrapper { v2: Some(second), ..Wrapper::default() }.encode_to_vec().into()).unwrap();
        let swap = Request { previous_index: 1, ..request("PUT", "/1/a", "3") };
        apply(&mut tree, &swap.encode_to_vec().into()).unwrap();
        // A put of v3: an id and a message in field 4.
        apply(&mut tree, &Bytes::from_static(&[0x08, 0x07, 0x22, 0x03, 0x0a, 0x01, b'k'])).unwrap();
        assert_eq!(tree.index, 3);
        let a = tree.node(tree.find("/1/a").unwrap());
        assert_eq!((&a.content, a.modified_index), (&Content::File(b"3".into()), 3));
        assert!(tree.find("/1/b").is_some());
        assert!(apply(&mut tree, &Bytes::from_static(&[0x12, 0x7f])).is_err());
    }

    #[test]
    fn members_count_as_in_etcd() {
        let mut tree = Tree::new();
        let mut change = |kind, context: &'static str| {
            let change = MemberChange { kind, member_id: 0xab, context: context.into() };
            apply_member_change(&mut tree, &change.encode_to_vec().into()).unwrap();
            tree.index
        };
        let indexes = [change(0, "{}"), change(0, "{}"), change(0, r#"{"isPromote":true}"#), change(2, "{}")];
        assert_eq!(indexes, [1, 1, 2, 3]);
        apply_request(&mut tree, &request("PUT", "/0/members/ab/attributes", "{}"));
        apply_request(&mut tree, &request("PUT", "/0/members/cd/attributes", "{}"));
        assert_eq!(tree.index, 4);
        let removal = MemberChange { kind: 1, member_id: 0xab, context: Bytes::new() };
        for expected in [6, 6] {
            apply_member_change(&mut tree, &removal.encode_to_vec().into()).unwrap();
            assert_eq!(tree.index, expected);
        }
    }

    #[test]
    fn text_is_damaged_as_by_go() {
        assert_eq!(text(b"a\xff\xe2\x82z"), "a\u{fffd}\u{fffd}\u{fffd}z");
    }
}
