//! `wal dump`: prints the entries of a member's write-ahead log with their decoded requests.

mod request;

use std::collections::VecDeque;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use prost::Message as _;
use serde_json::json;
use stanchion_api::etcdserverpb::Metadata;
use stanchion_wal::{Entry, Record, Records, SnapshotMark};

use self::request::Request;
pub use self::request::request_text;
use super::output::Output;
use super::{Context, error};
use crate::failure::{Failure, exit_code};
use crate::output::{Format, complain};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Prints the entries of the log with their requests. The files stay unchanged, and the member may run.
    ///
    /// Entries that a later leader has replaced are left out. Passwords and tokens are hidden. With `-w json`, each entry is one
    /// line of JSON, with keys and values in base64.
    #[command(after_help = "Example:\n  etcdutl wal dump default.etcd --entry-type put,delete_range")]
    Dump(Dump),
}

#[derive(Debug, Args)]
pub(super) struct Dump {
    /// The data directory, or the directory of the log.
    #[arg(value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    dir: PathBuf,
    /// Index of the first entry to print.
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    start_index: u64,
    /// Index after the last entry to print.
    #[arg(long, value_name = "INDEX")]
    end_index: Option<u64>,
    /// Print only entries of these types, such as put, txn, lease_revoke or conf_change.
    #[arg(long, value_name = "TYPE", value_delimiter = ',')]
    entry_type: Vec<String>,
}

pub(super) fn run(context: &mut Context, Command::Dump(dump): &Command) -> Result<(), Failure> {
    let is_json = match context.format()? {
        Format::Simple => false,
        Format::Json => true,
        _ => return Err(Failure::new(exit_code::NOT_SUPPORTED, "the output formats are simple and json")),
    };
    let types = request::types();
    if let Some(unknown) = dump.entry_type.iter().find(|name| !types.contains(name)) {
        return Err(error(format_args!(
            "unknown --entry-type {unknown:?}; the types are {}",
            types.join(", ")
        )));
    }
    let inner = ["member/wal", "wal"].map(|path| dump.dir.join(path));
    let dir = inner.iter().find(|path| context.disk.metadata(path).is_ok()).unwrap_or(&dump.dir);
    let mut records = Records::open(context.disk.clone(), dir).map_err(|cause| match cause {
        stanchion_wal::Error::NotALog { .. } => error(format_args!(
            "{} has no log; name the data directory of a member, or its --wal-dir",
            dir.display()
        )),
        cause => error(cause),
    })?;
    let mut printer = Printer { out: &mut context.out, dump, is_json };
    let mut tail = Tail::default();
    let read = printer.committed(&mut records, &mut tail);
    // The entries before a damaged record are printed too.
    tail.0.iter().for_each(|entry| printer.entry(entry, false));
    read.map_err(error)?;
    if let Some((end, torn)) = records.end().and_then(|end| Some((end.position, end.torn?))) {
        let path = dir.join(end.segment.to_string());
        complain(&format!(
            "{}: the last write at offset {} is incomplete: {torn}",
            path.display(),
            end.offset
        ));
    }
    Ok(())
}

/// Entries after the last recorded commit index. Later records may replace them.
#[derive(Debug, Default)]
struct Tail(VecDeque<Entry>);

impl Tail {
    fn append(&mut self, entry: Entry) {
        self.0.truncate(self.0.partition_point(|kept| kept.index < entry.index));
        self.0.push_back(entry);
    }

    /// A snapshot of the leader replaces a log that lacks the snapshot's last entry.
    fn snapshot(&mut self, mark: &SnapshotMark) {
        let is_earlier = self.0.front().is_some_and(|first| mark.index < first.index);
        if !is_earlier && !self.0.iter().any(|entry| (entry.index, entry.term) == (mark.index, mark.term)) {
            self.0.clear();
        }
    }

    fn commit(&mut self, index: u64) -> impl Iterator<Item = Entry> {
        self.0.drain(..self.0.partition_point(|entry| entry.index <= index))
    }
}

struct Printer<'a> {
    out: &'a mut Output,
    dump: &'a Dump,
    is_json: bool,
}

impl Printer<'_> {
    /// Prints the committed entries, and leaves the others in `tail`.
    fn committed(&mut self, records: &mut Records, tail: &mut Tail) -> Result<(), stanchion_wal::Error> {
        let mut has_heading = self.is_json;
        while !self.out.is_closed()
            && let Some((_, record)) = records.next_record()?
        {
            match record {
                Record::Entry(entry) => tail.append(entry),
                Record::State(state) => tail.commit(state.commit).for_each(|entry| self.entry(&entry, true)),
                Record::Snapshot(mark) => tail.snapshot(&mark),
                Record::Metadata(ids) if !has_heading => {
                    has_heading = true;
                    if let Ok(ids) = Metadata::decode(ids) {
                        self.out.line(format_args!(
                            "member {:x} of cluster {:x}",
                            ids.node_id(),
                            ids.cluster_id()
                        ));
                    }
                    self.out.line("term      index  request");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn entry(&mut self, entry: &Entry, is_committed: bool) {
        let Dump { start_index, end_index, entry_type, .. } = self.dump;
        let Entry { term, index, .. } = *entry;
        if index < *start_index || end_index.is_some_and(|end| index >= end) {
            return;
        }
        let request = Request::of(entry);
        if !entry_type.is_empty() && !entry_type.contains(&request.kind) {
            return;
        }
        if self.is_json {
            let Request { kind, fields, user } = request;
            let mut line = json!({ "term": term, "index": index, "committed": is_committed, "type": kind, "request": fields });
            if !user.is_empty() {
                line["user"] = user.into();
            }
            self.out.line(line);
        } else {
            let state = if is_committed { "" } else { " (no commit recorded)" };
            self.out.line(format_args!("{term:4} {index:10}  {request}{state}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn tail(entries: &[(u64, u64)]) -> Tail {
        let mut tail = Tail::default();
        for &(term, index) in entries {
            tail.append(Entry { index, term, kind: 0, data: Bytes::new(), encoded: Bytes::new() });
        }
        tail
    }

    fn committed(mut tail: Tail, index: u64) -> Vec<(u64, u64)> {
        tail.commit(index).map(|entry| (entry.term, entry.index)).collect()
    }

    #[test]
    fn replaced_entries_are_never_committed() {
        assert_eq!(
            committed(tail(&[(1, 5), (1, 6), (1, 7), (2, 6), (2, 7), (2, 8)]), 7),
            [(1, 5), (2, 6), (2, 7)]
        );
        for (index, term, kept) in [(4, 1, 2), (6, 1, 2), (6, 2, 0), (9, 2, 0)] {
            let mut tail = tail(&[(1, 5), (1, 6)]);
            tail.snapshot(&SnapshotMark::new(index, term));
            assert_eq!(committed(tail, 9).len(), kept, "snapshot {index} of term {term}");
        }
    }
}
