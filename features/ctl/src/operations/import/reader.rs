//! Line reader for files from various editors. It accepts byte-order marks, UTF-16, CRLF, empty lines and a
//! missing last line break.
//!
//! The output of `get -w json` is divided after each `}` instead, because it is one line of any length.

use std::io::{self, BufRead, Cursor, Read as _};

use super::response;

/// Number of bytes that decide about the encoding and the kind of input.
const START_BYTES: u64 = 64;
/// Maximum line length in bytes. It exceeds the largest base64-encoded pair that servers accept by default.
const LINE_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16Little,
    Utf16Big,
}

/// Reader of non-empty lines.
pub(super) struct Reader<R> {
    input: io::Chain<Cursor<Vec<u8>>, R>,
    encoding: Encoding,
    /// The character that ends a line.
    end: u8,
    /// Number of line breaks so far.
    breaks: u64,
    lines: u64,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(mut input: R) -> io::Result<Reader<R>> {
        let mut start = Vec::new();
        input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
        let encoding = match start.as_slice() {
            [0xff, 0xfe, ..] => Encoding::Utf16Little,
            [0xfe, 0xff, ..] => Encoding::Utf16Big,
            _ => Encoding::Utf8,
        };
        if encoding != Encoding::Utf8 {
            start.drain(..2);
        }
        let printed: Vec<u8> = start.iter().copied().filter(u8::is_ascii_graphic).collect();
        let end = if printed.starts_with(response::START.as_bytes()) { b'}' } else { b'\n' };
        Ok(Reader { input: Cursor::new(start).chain(input), encoding, end, breaks: 0, lines: 0 })
    }

    /// Tells whether the input is the output of `get -w json`.
    pub(super) fn has_responses(&self) -> bool {
        self.end == b'}'
    }

    /// Returns the number of lines read so far, including empty ones.
    pub(super) fn lines(&self) -> u64 {
        self.lines
    }

    /// Returns the next line with its number, without leading and trailing white space.
    pub(super) fn next(&mut self) -> io::Result<Option<(u64, String)>> {
        loop {
            let bytes = self.line()?;
            if bytes.is_empty() {
                return Ok(None);
            }
            self.lines = self.breaks + 1;
            let text = self.decode(bytes).map_err(|error| self.invalid(&error))?;
            self.breaks += text.matches('\n').count() as u64;
            // Concatenated files have a byte-order mark at the start of each part.
            let text = text.trim_start_matches('\u{feff}').trim();
            if !text.is_empty() {
                return Ok(Some((self.lines, text.to_owned())));
            }
        }
    }

    /// Returns the bytes up to and including the end of a line.
    fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        loop {
            let bytes_left = LINE_BYTES_MAX.saturating_sub(line.len() as u64);
            let mut rest = self.input.by_ref().take(bytes_left);
            let length = rest.read_until(self.end, &mut line)?;
            match self.encoding {
                _ if length == 0 => {}
                // In UTF-16, this byte may be half of another character.
                Encoding::Utf16Little if line.len() % 2 == 1 => {
                    self.input.by_ref().take(1).read_to_end(&mut line)?;
                    if !line.ends_with(&[self.end, 0]) {
                        continue;
                    }
                }
                Encoding::Utf16Little => continue,
                Encoding::Utf16Big if !(line.len() % 2 == 0 && line.ends_with(&[0, self.end])) => continue,
                Encoding::Utf16Big | Encoding::Utf8 => {}
            }
            if line.len() as u64 >= LINE_BYTES_MAX {
                self.lines += 1;
                return Err(self.invalid(&format!("longer than {} MiB", LINE_BYTES_MAX >> 20)));
            }
            return Ok(line);
        }
    }

    fn decode(&self, bytes: Vec<u8>) -> Result<String, String> {
        let join: fn([u8; 2]) -> u16 = match self.encoding {
            Encoding::Utf8 => {
                return String::from_utf8(bytes).map_err(|error| {
                    let place = error.utf8_error().valid_up_to() + 1;
                    format!("byte {place} is no UTF-8; save the file as UTF-8, and binary data in \"value_base64\"")
                });
            }
            Encoding::Utf16Little => u16::from_le_bytes,
            Encoding::Utf16Big => u16::from_be_bytes,
        };
        let (units, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = units.iter().map(|unit| join(*unit)).collect();
        match String::from_utf16(&units) {
            Ok(text) if rest.is_empty() => Ok(text),
            _ => Err("damaged UTF-16".to_owned()),
        }
    }

    fn invalid(&self, reason: &str) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("line {}: {reason}", self.lines))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Vec<(u64, String)>, String> {
        let mut reader = Reader::new(bytes).unwrap();
        let mut lines = Vec::new();
        while let Some(line) = reader.next().map_err(|error| error.to_string())? {
            lines.push(line);
        }
        Ok(lines)
    }

    #[test]
    fn lines_are_found_however_a_file_was_saved() {
        // These characters contain the byte of a line break in one half: U+0A0A, U+010A and U+0A01.
        let text = "{\"a\":\"\u{a0a}\u{10a}\u{a01}\"}\r\n\r\n  b\u{1f600}\n\nc";
        let wanted = vec![
            (1, "{\"a\":\"\u{a0a}\u{10a}\u{a01}\"}".to_owned()),
            (3, "b\u{1f600}".to_owned()),
            (5, "c".to_owned()),
        ];
        let utf16 = |join: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(join).collect()
        };
        for bytes in [
            text.as_bytes().to_vec(),
            ["\u{feff}", text].concat().into_bytes(),
            [text, "\n"].concat().into_bytes(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(read(&bytes).unwrap(), wanted, "{bytes:x?}");
        }
        assert_eq!(read(b"").unwrap(), []);
        assert_eq!(read(b"\xff\xfe").unwrap(), []);
    }

    #[test]
    fn a_response_is_divided_after_braces() {
        let text = "\u{feff}{\r\n  \"header\": {},\n\"count\":0}\n";
        let wanted = [(1, "{\r\n  \"header\": {}".to_owned()), (2, ",\n\"count\":0}".to_owned())];
        assert_eq!(read(text.as_bytes()).unwrap(), wanted);
        assert_eq!(
            read(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap(),
            wanted
        );
    }

    #[test]
    fn errors_name_the_line() {
        assert!(read(b"a\nb\xe4\n").unwrap_err().starts_with("line 2: byte 2 is no UTF-8"));
        assert_eq!(read(b"\xff\xfea\0\n\0b").unwrap_err(), "line 2: damaged UTF-16");
    }
}
