//! Format of a log line: `level, ts, logger, caller, msg`, followed by the fields in call order, like the Go
//! library zap.

use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal as _};

use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Timestamp format.
pub(crate) const TIMESTAMP: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]Z");

/// Name of a field that contains additional fields as a JSON list of pairs, `[[name, value], …]`. Use it for
/// names known only at run time.
pub(crate) const MORE_FIELDS: &str = "more_fields";

/// Log format selected by `--log-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON object per line.
    Json,
    /// Tab-separated columns, followed by a JSON object with the fields.
    Console,
    /// The columns of [`Format::Console`] for a terminal. Control characters are escaped.
    Terminal {
        /// Whether to mark the level with a colour.
        has_colors: bool,
    },
}

impl Format {
    /// Returns the format for people if all `outputs` are terminals. The variable `NO_COLOR` disables colours.
    #[must_use]
    pub fn for_terminals(outputs: &[String]) -> Option<Format> {
        let is_terminal = |output: &String| match output.as_str() {
            "default" | "stderr" => io::stderr().is_terminal(),
            "stdout" => io::stdout().is_terminal(),
            _ => false,
        };
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let has_colors = !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
        outputs.iter().all(is_terminal).then_some(Format::Terminal { has_colors })
    }
}

/// Formatter for events in etcd's format.
pub(super) struct ZapFormat {
    format: Format,
}

impl ZapFormat {
    pub(super) fn new(format: Format) -> Self {
        Self { format }
    }
}

impl<S, N> FormatEvent<S, N> for ZapFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let meta = event.metadata();
        let caller = caller(meta.file().unwrap_or("unknown"), meta.line().unwrap_or(0));
        let text = render(self.format, OffsetDateTime::now_utc(), *meta.level(), &caller, &fields);
        out.write_str(&text)
    }
}

/// Returns the source location in etcd's form: the last directory, the file and the line.
fn caller(file: &str, line: u32) -> String {
    let mut parts = file.rsplit('/').filter(|part| *part != "src");
    let name = parts.next().unwrap_or(file);
    match parts.next() {
        Some(folder) => format!("{folder}/{name}:{line}"),
        None => format!("{name}:{line}"),
    }
}

fn level_name(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        _ => "debug",
    }
}

fn render(format: Format, now: OffsetDateTime, level: Level, caller: &str, fields: &Fields) -> String {
    let ts = now.format(TIMESTAMP).unwrap_or_default();
    let level = level_name(level);
    let mut out = String::with_capacity(160);
    match format {
        Format::Json => {
            let _ = write!(out, "{{\"level\":\"{level}\",\"ts\":\"{ts}\"");
            if let Some(logger) = &fields.logger {
                let _ = write!(out, ",\"logger\":{}", quoted(logger));
            }
            let _ = write!(out, ",\"caller\":{},\"msg\":{}", quoted(caller), quoted(&fields.message));
            if !fields.json.is_empty() {
                let _ = write!(out, ",{}", fields.json);
            }
            out.push_str("}\n");
        }
        Format::Terminal { has_colors } => {
            write_for_terminal(&mut out, has_colors, [&ts, level, caller], fields);
        }
        Format::Console => {
            let _ = write!(out, "{ts}\t{level}\t");
            if let Some(logger) = &fields.logger {
                let _ = write!(out, "{logger}\t");
            }
            let _ = write!(out, "{caller}\t{}", fields.message);
            if !fields.json.is_empty() {
                let _ = write!(out, "\t{{{}}}", fields.json);
            }
            out.push('\n');
        }
    }
    out
}

fn write_for_terminal(out: &mut String, has_colors: bool, columns: [&str; 3], fields: &Fields) {
    let [ts, level, caller] = columns;
    let color = match level {
        "error" => "\x1b[1;31m",
        "warn" => "\x1b[33m",
        "info" => "\x1b[32m",
        _ => "\x1b[36m",
    };
    let (color, dim, reset) = if has_colors { (color, "\x1b[2m", "\x1b[0m") } else { ("", "", "") };
    let _ = write!(out, "{dim}{ts}{reset}\t{color}{level}{reset}\t");
    if let Some(logger) = &fields.logger {
        let _ = write!(out, "{}\t", visible(logger));
    }
    let _ = write!(out, "{dim}{caller}{reset}\t{}", visible(&fields.message));
    if !fields.json.is_empty() {
        let _ = write!(out, "\t{{{}}}", visible(&fields.json));
    }
    out.push('\n');
}

/// Escapes control characters, because clients must not control the terminal with their texts.
fn visible(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        if char.is_control() { out.extend(char.escape_default()) } else { out.push(char) }
    }
    out
}

/// Formats a JSON string.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Collected fields of an event. `message` is the text and `logger` the name of the logger. All others are
/// formatted as JSON in call order.
#[derive(Default)]
struct Fields {
    message: String,
    logger: Option<String>,
    json: String,
}

impl Fields {
    fn push_members(&mut self, pairs: &str) {
        match serde_json::from_str::<Vec<(String, serde_json::Value)>>(pairs) {
            Ok(members) => members.iter().for_each(|(name, value)| self.push(name, &value.to_string())),
            Err(_) => self.push(MORE_FIELDS, &quoted(pairs)),
        }
    }

