//! Full-screen terminal mode with single-key input.

use std::io::{self, Write as _};

use rustix::termios::{OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::sync::mpsc;

/// Control sequences that enter and leave the alternate screen and hide and show the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const DEFAULT_SIZE: (usize, usize) = (80, 24);

/// Terminal of standard input and output. Dropping it restores the previous state, even after a panic.
pub(super) struct Screen {
    before: Termios,
    keys: mpsc::Receiver<u8>,
}

impl Screen {
    pub(super) fn open() -> io::Result<Screen> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        // Reads return after 0.1 s without input, so that the reader thread notices when the screen is
        // closed.
        raw.special_codes[SpecialCodeIndex::VMIN] = 0;
        raw.special_codes[SpecialCodeIndex::VTIME] = 1;
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        let (sender, keys) = mpsc::channel(8);
        let screen = Screen { before, keys };
        write(ENTER)?;
        std::thread::Builder::new().name("keys".to_owned()).spawn(move || read_keys(&sender))?;
        Ok(screen)
    }

    /// Returns width and height in characters.
    pub(super) fn size() -> (usize, usize) {
        match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
            _ => DEFAULT_SIZE,
        }
    }

    pub(super) fn draw(lines: &[String]) -> io::Result<()> {
        // Overwrite each line instead of clearing the screen, which would flicker.
        write(&format!("\x1b[H{}\x1b[K\x1b[J", lines.join("\x1b[K\r\n")))
    }

    /// Returns the next key, or `None` when the terminal is closed.
    pub(super) async fn key(&mut self) -> Option<u8> {
        self.keys.recv().await
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Ignored: a closed terminal leaves no place to report the error.
        let _ = write(LEAVE);
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

fn read_keys(keys: &mpsc::Sender<u8>) {
    let mut bytes = [0; 32];
    while !keys.is_closed() {
        let Ok(length) = rustix::io::read(io::stdin(), &mut bytes) else { return };
        match bytes[..length] {
            // Ignore escape sequences of arrows and other special keys, which have no function here.
            [] | [0x1b, ..] => {}
            [key, ..] => drop(keys.blocking_send(key)),
        }
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}
