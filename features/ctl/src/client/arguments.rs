//! Arguments that several commands share.

use std::fmt::Display;

use clap::Args;

use crate::failure::{Failure, exit_code};

pub(crate) fn bad_arguments(reason: impl Display) -> Failure {
    Failure::new(exit_code::BAD_ARGUMENTS, reason)
}

/// Returns the only argument of a command, or fails with `complaint`.
pub(crate) fn only<'a>(words: &'a [String], complaint: &str) -> Result<&'a str, Failure> {
    match words {
        [word] => Ok(word),
        _ => Err(bad_arguments(complaint)),
    }
}

/// Arguments of a command that needs none. As in etcd's tool, some of these commands ignore them.
#[derive(Args, Clone, Debug)]
pub(crate) struct Surplus {
    #[arg(hide = true)]
    words: Vec<String>,
}

impl Surplus {
    /// Fails with `complaint` if there are arguments.
    pub(crate) fn refuse(&self, complaint: impl Display) -> Result<(), Failure> {
        if self.words.is_empty() { Ok(()) } else { Err(bad_arguments(complaint)) }
    }
}

/// Flags that select a range of keys.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Interval {
    /// Select all keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Select all keys from KEY on, in byte order
    #[arg(long)]
    pub(crate) from_key: bool,
}
