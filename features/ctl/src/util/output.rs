//! Buffered standard output. Control characters in data are escaped on a terminal and unchanged in a pipe.

use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write as _};

use super::error;
use crate::failure::{Failure, exit_code};
use crate::output::{Format, quoted, table};

/// Standard output that keeps its first error until `finish`, so that callers need not check
/// each write.
pub(super) struct Output {
    out: BufWriter<Stdout>,
    is_terminal: bool,
    failed: Option<io::Error>,
}

impl Output {
    pub(super) fn new() -> Self {
        let stdout = io::stdout();
        Self { is_terminal: stdout.is_terminal(), out: BufWriter::new(stdout), failed: None }
    }

    pub(super) fn print(&mut self, text: impl Display) {
        if self.failed.is_none() {
            self.failed = write!(self.out, "{text}").err();
        }
    }

    pub(super) fn line(&mut self, text: impl Display) {
        self.print(format_args!("{text}\n"));
    }

    /// Prints a line of bytes from a file. On a terminal, control characters are escaped.
    pub(super) fn data_line(&mut self, bytes: &[u8]) {
        if self.is_terminal {
            let quoted = quoted(bytes);
            self.line(quoted[1..quoted.len() - 1].replace("\\\"", "\""));
        } else if self.failed.is_none() {
            self.failed = self.out.write_all(bytes).and_then(|()| self.out.write_all(b"\n")).err();
        }
    }

    /// Tells whether the reader has closed the pipe, so that long listings can stop.
    pub(super) fn is_closed(&self) -> bool {
        self.failed.is_some()
    }

    /// Flushes the buffer. A closed pipe, as in `… | head -1`, is not an error.
    pub(super) fn finish(mut self) -> Result<(), Failure> {
        let failed = self.failed.take().or_else(|| self.out.flush().err());
        match failed {
            Some(cause) if cause.kind() != io::ErrorKind::BrokenPipe => {
                Err(error(format_args!("cannot write to standard output: {cause}")))
            }
            _ => Ok(()),
        }
    }
}

/// A result that supports all output formats.
pub(super) struct Answer {
    /// Column headers of the table with their cells.
    pub(super) columns: Vec<(&'static str, String)>,
    /// Names and values for the format `fields`.
    pub(super) fields: Vec<(&'static str, String)>,
    pub(super) json: String,
}

impl Answer {
    pub(super) fn print(self, out: &mut Output, format: Format) -> Result<(), Failure> {
        let (header, cells): (Vec<_>, Vec<_>) = self.columns.into_iter().unzip();
        match format {
            Format::Simple => out.line(cells.join(", ")),
            Format::Json => out.line(self.json),
            Format::Table => out.print(table(&header, &[cells])),
            Format::Fields => {
                for (name, value) in self.fields {
                    out.line(format_args!("\"{name}\" : {value}"));
                }
            }
            Format::Protobuf => {
                let reason = "protobuf not supported as output format";
                return Err(Failure::new(exit_code::NOT_SUPPORTED, reason));
            }
        }
        Ok(())
    }
}
