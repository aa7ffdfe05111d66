//! Output of the audit log. Failed writes are retried, so no line is lost here.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

/// Interval between attempts to write.
const RETRY: Duration = Duration::from_millis(500);

/// Open output.
pub(super) enum Target {
    Stderr,
    /// Log file. If the path is missing or refers to another file, log rotation has moved the file, and a new
    /// one is opened.
    File {
        path: PathBuf,
        file: File,
    },
}

impl Target {
    /// Opens `stderr` or the file with this path.
    pub(super) fn open(name: &str) -> io::Result<Target> {
        if name == "stderr" {
            return Ok(Target::Stderr);
        }
        let path = PathBuf::from(name);
        let file = open(&path)?;
        Ok(Target::File { path, file })
    }

    /// Writes complete lines. Blocks until all are written and logs an error only once.
    pub(super) fn write(&mut self, lines: &[u8]) {
        let mut failed = false;
        let mut written = 0;
        while written < lines.len() {
            let at_line = written == 0 || lines[written - 1] == b'\n';
            match self.write_some(&lines[written..], at_line) {
                Ok(length) => written += length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    if !failed {
                        tracing::error!(%error, "the audit log cannot be written; trying again");
                    }
                    failed = true;
                    sleep(RETRY);
                }
            }
        }
        if failed {
            tracing::info!("the audit log is written again");
        }
    }

    /// Writes a part of the lines. The remainder of a partially written line goes to the same file as its
    /// beginning.
    fn write_some(&mut self, lines: &[u8], at_line: bool) -> io::Result<usize> {
        match self {
            Target::Stderr => io::stderr().write(lines),
            Target::File { file, .. } if !at_line => {
                let rest = lines.iter().position(|byte| *byte == b'\n').map_or(lines.len(), |end| end + 1);
                file.write(&lines[..rest])
            }
            Target::File { path, file } => {
                if !is_at(file, path)? {
                    *file = open(path)?;
                }
                file.write(lines)
            }
        }
    }
}

/// Opens the file. Only the member's own user may read it.
fn open(path: &PathBuf) -> io::Result<File> {
    let opened = OpenOptions::new().append(true).create(true).mode(0o600).open(path);
    opened.map_err(|e| io::Error::new(e.kind(), format!("cannot open audit log {}: {e}", path.display())))
}

/// Returns whether the path still refers to the open file.
fn is_at(file: &File, path: &PathBuf) -> io::Result<bool> {
    let open = file.metadata()?;
    match std::fs::metadata(path) {
        Ok(named) => Ok((named.dev(), named.ino()) == (open.dev(), open.ino())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
