//! Process lifecycle: signals, exit codes, and notifications to the service manager.
//!
//! Only programs that own their process use this crate. An embedded member does not.

mod memory_lock;

use std::env;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

pub use memory_lock::lock_memory;

/// Reason to stop the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// SIGINT.
    Interrupt,
    /// SIGTERM.
    Terminate,
    /// The member was removed from its cluster.
    Removed,
    /// The input that controls the process has ended.
    EndOfInput,
}

impl Stop {
    /// Returns the name for the log line `received signal; shutting down`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "interrupt",
            Self::Terminate => "terminated",
            Self::Removed => "removed from the cluster",
            Self::EndOfInput => "end of input",
        }
    }

    fn number(self) -> Option<i32> {
        match self {
            Self::Interrupt => Some(SignalKind::interrupt().as_raw_value()),
            Self::Terminate => Some(SignalKind::terminate().as_raw_value()),
            Self::Removed | Self::EndOfInput => None,
        }
    }

    /// Exits after a regular shutdown by raising the received signal again, so the parent sees the cause (a
    /// shell shows 130 or 143). Process 1 exits with 0, because the kernel does not apply default actions to
    /// it. Without a signal, the status is 0, too.
    pub fn exit(self) -> ! {
        let Some(number) = self.number().filter(|_| process::id() != 1) else { process::exit(0) };
        // This call returns only if the signal could not be raised.
        let _ = signal_hook::low_level::emulate_default_handler(number);
        process::exit(128 + number)
    }
}

/// Handlers for the signals of a member. SIGUSR1 is ignored. SIGHUP keeps its default action and ends the
/// process.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// Keeps the handler installed so that SIGUSR1 has no effect.
    _user: Signal,
}

impl Signals {
    /// Installs the signal handlers. Requires a tokio runtime with I/O enabled.
    ///
    /// # Errors
    /// An error of the operating system.
    pub fn install() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            _user: signal(SignalKind::user_defined1())?,
        })
    }

    /// Waits for a stop signal. Later signals during the shutdown are ignored, as in etcd.
    pub async fn stop(&mut self) -> Stop {
        tokio::select! {
            _ = self.interrupt.recv() => Stop::Interrupt,
            _ = self.terminate.recv() => Stop::Terminate,
        }
    }
}

/// Interval between two extensions of the start-up time.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(10);
/// Start-up time from each extension on, in microseconds. A busy machine can delay the next extension.
const EXTENSION: &str = "EXTEND_TIMEOUT_USEC=60000000";

/// Notifies the service manager, if there is one, that the process is ready.
pub fn notify_ready() {
    notify("READY=1");
}

/// Extends the start-up time that the service manager allows, until the future is dropped. A start takes as long as other
/// members are missing, or a large database is read. A kill would only repeat it.
pub async fn extend_start() {
    let mut every = tokio::time::interval(EXTENSION_INTERVAL);
    loop {
        every.tick().await;
        if !notify(EXTENSION) {
            return;
        }
    }
}

/// Sends a state to the service manager. Returns `false` without `NOTIFY_SOCKET`, which means that there is no service
/// manager.
fn notify(state: &str) -> bool {
    let Some(path) = env::var_os("NOTIFY_SOCKET").filter(|path| !path.is_empty()) else { return false };
    if let Err(error) = send(path.as_bytes(), state.as_bytes()) {
        tracing::warn!(%error, "the service manager could not be told");
    }
    true
}

/// Sends one datagram. A name that starts with `@` is an abstract socket of Linux.
fn send(name: &[u8], text: &[u8]) -> io::Result<()> {
    let address = match name.strip_prefix(b"@") {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name)?,
        #[cfg(not(target_os = "linux"))]
        Some(_) => return Err(io::ErrorKind::Unsupported.into()),
        None => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(name))?,
    };
    let sent = UnixDatagram::unbound()?.send_to_addr(text, &address)?;
    if sent == text.len() { Ok(()) } else { Err(io::Error::from(io::ErrorKind::WriteZero)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn readiness_reaches_a_path_and_an_abstract_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let abstract_name = format!("stanchion-test-{}", process::id());
        let on_path = UnixDatagram::bind(&path).unwrap();
        let on_name =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&abstract_name).unwrap()).unwrap();
        send(path.as_os_str().as_bytes(), b"READY=1").unwrap();
        send(format!("@{abstract_name}").as_bytes(), b"READY=1").unwrap();
        for socket in [on_path, on_name] {
            let mut text = [0; 16];
            let n = socket.recv(&mut text).unwrap();
            assert_eq!(&text[..n], b"READY=1");
        }
    }

    #[test]
    fn a_socket_without_a_listener_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nobody");
        assert_eq!(
            send(path.as_os_str().as_bytes(), b"READY=1").unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
    }

    #[test]
    fn signals_have_gos_names() {
        assert_eq!((Stop::Terminate.name(), Stop::Terminate.number()), ("terminated", Some(15)));
        assert_eq!((Stop::Interrupt.name(), Stop::Interrupt.number()), ("interrupt", Some(2)));
    }
}
