//! Command-line tools of Stanchion, compatible with the commands, output and exit codes of etcd's tools.
//!
//! [`client`] talks to running clusters, like `etcdctl`. [`util`] works on the files of a stopped member,
//! like `etcdutl`. The `stanchion` program contains both.
//!
//! `operations/` has the commands that etcd's tools lack.

pub(crate) mod args;
pub mod client;
pub(crate) mod completion;
pub(crate) mod failure;
pub(crate) mod help;
pub mod manual;
pub(crate) mod operations;
pub(crate) mod order;
pub(crate) mod output;
mod progress;
mod similar;
pub mod util;
mod v2_records;

use std::io::{self, Write as _};
use std::process::ExitCode;

use crate::failure::Failure;
pub use crate::operations::import_size;
pub use crate::similar::call_of;

/// Returns the exit code of a command. Prints a failure in the format of etcd's tools.
fn end(result: Result<(), Failure>) -> ExitCode {
    let Err(failure) = result else { return ExitCode::SUCCESS };
    // Ignored: a closed stderr leaves no place to report the error.
    let _ = io::stderr().write_all(failure.to_string().as_bytes());
    ExitCode::from(failure.exit_code())
}
