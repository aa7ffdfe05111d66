//! The `import` command: writes key-value pairs from JSON lines to a cluster.

mod batch;
mod reader;
mod response;
mod store;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use stanchion_client::{Client, Error};

use self::batch::{Batch, Entry};
use self::reader::Reader;
use self::response::Responses;
use self::store::{Rule, Store};
use super::lines::{Line, Pair};
use super::print::{print, readable};
use crate::failure::{Failure, exit_code};
use crate::output::{complain, quoted};
use crate::progress::Progress;
use crate::v2_records::RecordFilter;

/// Writes key-value pairs from JSON lines
///
/// The input is the output of `export` or of `get -w json`, or lines like `{"key":"a","value":"1"}`. Existing
/// keys with the same value stay unchanged, so the command can be repeated after an interruption. An existing
/// key with another value stops the import, unless a flag selects another action.
///
/// Revisions cannot be imported. Leases in an export are granted again: their keys disappear after the TTL
/// unless a client renews the lease.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  stanchion ctl import config.jsonl --prefix-from /config/ --prefix-to /backup/"
)]
pub(crate) struct Import {
    /// File with JSON lines. Default: standard input
    file: Option<PathBuf>,
    /// Replace this prefix of each key by that of `--prefix-to`. All keys must have this prefix
    #[arg(long, requires = "prefix_to", value_name = "PREFIX")]
    prefix_from: Option<OsString>,
    /// The new prefix
    #[arg(long, requires = "prefix_from", value_name = "PREFIX")]
    prefix_to: Option<OsString>,
    /// Write nothing, but report the changes
    #[arg(long)]
    dry_run: bool,
    /// Overwrite existing keys
    #[arg(long)]
    overwrite: bool,
    /// Skip existing keys
    #[arg(long)]
    skip_existing: bool,
}

pub(crate) async fn run(import: Import, client: &Client) -> Result<(), Failure> {
    let rule = match (import.overwrite, import.skip_existing) {
        (false, false) => Rule::Refuse,
        (true, false) => Rule::Overwrite,
        (false, true) => Rule::Skip,
        (true, true) => {
            let text = "--overwrite and --skip-existing exclude each other";
            return Err(Failure::new(exit_code::BAD_ARGUMENTS, text));
        }
    };
    let input: Box<dyn BufRead + Send> = match import.file.as_ref().filter(|path| path.as_os_str() != "-") {
        None => Box::new(BufReader::new(io::stdin())),
        Some(path) => {
            let opened = File::open(path).map_err(|error| {
                Failure::new(exit_code::ERROR, format!("cannot open {}: {error}", path.display()))
            })?;
            Box::new(BufReader::new(opened))
        }
    };
    let mut store = Store::new(client, rule, import.dry_run);
    let done = copy(&import, input, client, &mut store).await;
    let summary = store.counts.summary(import.dry_run);
    match done {
        Ok(()) => print(format!("{summary}\n")),
        Err(Stopped { exit_code, reason }) => {
            let remedy =
                if import.dry_run { "" } else { " Solve the problem and run the same command again." };
            Err(Failure::new(exit_code, format!("{reason}\nBefore that: {summary}.{remedy}")))
        }
    }
}

/// Reason why an import stopped early.
struct Stopped {
    exit_code: u8,
    reason: String,
}

impl Stopped {
    fn at(line: u64, reason: impl std::fmt::Display) -> Stopped {
        Stopped { exit_code: exit_code::INVALID_INPUT, reason: format!("line {line}: {reason}") }
    }
}

async fn copy(
    import: &Import,
    input: Box<dyn BufRead + Send>,
    client: &Client,
    store: &mut Store<'_>,
) -> Result<(), Stopped> {
    let unreadable =
        |error: io::Error| Stopped { exit_code: exit_code::INVALID_INPUT, reason: error.to_string() };
    let mut reader = Reader::new(input).map_err(unreadable)?;
    let mut progress = Progress::new();
    let mut batch = Batch::default();
    // True between the first and the last line of an export.
    let mut is_open = false;
    let mut records = RecordFilter::new(client);
    let mut responses = Responses::default();
    let ended = loop {
        let (number, text) = match reader.next() {
            Ok(Some(line)) => line,
            Ok(None) => break responses.finish().map_err(|reason| Stopped::at(reader.lines(), reason)),
            Err(error) => break Err(unreadable(error)),
        };
        let Some(line) = parse(&text, reader.has_responses(), is_open, &mut responses) else { continue };
        match line.and_then(|line| entry(import, number, line, &mut is_open)) {
            Ok(None) => {}
            Ok(Some(entry)) => {
                let failed =
                    |error: Error| Stopped { exit_code: exit_code::ERROR, reason: error.to_string() };
                if records.leaves_out(&entry.key).await.map_err(failed)? {
                    continue;
                }
                if !batch.has_space_for(&entry) {
                    store.store(std::mem::take(&mut batch)).await?;
                    progress.show(|| format!("line {number}"));
                }
                batch.add(entry);
            }
            // The last line of an interrupted export may be incomplete.
            Err(_) if is_open && matches!(reader.next(), Ok(None)) => break Ok(()),
            Err(reason) => break Err(Stopped::at(number, reason)),
        }
    };
    // The lines before an invalid one are imported.
    store.store(batch).await?;
    ended?;
    if responses.leased > 0 {
        complain(&format!(
            "{} of the keys had a lease and get none, because `get` prints no TTL. `export --with-leases` keeps leases",
            responses.leased
        ));
    }
    if responses.is_limited {
        complain("the input lacks keys of its range, because `get` had a --limit");
    }
    if reader.lines() == 0 {
        return Err(Stopped { exit_code: exit_code::INVALID_INPUT, reason: "the input is empty".to_owned() });
    }
    if is_open {
        return Err(Stopped {
            exit_code: exit_code::INVALID_INPUT,
            reason: "the file lacks its last line: its export was interrupted. Run that export again, or remove the first line of \
                     the file if it is a part on purpose"
                .to_owned(),
        });
    }
    Ok(())
}

