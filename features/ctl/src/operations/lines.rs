//! Line format of an export: a header, one key-value pair per line, and a trailer.
//!
//! ```json
//! {"format_version":1,"cluster_id":"a6d28d15de86e486","revision":7,"prefix":""}
//! {"key":"/config/a","value":"1"}
//! {"key_base64":"/wA=","value":"binary key"}
//! {"pairs":2}
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// Format version that this program writes, and the newest one that it can read.
pub(crate) const FORMAT_VERSION: u32 = 1;

/// Header line with the parameters of an export. An interrupted export can continue only with the same
/// header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Head {
    pub(crate) format_version: u32,
    /// Cluster id in hexadecimal, as in the output of the other commands.
    pub(crate) cluster_id: String,
    pub(crate) revision: i64,
    /// Prefix of the exported keys. Like a key, it has either a text field or a base64 field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) prefix: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) prefix_base64: Option<String>,
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) with_revisions: bool,
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) with_leases: bool,
}

impl Head {
    /// Returns the values of the text field and the base64 field. Any UTF-8 is text.
    pub(crate) fn prefix_fields(prefix: &[u8]) -> (Option<String>, Option<String>) {
        match str::from_utf8(prefix) {
            Ok(text) => (Some(text.to_owned()), None),
            Err(_) => (None, Some(STANDARD.encode(prefix))),
        }
    }

    pub(crate) fn prefix(&self) -> Result<Vec<u8>, String> {
        bytes("prefix", self.prefix.as_deref(), self.prefix_base64.as_deref())
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

/// Last line. A file without it contains an interrupted export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct End {
    pub(crate) pairs: u64,
}

/// A key-value pair. Key and value each have either a text field or a base64 field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Pair {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) create_revision: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) mod_revision: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i64>,
    /// Lease id in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lease: Option<String>,
    /// Granted TTL of the lease in seconds; 0 if the lease ended during the export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lease_ttl: Option<i64>,
}

impl Pair {
    pub(crate) fn new(key: &[u8], value: &[u8]) -> Pair {
        let (key, key_base64) = text_or_base64(key);
        let (value, value_base64) = text_or_base64(value);
        Pair { key, key_base64, value, value_base64, ..Pair::default() }
    }

    pub(crate) fn key(&self) -> Result<Vec<u8>, String> {
        let key = bytes("key", self.key.as_deref(), self.key_base64.as_deref())?;
        if key.is_empty() { Err("the key is empty".to_owned()) } else { Ok(key) }
    }

    pub(crate) fn value(&self) -> Result<Vec<u8>, String> {
        bytes("value", self.value.as_deref(), self.value_base64.as_deref())
    }

    /// Returns the lease id, or 0 if there is none.
    pub(crate) fn lease(&self) -> Result<i64, String> {
        let Some(text) = &self.lease else { return Ok(0) };
        match i64::from_str_radix(text, 16) {
            Ok(id) if id > 0 && self.lease_ttl.is_some() => Ok(id),
            Ok(id) if id > 0 => Err("\"lease\" needs \"lease_ttl\", its seconds".to_owned()),
            _ => Err(format!("\"lease\" is {text:?}, which is no id in hexadecimal digits")),
        }
    }
}

/// Returns the values of the text field and the base64 field. Text is UTF-8 without control characters other
/// than line breaks and tabs.
pub(crate) fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    let is_plain = |letter: char| !letter.is_control() || matches!(letter, '\n' | '\r' | '\t');
    match std::str::from_utf8(bytes) {
        Ok(text) if text.chars().all(is_plain) => (Some(text.to_owned()), None),
        _ => (None, Some(STANDARD.encode(bytes))),
    }
}

fn bytes(name: &str, text: Option<&str>, base64: Option<&str>) -> Result<Vec<u8>, String> {
    match (text, base64) {
        (Some(text), None) => Ok(text.as_bytes().to_vec()),
        (None, Some(base64)) => {
            STANDARD.decode(base64).map_err(|error| format!("\"{name}_base64\" is no base64: {error}"))
        }
        (None, None) => Err(format!("there is neither \"{name}\" nor \"{name}_base64\"")),
        (Some(_), Some(_)) => Err(format!("there are both \"{name}\" and \"{name}_base64\"")),
    }
}

