//! Bounded queue between the logging threads and the writer thread.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::Builder;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use tracing_subscriber::fmt::MakeWriter;

/// Maximum time to write the queued lines at exit if the output is blocked.
const LAST_LINES: Duration = Duration::from_secs(1);

enum Input {
    Line(Vec<u8>),
    End,
}

/// Non-blocking log writer. Lines that do not fit into the queue are dropped and counted.
#[derive(Clone)]
pub(super) struct Lines {
    queue: Sender<Input>,
    limit: usize,
    lost: Arc<AtomicUsize>,
}

/// Guard that writes the queued lines when it is dropped.
pub(super) struct Flush {
    queue: Sender<Input>,
    /// Disconnects when the thread ends.
    ended: Receiver<()>,
}

impl Lines {
    /// Starts a thread that writes to `sink`. The queue takes no line while it holds `limit`.
    pub(super) fn start(sink: impl Write + Send + 'static, limit: usize) -> io::Result<(Lines, Flush)> {
        // A bounded channel would allocate all its slots at once.
        let ((queue, inbox), (running, ended)) = (unbounded(), bounded(0));
        Builder::new().name("log".to_owned()).spawn(move || {
            write_lines(sink, &inbox);
            drop(running);
        })?;
        Ok((Lines { queue: queue.clone(), limit, lost: Arc::default() }, Flush { queue, ended }))
    }

    /// Returns the number of dropped lines.
    pub(super) fn lost(&self) -> usize {
        self.lost.load(Ordering::Relaxed)
    }
}

fn write_lines(mut sink: impl Write, inbox: &Receiver<Input>) {
    while let Ok(Input::Line(line)) = inbox.recv() {
        // An error of the output cannot be reported anywhere else.
        let _ = sink.write_all(&line);
        if inbox.is_empty() {
            let _ = sink.flush();
        }
    }
    let _ = sink.flush();
}

impl Write for Lines {
    /// Queues a complete line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.len() >= self.limit || self.queue.send(Input::Line(line.to_vec())).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Lines;

    fn make_writer(&'a self) -> Lines {
        self.clone()
    }
}

impl Drop for Flush {
    fn drop(&mut self) {
        if self.queue.send(Input::End).is_ok() {
            let _ = self.ended.recv_timeout(LAST_LINES);
        }
    }
}
