//! Command-line parsing with the grammar of etcd's tools. clap parses the arguments; this module adds the
//! differing rules of pflag and cobra.
//!
//! Commands may be abbreviated and may follow their flags. Flags may be repeated, and values may begin with a
//! hyphen. Switches accept `--flag=false`.
//!
//! Keys, values and paths are arbitrary bytes, so their arguments have the type [`OsString`]. An argument of
//! the type `String` must be UTF-8, because etcd's API transmits it as text.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::builder::TypedValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command, Parser};

use crate::failure::{Failure, exit_code};
use crate::help;
use crate::order::{names_first, subcommand};
use crate::output::quoted;
use crate::similar::in_other_tool;
use crate::tools::Tools;

/// Result of parsing a command line.
pub(crate) enum Parsed<P> {
    Run(P),
    /// The help text, for standard output.
    Help(String),
}

/// Parses `args`, which do not include the program name. `program` is the name used in messages, for example
/// `etcdutl`. With `tools`, the error for an unknown command names the other tool if that has it.
pub(crate) fn parse<P: Parser>(
    program: &'static str,
    args: &[OsString],
    tools: Option<Tools>,
) -> Result<Parsed<P>, Failure> {
    let whole = P::command();
    let words = names_first(&whole, args);
    let mut command = like_cobra(selected(whole, &words).name(program).bin_name(program));
    let words_with_name = std::iter::once(program.into()).chain(words.iter().cloned());
    let error = match command.try_get_matches_from_mut(words_with_name) {
        Ok(matches) => match P::from_arg_matches(&matches) {
            Ok(parsed) => return Ok(Parsed::Run(parsed)),
            Err(error) => error.format(&mut command),
        },
        Err(error) => error,
    };
    match error.kind() {
        // clap does not name the number or switch that is not UTF-8. As text, the value is invalid and named.
        ErrorKind::InvalidUtf8 if error.get(ContextKind::InvalidArg).is_none() => {
            let texts: Vec<OsString> =
                args.iter().map(|arg| arg.to_string_lossy().into_owned().into()).collect();
            let refused = parse::<P>(program, &texts, tools).err();
            Err(refused.unwrap_or_else(|| Failure::new(exit_code::ERROR, "an argument is not UTF-8")))
        }
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            Ok(Parsed::Help(help::page::<P>(program, &words)))
        }
        ErrorKind::InvalidSubcommand => {
            let name = context(&error, ContextKind::InvalidSubcommand);
            let meant = tools
                .and_then(|tools| in_other_tool(tools, program, &words))
                .unwrap_or_else(|| context(&error, ContextKind::SuggestedSubcommand));
            let text = format!("unknown command {name:?} for {program:?}\n{}", did_you_mean(&meant));
            Err(Failure::new(exit_code::ERROR, format!("{text}Run '{program} --help' for usage.")))
        }
        _ => {
            let meant = did_you_mean(&context(&error, ContextKind::SuggestedArg));
            let text = format!("{}\n{meant}{}", reason(&error), usage(&error, program));
            Err(Failure::new(exit_code::ERROR, text))
        }
    }
}

/// Returns `whole` with only the subcommand that `words` begin with. clap copies all global flags to each
/// subcommand, which takes longer than the rest of a short command.
fn selected(whole: Command, words: &[OsString]) -> Command {
    match words.first().and_then(|name| subcommand(&whole, name)) {
        Some(one) => Command::new("").args(whole.get_arguments()).subcommand(one.clone()),
        None => whole,
    }
}

fn like_cobra(command: Command) -> Command {
    let command = command.infer_subcommands(true).args_override_self(true).disable_version_flag(true);
    command.mut_args(like_pflag).mut_subcommands(like_cobra)
}

/// Returns an argument as text, for requests in which etcd's API has the type `string`. `name` is its name in
/// the help.
pub(crate) fn text<'a>(name: &str, value: &'a OsStr) -> Result<&'a str, Failure> {
    value.to_str().ok_or_else(|| Failure::new(exit_code::ERROR, not_text(name, &quoted(value.as_bytes()))))
}

fn not_text(name: &str, value: &str) -> String {
    format!("{name} must be UTF-8, but is {value}; convert it to UTF-8")
}

/// Parser of text. Unlike clap's own, its error names the argument.
#[derive(Clone)]
struct Text;

impl TypedValueParser for Text {
    type Value = String;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<String, clap::Error> {
        value.to_str().map(str::to_owned).ok_or_else(|| {
            let mut error = clap::Error::new(ErrorKind::InvalidUtf8).with_cmd(command);
            let name = arg.map_or_else(|| "the argument".to_owned(), name_of);
            error.insert(ContextKind::InvalidArg, ContextValue::String(name));
            error.insert(ContextKind::InvalidValue, ContextValue::String(quoted(value.as_bytes())));
            error
        })
    }
}

/// Returns the name of an argument in the help: `--user`, `NAME` or `NAME or ROLE`.
fn name_of(arg: &Arg) -> String {
    match (arg.get_long(), arg.get_value_names()) {
        (Some(long), _) => format!("--{long}"),
        (None, Some(names)) => names.join(" or "),
        (None, None) => "the argument".to_owned(),
    }
}

fn like_pflag(arg: Arg) -> Arg {
    let is_text = arg.get_value_parser().type_id() == TypeId::of::<String>();
    let arg = if is_text { arg.value_parser(Text) } else { arg };
    if arg.is_positional() {
        return arg;
    }
    if is_switch(&arg) {
        let arg = match arg.get_action() {
            ArgAction::SetTrue => arg.action(ArgAction::Set).default_value("false"),
            _ => arg,
        };
        return arg.num_args(0..=1).require_equals(true).default_missing_value("true").value_parser(go_bool);
    }
    match arg.get_action() {
        ArgAction::Set | ArgAction::Append => arg.allow_hyphen_values(true),
        _ => arg,
    }
}