/// Parses a line, or a piece of a response. `None` for a piece without a pair. `is_open` is true within an export.
fn parse(
    text: &str,
    is_piece: bool,
    is_open: bool,
    responses: &mut Responses,
) -> Option<Result<Line, String>> {
    if is_piece {
        responses.piece(text).transpose()
    } else if is_open {
        Some(Line::parse(text))
    } else {
        responses.element(text).or_else(|| Some(Line::parse(text)))
    }
}

/// Decodes an input of `import` without a cluster, and returns the size of its keys and values in bytes.
///
/// # Errors
/// The first part that cannot be decoded. Arbitrary bytes never cause a panic.
pub fn import_size(input: &[u8]) -> Result<usize, String> {
    let mut reader = Reader::new(input).map_err(|error| error.to_string())?;
    let (mut responses, mut is_open, mut size) = (Responses::default(), false, 0);
    while let Some((_, text)) = reader.next().map_err(|error| error.to_string())? {
        match parse(&text, reader.has_responses(), is_open, &mut responses).transpose()? {
            Some(Line::Pair(pair)) => size += pair.lease().and(pair.key())?.len() + pair.value()?.len(),
            Some(line) => is_open = matches!(line, Line::Head(_)),
            None => {}
        }
    }
    responses.finish()?;
    Ok(size)
}

/// Returns the pair on a line, or `None` for the first and last line of an export.
fn entry(import: &Import, number: u64, line: Line, is_open: &mut bool) -> Result<Option<Entry>, String> {
    match line {
        Line::Head(_) if *is_open => Err("the export before this line was interrupted".to_owned()),
        Line::Head(_) => {
            *is_open = true;
            Ok(None)
        }
        Line::End(_) => {
            *is_open = false;
            Ok(None)
        }
        Line::Pair(pair) => {
            let key = moved(pair.key()?, import.prefix_from.as_deref(), import.prefix_to.as_deref())?;
            let (value, lease) = (pair.value()?, pair.lease()?);
            let Pair { lease_ttl, .. } = pair;
            Ok(Some(Entry { line: number, key, value, lease, lease_ttl: lease_ttl.unwrap_or_default() }))
        }
    }
}

fn moved(key: Vec<u8>, from: Option<&OsStr>, to: Option<&OsStr>) -> Result<Vec<u8>, String> {
    let (Some(from), Some(to)) = (from, to) else { return Ok(key) };
    let Some(rest) = key.strip_prefix(from.as_bytes()) else {
        let (key, from) = (readable(&key), quoted(from.as_bytes()));
        return Err(format!("the key {key} does not begin with {from}, the value of --prefix-from"));
    };
    let key = [to.as_bytes(), rest].concat();
    if key.is_empty() { Err("--prefix-to leaves an empty key".to_owned()) } else { Ok(key) }
}

#[cfg(test)]
mod tests {
    use super::moved;

    #[test]
    fn keys_move_to_another_prefix() {
        let moved =
            |key: &[u8], from: &str, to: &str| moved(key.to_vec(), Some(from.as_ref()), Some(to.as_ref()));
        assert_eq!(moved(b"/a/x\xff", "/a/", "/b/").unwrap(), b"/b/x\xff");
        assert_eq!(moved(b"x", "", "/b/").unwrap(), b"/b/x");
        assert_eq!(moved(b"/a/x", "/a", "").unwrap(), b"/x");
        assert!(moved(b"/c/x", "/a/", "/b/").unwrap_err().contains("/c/x does not begin with \"/a/\""));
        assert!(moved(b"/a/", "/a/", "").unwrap_err().contains("empty key"));
    }
}
