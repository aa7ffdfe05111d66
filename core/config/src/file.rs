//! Parser for the config file: YAML, or JSON as its subset. Keys are case-insensitive, unknown keys are
//! reported and ignored, and durations are integer nanoseconds.

use serde_json::{Map, Value as Json};

use stanchion_observe::duration;

use super::flags::{self, Flag, Kind};
use super::value::{Value, parse_bool};

/// Parsed config file.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct File {
    /// Flag settings.
    pub(crate) set: Vec<(&'static str, Value)>,
    /// Dotted keys that match no flag.
    pub(crate) unknown: Vec<String>,
}

/// Parses the text of a config file.
pub(crate) fn parse(text: &str) -> Result<File, String> {
    // YAML accepts three line ends: LF, CR LF and CR. The code below and the error messages count lines by LF.
    let document = match text.contains('\r') {
        true => document(&text.replace("\r\n", "\n").replace('\r', "\n"))?,
        false => document(text)?,
    };
    let mut file = File::default();
    for flag in flags::all() {
        let Some(key) = flag.file_key else { continue };
        match lookup(&document, key)? {
            None | Some(Json::Null) => {}
            // etcd 3.4 reads a list here. Later releases ignore the key, so their files may still have a text.
            Some(Json::String(_)) if key == "log-output" => file.unknown.push(key.to_owned()),
            Some(json) => file.set.push((flag.name, convert(flag, key, json)?)),
        }
    }
    if let Json::Object(map) = &document {
        collect_unknown(map, "", &mut file.unknown);
        file.unknown.sort();
    }
    Ok(file)
}

fn collect_unknown(map: &Map<String, Json>, outer: &str, unknown: &mut Vec<String>) {
    for (name, value) in map {
        let path = format!("{outer}{name}").to_ascii_lowercase();
        let keys = || flags::all().filter_map(|flag| flag.file_key);
        let inner = format!("{path}.");
        match value {
            _ if keys().any(|key| key == path) => {}
            Json::Object(map) if keys().any(|key| key.starts_with(&inner)) => {
                collect_unknown(map, &inner, unknown);
            }
            _ if keys().any(|key| key.starts_with(&inner)) => {}
            _ => unknown.push(path),
        }
    }
}

/// Parses the file as one map. Returns null if the file has no keys.
fn document(text: &str) -> Result<Json, String> {
    // The library reports an error for a file that contains only comments.
    let Some((line, first)) = first_content(text) else { return Ok(Json::Null) };
    let options = serde_saphyr::options! {
        // Text settings keep their spelling, such as `name: no` and `name: 007`.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        underscored_numbers_as_strings: true,
    };
    let document =
        serde_saphyr::from_str_with_options(text, options).map_err(|error| explained(&error, text))?;
    let found = match &document {
        Json::Object(_) | Json::Null => return Ok(document),
        Json::Array(_) => "a list",
        Json::String(_) => "text",
        _ => "a single value",
    };
    let advice = match first.split_once(['=', ':']) {
        _ if first.starts_with("- ") => "remove the dashes",
        Some((key, _)) if first[key.len()..].starts_with('=') => {
            "KEY=value lines are for the environment (EnvironmentFile= of systemd, --env-file of docker)"
        }
        Some(_) => "put a blank behind the colon",
        None => "write one `key: value` a line",
    };
    Err(format!(
        "line {line}: expected a map of settings such as `name: m1`, found {found}: {first:?}; {advice}"
    ))
}

/// Returns the first line that is not a comment or document marker, with its number.
fn first_content(text: &str) -> Option<(usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.into_iter().find(|(_, line)| !line.is_empty() && !line.starts_with('#') && *line != "---")
}

/// Converts a YAML error to a message for operators. The library's messages mention options of its API.
fn explained(error: &serde_saphyr::Error, file: &str) -> String {
    use serde_saphyr::Error;
    let error = error.without_snippet();
    let text = match error {
        Error::DuplicateMappingKey { key: Some(key), .. } => {
            format!("the key {key:?} stands twice in one map; remove one of them")
        }
        Error::DuplicateMappingKey { .. } => "a key stands twice in one map; remove one of them".to_owned(),
        Error::MultipleDocuments { .. } => {
            "a second YAML document begins here; a config file holds one: remove the line `---` and what belongs to \
             other programs"
                .to_owned()
        }
        other => {
            let text = format!("error converting YAML to JSON: yaml: {other}");
            // Text copied from web pages may contain no-break spaces, which look like blanks.
            return match (1..).zip(file.lines()).find(|(_, line)| line.contains('\u{a0}')) {
                Some((line, _)) => format!("{text}; line {line} has a no-break space, replace it with a blank"),
                None => text,
            };
        }
    };
    match error.location() {
        Some(location) if location.line() > 0 => format!("line {}: {text}", location.line()),
        _ => text,
    }
}

