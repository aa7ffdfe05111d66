//! Help pages and the commands for completion scripts. Both show switches without a value, as in `--prefix`.
//! The grammar in [`crate::args`] also accepts `--prefix=false`.

use std::ffi::OsString;

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command, Parser};

use crate::args::is_switch;
use crate::order::subcommand;

/// Width of help pages in columns. Pages on narrower terminals are narrower.
pub(crate) const WIDTH: usize = 80;

/// Returns the command of `program` as users see it. It is unsuitable for parsing.
pub(crate) fn shown<P: Parser>(program: &'static str) -> Command {
    with_switches(P::command().name(program).bin_name(program))
}

fn with_switches(command: Command) -> Command {
    let command = command.disable_version_flag(true).max_term_width(WIDTH);
    command.mut_args(as_switch).mut_subcommands(with_switches)
}

/// Removes the optional value of a switch.
fn as_switch(arg: Arg) -> Arg {
    if !is_switch(&arg) {
        return arg;
    }
    arg.action(ArgAction::SetTrue).default_value(Resettable::Reset)
}

/// Returns the help page of a command. `words` is the command line that asks for it, with the names of commands
/// first. `-h` shows a short page.
pub(crate) fn page<P: Parser>(program: &'static str, words: &[OsString]) -> String {
    let mut root = shown::<P>(program);
    // Adds the global flags and the full names to all commands.
    root.build();
    let mut command = &root;
    for word in words.iter().filter(|word| *word != "help") {
        let Some(next) = subcommand(command, word) else { break };
        command = next;
    }
    let mut command = command.clone();
    let is_asked = words.iter().any(|word| word == "--help" || word == "help");
    let has_long = command.get_long_about().is_some()
        || command.get_arguments().any(|arg| arg.get_long_help().is_some());
    let page = if is_asked && has_long { command.render_long_help() } else { command.render_help() };
    page.to_string()
}
