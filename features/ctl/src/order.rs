//! Order of the words in a command line. cobra accepts a command's flags before its name, as in
//! `--consistency s get a`. clap does not, so this module moves the names of commands to the front.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::{Arg, Command};

use crate::args::is_switch;

/// Returns `words` with the names of commands first. The order of the other words stays the same.
///
/// `command` is the program's command before clap has built it.
pub(crate) fn names_first(mut command: &Command, words: &[OsString]) -> Vec<OsString> {
    let mut rest = words.to_vec();
    let mut names = Vec::new();
    let mut flags: Vec<&Arg> = command.get_arguments().collect();
    while let Some(place) = first_operand(&flags, &rest)
        && let Some(next) = subcommand(command, &rest[place])
    {
        names.push(rest.remove(place));
        flags.retain(|flag| flag.is_global_set());
        flags.extend(next.get_arguments());
        command = next;
    }
    names.append(&mut rest);
    names
}

/// Returns the position of the first word that is neither a flag nor the value of a flag.
///
/// As in cobra, a flag that `flags` does not contain takes the next word as its value.
fn first_operand(flags: &[&Arg], words: &[OsString]) -> Option<usize> {
    let mut place = 0;
    while let Some(word) = words.get(place) {
        if word == "--" {
            return None;
        }
        if !word.is_empty() && !word.as_bytes().starts_with(b"-") {
            return Some(place);
        }
        place += if takes_next(flags, &word.to_string_lossy()) { 2 } else { 1 };
    }
    None
}

/// Tells whether the value of the flag `word` is the next word.
fn takes_next(flags: &[&Arg], word: &str) -> bool {
    let is_named = |flag: &&&Arg| match word.strip_prefix("--") {
        Some(name) => flag.get_long() == Some(name),
        None => {
            flag.get_short().is_some_and(|letter| word.strip_prefix('-') == Some(letter.to_string().as_str()))
        }
    };
    let has_form = !word.contains('=') && (word.starts_with("--") || word.len() == 2);
    has_form && !flags.iter().find(is_named).is_some_and(|flag| is_switch(flag))
}

/// Finds a command by its name or by an unambiguous beginning of it.
pub(crate) fn subcommand<'a>(command: &'a Command, name: &OsStr) -> Option<&'a Command> {
    let name = name.to_str()?;
    command.find_subcommand(name).or_else(|| {
        let mut matches = command.get_subcommands().filter(|one| one.get_name().starts_with(name));
        matches.next().filter(|_| matches.next().is_none())
    })
}

#[cfg(test)]
mod tests {
    use clap::{ArgAction, value_parser};

    use super::*;

    #[test]
    fn names_of_commands_move_to_the_front() {
        let switch = |name| Arg::new(name).long(name).value_parser(value_parser!(bool));
        let text = |name| Arg::new(name).long(name).action(ArgAction::Set);
        let get = Command::new("get").arg(text("limit")).arg(switch("prefix"));
        let member = Command::new("member").subcommand(Command::new("list")).subcommand(Command::new("add"));
        let globals = [text("write-out").short('w').global(true), switch("hex").global(true)];
        let tool = Command::new("etcdctl").args(globals).subcommands([get, member]);
        for (line, expected) in [
            ("--limit 3 get a --prefix", "get --limit 3 a --prefix"),
            ("-w json --hex member --write-out=table list", "member list -w json --hex --write-out=table"),
            ("-wjson m --peer-urls x a name", "m a -wjson --peer-urls x name"),
            // An unknown flag takes the next word as its value. Words after `--` are operands.
            ("--prefix get a", "--prefix get a"),
            ("get member -- list", "get member -- list"),
            ("-- get a", "-- get a"),
            ("--hex", "--hex"),
            ("-w", "-w"),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(names_first(&tool, &words).join(OsStr::new(" ")), expected, "{line}");
        }
    }
}
