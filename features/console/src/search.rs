//! Searches keys and values for a text.

use bytes::Bytes;
use memchr::memmem::Finder;
use serde::Deserialize;
use serde_json::{Value, json};
use stanchion_api::mvccpb::KeyValue;
use stanchion_front::Pass;
use stanchion_member::refusal::RpcError;

use crate::keys::{self, decode, encode};
use crate::scan::{Pacer, Scan};

/// Number of matches after which a part ends. Its last read may add more.
const MATCHES: usize = 200;
/// Number of bytes of a value that are shown on each side of the text.
const CONTEXT_BYTES: usize = 24;

/// Question for the keys that contain a text.
#[derive(Debug, Deserialize)]
pub(crate) struct Question {
    #[serde(flatten)]
    range: keys::Question,
    /// Capital and small letters of ASCII are equal.
    #[serde(deserialize_with = "decode")]
    text: Bytes,
    /// Whether a key also matches if its value contains the text.
    #[serde(default)]
    values: bool,
}

/// Returns the matches in a part of the keys.
pub(crate) async fn find(pacer: &Pacer, pass: &mut Pass, question: Question) -> Result<Value, RpcError> {
    let text = question.text.to_ascii_lowercase();
    let (finder, mut lower) = (Finder::new(&text), Vec::new());
    let mut place = |bytes: &[u8]| {
        lower.clear();
        lower.extend_from_slice(bytes);
        lower.make_ascii_lowercase();
        finder.find(&lower)
    };
    let mut describe = |pair: &KeyValue| {
        let in_value = if question.values { place(&pair.value) } else { None };
        let excerpt = in_value.map(|start| encode(excerpt(&pair.value, start, start + text.len())));
        (excerpt.is_some() || place(&pair.key).is_some())
            .then(|| json!({"key": encode(&pair.key), "excerpt": excerpt}))
    };
    let mut scan = Scan::new(pacer, pass, &question.range, question.values);
    let mut matches = Vec::new();
    while scan.next(|pairs| matches.extend(pairs.iter().filter_map(&mut describe))).await?
        && matches.len() < MATCHES
    {}
    Ok(scan.answer("matches", matches))
}

/// Returns a match with the bytes around it. The excerpt does not begin or end within a character of UTF-8.
fn excerpt(value: &[u8], start: usize, end: usize) -> &[u8] {
    let is_boundary = |place: &usize| value.get(*place).is_none_or(|byte| byte & 0xc0 != 0x80);
    let first = (start.saturating_sub(CONTEXT_BYTES)..start).find(is_boundary).unwrap_or(start);
    let last = (end..=value.len().min(end + CONTEXT_BYTES)).rfind(is_boundary).unwrap_or(end);
    &value[first..last]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_has_whole_characters() {
        let value = format!("{0}-x-{0}", "ü".repeat(30));
        assert_eq!(excerpt(value.as_bytes(), 61, 62), format!("{0}-x-{0}", "ü".repeat(11)).as_bytes());
        assert_eq!(excerpt(b"abc", 0, 3), b"abc");
        assert_eq!(excerpt(&[0x80; 100], 50, 51), [0x80]);
    }
}
