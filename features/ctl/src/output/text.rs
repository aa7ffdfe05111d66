//! Bytes, sizes and errors formatted like in Go.

use std::fmt::Write as _;
use std::io;

/// Returns `bytes` in double quotes, like Go's `%q`. Unprintable characters are escaped.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '"' => text.push_str("\\\""),
                '\\' => text.push_str("\\\\"),
                '\x07' => text.push_str("\\a"),
                '\x08' => text.push_str("\\b"),
                '\x0c' => text.push_str("\\f"),
                '\n' => text.push_str("\\n"),
                '\r' => text.push_str("\\r"),
                '\t' => text.push_str("\\t"),
                '\x0b' => text.push_str("\\v"),
                _ if is_printable(letter) => text.push(letter),
                _ => {
                    let code = u32::from(letter);
                    let _ = match code {
                        0..0x80 => write!(text, "\\x{code:02x}"),
                        0x80..0x1_0000 => write!(text, "\\u{code:04x}"),
                        _ => write!(text, "\\U{code:08x}"),
                    };
                }
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text.push('"');
    text
}

/// Tells whether Go's `unicode.IsPrint` accepts the character.
pub(crate) fn is_printable(letter: char) -> bool {
    if letter.is_ascii() {
        return !letter.is_ascii_control();
    }
    // Go treats combining marks as printable. `escape_debug` does so only after a letter.
    !String::from_iter(['a', letter]).escape_debug().any(|escaped| escaped == '\\')
}

/// Returns the text of an I/O error as Go prints it: `no such file or directory`.
pub(crate) fn go_text(cause: &io::Error) -> String {
    let text = cause.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map(|first| first.to_ascii_lowercase().to_string() + letters.as_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn bytes_are_quoted_as_go_does() {
        for (bytes, text) in [
            (&b"k1"[..], r#""k1""#),
            (b"a\"b\\c\n\x00\x7f\xff", r#""a\"b\\c\n\x00\x7f\xff""#),
            ("ü\u{a0}\u{e000}\u{301}\u{e0001}".as_bytes(), "\"ü\\u00a0\\ue000\u{301}\\U000e0001\""),
        ] {
            assert_eq!(quoted(bytes), text);
        }
    }
}
