//! Compares the engine crates with similar libraries on the same work, and writes the comparison tables.
//!
//! ```text
//! cargo run --release --locked [-- [--write] [--try] [raft] [raftlog] [wal] [snap] [bolt] [mvcc] [store] [lease] [watch] [cost]]
//! ```
//!
//! Without names all parts run. `cost` is the number of crates. `--write` inserts the
//! figures into the READMEs of the crates. `--try` runs every part once with
//! little work, to test this program; its figures mean nothing.
//!
//! `PEERS_DIR` sets the directory for files; the default is the temporary directory.

mod bolt;
mod cost;
mod documents;
mod figures;
mod go;
mod keys;
mod lease;
mod mvcc;
mod raft;
mod raftlog;
mod snap;
mod store;
mod wal;
mod watch;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use figures::Row;
use tempfile::TempDir;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// Amount of work and place of the files.
struct Settings {
    base: PathBuf,
    /// Runs each part once with little work.
    trial: bool,
}

impl Settings {
    /// Creates a directory on the measured disk.
    fn place(&self) -> Outcome<TempDir> {
        Ok(tempfile::tempdir_in(&self.base)?)
    }

    fn rounds(&self, usual: usize) -> usize {
        if self.trial { 1 } else { usual }
    }

    /// Length of one measurement that repeats its work.
    fn length(&self, usual_millis: u64) -> Duration {
        Duration::from_millis(if self.trial { 1 } else { usual_millis })
    }

    /// Number of rows, ranges or bytes.
    fn size(&self, usual: u64) -> u64 {
        if self.trial { usual / 100 } else { usual }
    }
}

type Part = (&'static str, fn(&Settings) -> Outcome<Vec<Row>>);
const PARTS: [Part; 10] = [
    ("raft", raft::measure),
    ("raftlog", raftlog::measure),
    ("wal", wal::measure),
    ("snap", snap::measure),
    ("bolt", bolt::measure),
    ("mvcc", mvcc::measure),
    ("store", store::measure),
    ("lease", lease::measure),
    ("watch", watch::measure),
    ("cost", cost::measure),
];

fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (options, names): (Vec<&str>, Vec<&str>) =
        arguments.iter().map(String::as_str).partition(|argument| argument.starts_with("--"));
    if let Some(unknown) = options.iter().find(|option| !["--write", "--try"].contains(option)) {
        return Err(format!("unknown option `{unknown}`: --write or --try").into());
    }
    if let Some(unknown) = names.iter().find(|name| PARTS.iter().all(|(part, _)| part != *name)) {
        return Err(
            format!("unknown part `{unknown}`: one of {}", PARTS.map(|(part, _)| part).join(", ")).into()
        );
    }
    let trial = options.contains(&"--try");
    let write = options.contains(&"--write");
    if trial && write {
        return Err("the figures of --try mean nothing: leave out --write".into());
    }

    let base = std::env::var_os("PEERS_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let settings = Settings { base, trial };
    for (part, measure) in PARTS {
        if !names.is_empty() && !names.contains(&part) {
            continue;
        }
        let start = Instant::now();
        let rows = measure(&settings)?;
        println!("\n## {part}\n\n{}", figures::table(&rows));
        eprintln!("{part}: {:.0} s", start.elapsed().as_secs_f64());
        if write {
            documents::write(part, &rows)?;
        }
    }
    Ok(())
}