/// Looks up a dotted key, ignoring case.
fn lookup<'a>(document: &'a Json, dotted: &str) -> Result<Option<&'a Json>, String> {
    let keys: Vec<&str> = dotted.split('.').collect();
    let mut json = document;
    for (depth, key) in keys.iter().enumerate() {
        let map = match json {
            Json::Null => return Ok(None),
            Json::Object(map) => map,
            other => {
                let outer = keys[..depth].join(".");
                return Err(format!("{outer}: expected a map with keys such as `{key}`, found {other}"));
            }
        };
        match map.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)) {
            Some((_, inner)) => json = inner,
            None => return Ok(None),
        }
    }
    Ok(Some(json))
}

fn convert(flag: &Flag, key: &str, json: &Json) -> Result<Value, String> {
    let mismatch = |go_type: &str| {
        let found = match json {
            Json::String(_) => "string",
            Json::Number(_) => "number",
            Json::Bool(_) => "bool",
            Json::Array(_) => "array",
            _ => "object",
        };
        format!(
            "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {found} into Go struct field \
             configYAML.Config.{key} of type {go_type}"
        )
    };
    match flag.kind {
        Kind::Bool => boolean(json).map(Value::Bool).ok_or_else(|| mismatch("bool")),
        Kind::Uint(bits) => {
            let go_type = if bits == 32 { "uint32" } else { "uint" };
            number(json).and_then(|text| Value::parse(flag.kind, &text).ok()).ok_or_else(|| mismatch(go_type))
        }
        Kind::Int => {
            number(json).and_then(|text| Value::parse(flag.kind, &text).ok()).ok_or_else(|| mismatch("int"))
        }
        Kind::Size { is_signed } => {
            let go_type = if is_signed { "int" } else { "uint" };
            number(json).and_then(|text| Value::parse(flag.kind, &text).ok()).ok_or_else(|| mismatch(go_type))
        }
        Kind::Duration => match number(json).map(|text| (Value::parse(Kind::Int, &text), text)) {
            Some((Ok(Value::Int(nanos)), _)) => Ok(Value::Duration(nanos)),
            Some((_, text)) => Err(match duration::parse(&text) {
                Ok(nanos) => format!("{}; write it in nanoseconds: {nanos}", mismatch("time.Duration")),
                Err(_) => mismatch("time.Duration"),
            }),
            None => Err(mismatch("time.Duration")),
        },
        Kind::Period => {
            let text = scalar(json).ok_or_else(|| mismatch("time.Duration"))?;
            let text = match Value::parse(Kind::Int, &text) {
                Ok(Value::Int(nanos)) => format!("{nanos}ns"),
                _ => text,
            };
            Value::parse(flag.kind, &text).map_err(|e| format!("{key}: {e}"))
        }
        Kind::List => strings(json).map(Value::List).ok_or_else(|| mismatch("[]string")),
        Kind::Urls => {
            let text = json.as_str().ok_or_else(|| mismatch("string"))?;
            Value::parse(flag.kind, text).map_err(|e| format!("unexpected error setting up {key}: {e}"))
        }
        Kind::Word(_) if flag.name == "initial-cluster-state" => {
            let text = json.as_str().ok_or_else(|| mismatch("string"))?;
            Value::parse(flag.kind, text).map_err(|_| format!("unexpected clusterState {text:?}"))
        }
        Kind::Text | Kind::Word(_) | Kind::Gates => {
            Value::parse(flag.kind, &scalar(json).ok_or_else(|| mismatch("string"))?)
        }
    }
}

/// Parses a boolean. YAML 1.1 has more spellings than JSON.
fn boolean(json: &Json) -> Option<bool> {
    match json {
        Json::Bool(on) => Some(*on),
        Json::String(word) => match word.to_ascii_lowercase().as_str() {
            "yes" | "on" | "y" => Some(true),
            "no" | "off" | "n" => Some(false),
            word => parse_bool(word),
        },
        _ => None,
    }
}

