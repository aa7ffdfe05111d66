//! Logging in etcd's format. A separate thread writes the lines, so slow outputs do not delay requests.
//!
//! The queue to that thread is bounded. If an output is too slow, lines are dropped and counted
//! ([`Control::lost_lines`]).

mod journal;
mod line;
mod queue;
mod rotation;
mod sampling;

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, fmt, reload};

use journal::Journal;
pub use line::Format;
pub(crate) use line::TIMESTAMP;
use queue::{Flush, Lines};
use rotation::RotatingFile;
pub use rotation::Rotation;

/// Maximum number of queued lines.
const QUEUE_LINES: usize = 16_384;

/// Guard of the logging system. It writes the queued lines when it is dropped.
pub struct Logging {
    _flush: Flush,
    control: Control,
}

/// Handle to inspect and change logging at run time.
#[derive(Clone)]
pub struct Control {
    lines: Lines,
    level: reload::Handle<LevelFilter, Registry>,
}

/// Parses the name of a log level in any case; an empty name means `info`, as in zap. Returns `None` for
/// unknown names. Levels of zap above `error` are accepted as thresholds, but no line has them.
#[must_use]
pub fn parse_level(name: &str) -> Option<LevelFilter> {
    Some(match name.to_lowercase().as_str() {
        "debug" => LevelFilter::DEBUG,
        "info" | "" => LevelFilter::INFO,
        "warn" | "warning" => LevelFilter::WARN,
        "error" | "dpanic" | "panic" | "fatal" => LevelFilter::ERROR,
        _ => return None,
    })
}

impl Logging {
    /// Starts logging for the whole process. `rotation` applies to the outputs that are files.
    ///
    /// # Errors
    /// A log file cannot be opened, or logging has already been started.
    pub fn start(
        outputs: &[String],
        rotation: Option<&Rotation>,
        format: Format,
        level: LevelFilter,
    ) -> io::Result<Self> {
        let (lines, flush) = Lines::start(Sinks::open(outputs, rotation)?, QUEUE_LINES)?;
        let (filter, handle) = reload::Layer::new(level);
        let layer = fmt::layer()
            .event_format(line::ZapFormat::new(format))
            .with_writer(lines.clone())
            .with_filter(sampling::Sampling::default());
        tracing_subscriber::registry().with(filter).with(layer).try_init().map_err(io::Error::other)?;
        Ok(Self { _flush: flush, control: Control { lines, level: handle } })
    }

    /// Returns a handle for use at run time.
    #[must_use]
    pub fn control(&self) -> Control {
        self.control.clone()
    }
}

impl Control {
    /// Changes the log level.
    ///
    /// # Errors
    /// The name of the level is unknown, or logging has ended.
    pub fn set_level(&self, name: &str) -> Result<(), String> {
        let level = parse_level(name).ok_or_else(|| format!("unrecognized level: {name:?}"))?;
        self.level.reload(level).map_err(|e| e.to_string())
    }

    /// Returns the number of dropped lines.
    #[must_use]
    pub fn lost_lines(&self) -> usize {
        self.lines.lost()
    }
}

/// Outputs of `--log-outputs`.
struct Sinks(Vec<Box<dyn Write + Send>>);

impl Sinks {
    fn open(outputs: &[String], rotation: Option<&Rotation>) -> io::Result<Self> {
        // As in etcd, `/dev/null` disables all outputs.
        if outputs.iter().any(|output| output == "/dev/null") {
            return Ok(Self(Vec::new()));
        }
        let open = |output: &str| -> io::Result<Box<dyn Write + Send>> {
            Ok(match (output, rotation) {
                ("default" | "stderr", _) => Box::new(io::stderr()),
                ("stdout", _) => Box::new(io::stdout()),
                ("systemd/journal", _) => Box::new(Journal::open(Path::new(journal::SOCKET))?),
                (path, Some(rotation)) => Box::new(RotatingFile::open(Path::new(path), rotation.clone())?),
                (path, None) => Box::new(OpenOptions::new().append(true).create(true).open(path)?),
            })
        };
        let named = |output: &String| {
            open(output)
                .map_err(|e| io::Error::new(e.kind(), format!("cannot open log output {output}: {e}")))
        };
        outputs.iter().map(named).collect::<Result<_, _>>().map(Self)
    }
}

impl Write for Sinks {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        for sink in &mut self.0 {
            // An error of one output must not affect the others.
            let _ = sink.write_all(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        for sink in &mut self.0 {
            let _ = sink.flush();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Output that reports its first line and then blocks until it is released. After that it accepts all
    /// lines.
    struct Stalled {
        reached: Sender<()>,
        go_on: Receiver<()>,
    }

    impl Write for Stalled {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            let _ = self.reached.send(());
            let _ = self.go_on.recv();
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_stalled_sink_costs_lines_and_they_are_counted() {
        let (reached, stalled) = channel();
        let (release, go_on) = channel();
        let (mut writer, flush) = Lines::start(Stalled { reached, go_on }, 10).unwrap();
        writer.write_all(b"taken\n").unwrap();
        stalled.recv().unwrap();
        // The output is blocked, but writing to the queue must not block.
        for _ in 0..10 + 7 {
            writer.write_all(b"queued or lost\n").unwrap();
        }
        assert_eq!(writer.lost(), 7);
        drop(release);
        drop(flush);
    }

    #[test]
    fn levels_by_name_in_any_case() {
        assert_eq!(parse_level("DEBUG"), Some(LevelFilter::DEBUG));
        assert_eq!(parse_level("fatal"), Some(LevelFilter::ERROR));
        assert_eq!(parse_level("WARNING"), Some(LevelFilter::WARN));
        assert_eq!(parse_level(""), Some(LevelFilter::INFO));
        assert_eq!(parse_level("loud"), None);
    }

    #[test]
    fn a_file_gets_the_line_and_dev_null_silences_all() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.log");
        let outputs = vec![path.to_str().unwrap().to_owned()];
        Sinks::open(&outputs, None).unwrap().write_all(b"a\n").unwrap();
        Sinks::open(&outputs, None).unwrap().write_all(b"b\n").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "a\nb\n");
        let silent = [outputs[0].clone(), "/dev/null".to_owned()];
        Sinks::open(&silent, None).unwrap().write_all(b"c\n").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "a\nb\n");
        let err = Sinks::open(&["/nonexistent/x.log".to_owned()], None).err().unwrap();
        assert!(err.to_string().starts_with("cannot open log output /nonexistent/x.log: "), "{err}");
    }
}
