//! Reads the output of `get -w json`, in which keys and values are base64.
//!
//! ```json
//! {"header":{"revision":7},"kvs":[{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}],"count":1}
//! ```
//!
//! A response is one line of any length, so it is read in pieces that end with `}`. None of its strings contains a brace or
//! white space.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::operations::lines::{Line, Pair};

/// Beginning of a response.
pub(super) const START: &str = r#"{"header":{"#;

/// An element of `kvs`. Empty values are omitted.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyValue {
    key: String,
    #[serde(default)]
    value: String,
    lease: Option<IgnoredAny>,
    #[serde(rename = "create_revision")]
    _created: IgnoredAny,
    #[serde(rename = "mod_revision")]
    _modified: IgnoredAny,
    #[serde(rename = "version")]
    _version: IgnoredAny,
}

/// Place of the next piece in its response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Outside,
    AfterHeader,
    AfterPair,
}

/// Parser of a series of responses, or of single elements of their `kvs`.
#[derive(Debug, Default)]
pub(super) struct Responses {
    place: Place,
    /// Number of pairs that had a lease.
    pub(super) leased: u64,
    /// Whether a response lacks pairs because of `--limit`.
    pub(super) is_limited: bool,
}

impl Responses {
    /// Takes the text up to the next `}`, and returns the pair in it.
    pub(super) fn piece(&mut self, text: &str) -> Result<Option<Line>, String> {
        let text: String = text.split_ascii_whitespace().collect();
        if !text.ends_with('}') {
            return Err(INCOMPLETE.to_owned());
        }
        let (before_pair, before_end) = match self.place {
            Place::Outside if text.starts_with(START) => {
                self.place = Place::AfterHeader;
                return Ok(None);
            }
            Place::Outside => return Err(UNEXPECTED.to_owned()),
            Place::AfterHeader => (r#","kvs":["#, ""),
            Place::AfterPair => (",", "]"),
        };
        if let Some(pair) = text.strip_prefix(before_pair) {
            self.place = Place::AfterPair;
            let pair = serde_json::from_str(pair).map_err(|_| UNEXPECTED.to_owned())?;
            return self.decode(&pair).map(Some);
        }
        let rest = text.strip_prefix(before_end).ok_or(UNEXPECTED)?;
        let is_known =
            |field: &str| ["", r#""more":true"#].contains(&field) || field.starts_with(r#""count":"#);
        if !rest.trim_end_matches('}').split(',').all(is_known) {
            return Err(UNEXPECTED.to_owned());
        }
        self.is_limited |= rest.contains("more");
        self.place = Place::Outside;
        Ok(None)
    }

    /// Checks that the input has not ended within a response.
    pub(super) fn finish(&self) -> Result<(), &'static str> {
        if self.place == Place::Outside { Ok(()) } else { Err(INCOMPLETE) }
    }

    /// Parses a line with one element of `kvs`, as `jq -c '.kvs[]'` prints it. `None` for other lines.
    ///
    /// `export --with-revisions` writes the same fields with text instead of base64, but the value before the revisions.
    pub(super) fn element(&mut self, line: &str) -> Option<Result<Line, String>> {
        let revision = line.find(r#""create_revision""#)?;
        if line[..revision].contains(r#""value""#) {
            return None;
        }
        Some(self.decode(&serde_json::from_str(line).ok()?))
    }

    fn decode(&mut self, pair: &KeyValue) -> Result<Line, String> {
        let bytes = |name: &str, text: &str| {
            STANDARD
                .decode(text)
                .map_err(|error| format!("a pair of `get -w json` has no base64 in \"{name}\": {error}"))
        };
        self.leased += u64::from(pair.lease.is_some());
        Ok(Line::Pair(Pair::new(&bytes("key", &pair.key)?, &bytes("value", &pair.value)?)))
    }
}

const INCOMPLETE: &str = "the output of `get -w json` is incomplete";
const UNEXPECTED: &str = "the input begins like the output of `get -w json`, but continues differently";

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = r#"{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}"#;
    const EMPTY: &str = r#"{"key":"/wA=","create_revision":3,"mod_revision":3,"version":1,"lease":7}"#;

    fn read(text: &str) -> Result<Vec<Line>, String> {
        let mut responses = Responses::default();
        let lines = text.split_inclusive('}').filter_map(|piece| responses.piece(piece).transpose());
        let lines = lines.collect::<Result<_, _>>()?;
        responses.finish()?;
        Ok(lines)
    }

    #[test]
    fn responses_are_decoded() {
        let whole = format!(r#"{START}"revision":3}},"kvs":[{A},{EMPTY}],"more":true,"count":3}}"#);
        let pairs = [Pair::new(b"a", b"1"), Pair::new(b"\xff\0", b"")].map(Line::Pair);
        assert_eq!(read(&whole).unwrap(), pairs);
        let indented = whole.replace(',', ",\r\n  ").replace(':', ": ");
        assert_eq!(read(&format!("{START}}}}}\n{indented}")).unwrap(), pairs);
        for length in 1..whole.len() {
            assert_eq!(read(&whole[..length]).unwrap_err(), INCOMPLETE, "{length}");
        }
    }

    #[test]
    fn responses_of_other_commands_are_refused() {
        for rest in [format!(r#""deleted":1,"prev_kvs":[{A}]"#), r#""members":[{"ID":1}]"#.to_owned()] {
            assert_eq!(read(&format!("{START}}},{rest}}}")).unwrap_err(), UNEXPECTED);
        }
    }

    #[test]
    fn single_elements_differ_from_lines_of_an_export() {
        let element = |line: &str| Responses::default().element(line);
        assert_eq!(element(A), Some(Ok(Line::Pair(Pair::new(b"a", b"1")))));
        assert_eq!(
            element(r#"{"key":"/a/b","value":"8080","create_revision":2,"mod_revision":2,"version":1}"#),
            None
        );
        assert_eq!(element(r#"{"key":"/a/b","value":"8080"}"#), None);
        assert!(element(&A.replace("YQ==", "a")).unwrap().unwrap_err().contains("no base64 in \"key\""));
    }
}
