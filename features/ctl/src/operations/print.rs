//! Standard output, and formatting of keys as text.

use std::io::{self, IsTerminal as _, Write as _};

use crate::failure::{Failure, exit_code};
use crate::output::quoted;

/// Tells whether standard output is a terminal.
pub(crate) fn is_terminal() -> bool {
    io::stdout().is_terminal()
}

pub(crate) fn print(bytes: impl AsRef<[u8]>) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes.as_ref()).and_then(|()| out.flush()).map_err(|error| broken(&error))
}

/// Returns the failure for an output error. A closed pipe, as in `export | head`, produces no message.
pub(crate) fn broken(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::verbatim(exit_code::ERROR, ""),
        _ => Failure::new(exit_code::ERROR, format!("cannot write to standard output: {error}")),
    }
}

/// Formats a key for users: unchanged if it is printable, otherwise quoted and escaped.
pub(crate) fn readable(key: &[u8]) -> String {
    let quoted = quoted(key);
    match std::str::from_utf8(key) {
        Ok(text) if quoted.len() == key.len() + 2 && !text.is_empty() => text.to_owned(),
        _ => quoted,
    }
}

#[cfg(test)]
mod tests {
    use super::readable;

    #[test]
    fn only_unusual_keys_are_quoted() {
        for (key, text) in [
            (&b"/registry/pods"[..], "/registry/pods"),
            (b"", r#""""#),
            (b"a\x1b[2J", r#""a\x1b[2J""#),
            (b"\xff", r#""\xff""#),
            ("stra\u{df}e".as_bytes(), "stra\u{df}e"),
        ] {
            assert_eq!(readable(key), text);
        }
    }
}
