//! Turns the table of flags into Rust methods, so that each flag is also a typed setting of an embedded member.

use std::fmt::Write as _;

use crate::flags::{self, Flag, Kind, Support};

/// Beginnings of the flags that concern the whole process. A program that embeds a member has its own means for them.
const OF_PROCESS: [&str; 5] = ["config-file", "version", "log", "enable-log-", "memory-mlock"];

fn settable() -> impl Iterator<Item = &'static Flag> {
    let is_of_process = |flag: &Flag| OF_PROCESS.iter().any(|start| flag.name.starts_with(start));
    flags::all().filter(move |flag| flag.support == Support::Full && !is_of_process(flag))
}

/// Returns the macro `setters`.
pub(crate) fn methods() -> String {
    let mut code = String::from(
        "/// Defines a method for each flag of a member, in a type with the field `flags` of type [`Flags`].\n\
         #[macro_export]\nmacro_rules! setters { () => {\n",
    );
    for flag in settable() {
        let (name, (parameter, call)) = (flag.name, signature(flag));
        let default =
            if flag.default.is_empty() { String::new() } else { format!(", default `{}`", flag.default) };
        let doc =
            format!("{}\n\nFlag `--{name}`{default}.", flag.help.replace('<', "\\<").replace('[', "\\["));
        let _ = writeln!(
            code,
            "#[doc = {doc:?}] pub fn {}(mut self, value: {parameter}) -> Self {{ self.flags.{}; self }}",
            name.replace('-', "_"),
            call.replace("NAME", &format!("{name:?}")),
        );
    }
    code + "}}\n"
}

/// Returns the type of a setter's parameter, and the call of `Flags` that stores it.
fn signature(flag: &Flag) -> (String, &'static str) {
    const DURATION: &str = "::std::time::Duration";
    let (parameter, call) = match (flag.name, flag.kind) {
        ("heartbeat-interval" | "election-timeout", _) => {
            (DURATION, "set_in_units(NAME, value, ::std::time::Duration::from_millis(1))")
        }
        ("auth-token-ttl", _) => (DURATION, "set_in_units(NAME, value, ::std::time::Duration::from_secs(1))"),
        ("initial-cluster", _) => (
            "impl IntoIterator<Item = (impl AsRef<str>, impl ::std::fmt::Display)>",
            "set_pairs(NAME, value)",
        ),
        (_, Kind::Gates) => ("impl IntoIterator<Item = (impl AsRef<str>, bool)>", "set_pairs(NAME, value)"),
        ("cors" | "host-whitelist", _) | (_, Kind::List | Kind::Urls) => {
            ("impl IntoIterator<Item = impl AsRef<str>>", "set_list(NAME, value)")
        }
        (_, Kind::Bool) => ("bool", "set(NAME, value)"),
        (_, Kind::Uint(32)) => ("u32", "set(NAME, value)"),
        (_, Kind::Uint(_) | Kind::Size { is_signed: false }) => ("u64", "set(NAME, value)"),
        (_, Kind::Int | Kind::Size { is_signed: true }) => ("i64", "set(NAME, value)"),
        (_, Kind::Duration | Kind::Period) => {
            (DURATION, "set(NAME, format_args!(\"{}ns\", value.as_nanos()))")
        }
        (_, Kind::Word(_)) => {
            return (format!("$crate::words::{}", camel_case(flag.name)), "set(NAME, value.word())");
        }
        (_, Kind::Text) => ("impl AsRef<::std::ffi::OsStr>", "set_text(NAME, value.as_ref())"),
    };
    (parameter.to_owned(), call)
}

/// Returns an enum for each flag that takes one of several words.
pub(crate) fn enums() -> String {
    let mut code = String::new();
    for flag in settable() {
        let Kind::Word(words) = flag.kind else { continue };
        let (mut variants, mut arms) = (String::new(), String::new());
        for word in words {
            let _ = writeln!(variants, "/// `{word}`.\n{},", camel_case(word));
            let _ = writeln!(arms, "Self::{} => {word:?},", camel_case(word));
        }
        let name = camel_case(flag.name);
        let _ = writeln!(
            code,
            "/// Value of `--{}`.\n#[derive(Clone, Copy, Debug, PartialEq, Eq)] #[non_exhaustive] pub enum {name} {{\n{variants}}}\n\
             impl {name} {{\n/// Returns the word of the command line.\n\
             #[must_use] pub fn word(self) -> &'static str {{ match self {{\n{arms}}} }} }}",
            flag.name
        );
    }
    code
}

fn camel_case(words: &str) -> String {
    words.split('-').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}
