//! Reference of the commands for the manual, in Markdown.

use std::fmt::Write as _;

use clap::{Arg, Command};

use crate::{client, util};

/// Describes all commands of `ctl`, of `util` and of `others`, with their arguments and flags.
#[must_use]
pub fn reference(others: impl IntoIterator<Item = Command>) -> String {
    let mut out = String::new();
    for tool in [client::completed("ctl"), util::completed("util")].into_iter().chain(others) {
        section(&mut out, &tool, tool.get_name());
    }
    out
}

/// Writes a command and those below it. `path` has the words that call it.
fn section(out: &mut String, command: &Command, path: &str) {
    let is_tool = !path.contains(' ');
    let _ = write!(out, "\n{} {path}\n", if is_tool { "##" } else { "###" });
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    for paragraph in about.split("\n\n") {
        let _ = write!(out, "\n{}\n", sentence(paragraph));
    }
    let arguments: Vec<&Arg> = command.get_arguments().filter(|arg| !arg.is_hide_set()).collect();
    if !command.has_subcommands() || arguments.iter().any(|arg| arg.is_positional()) {
        let words = arguments.iter().filter(|arg| arg.is_positional() || arg.is_required_set());
        let words: String = words.map(|arg| format!(" {}", form(arg))).collect();
        let _ = write!(out, "\n    stanchion {path}{words}\n");
    }
    if !arguments.is_empty() {
        let _ = write!(out, "\n| argument | meaning |\n|---|---|\n");
    }
    for arg in arguments {
        let _ =
            writeln!(out, "| `{}` | {} |", form(arg).replace('|', "\\|"), meaning(arg).replace('|', "\\|"));
    }
    let children: Vec<&Command> = command.get_subcommands().filter(|child| !child.is_hide_set()).collect();
    if children.is_empty() || !is_tool {
        examples(out, command, path);
    }
    if is_tool {
        let link = |child: &&Command| format!("[{0}](#{path}-{0})", child.get_name());
        let _ = write!(out, "\nCommands: {}.\n", children.iter().map(link).collect::<Vec<_>>().join(", "));
    }
    for child in children {
        section(out, child, &format!("{path} {}", child.get_name()));
    }
}

/// Writes the text at the end of a help page.
fn examples(out: &mut String, command: &Command, path: &str) {
    let Some(text) = command.get_after_help().map(ToString::to_string) else { return };
    let (notes, examples) = text.split_once("Example:").unwrap_or((&text, ""));
    if !notes.trim().is_empty() {
        let _ = write!(out, "\n{}\n", sentence(notes));
    }
    if examples.is_empty() || command.has_subcommands() {
        return;
    }
    let (tool, words) = path.split_once(' ').unwrap_or((path, ""));
    let _ = write!(out, "\nExample:\n\n");
    for line in examples.trim().lines().map(str::trim) {
        // Help pages may omit the program.
        let is_short = line.starts_with(words) || line.starts_with("--user");
        let program = if is_short { format!("stanchion {tool} ") } else { String::new() };
        let _ = writeln!(out, "    {program}{}", line.replace("etcdutl ", "stanchion util "));
    }
}

/// Returns an argument as users type it: `[KEY]`, `--prefix`, `-w, --write-out STRING`.
fn form(arg: &Arg) -> String {
    let names = arg.get_value_names().map(|names| names.join(" "));
    let value = names.unwrap_or_else(|| arg.get_id().to_string()).to_uppercase();
    let Some(long) = arg.get_long() else {
        // Commands of etcd's tools take an optional list, and check its length themselves.
        return match (matches!(arg.get_action(), clap::ArgAction::Append), arg.is_required_set()) {
            (true, true) => format!("{value}..."),
            (false, false) if !value.contains(['[', '<']) => format!("[{value}]"),
            _ => value,
        };
    };
    let short = arg.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    if arg.get_action().takes_values() {
        format!("{short}--{long} {value}")
    } else {
        format!("{short}--{long}")
    }
}

fn meaning(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut text = sentence(&help);
    let choices = arg.get_possible_values();
    if arg.get_action().takes_values() && !choices.is_empty() {
        let names: Vec<String> = choices.iter().map(|choice| format!("`{}`", choice.get_name())).collect();
        let _ = write!(text, " One of {}.", names.join(", "));
    }
    if let [default] = arg.get_default_values()
        && !default.is_empty()
        && !arg.is_hide_default_value_set()
    {
        let _ = write!(text, " Default: `{}`.", default.display());
    }
    text
}

/// Joins the lines of a help text, ends it with a full stop, and escapes what Markdown would take for markup.
fn sentence(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let escape = |(place, part): (usize, &str)| match place % 2 {
        0 => part.replace('<', "\\<").replace('*', "\\*"),
        _ => part.to_owned(),
    };
    let line = line.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`");
    if line.is_empty() || line.ends_with('.') { line } else { line + "." }
}
