//! Log lines on standard error, in the format of etcd's tools.

use std::io::{self, Write as _};
use std::panic::Location;

use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

const TIMESTAMP: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");

/// Logs at level info: `time level caller message {fields}`, separated by tabs.
#[track_caller]
pub(super) fn info(message: &str, fields: &[(&str, Value)]) {
    write("info", message, fields);
}

/// Logs at level warn, for events that need an operator's attention.
#[track_caller]
pub(super) fn warn(message: &str, fields: &[(&str, Value)]) {
    write("warn", message, fields);
}

#[track_caller]
fn write(level: &str, message: &str, fields: &[(&str, Value)]) {
    let caller = Location::caller();
    let file = caller.file().rsplit_once("src/").map_or(caller.file(), |(_, file)| file);
    let now = OffsetDateTime::now_utc().format(TIMESTAMP).unwrap_or_default();
    let mut line = format!("{now}\t{level}\t{file}:{}\t{message}", caller.line());
    if !fields.is_empty() {
        let fields: Vec<String> =
            fields.iter().map(|(name, value)| format!("{}: {value}", Value::from(*name))).collect();
        line += &format!("\t{{{}}}", fields.join(", "));
    }
    // Ignored: a closed stderr leaves no place to report the error.
    let _ = writeln!(io::stderr(), "{line}");
}
