//! Flag reference for the manual.

use std::fmt::Write as _;

use super::flags::{Flag, Kind, Section, Support, sections};
use super::help::remark;

/// Formats all flags as Markdown, with one table per section of `--help`.
#[must_use]
pub fn reference() -> String {
    let mut out = String::new();
    for section in sections() {
        let _ = write!(out, "\n## {}\n\n| flag | default | meaning |\n|---|---|---|\n", section.title);
        for flag in section.flags {
            let default = if flag.default.is_empty() { String::new() } else { format!("`{}`", flag.default) };
            let _ = writeln!(out, "| `--{}` | {default} | {} |", flag.name, meaning(flag));
        }
    }
    out
}

/// A flag of the server, for man pages and completion scripts.
#[derive(Clone, Debug)]
pub struct Described {
    /// Title of its section in `--help`.
    pub section: &'static str,
    /// Name without dashes.
    pub name: &'static str,
    /// Its effect, and whether its feature is available.
    pub help: String,
    /// Default value; empty if there is none.
    pub default: &'static str,
    /// Whether the flag needs no value.
    pub is_switch: bool,
}

/// Lists all flags in the order of `--help`.
pub fn described() -> impl Iterator<Item = Described> {
    let of = |section: &'static Section| {
        section.flags.iter().map(|flag| Described {
            section: section.title,
            name: flag.name,
            help: format!("{}{}", flag.help, remark(flag)),
            default: flag.default,
            is_switch: flag.kind == Kind::Bool,
        })
    };
    sections().flat_map(of)
}

fn meaning(flag: &Flag) -> String {
    let mut text = match flag.support {
        Support::Renamed(_) | Support::Gate(_) | Support::Implies(..) => remark(flag),
        _ => flag.help.replace('|', "\\|").replace('<', "&lt;"),
    };
    if let Kind::Word(words) = flag.kind {
        let _ = write!(text, " One of: `{}`.", words.join("`, `"));
    }
    match flag.file_key {
        Some(key) if key != flag.name => _ = write!(text, " In the config file: `{key}`."),
        Some(_) => {}
        None => text.push_str(" Not in the config file."),
    }
    match flag.support {
        Support::Full | Support::Renamed(_) | Support::Gate(_) | Support::Implies(..) => {}
        Support::OnlyWithData(_) => {
            text.push_str(" **No effect on a member with data. A new member refuses it.**")
        }
        Support::NoEffect(reason) => _ = write!(text, " **No effect: {reason}.**"),
    }
    text
}
