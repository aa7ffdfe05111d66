//! Log lines on standard error, in the format of etcd's client: one JSON object per line.

use std::fmt::Write as _;
use std::io::{self, Write as _};

use serde_json::Value;
use time::OffsetDateTime;
use time::macros::format_description;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Level {
    Info,
    Warn,
}

/// Writes one log line. `logger` may be empty. `caller` is the source location that etcd's client logs.
pub(crate) fn line(level: Level, logger: &str, caller: &str, message: &str, fields: &[(&str, Value)]) {
    let level = match level {
        Level::Info => "info",
        Level::Warn => "warn",
    };
    let form = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]Z");
    let now = OffsetDateTime::now_utc().format(form).unwrap_or_default();
    let mut text = format!(r#"{{"level":"{level}","ts":"{now}""#);
    if !logger.is_empty() {
        let _ = write!(text, r#","logger":"{logger}""#);
    }
    let _ = write!(text, r#","caller":"{caller}","msg":{}"#, Value::from(message));
    for (name, value) in fields {
        let _ = write!(text, r#","{name}":{value}"#);
    }
    text.push_str("}\n");
    // Ignored: a closed stderr leaves no place to report the error.
    let _ = io::stderr().write_all(text.as_bytes());
}