/// One line of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    Head(Head),
    Pair(Pair),
    End(End),
}

impl Line {
    pub(crate) fn parse(text: &str) -> Result<Line, String> {
        let error = match serde_json::from_str(text) {
            Ok(pair) => return Ok(Line::Pair(pair)),
            Err(error) => error,
        };
        if let Ok(end) = serde_json::from_str(text) {
            return Ok(Line::End(end));
        }
        match serde_json::from_str::<serde_json::Value>(text) {
            Ok(value) if value.get("format_version").is_some() => head(text, &value),
            _ if !text.starts_with('{') => Err(ONE_OBJECT.to_owned()),
            Err(error) if error.is_eof() => Err(format!("the object has no end; {ONE_OBJECT}")),
            _ => Err(error.to_string().replace(" at line 1 column", ", column")),
        }
    }
}

const ONE_OBJECT: &str =
    r#"each line must be one JSON object, as `jq -c` writes it, for example {"key":"a","value":"1"}"#;

fn head(text: &str, value: &serde_json::Value) -> Result<Line, String> {
    let version = value["format_version"].as_u64().unwrap_or_default();
    if version > u64::from(FORMAT_VERSION) {
        return Err(format!(
            "the file has format version {version}, this program reads up to {FORMAT_VERSION}; use a newer one"
        ));
    }
    serde_json::from_str(text).map(Line::Head).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_keep_their_bytes() {
        for (key, value, line) in [
            (&b"a"[..], &b"1"[..], r#"{"key":"a","value":"1"}"#),
            (b"/x", b"a: 1\n\tb", r#"{"key":"/x","value":"a: 1\n\tb"}"#),
            (b"\xff\x00", b"", r#"{"key_base64":"/wA=","value":""}"#),
            ("\u{fc}\"".as_bytes(), b"\x1b[2J", "{\"key\":\"\u{fc}\\\"\",\"value_base64\":\"G1sySg==\"}"),
        ] {
            let pair = Pair::new(key, value);
            assert_eq!(serde_json::to_string(&pair).unwrap(), line);
            assert_eq!((pair.key().unwrap(), pair.value().unwrap()), (key.to_vec(), value.to_vec()));
            assert_eq!(Line::parse(line).unwrap(), Line::Pair(pair));
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (line, words) in [
            (r#"{"key":"a","valeu":"1"}"#, "unknown field `valeu`"),
            (r#"{"key":"a","value":1}"#, "invalid type: integer `1`, expected a string"),
            ("[", "as `jq -c` writes it"),
            ("{", "as `jq -c` writes it"),
            (r#""a""#, "each line must be one JSON object"),
            (r#"{"key":"a","value":"1"},"#, "trailing characters, column"),
            (r#"{"format_version":2}"#, "use a newer one"),
            ("key,value", "each line must be one JSON object"),
            ("4 created", "each line must be one JSON object"),
        ] {
            let error = Line::parse(line).unwrap_err();
            assert!(error.contains(words), "{line}: {error}");
        }
        for (line, words) in [
            (r#"{"value":"1"}"#, "neither \"key\" nor \"key_base64\""),
            (r#"{"key":"","value":"1"}"#, "the key is empty"),
            (r#"{"key":"a","key_base64":"YQ==","value":"1"}"#, "there are both"),
            (r#"{"key_base64":"a","value":"1"}"#, "is no base64"),
        ] {
            let Ok(Line::Pair(pair)) = Line::parse(line) else { panic!("{line}") };
            assert!(pair.key().unwrap_err().contains(words), "{line}");
        }
        let Ok(Line::Pair(pair)) = Line::parse(r#"{"key":"a","value":"","lease":"7f"}"#) else { panic!() };
        assert!(pair.lease().unwrap_err().contains("needs \"lease_ttl\""));
    }
}