/// Returns a number, or a text that may contain one, because templates often quote numbers.
fn number(json: &Json) -> Option<String> {
    match json {
        Json::Number(number) => Some(number.to_string()),
        Json::String(text) => Some(text.trim().to_owned()),
        _ => None,
    }
}

/// Returns a text setting, which may be unquoted: `auto-compaction-retention: 1`.
fn scalar(json: &Json) -> Option<String> {
    match json {
        Json::String(text) => Some(text.clone()),
        Json::Number(_) | Json::Bool(_) => Some(json.to_string()),
        _ => None,
    }
}

fn strings(json: &Json) -> Option<Vec<String>> {
    json.as_array()?.iter().map(scalar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<(&'static str, Value)>, String> {
        super::parse(text).map(|file| file.set)
    }

    fn get<'a>(set: &'a [(&'static str, Value)], name: &str) -> &'a Value {
        &set.iter().find(|(n, _)| *n == name).unwrap_or_else(|| panic!("{name} is not set")).1
    }

    #[test]
    fn reads_yaml_with_nested_maps_and_ignores_unknown_keys() {
        let set = parse(
            "name: 'm1'\nPeers: 'off'\nlog-outputs: [stderr, /tmp/x.log]\nheartbeat-interval: 50\n\
             watch-progress-notify-interval: 1000000000\nlisten-client-urls: http://127.0.0.1:2379,http://127.0.0.1:1\n\
             socket-options:\n  reuse-port: true\nwal-dir:\nclient-transport-security:\n  cert-file: /c.pem\n",
        )
        .unwrap();
        assert_eq!(get(&set, "name"), &Value::Text("m1".to_owned()));
        assert_eq!(get(&set, "heartbeat-interval"), &Value::Uint(50));
        assert_eq!(get(&set, "watch-progress-notify-interval"), &Value::Duration(1_000_000_000));
        assert_eq!(get(&set, "socket-reuse-port"), &Value::Bool(true));
        assert_eq!(get(&set, "cert-file"), &Value::Text("/c.pem".to_owned()));
        assert_eq!(
            get(&set, "listen-client-urls"),
            &Value::List(vec!["http://127.0.0.1:1".to_owned(), "http://127.0.0.1:2379".to_owned()])
        );
        assert!(!set.iter().any(|(n, _)| *n == "wal-dir"));
    }

    #[test]
    fn reads_json_and_any_case() {
        assert_eq!(get(&parse(r#"{"NAME": "x"}"#).unwrap(), "name"), &Value::Text("x".to_owned()));
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn all_line_ends_of_yaml_are_read() {
        for end in ["\n", "\r\n", "\r"] {
            let text = ["# members", "---", "name: m1", "log-outputs:", "- a", "- b", ""].join(end);
            let set = parse(&text).unwrap();
            assert_eq!(get(&set, "name"), &Value::Text("m1".to_owned()), "{end:?}");
            assert_eq!(get(&set, "log-outputs"), &Value::List(vec!["a".to_owned(), "b".to_owned()]));
            let error = parse(&["# members", "name:m1", ""].join(end)).unwrap_err();
            assert!(error.starts_with("line 2: "), "{end:?}: {error}");
        }
    }

    #[test]
    fn a_duration_is_a_number() {
        assert_eq!(
            parse("watch-progress-notify-interval: 10m").unwrap_err(),
            "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal string into Go struct field \
             configYAML.Config.watch-progress-notify-interval of type time.Duration; write it in nanoseconds: \
             600000000000"
        );
    }

    #[test]
    fn a_file_that_is_no_map_is_refused_with_its_line() {
        for (text, line, advice) in [
            ("name:m1", 1, "put a blank behind the colon"),
            ("# members\n---\nname:m1\nlog-level:debug\n", 3, "put a blank behind the colon"),
            ("\n- name: m1\n- log-level: debug\n", 2, "remove the dashes"),
            ("ETCD_NAME=m1\nETCD_DATA_DIR=/x\n", 1, "KEY=value lines are for the environment"),
            ("42\n", 1, "write one `key: value` a line"),
            ("default", 1, "write one `key: value` a line"),
            ("true", 1, "write one `key: value` a line"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(
                error.starts_with(&format!("line {line}: expected a map of settings")),
                "{text:?}: {error}"
            );
            assert!(error.ends_with(advice) || error.contains(advice), "{text:?}: {error}");
        }
        for text in ["", "# nothing\n", "---\n", "{}", "~"] {
            assert_eq!(parse(text), Ok(Vec::new()), "{text:?}");
        }
    }

    #[test]
    fn an_inner_value_that_is_no_map_is_refused() {
        assert_eq!(
            parse("discovery-config:\n  client: http://a:1\n").unwrap_err(),
            "discovery-config.client: expected a map with keys such as `endpoints`, found \"http://a:1\""
        );
        assert!(parse("peer-transport-security: true").unwrap_err().starts_with("peer-transport-security: "));
        assert_eq!(parse("peer-transport-security:\n"), Ok(Vec::new()));
    }

    #[test]
    fn unknown_keys_are_named() {
        let text = "Name: m1\npeers: 'off'\nsocket-options:\n  reuse-port: true\n  reuse: true\ndatadir: {a: 1}\n\
                    peer-transport-security:\n";
        assert_eq!(super::parse(text).unwrap().unknown, ["datadir", "peers", "socket-options.reuse"]);
    }

    #[test]
    fn log_output_is_ignored_unless_it_is_a_list() {
        let file = super::parse("log-output: default").unwrap();
        assert!(file.set.is_empty());
        assert_eq!(file.unknown, ["log-output"]);
        let set = parse("log-output: [stdout]").unwrap();
        assert_eq!(get(&set, "log-output"), &Value::List(vec!["stdout".to_owned()]));
    }

    #[test]
    fn a_no_break_space_is_found() {
        let error = parse("log-level: info\nname:\u{a0}m1\ndata-dir: /x\n").unwrap_err();
        assert!(error.ends_with("line 2 has a no-break space, replace it with a blank"), "{error}");
    }

    #[test]
    fn duplicate_settings_are_named() {
        assert_eq!(
            parse("name: a\nlog-level: info\nname: b\n").unwrap_err(),
            "line 3: the key \"name\" stands twice in one map; remove one of them"
        );
        let error = parse("name: a\n---\nname: b\n").unwrap_err();
        assert!(error.contains(": a second YAML document begins here; "), "{error}");
    }

    #[test]
    fn numbers_as_chart_templates_write_them() {
        for text in ["8589934592", "8.589934592e+09", "8589934592.0", "\"8589934592\"", "'8.589934592e+09'"] {
            let set = parse(&format!("quota-backend-bytes: {text}\nsnapshot-count: {text}")).unwrap();
            assert_eq!(get(&set, "quota-backend-bytes"), &Value::Int(8_589_934_592), "{text}");
            assert_eq!(get(&set, "snapshot-count"), &Value::Uint(8_589_934_592), "{text}");
        }
        let set = parse("warning-apply-duration: 1e+08").unwrap();
        assert_eq!(get(&set, "warning-apply-duration"), &Value::Duration(100_000_000));
        for text in ["1.5", "\"\"", "many", "[1]", "true", "1e99"] {
            let error = parse(&format!("quota-backend-bytes: {text}")).unwrap_err();
            assert!(error.ends_with("Config.quota-backend-bytes of type int"), "{error}");
        }
    }

    #[test]
    fn text_needs_no_quotes_and_truth_has_many_words() {
        let set = parse("name: 007\ninitial-cluster-token: no\nauto-compaction-retention: 1\npre-vote: no\n")
            .unwrap();
        assert_eq!(get(&set, "name"), &Value::Text("007".to_owned()));
        assert_eq!(get(&set, "initial-cluster-token"), &Value::Text("no".to_owned()));
        assert_eq!(get(&set, "auto-compaction-retention"), &Value::Text("1".to_owned()));
        assert_eq!(get(&set, "pre-vote"), &Value::Bool(false));
        let set = parse("pre-vote: \"true\"\nforce-new-cluster: Off").unwrap();
        assert_eq!(get(&set, "pre-vote"), &Value::Bool(true));
        assert_eq!(get(&set, "force-new-cluster"), &Value::Bool(false));
    }

    #[test]
    fn bad_words_and_urls_name_the_key() {
        assert_eq!(parse("initial-cluster-state: foo").unwrap_err(), "unexpected clusterState \"foo\"");
        assert!(
            parse("listen-client-urls: foo")
                .unwrap_err()
                .starts_with("unexpected error setting up listen-client-urls: URL")
        );
    }
}
