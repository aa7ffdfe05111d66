//! Output formats of etcd's tools.

mod table;
mod text;

use std::io::{self, Write as _};

pub(crate) use stanchion_checks::text::{shell_word, size};
pub(crate) use table::table;
pub(crate) use text::{go_text, is_printable, quoted};

/// The value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

impl Format {
    /// Parses the value of `--write-out`. Returns `None` for an unknown format, because each caller has its
    /// own error text and exit code.
    pub(crate) fn parse(text: &str) -> Option<Format> {
        Some(match text {
            "simple" => Format::Simple,
            "json" => Format::Json,
            "fields" => Format::Fields,
            "table" => Format::Table,
            "protobuf" => Format::Protobuf,
            _ => return None,
        })
    }
}

/// Tells whether the terminal supports control sequences such as "erase line".
pub(crate) fn has_commands() -> bool {
    let term = std::env::var_os("TERM").unwrap_or_default();
    !term.is_empty() && term != "dumb"
}

/// Prints a line on standard error.
pub(crate) fn complain(text: &str) {
    // Ignored: a closed stderr leaves no place to report the error.
    let _ = writeln!(io::stderr(), "{text}");
}
