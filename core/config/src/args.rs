//! Parser for the command line with the rules of Go's `flag` package.
//!
//! - `-x` and `--x` are equivalent, and so are `--x=v` and `--x v`.
//! - Booleans take a value only in the `=` form.
//! - Parsing stops at the first positional argument or at `--`.

use super::InvalidConfig;
use super::flags::{self, Flag, Kind};
use super::similar::suggestion;
use super::value::{Value, parse_bool};

/// Parsed command line.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Args {
    /// Explicitly set flags. A repeated flag has one entry; see [`Args::add`].
    pub(crate) set: Vec<(&'static str, Value)>,
    /// Whether `-h` or `--help` was given.
    pub(crate) help: bool,
    /// Positional arguments after the flags.
    pub(crate) positional: Vec<String>,
}

impl Args {
    /// Sets a flag. As in etcd, the last value counts, with two exceptions: feature gates add up, and an empty list of
    /// URLs changes nothing.
    fn add(&mut self, flag: &Flag, value: Value) {
        let earlier =
            self.set.iter().position(|(name, _)| *name == flag.name).map(|at| self.set.remove(at).1);
        let value = match (flag.kind, earlier, value) {
            (Kind::Gates, Some(Value::Text(earlier)), Value::Text(later)) => {
                Value::Text(format!("{earlier},{later}"))
            }
            (Kind::Urls, Some(earlier), Value::List(later)) if later.is_empty() => earlier,
            (.., value) => value,
        };
        self.set.push((flag.name, value));
    }
}

/// Parses the arguments after the program name.
pub(crate) fn parse(args: &[String]) -> Result<Args, InvalidConfig> {
    let mut out = Args::default();
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        if arg == "--" {
            break;
        }
        let Some(body) = flag_body(arg)? else {
            out.positional.push(arg.clone());
            break;
        };
        let (name, inline) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        if name == "h" || name == "help" {
            out.help = true;
            return Ok(out);
        }
        if flags::IGNORED.contains(&name) {
            check_ignored(name, inline)?;
            continue;
        }
        let flag = flags::find(name).ok_or_else(|| unknown(name))?;
        let text = match (flag.kind, inline) {
            (_, Some(value)) => value,
            (Kind::Bool, None) => "true",
            (_, None) => {
                rest.next().ok_or_else(|| InvalidConfig::usage(format!("flag needs an argument: -{name}")))?
            }
        };
        out.add(flag, parse_value(flag, text)?);
    }
    out.positional.extend(rest.cloned());
    Ok(out)
}

/// Removes the leading dashes: `--x=v` becomes `x=v`. Returns `None` for a positional argument.
fn flag_body(arg: &str) -> Result<Option<&str>, InvalidConfig> {
    let Some(one) = arg.strip_prefix('-').filter(|rest| !rest.is_empty()) else { return Ok(None) };
    let body = one.strip_prefix('-').unwrap_or(one);
    if body.is_empty() || body.starts_with('-') || body.starts_with('=') {
        return Err(InvalidConfig::usage(format!("bad flag syntax: {arg}")));
    }
    Ok(Some(body))
}

/// Returns the error for an unknown flag: with a suggestion, or with the usage if no flag is similar.
fn unknown(name: &str) -> InvalidConfig {
    let text = format!("flag provided but not defined: -{name}");
    match suggestion(name) {
        Some(flag) => InvalidConfig {
            show_usage: false,
            ..InvalidConfig::usage(format!("{text}; did you mean {flag}?"))
        },
        None => InvalidConfig::usage(text),
    }
}

fn check_ignored(name: &str, inline: Option<&str>) -> Result<(), InvalidConfig> {
    match inline {
        Some(value) if parse_bool(value).is_none() => Err(invalid(name, value, true, "parse error")),
        _ => Ok(()),
    }
}

fn parse_value(flag: &Flag, text: &str) -> Result<Value, InvalidConfig> {
    Value::parse(flag.kind, text).map_err(|e| invalid(flag.name, text, flag.kind == Kind::Bool, &e))
}

fn invalid(name: &str, text: &str, boolean: bool, error: &str) -> InvalidConfig {
    let word = if boolean { "boolean value" } else { "value" };
    let preposition = if boolean { "for -" } else { "for flag -" };
    InvalidConfig::usage(format!("invalid {word} {text:?} {preposition}{name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(args: &[&str]) -> Result<Args, InvalidConfig> {
        parse(&args.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>())
    }

    fn text(value: &str) -> Value {
        Value::Text(value.to_owned())
    }

    #[test]
    fn both_dashes_both_forms_and_the_last_one_wins() {
        let args = run(&["-name", "a", "--name=b", "--pre-vote=false", "--force-new-cluster"]).unwrap();
        assert_eq!(
            args.set,
            [("name", text("b")), ("pre-vote", Value::Bool(false)), ("force-new-cluster", Value::Bool(true))]
        );
    }

    #[test]
    fn feature_gates_add_up() {
        let gates = ["InitialCorruptCheck=false", "CompactHashCheck=true", "", "InitialCorruptCheck=true"];
        let args = gates.map(|gates| format!("--feature-gates={gates}"));
        let (config, _) = crate::testing::run(&args.each_ref().map(String::as_str)).unwrap();
        assert_eq!(config.feature_gates.explicit_text(), "CompactHashCheck=true,InitialCorruptCheck=true");
    }

    #[test]
    fn an_empty_list_of_urls_changes_nothing() {
        let args =
            ["--listen-metrics-urls=http://127.0.0.1:1", "--listen-metrics-urls=", "--listen-peer-urls="];
        let (config, _) = crate::testing::run(&args).unwrap();
        assert_eq!(config.listen_metrics_urls[0].to_string(), "http://127.0.0.1:1");
        assert_eq!(config.listen_peer_urls[0].to_string(), "http://localhost:2380");
    }

    #[test]
    fn a_boolean_leaves_its_word_as_a_positional_argument() {
        let args = run(&["--pre-vote", "true", "--name=x"]).unwrap();
        assert_eq!(args.positional, ["true", "--name=x"]);
        assert_eq!(run(&["--", "-x"]).unwrap().positional, ["-x"]);
    }

    #[test]
    fn refuses_with_gos_words_and_exit_code_2() {
        for (args, message) in [
            (&["--nope"][..], "flag provided but not defined: -nope"),
            (
                &["--heartbeat-interval=abc"],
                "invalid value \"abc\" for flag -heartbeat-interval: parse error",
            ),
            (&["--config-file"], "flag needs an argument: -config-file"),
            (&["--pre-vote=maybe"], "invalid boolean value \"maybe\" for -pre-vote: parse error"),
            (
                &["--initial-cluster-state", "foo"],
                "invalid value \"foo\" for flag -initial-cluster-state: invalid value \"foo\"",
            ),
            (&["---x"], "bad flag syntax: ---x"),
        ] {
            let refusal = run(args).unwrap_err();
            assert_eq!((refusal.message.as_str(), refusal.exit_code), (message, 2), "{args:?}");
            assert!(refusal.show_usage);
        }
    }

    #[test]
    fn a_mistyped_flag_is_corrected() {
        let refusal = run(&["--data-dri=/x"]).unwrap_err();
        assert_eq!(refusal.to_string(), "flag provided but not defined: -data-dri; did you mean --data-dir?");
        assert_eq!(refusal.exit_code, 2);
    }

    #[test]
    fn obsolete_flags_are_ignored() {
        assert_eq!(run(&["-snapshot", "-vv=true"]).unwrap(), Args::default());
    }
}
