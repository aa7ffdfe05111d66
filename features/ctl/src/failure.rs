//! Failure of a command: exit code and error text.

use std::fmt;

/// Exit codes of etcd's tools.
pub(crate) mod exit_code {
    /// The server or the operating system rejected the operation.
    pub(crate) const ERROR: u8 = 1;
    /// No usable connection: there is no endpoint, or the authentication failed.
    pub(crate) const BAD_CONNECTION: u8 = 2;
    /// Invalid text on standard input.
    pub(crate) const INVALID_INPUT: u8 = 3;
    /// The command does not support the output format.
    pub(crate) const NOT_SUPPORTED: u8 = 4;
    /// The server ended a watch or a snapshot.
    pub(crate) const INTERRUPTED: u8 = 5;
    /// Wrong number or combination of arguments.
    pub(crate) const BAD_ARGUMENTS: u8 = 128;
}

/// Failure caused by the server, the system or the contents of a file.
pub(crate) fn error(reason: impl fmt::Display) -> Failure {
    Failure::new(exit_code::ERROR, reason)
}

/// Exit code of a command and the text for standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    text: String,
    exit_code: u8,
}

impl Failure {
    /// Prints `Error: {reason}`.
    pub(crate) fn new(exit_code: u8, reason: impl fmt::Display) -> Failure {
        Failure { text: format!("Error: {reason}\n"), exit_code }
    }

    /// Prints `text` unchanged. For commands that have already printed the error or use another format.
    pub(crate) fn verbatim(exit_code: u8, text: impl Into<String>) -> Failure {
        Failure { text: text.into(), exit_code }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        self.exit_code
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
