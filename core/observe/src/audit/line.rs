//! Format of an audit log line. Limits and escaping prevent clients from producing long or malformed lines.

use std::fmt::Write as _;

use time::OffsetDateTime;

use crate::logging::TIMESTAMP;

/// Maximum length of a name or key in a line, in bytes.
const MAX_TEXT: usize = 1024;
/// Maximum number of key ranges in a line.
const MAX_RANGES: usize = 16;

/// Properties of a call that are known before it is served.
#[derive(Clone, Debug)]
pub struct Facts {
    /// User name; empty without authentication.
    pub user: String,
    /// Address of the client; empty for actions of the member itself.
    pub address: String,
    call: &'static str,
    /// Additional JSON fields, each with a leading comma.
    fields: String,
    ranges: String,
    range_count: usize,
}

impl Facts {
    /// Creates the facts for a gRPC method path, without a user.
    #[must_use]
    pub fn new(call: &'static str) -> Facts {
        let (user, address, fields, ranges) = Default::default();
        Facts { user, address, call, fields, ranges, range_count: 0 }
    }

    /// Adds a field. Long values are truncated.
    pub fn add(&mut self, name: &'static str, value: &str) {
        let _ = write!(self.fields, ",\"{name}\":{}", quoted(value.as_bytes()));
    }

    /// Adds a key range in the form of a range request.
    pub fn add_range(&mut self, key: &[u8], range_end: &[u8]) {
        self.range_count += 1;
        if self.range_count > MAX_RANGES {
            return;
        }
        let comma = if self.ranges.is_empty() { "" } else { "," };
        let _ = write!(self.ranges, "{comma}{{\"key\":{}", quoted(key));
        if !range_end.is_empty() {
            let _ = write!(self.ranges, ",\"range_end\":{}", quoted(range_end));
        }
        self.ranges.push('}');
    }

    /// Formats the line up to the result of the call.
    pub(super) fn to_line(&self) -> String {
        let time = OffsetDateTime::now_utc().format(TIMESTAMP).unwrap_or_default();
        let (user, address) = (quoted(self.user.as_bytes()), quoted(self.address.as_bytes()));
        let mut line = format!(
            "{{\"time\":\"{time}\",\"user\":{user},\"address\":{address},\"call\":\"{}\"{}",
            self.call, self.fields
        );
        if !self.ranges.is_empty() {
            let _ = write!(line, ",\"ranges\":[{}]", self.ranges);
        }
        if let Some(more) = self.range_count.checked_sub(MAX_RANGES).filter(|more| *more > 0) {
            let _ = write!(line, ",\"more_ranges\":{more}");
        }
        line
    }
}

/// Appends the result of the call and completes the line.
pub(super) fn end(line: &mut String, result: Option<&str>, revision: i64) {
    if let Some(result) = result {
        let _ = write!(line, ",\"result\":\"{result}\"");
    }
    let _ = writeln!(line, ",\"revision\":{revision}}}");
}

/// Formats the first [`MAX_TEXT`] bytes as a JSON string. Bytes other than printable ASCII become `\xff`, and
/// a backslash becomes `\\`.
fn quoted(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in &bytes[..bytes.len().min(MAX_TEXT)] {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => _ = write!(text, "\\x{byte:02x}"),
        }
    }
    if bytes.len() > MAX_TEXT {
        let _ = write!(text, "... ({} bytes)", bytes.len());
    }
    serde_json::Value::from(text).to_string()
}
