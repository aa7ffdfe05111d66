//! Terminal features: colours, password prompts and progress of long operations.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use stanchion_sync::Mutex;

use crate::client::signals;

/// Delay before an operation shows its progress.
const QUIET: Duration = Duration::from_secs(1);
/// Minimum time between two updates of the progress line.
const PACE: Duration = Duration::from_millis(200);

/// Tells whether the terminal shows colours. `NO_COLOR` and `TERM=dumb` disable them.
pub(crate) fn has_colours() -> bool {
    has_commands() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Tells whether the terminal supports control sequences such as "erase line".
fn has_commands() -> bool {
    let term = std::env::var_os("TERM").unwrap_or_default();
    !term.is_empty() && term != "dumb"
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
        // Standard input is no terminal if it has no settings.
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

/// Progress line on standard error. It appears only on a terminal and is erased on drop.
#[derive(Debug)]
pub(crate) struct Progress {
    is_terminal: bool,
    next: Instant,
    is_shown: bool,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        let is_terminal = io::stderr().is_terminal() && has_commands();
        Progress { is_terminal, next: Instant::now() + QUIET, is_shown: false }
    }

    /// Waits for `operation` and shows the elapsed time.
    pub(crate) async fn of<T>(what: &str, operation: impl Future<Output = T>) -> T {
        let mut progress = Progress::new();
        if !progress.is_terminal {
            return operation.await;
        }
        let start = Instant::now();
        let mut operation = std::pin::pin!(operation);
        loop {
            tokio::select! {
                result = &mut operation => return result,
                () = tokio::time::sleep(PACE) => {
                    progress.show(|| format!("waiting for {what}: {} s", start.elapsed().as_secs()));
                }
            }
        }
    }

    /// Shows `text` if the last update is old enough.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        let now = Instant::now();
        if !self.is_terminal || now < self.next {
            return;
        }
        self.next = now + PACE;
        self.is_shown = true;
        let _ = write!(io::stderr(), "\r\x1b[K{}", text());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
