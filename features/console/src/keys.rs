//! One level of the tree of keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use stanchion_api::etcdserverpb as pb;
use stanchion_client::prefix_end;
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, MemberHandle};

/// Separator between the levels of the tree.
const SEPARATOR: u8 = b'/';
/// Most children in one answer.
const CHILDREN_MAX: usize = 200;

/// Question about the keys below a prefix.
#[derive(Debug, Deserialize)]
pub(crate) struct Question {
    /// The prefix. Empty means all keys.
    #[serde(default, deserialize_with = "decode")]
    pub(crate) prefix: Bytes,
    /// The first key: the start of a permission, or the value of `next` in the previous answer.
    #[serde(default, deserialize_with = "decode")]
    from: Bytes,
    /// The end of a permission. Empty or the byte 0 means none.
    #[serde(default, deserialize_with = "decode")]
    end: Bytes,
}

impl Question {
    /// Returns the first key to read.
    pub(crate) fn start(&self) -> Bytes {
        (&self.from).max(&self.prefix).max(&Bytes::from_static(&[0])).clone()
    }

    /// Returns the end of the range. All keys from the start up to it begin with the prefix.
    pub(crate) fn end(&self) -> Bytes {
        let ends = [prefix_end(&self.prefix), self.end.clone()];
        ends.into_iter().filter(|end| end[..] > [0][..]).min().unwrap_or(Bytes::from_static(&[0]))
    }
}

/// Returns the smallest key behind a key.
pub(crate) fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Reads bytes in Base64.
pub(crate) fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    let text = String::deserialize(from)?;
    STANDARD.decode(text).map(Bytes::from).map_err(serde::de::Error::custom)
}

/// Encodes bytes as in the JSON API.
pub(crate) fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Returns the child of `prefix` that contains `key`: `key` itself, or a longer prefix that ends with a separator.
/// Empty names between separators do not form a level.
pub(crate) fn child<'a>(prefix: &[u8], key: &'a [u8]) -> &'a [u8] {
    let rest = &key[prefix.len()..];
    let named = rest.iter().position(|byte| *byte != SEPARATOR).unwrap_or(rest.len());
    match rest[named..].iter().position(|byte| *byte == SEPARATOR) {
        Some(place) => &key[..prefix.len() + named + place + 1],
        None => key,
    }
}

/// Returns the first key of a range and the number of keys in it.
async fn first(
    member: &MemberHandle,
    caller: &Caller,
    from: &Bytes,
    range_end: &Bytes,
    serializable: bool,
) -> Result<Option<(Bytes, i64)>, RpcError> {
    let request = pb::RangeRequest {
        key: from.clone(),
        range_end: range_end.clone(),
        limit: 1,
        keys_only: true,
        serializable,
        ..Default::default()
    };
    let found = member.range(caller.clone(), request).await?.decode()?;
    Ok(found.kvs.into_iter().next().map(|first| (first.key, found.count)))
}

/// Returns the children of a prefix with the number of keys in each. The search jumps over the keys of a child, so that
/// the costs depend on the number of children only.
pub(crate) async fn list(
    member: &MemberHandle,
    caller: &Caller,
    question: Question,
) -> Result<Value, RpcError> {
    let (start, range_end) = (question.start(), question.end());
    let prefix = question.prefix;
    let mut children = Vec::new();
    let mut at = first(
        member,
        caller,
        &start,
        &range_end,
        // The first read is linearizable, so that the answer contains the user's last change. Without a leader, it would
        // wait for its timeout.
        member.standing().leader == 0,
    )
    .await?;
    let total = at.as_ref().map_or(0, |(_, count)| *count);
    let mut next = None;
    while let Some((key, count)) = at {
        if children.len() == CHILDREN_MAX {
            next = Some(encode(&key));
            break;
        }
        let child = key.slice(..child(&prefix, &key).len());
        let is_key = child == key;
        let behind = if is_key { after(&key) } else { prefix_end(&child) };
        // After the last possible prefix, the end is the byte 0, which is below all keys.
        let is_last = behind == [0][..] || (range_end != [0][..] && behind >= range_end);
        at = if is_last { None } else { first(member, caller, &behind, &range_end, true).await? };
        // Keys may be written meanwhile, so the difference is approximate.
        let keys = if is_key { 1 } else { (count - at.as_ref().map_or(0, |(_, count)| *count)).max(1) };
        children.push(json!({"name": encode(&child), "is_key": is_key, "keys": keys}));
    }
    Ok(json!({"children": children, "total": total, "next": next}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_stays_below_its_prefix() {
        for (prefix, from, end, expected) in [
            ("", "", "", ("\0", "\0")),
            ("", "a", "c", ("a", "c")),
            ("b/", "a", "\0", ("b/", "b0")),
            ("b/", "b/1", "c", ("b/1", "b0")),
            ("b/", "", "b/5", ("b/", "b/5")),
        ] {
            let question = Question { prefix: prefix.into(), from: from.into(), end: end.into() };
            assert_eq!((question.start(), question.end()), (expected.0.into(), expected.1.into()));
        }
    }

    #[test]
    fn a_child_ends_with_the_next_separator() {
        for (prefix, key, expected) in [
            ("", "a", "a"),
            ("", "a/b/c", "a/"),
            ("", "/registry/pods/a", "/registry/"),
            ("/registry/", "/registry/pods/a", "/registry/pods/"),
            ("a/", "a/", "a/"),
            ("a/", "a//b/c", "a//b/"),
            ("a/", "a//", "a//"),
        ] {
            assert_eq!(child(prefix.as_bytes(), key.as_bytes()), expected.as_bytes(), "{prefix} {key}");
        }
    }
}
