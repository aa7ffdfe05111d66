//! Splitting of input lines into arguments, for interactive commands. Lines are bytes, because they may contain
//! any key.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use crate::failure::{Failure, exit_code};

/// Splits a line at spaces outside quotes, like etcd's tool. Double-quoted words may contain Go escapes.
pub(crate) fn split(line: &[u8]) -> Result<Vec<OsString>, Failure> {
    let invalid = || {
        let line = String::from_utf8_lossy(line);
        Failure::new(exit_code::INVALID_INPUT, format!("invalid quotes or escapes: {line}"))
    };
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while let Some(first) = rest.first() {
        let (word, after) = match first {
            b'"' => unquoted(rest).ok_or_else(invalid)?,
            b'\'' => {
                let (word, after) = split_at_byte(&rest[1..], b'\'').ok_or_else(invalid)?;
                (word.to_vec(), after)
            }
            _ => {
                let (word, after) = first_word(rest);
                (word.to_vec(), after)
            }
        };
        words.push(OsString::from_vec(word));
        rest = after.trim_ascii_start();
    }
    Ok(words)
}

/// Splits a text before its first space.
pub(crate) fn first_word(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(u8::is_ascii_whitespace).unwrap_or(text.len()))
}

/// Returns the texts before and after the first occurrence of `byte`.
pub(crate) fn split_at_byte(text: &[u8], byte: u8) -> Option<(&[u8], &[u8])> {
    let place = text.iter().position(|other| *other == byte)?;
    Some((&text[..place], &text[place + 1..]))
}

/// Parses a Go string literal at the start of `text`. Returns its value and the remaining text.
pub(crate) fn unquoted(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    if let Some(raw) = text.strip_prefix(b"`") {
        return split_at_byte(raw, b'`').map(|(content, rest)| (content.to_vec(), rest));
    }
    let mut rest = text.strip_prefix(b"\"")?;
    let mut bytes = Vec::new();
    loop {
        let plain = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
        bytes.extend_from_slice(&rest[..plain]);
        rest = &rest[plain..];
        if let Some(after) = rest.strip_prefix(b"\"") {
            return Some((bytes, after));
        }
        rest = escaped(&rest[1..], &mut bytes)?;
    }
}

/// Decodes an escape sequence after its backslash and returns the remaining text.
fn escaped<'a>(text: &'a [u8], bytes: &mut Vec<u8>) -> Option<&'a [u8]> {
    let number = |from: usize, digits: usize, base: u32| {
        let digits = str::from_utf8(text.get(from..from + digits)?).ok()?;
        u32::from_str_radix(digits, base).ok().filter(|_| !digits.contains(['+', '-']))
    };
    let letter = *text.first()?;
    let simple = match letter {
        b'a' => 0x07,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        b'\\' | b'"' => letter,
        b'0'..=b'7' => {
            bytes.push(u8::try_from(number(0, 3, 8)?).ok()?);
            return text.get(3..);
        }
        b'x' => {
            bytes.push(u8::try_from(number(1, 2, 16)?).ok()?);
            return text.get(3..);
        }
        b'u' | b'U' => {
            let digits = if letter == b'u' { 4 } else { 8 };
            let letter = char::from_u32(number(1, digits, 16)?)?;
            bytes.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
            return text.get(1 + digits..);
        }
        _ => return None,
    };
    bytes.push(simple);
    text.get(1..)
}

#[cfg(test)]
mod tests {
    use super::{split, unquoted};

    #[test]
    fn lines_are_split_like_a_shell_does() {
        let line = br#" put  k1 "a \"b\"\n" 'c "d"' e"f "#;
        assert_eq!(split(line).unwrap(), ["put", "k1", "a \"b\"\n", "c \"d\"", "e\"f"]);
        assert_eq!(split(b"  ").unwrap(), [""; 0]);
        assert_eq!(split(b"put \"k1").unwrap_err().exit_code(), 3);
    }

    #[test]
    fn words_keep_their_bytes() {
        let words = split(b"\xff '\xfe ' \"\xfd\\xfc\"").unwrap();
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_encoded_bytes()).collect();
        assert_eq!(words, [&b"\xff"[..], b"\xfe ", b"\xfd\xfc"]);
    }

    #[test]
    fn strings_have_gos_escapes() {
        let text = br#""\x41\102\u00e9\xff" = 1"#;
        assert_eq!(unquoted(text), Some((b"AB\xc3\xa9\xff".to_vec(), &b" = 1"[..])));
        assert_eq!(unquoted(b"`a\\n`"), Some((b"a\\n".to_vec(), &b""[..])));
        for text in [&b"k"[..], br#""k"#, br#""\q""#, br#""\xz1""#, br#""\+12""#] {
            assert_eq!(unquoted(text), None, "{}", text.escape_ascii());
        }
    }
}
