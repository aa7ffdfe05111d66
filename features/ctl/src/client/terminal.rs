//! Terminal features: colours and password prompts.

use std::io::{self, BufRead as _, Write as _};

use parking_lot::Mutex;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::output::has_commands;
use crate::signals;

/// Tells whether the terminal shows colours. `NO_COLOR` and `TERM=dumb` disable them.
pub(crate) fn has_colours() -> bool {
    has_commands() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Terminal settings to restore after a password prompt.
static BEFORE: Mutex<Option<Termios>> = Mutex::new(None);

/// Enables or disables the echo of the terminal while `BEFORE` is set.
fn set_echo(is_on: bool) {
    if let Some(mut settings) = BEFORE.lock().clone() {
        if !is_on {
            settings.local_modes -= LocalModes::ECHO;
        }
        // Ignored: the terminal may have been closed.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &settings);
    }
}

/// Disables the echo of a terminal until it is dropped, or until a signal ends the program.
struct Silence;

impl Silence {
    fn new() -> io::Result<Silence> {
        // Standard input is not a terminal if it has no settings.
        *BEFORE.lock() = tcgetattr(io::stdin()).ok();
        if BEFORE.lock().is_some() {
            signals::before_end(|| set_echo(true), || set_echo(false))?;
            set_echo(false);
        }
        Ok(Silence)
    }
}

impl Drop for Silence {
    fn drop(&mut self) {
        set_echo(true);
        *BEFORE.lock() = None;
    }
}

/// Reads a password without echo. Standard input may also be a file or a pipe.
pub(crate) fn ask_password(prompt: &str) -> io::Result<String> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(prompt.as_bytes())?;
    stdout.flush()?;
    let _silence = Silence::new()?;
    let mut line = String::new();
    let length = io::stdin().lock().read_line(&mut line)?;
    // The user's line break was not echoed.
    stdout.write_all(b"\n")?;
    if length == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "EOF"));
    }
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
