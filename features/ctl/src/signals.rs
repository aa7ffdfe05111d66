//! Signals that end a command while it has temporary files or has changed the terminal.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use stanchion_system::ignores_signal;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// Signals that commands receive instead of being ended by them. Bit 0 is signal 1.
static RECEIVED: AtomicU64 = AtomicU64::new(0);

fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// Receives a signal that would otherwise end the program.
fn listen(kind: SignalKind) -> io::Result<Signal> {
    let signal = signal(kind)?;
    RECEIVED.fetch_or(bit(kind.as_raw_value()), Ordering::Relaxed);
    Ok(signal)
}

/// Receives several signals that would otherwise end the program.
pub(crate) struct Listener(Vec<Signal>);

impl Listener {
    pub(crate) fn new(kinds: &[SignalKind]) -> io::Result<Listener> {
        kinds.iter().map(|kind| listen(*kind)).collect::<io::Result<_>>().map(Listener)
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        poll_fn(|context| match self.0.iter_mut().any(|signal| signal.poll_recv(context).is_ready()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }
}

/// Calls `undo` before a signal ends or stops the program, and `redo` if the program continues.
pub(crate) fn before_end(undo: fn(), redo: fn()) -> io::Result<()> {
    static IS_STARTED: AtomicBool = AtomicBool::new(false);
    if IS_STARTED.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let ending = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP].into_iter();
    let mut signals = Signals::new(ending.filter(|&signal| !ignores_signal(signal)))?;
    // The thread remains: once a signal has a handler, the system no longer ends the program by itself.
    std::thread::spawn(move || {
        for signal in signals.forever() {
            if RECEIVED.load(Ordering::Relaxed) & bit(signal) == 0 {
                undo();
                // This call returns only after a stop.
                let _ = emulate_default_handler(signal);
                redo();
            }
        }
    });
    Ok(())
}

/// Runs `work`. If a signal arrives before its end, drops `work`, which removes its files, and ends the program
/// by this signal.
pub(crate) async fn unless_ended<T>(work: impl Future<Output = T>) -> T {
    let (sender, mut arrived) = mpsc::channel(1);
    for kind in [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()] {
        let number = kind.as_raw_value();
        if ignores_signal(number) {
            continue;
        }
        // Without a handler, the signal still ends the program.
        let Ok(mut signal) = listen(kind) else { continue };
        let sender = sender.clone();
        tokio::spawn(async move {
            signal.recv().await;
            // Sending fails if the work has ended.
            let _ = sender.send(number).await;
        });
    }
    tokio::select! {
        done = work => done,
        Some(number) = arrived.recv() => {
            // This call returns only if the signal could not be raised.
            let _ = emulate_default_handler(number);
            std::process::exit(128 + number)
        }
    }
}
