//! The command lines of both tools, for the code that serves both: suggestions and completion scripts.

use clap::Command;

/// Functions that build the command lines: first that of the tool for clusters, then that of the tool for files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tools {
    /// As they are parsed.
    pub(crate) parsed: fn() -> [Command; 2],
    /// As commands of `stanchion`, with all flags visible.
    pub(crate) completed: fn() -> [Command; 2],
}
