//! Command-line tools of Stanchion, compatible with the commands, output and exit codes of etcd's tools.
//!
//! [`run_client`] talks to running clusters, like `etcdctl`. [`run_util`] works on the files of a stopped member,
//! like `etcdutl`. The `stanchion` program contains both.
//!
//! `client/` uses `operations/`, which has the commands that etcd's tools lack. Neither uses `util/`.
//! The other modules serve all three. A test of `server` checks that.

mod archive_flags;
pub(crate) mod args;
mod client;
pub(crate) mod completion;
pub(crate) mod failure;
pub(crate) mod help;
pub mod manual;
mod numbers;
pub(crate) mod operations;
pub(crate) mod order;
pub(crate) mod output;
mod progress;
mod reference;
mod signals;
mod similar;
mod tools;
pub mod util;
mod v2_records;
mod v2_target;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::CommandFactory as _;

use crate::failure::Failure;
pub use crate::operations::import_size;
pub use crate::reference::reference;
use crate::tools::Tools;

const TOOLS: Tools = Tools {
    parsed: || [client::Tool::command(), util::Cli::command()],
    completed: || [client::completed("ctl"), util::completed("util")],
};

/// Runs one command for a cluster. `program` is the name used in messages, and `args` are the arguments after it.
#[must_use]
pub fn run_client(program: &'static str, args: &[OsString]) -> ExitCode {
    end(client::run(program, args, TOOLS))
}

/// Runs one command for files. The arguments are those of [`run_client`].
#[must_use]
pub fn run_util(program: &'static str, args: &[OsString]) -> ExitCode {
    end(util::run(program, args, TOOLS))
}

/// Returns the complete call for a command that was given to the server: `stanchion ctl put` for `put`, and also for `ptu`.
#[must_use]
pub fn call_of(words: &[OsString]) -> Option<String> {
    similar::call_of(TOOLS, words)
}

/// Returns the exit code of a command. Prints a failure in the format of etcd's tools.
fn end(result: Result<(), Failure>) -> ExitCode {
    let Err(failure) = result else { return ExitCode::SUCCESS };
    // Ignored: a closed stderr leaves no place to report the error.
    let _ = io::stderr().write_all(failure.to_string().as_bytes());
    ExitCode::from(failure.exit_code())
}