/// Tells whether a flag has a Boolean value, which may be omitted.
pub(crate) fn is_switch(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<bool>()
}

/// Parses the Boolean words that Go's `strconv.ParseBool` accepts.
pub(crate) fn go_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!("strconv.ParseBool: parsing {text:?}: invalid syntax")),
    }
}

fn context(error: &clap::Error, kind: ContextKind) -> String {
    match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(", "),
        _ => String::new(),
    }
}

/// Returns a line with a suggestion, or nothing if there is none.
fn did_you_mean(suggestion: &str) -> String {
    if suggestion.is_empty() { String::new() } else { format!("Did you mean '{suggestion}'?\n") }
}

/// Returns the error text that pflag would print.
fn reason(error: &clap::Error) -> String {
    let arg = context(error, ContextKind::InvalidArg);
    // clap includes the value placeholder in a flag's name: `--rev <REV>`.
    let flag = arg.split_once([' ', '=']).map_or(arg.as_str(), |(flag, _)| flag);
    let value = context(error, ContextKind::InvalidValue);
    match error.kind() {
        ErrorKind::InvalidUtf8 => not_text(&arg, &value),
        ErrorKind::UnknownArgument if flag.starts_with("--") => format!("unknown flag: {flag}"),
        ErrorKind::UnknownArgument => match flag.strip_prefix('-').and_then(|letters| letters.chars().next())
        {
            Some(letter) => format!("unknown shorthand flag: '{letter}' in {flag}"),
            None => format!("unexpected argument {flag:?}"),
        },
        ErrorKind::InvalidValue if value.is_empty() => format!("flag needs an argument: {flag}"),
        ErrorKind::ValueValidation | ErrorKind::InvalidValue => {
            let cause =
                std::error::Error::source(error).map(|cause| format!(": {cause}")).unwrap_or_default();
            format!("invalid argument {value:?} for {flag:?} flag{cause}")
        }
        ErrorKind::MissingRequiredArgument => {
            let names: Vec<String> = arg
                .split(", ")
                .map(|flag| flag.split(' ').next().unwrap_or(flag).trim_start_matches('-'))
                .map(|name| format!("{name:?}"))
                .collect();
            format!("required flag(s) {} not set", names.join(", "))
        }
        _ => {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            first.strip_prefix("error: ").unwrap_or(first).to_owned()
        }
    }
}

fn usage(error: &clap::Error, program: &str) -> String {
    match error.get(ContextKind::Usage) {
        Some(ContextValue::StyledStr(usage)) => format!("{usage}\nRun '{program} --help' for all flags."),
        _ => format!("Run '{program} --help' for usage."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Parser)]
    struct Tool {
        #[command(subcommand)]
        command: Commands,
    }

    #[derive(Debug, clap::Subcommand)]
    enum Commands {
        Get {
            key: Vec<String>,
            #[arg(long)]
            prefix: bool,
            #[arg(long, default_value_t = 0)]
            limit: i64,
        },
        Grant {
            #[arg(long, required = true)]
            lease: String,
        },
    }

    fn run(line: &str) -> Result<Commands, String> {
        let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        match parse::<Tool>("etcdctl", &args, Some(crate::TOOLS)) {
            Ok(Parsed::Run(tool)) => Ok(tool.command),
            Ok(Parsed::Help(text)) => Err(text),
            Err(failure) => Err(failure.to_string()),
        }
    }

    #[test]
    fn flags_are_read_like_those_of_etcds_tools() {
        for (line, prefix, limit) in [
            ("get a --prefix --limit 3", true, 3),
            ("ge --limit=1 --limit -2 a", false, -2),
            ("get --prefix=T --prefix=false a", false, 0),
            ("--limit 4 get --prefix a", true, 4),
        ] {
            let Ok(Commands::Get { key, prefix: has, limit: read }) = run(line) else { panic!("{line}") };
            assert_eq!((key.as_slice(), has, read), (&["a".to_owned()][..], prefix, limit), "{line}");
        }
    }

    #[test]
    fn help_shows_switches_without_a_value() {
        for line in ["get --help", "--prefix=false ge -h", "help get"] {
            let page = run(line).unwrap_err();
            assert!(page.contains("Usage: etcdctl get ") && page.contains(" --prefix "), "{page}");
            assert!(!page.contains("[="), "{page}");
        }
    }

    #[test]
    fn errors_have_the_words_of_etcds_tools() {
        for (line, first) in [
            ("g", "Error: unknown command \"g\" for \"etcdctl\""),
            ("got", "Error: unknown command \"got\" for \"etcdctl\""),
            ("get --nothing", "Error: unknown flag: --nothing"),
            ("get -x", "Error: unknown shorthand flag: 'x' in -x"),
            ("get --limit", "Error: flag needs an argument: --limit"),
            ("grant", "Error: required flag(s) \"lease\" not set"),
        ] {
            assert_eq!(run(line).unwrap_err().lines().next(), Some(first), "{line}");
        }
        for (line, meant) in [("got a", "get"), ("get --prefx a", "--prefix"), ("get --limt=3 a", "--limit")]
        {
            let text = run(line).unwrap_err();
            assert_eq!(text.lines().nth(1), Some(format!("Did you mean '{meant}'?").as_str()), "{text}");
        }
        let text = run("get --limit abc").unwrap_err();
        assert!(text.starts_with("Error: invalid argument \"abc\" for \"--limit\" flag"), "{text}");
    }
}
