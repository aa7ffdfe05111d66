//! The `completion` command: prints a script that completes commands and flags in a shell.

use std::io::Write as _;

use clap::Args;
use clap_complete::Shell;

use crate::client::print::write_failure;
use crate::completion::script;
use crate::failure::{Failure, error};
use crate::tools::Tools;

#[derive(Args, Clone, Debug)]
pub(crate) struct Completion {
    /// The shell
    #[arg(value_name = "bash|zsh|fish|powershell")]
    words: Vec<String>,
}

impl Completion {
    /// Prints the script. `program` is the command as the user calls it: `etcdctl` or `stanchion ctl`.
    pub(crate) fn run(&self, program: &'static str, tools: Tools) -> Result<(), Failure> {
        let [shell] = self.words.as_slice() else {
            return Err(error(format!("accepts 1 arg(s), received {}", self.words.len())));
        };
        let shell = match shell.as_str() {
            "bash" => Shell::Bash,
            "zsh" => Shell::Zsh,
            "fish" => Shell::Fish,
            "powershell" => Shell::PowerShell,
            _ => return Err(error(format!("invalid argument {shell:?} for \"{program} completion\""))),
        };
        let script = script(shell, program, super::completed(program), tools);
        std::io::stdout().write_all(&script).map_err(|error| write_failure(&error))
    }
}