    fn push(&mut self, name: &str, json: &str) {
        if !self.json.is_empty() {
            self.json.push(',');
        }
        let _ = write!(self.json, "{}:{json}", quoted(name));
    }
}

impl Visit for Fields {
    /// Lists of strings or numbers become JSON lists, as in zap.
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        if field.name() != "message"
            && text.starts_with('[')
            && let Ok(list) = serde_json::from_str::<Vec<serde_json::Value>>(&text)
        {
            return self.push(field.name(), &serde_json::Value::from(list).to_string());
        }
        self.record_str(field, &text);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            "logger" => self.logger = Some(value.to_owned()),
            MORE_FIELDS => self.push_members(value),
            name => self.push(name, &quoted(value)),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.push(field.name(), if value { "true" } else { "false" });
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.push(field.name(), &value.to_string());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.push(field.name(), &value.to_string());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.push(field.name(), &serde_json::Value::from(value).to_string());
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use stanchion_sync::Mutex;
    use time::macros::datetime;

    use super::*;

    fn fields() -> Fields {
        Fields { message: "say \"hi\"".to_owned(), logger: None, json: r#""took":"1.2ms","n":3"#.to_owned() }
    }

    #[test]
    fn json_has_zaps_keys_in_order() {
        let now = datetime!(2026-11-21 04:46:31.071942 UTC);
        assert_eq!(
            render(Format::Json, now, Level::INFO, "server/serve.rs:282", &fields()),
            "{\"level\":\"info\",\"ts\":\"2026-11-21T04:46:31.071942Z\",\"caller\":\"server/serve.rs:282\",\
             \"msg\":\"say \\\"hi\\\"\",\"took\":\"1.2ms\",\"n\":3}\n"
        );
        let named = Fields { logger: Some("raft".to_owned()), ..Fields::default() };
        assert_eq!(
            render(Format::Json, now, Level::WARN, "a:1", &named),
            "{\"level\":\"warn\",\"ts\":\"2026-11-21T04:46:31.071942Z\",\"logger\":\"raft\",\"caller\":\"a:1\",\
             \"msg\":\"\"}\n"
        );
    }

    #[test]
    fn terminals_get_colors_but_no_control_characters_of_clients() {
        let now = datetime!(2026-11-21 04:46:31.071942 UTC);
        let fields =
            Fields { message: "a\x1b[2J\u{9b}b".to_owned(), json: r#""n":3"#.to_owned(), logger: None };
        let line = |has_colors| render(Format::Terminal { has_colors }, now, Level::WARN, "a:1", &fields);
        assert_eq!(line(false), "2026-11-21T04:46:31.071942Z\twarn\ta:1\ta\\u{1b}[2J\\u{9b}b\t{\"n\":3}\n");
        assert_eq!(
            line(true),
            "\x1b[2m2026-11-21T04:46:31.071942Z\x1b[0m\t\x1b[33mwarn\x1b[0m\t\x1b[2ma:1\x1b[0m\t\
             a\\u{1b}[2J\\u{9b}b\t{\"n\":3}\n"
        );
    }

    /// Output that can be read after the subscriber is dropped.
    #[derive(Clone, Default)]
    struct Output(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Output {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.lock().write(line)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lists_of_an_event_become_json_lists() {
        let output = Output::default();
        let writer = output.clone();
        let subscriber = tracing_subscriber::fmt()
            .event_format(ZapFormat::new(Format::Json))
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(names = ?["a \"b\"", "c"], none = ?[""; 0], address = %"[::1]:2379", "[1]");
        });
        let line: serde_json::Value = serde_json::from_slice(&output.0.lock()).unwrap();
        assert_eq!(line["names"], serde_json::json!(["a \"b\"", "c"]));
        assert_eq!(line["none"], serde_json::json!([]));
        assert_eq!((&line["address"], &line["msg"]), (&"[::1]:2379".into(), &"[1]".into()));
    }

    #[test]
    fn names_known_at_run_time_become_fields() {
        let mut fields = Fields::default();
        fields.push_members(r#"[["data-dir","d\"x"],["n","1"],["steps",["a","b"]]]"#);
        assert_eq!(fields.json, r#""data-dir":"d\"x","n":"1","steps":["a","b"]"#);
        let mut other = Fields::default();
        other.push_members("no JSON");
        assert_eq!(other.json, r#""more_fields":"no JSON""#);
    }

    #[test]
    fn console_is_tab_separated() {
        let now = datetime!(2026-11-21 04:46:31 UTC);
        assert_eq!(
            render(Format::Console, now, Level::ERROR, "a:1", &fields()),
            "2026-11-21T04:46:31.000000Z\terror\ta:1\tsay \"hi\"\t{\"took\":\"1.2ms\",\"n\":3}\n"
        );
    }

    #[test]
    fn callers_are_folder_and_file() {
        assert_eq!(caller("server/src/main.rs", 7), "server/main.rs:7");
        assert_eq!(caller("server/src/front/kv.rs", 7), "front/kv.rs:7");
    }
}
