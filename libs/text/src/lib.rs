//! Reads the text files that people write: settings, lists, limits and secrets.
//!
//! Editors and shells on Windows write a byte order mark, CR LF or UTF-16. All of them give the same text as plain UTF-8.
//! [`shell_word`] quotes the values in commands that people copy.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Reason why a file has no text. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file exceeds this number of bytes.
    #[error("it is larger than {0} bytes")]
    TooLarge(u64),
    /// The file has another encoding, such as Latin-1.
    #[error("line {line}: byte 0x{byte:02x} is not UTF-8; save the file as UTF-8")]
    NotUtf8 {
        /// The line, from 1.
        line: usize,
        /// The first invalid byte.
        byte: u8,
    },
    /// The file has half a character of UTF-16.
    #[error("the file begins as UTF-16, but is damaged; save it as UTF-8")]
    DamagedUtf16,
    /// The file has the byte order mark of UTF-32.
    #[error("the file is in UTF-32; save it as UTF-8")]
    Utf32,
}

/// Reads a file or pipe of at most `bytes_max` bytes. The text has no byte order mark, and its lines end with LF.
///
/// # Errors
/// [`Error`].
pub fn read(path: &Path, bytes_max: u64) -> Result<String, Error> {
    read_from(File::open(path)?, bytes_max)
}

/// A byte order mark determines the encoding. Without one, a zero in the first two bytes indicates UTF-16.
fn read_from(source: impl Read, bytes_max: u64) -> Result<String, Error> {
    let mut bytes = Vec::new();
    if source.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(Error::TooLarge(bytes_max));
    }
    let text = match bytes[..] {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(Error::Utf32),
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(&bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(&bytes, u16::from_be_bytes)?,
        _ => utf8(&bytes)?,
    };
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n"))
}

fn utf8(bytes: &[u8]) -> Result<String, Error> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let (before, after) = bytes.split_at(error.valid_up_to());
        Error::NotUtf8 { line: before.iter().filter(|byte| **byte == b'\n').count() + 1, byte: after[0] }
    })?;
    Ok(text.to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    String::from_utf16(&units).ok().filter(|_| rest.is_empty()).ok_or(Error::DamagedUtf16)
}

/// Returns `text` as one word of a shell command, in quotes if necessary.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.,:/=@+%".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<String, String> {
        read_from(bytes, 64).map_err(|error| error.to_string())
    }

    #[test]
    fn all_encodings_and_line_ends_give_the_same_text() {
        for text in ["name: 'é🔑'\n", "name: 'é🔑'\r\n", "\u{feff}name: 'é🔑'\r\n"] {
            let utf16 = |join: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(join).collect();
            for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(decode(&bytes).as_deref(), Ok("name: 'é🔑'\n"), "{bytes:x?}");
            }
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn a_word_has_quotes_only_if_a_shell_needs_them() {
        for (text, word) in [("s3://b/f", "s3://b/f"), ("/a b", "'/a b'"), ("a's", r"'a'\''s'"), ("", "''")] {
            assert_eq!(shell_word(text), word);
        }
    }

    #[test]
    fn other_files_are_refused_with_the_cause() {
        assert_eq!(
            decode(b"name: a\ndata-dir: /caf\xe9\n").unwrap_err(),
            "line 2: byte 0xe9 is not UTF-8; save the file as UTF-8"
        );
        assert!(decode(b"\xff\xfen\0a").unwrap_err().contains("damaged"));
        assert!(decode(b"\xff\xfe\0\0n\0\0\0").unwrap_err().contains("UTF-32"));
        assert!(decode(&[b'a'; 64]).is_ok());
        assert_eq!(read_from(io::repeat(b'a'), 64).unwrap_err().to_string(), "it is larger than 64 bytes");
    }
}
