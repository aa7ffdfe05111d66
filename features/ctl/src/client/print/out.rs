//! Buffered output with the user's format for keys and values.

use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal as _, Write};

use crate::client::terminal::has_colours;

/// Number of bytes after which the buffer is written.
const CHUNK: usize = 64 << 10;

/// Format of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Look {
    /// Print each byte in the form `\x6b`.
    pub(crate) hex: bool,
    /// Omit keys.
    pub(crate) value_only: bool,
    /// Escape control characters, so that stored values cannot control the terminal.
    pub(crate) escapes: bool,
    pub(crate) colours: bool,
}

impl Look {
    pub(crate) fn of_stdout() -> Look {
        let is_terminal = io::stdout().is_terminal();
        Look { escapes: is_terminal, colours: is_terminal && has_colours(), ..Look::default() }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Colour {
    Red = 31,
    Green = 32,
}

/// Buffered output. The first error stops all writes; [`end`](Self::end) returns it.
pub(crate) struct Out<'a> {
    sink: &'a mut dyn Write,
    buffer: Vec<u8>,
    error: Option<io::Error>,
    pub(crate) look: Look,
}

impl<'a> Out<'a> {
    pub(crate) fn new(sink: &'a mut dyn Write, look: Look) -> Out<'a> {
        Out { sink, buffer: Vec::new(), error: None, look }
    }

    /// Flushes the buffer and returns the first error.
    pub(crate) fn end(mut self) -> io::Result<()> {
        self.pass_on();
        match self.error.take() {
            Some(error) => Err(error),
            None => self.sink.flush(),
        }
    }

    fn pass_on(&mut self) {
        if self.error.is_none() {
            self.error = self.sink.write_all(&self.buffer).err();
        }
        self.buffer.clear();
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK {
            self.pass_on();
        }
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    /// Writes one line of text.
    pub(crate) fn line(&mut self, text: fmt::Arguments<'_>) {
        // `end` returns the error.
        let _ = self.write_fmt(text);
        self.bytes(b"\n");
    }

    /// Writes one line of text, coloured on a terminal.
    pub(crate) fn coloured(&mut self, colour: Colour, text: fmt::Arguments<'_>) {
        if self.look.colours {
            self.line(format_args!("\x1b[{}m{text}\x1b[0m", colour as u8));
        } else {
            self.line(text);
        }
    }

    /// Returns the buffer, for content that is encoded in place.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Writes a key and its value on separate lines.
    pub(crate) fn pair(&mut self, key: &[u8], value: &[u8]) {
        if !self.look.value_only {
            if self.look.colours {
                self.text("\x1b[1m");
                self.data(key);
                self.text("\x1b[0m\n");
            } else {
                self.data(key);
                self.bytes(b"\n");
            }
        }
        self.data(value);
        self.bytes(b"\n");
    }

    /// Writes a key or value.
    pub(crate) fn data(&mut self, data: &[u8]) {
        if self.look.hex {
            for byte in data {
                let _ = write!(self, "\\x{byte:02x}");
            }
        } else {
            self.data_without_hex(data);
        }
    }

    /// Writes a key inside a sentence, never in hexadecimal.
    pub(crate) fn data_without_hex(&mut self, data: &[u8]) {
        if self.look.escapes && data.iter().any(|&byte| is_harmful(byte)) {
            self.escaped(data);
        } else {
            self.bytes(data);
        }
    }

    fn escaped(&mut self, data: &[u8]) {
        for chunk in data.utf8_chunks() {
            for letter in chunk.valid().chars() {
                let _ = match letter {
                    '\n' | '\t' => self.write_char(letter),
                    _ if letter.is_control() => write!(self, "{}", letter.escape_default()),
                    _ => self.write_char(letter),
                };
            }
            for byte in chunk.invalid() {
                let _ = write!(self, "\\x{byte:02x}");
            }
        }
    }
}

/// Tells whether a terminal may interpret the byte as a control code. Line breaks and tabs are allowed.
fn is_harmful(byte: u8) -> bool {
    (byte < 0x20 && byte != b'\n' && byte != b'\t') || byte >= 0x7f
}

impl fmt::Write for Out<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.text(text);
        Ok(())
    }
}
