//! Decodes the request in a log entry, and prints it in the text form of protobuf.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message as _;
use serde_json::{Value, json};
use stanchion_api::etcdserverpb::InternalRaftRequest;
use stanchion_api::raft_request::RequestKind;
use stanchion_replica::membership::Change;
use stanchion_wal::{ENTRY_NORMAL, Entry};

use crate::output::quoted;
use crate::util::import_v2::log::request_in;

/// Fields of requests with bytes, which JSON has in base64.
const BYTES: [&str; 3] = ["key", "range_end", "value"];
/// Fields of requests that are never printed.
const SECRETS: [&str; 3] = ["password", "hashedPassword", "simple_token"];
const HIDDEN: &str = "***";

/// The content of an entry.
#[derive(Debug)]
pub(super) struct Request {
    /// One of [`types`].
    pub(super) kind: String,
    /// The request as the JSON API would take it.
    pub(super) fields: Value,
    /// Name of the authenticated user; empty without one.
    pub(super) user: String,
}

/// Returns the names of all types of entries.
pub(super) fn types() -> Vec<String> {
    let snake_case = |kind: &RequestKind| {
        let words = format!("{kind:?}").chars().fold(String::new(), |mut words, letter| {
            words.extend((letter.is_uppercase() && !words.is_empty()).then_some('_'));
            words.push(letter);
            words
        });
        words.to_lowercase()
    };
    RequestKind::ALL
        .iter()
        .map(snake_case)
        .chain(["conf_change", "empty", "unknown"].map(String::from))
        .collect()
}

/// Returns the text that `wal dump` prints for a log entry of this kind. Arbitrary bytes never cause a panic.
#[must_use]
pub fn request_text(kind: u8, data: Bytes) -> String {
    Request::of(&Entry { index: 1, term: 1, kind, data, encoded: Bytes::new() }).to_string()
}

impl Request {
    /// Decodes an entry. One that cannot be decoded has the type `unknown`.
    pub(super) fn of(entry: &Entry) -> Request {
        let decoded = match entry.kind {
            ENTRY_NORMAL if entry.data.is_empty() => Ok(Request::new("empty", json!({}))),
            ENTRY_NORMAL => Request::v2(entry).map_or_else(|| Request::v3(entry), Ok),
            _ => Change::read(entry.data.clone()).map(|(_, change)| Request::membership(&change)),
        };
        decoded.unwrap_or_else(|reason| {
            Request::new("unknown", json!({ "size": entry.data.len(), "error": reason }))
        })
    }

    fn new(kind: &str, fields: Value) -> Request {
        Request { kind: kind.to_owned(), fields, user: String::new() }
    }

    fn v3(entry: &Entry) -> Result<Request, String> {
        let mut request =
            InternalRaftRequest::decode(entry.data.clone()).map_err(|error| error.to_string())?;
        let user = request.header.take().unwrap_or_default().username;
        request.id = 0;
        let wrapper = serde_json::to_value(&request).map_err(|error| error.to_string())?;
        let Value::Object(wrapper) = wrapper else { return Err("no request".to_owned()) };
        let (kind, mut fields) = wrapper.into_iter().next().ok_or("no known request")?;
        for name in SECRETS {
            if let Some(secret) = fields.get_mut(name) {
                *secret = HIDDEN.into();
            }
        }
        Ok(Request { kind, fields, user })
    }

    fn v2(entry: &Entry) -> Option<Request> {
        let request = request_in(&entry.data)?;
        let text = |bytes| String::from_utf8_lossy(bytes);
        let mut fields = json!({ "method": text(&request.method), "path": text(&request.path) });
        if !request.value.is_empty() {
            // These nodes are the users of the v2 API, with their passwords.
            let is_secret = request.path.starts_with(b"/2/users");
            fields["value"] = if is_secret { HIDDEN.into() } else { STANDARD.encode(&request.value).into() };
        }
        Some(Request::new("v2", fields))
    }

    fn membership(change: &Change) -> Request {
        let mut fields = match change {
            Change::Add(member) => {
                let action = if member.is_learner { "add_learner" } else { "add" };
                json!({ "action": action, "peerURLs": member.peer_urls })
            }
            Change::Promote(_) => json!({ "action": "promote" }),
            Change::Update { peer_urls, .. } => json!({ "action": "update", "peerURLs": peer_urls }),
            Change::Remove(_) => json!({ "action": "remove" }),
        };
        fields["member"] = format!("{:x}", change.id()).into();
        Request::new("conf_change", fields)
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.kind)?;
        write_value(f, "", &self.fields)?;
        if self.user.is_empty() { Ok(()) } else { write!(f, " by {}", quoted(self.user.as_bytes())) }
    }
}

/// Writes the value of the field `name`. Control characters are escaped.
fn write_value(f: &mut fmt::Formatter<'_>, name: &str, value: &Value) -> fmt::Result {
    let separator = |place| if place == 0 { "" } else { " " };
    match value {
        Value::Object(fields) => {
            f.write_str("{")?;
            for (place, (name, value)) in fields.iter().enumerate() {
                write!(f, "{}{name}:", separator(place))?;
                write_value(f, name, value)?;
            }
            f.write_str("}")
        }
        Value::Array(items) => {
            f.write_str("[")?;
            for (place, item) in items.iter().enumerate() {
                f.write_str(separator(place))?;
                write_value(f, name, item)?;
            }
            f.write_str("]")
        }
        Value::String(text) => match BYTES.contains(&name).then(|| STANDARD.decode(text).ok()).flatten() {
            Some(bytes) => f.write_str(&quoted(&bytes)),
            // JSON has numbers of 64 bits as strings.
            None if text.parse::<i128>().is_ok() => f.write_str(text),
            None => f.write_str(&quoted(text.as_bytes())),
        },
        other => write!(f, "{other}"),
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb::RequestHeader;
    use stanchion_api::raft_request::wrap;

    use super::*;

    fn request(data: Bytes) -> Request {
        Request::of(&Entry { index: 1, term: 1, kind: ENTRY_NORMAL, data, encoded: Bytes::new() })
    }

    #[test]
    fn each_request_has_the_type_that_selects_it() {
        for (kind, name) in RequestKind::ALL.iter().zip(types()).filter(|(kind, _)| **kind != RequestKind::V2)
        {
            assert_eq!(request(wrap(&RequestHeader::default(), *kind, &[])).kind, name);
        }
    }

    #[test]
    fn old_and_invalid_entries_are_printed() {
        let printed = |data| request(Bytes::from_static(data)).to_string();
        assert_eq!(
            printed(b"\x08\x07\x12\x03PUT\x1a\x04/1/a\x22\x01v"),
            r#"v2 {method:"PUT" path:"/1/a" value:"v"}"#
        );
        assert!(printed(b"\x08\x07\x12\x03PUT\x1a\x0a/2/users/a\x22\x01v").ends_with(r#"value:"***"}"#));
        assert!(printed(b"\xff\xff").starts_with("unknown {error:"));
    }
}
