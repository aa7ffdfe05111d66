//! The `export` command: writes all key-value pairs of one revision as JSON lines.

mod resume;

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Seek as _, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::Serialize;
use stanchion_client::proto::{KeyValue, LeaseTimeToLiveRequest};
use stanchion_client::{Client, Error, Reason};

use self::resume::{Found, Interrupted, examine};
use super::lines::{End, FORMAT_VERSION, Head, Pair};
use super::pages::{Page, Pages};
use super::print::{broken, print};
use super::refused;
use crate::failure::{Failure, exit_code};
use crate::output::quoted;
use crate::progress::Progress;

/// Writes key-value pairs as JSON lines
///
/// The first line contains the format version, the cluster id and the revision, which is the same for all
/// pairs. The last line contains the number of pairs. Keys and values that are not printable text are in
/// `key_base64` and `value_base64`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl export /config/ --file config.jsonl")]
pub(crate) struct Export {
    /// Only keys that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Write to this file. If it contains an interrupted export, continue after its last complete line, at
    /// the same revision
    #[arg(long)]
    file: Option<PathBuf>,
    /// Include the revisions and version of each key. `import` ignores them
    #[arg(long)]
    with_revisions: bool,
    /// Include the lease of each key and its TTL. `import` grants these leases
    #[arg(long)]
    with_leases: bool,
    /// Export this revision instead of the newest one
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    rev: i64,
}

pub(crate) async fn run(export: Export, client: &Client) -> Result<(), Failure> {
    if export.rev < 0 {
        return Err(Failure::new(exit_code::BAD_ARGUMENTS, "--rev must be a revision above 0"));
    }
    let Some(path) = &export.file else {
        let mut writer = Writer::new(&export, client, io::stdout(), None);
        return writer.run().await.map_err(|stopped| match stopped {
            Stopped::Write(error) => broken(&error),
            Stopped::Call(error) => refused(error),
            Stopped::OtherCluster(_) => Failure::new(exit_code::ERROR, "the cluster has changed"),
        });
    };
    let (file, begun) = open(path, &export)?;
    let mut writer = Writer::new(&export, client, file, begun);
    let ended = match writer.run().await {
        Ok(()) => stanchion_system::file::sync_all(writer.out.get_ref()).map_err(Stopped::Write),
        Err(stopped) => Err(stopped),
    };
    let (pairs, revision) = (writer.pairs, writer.pages.revision());
    ended.map_err(|stopped| Failure::new(exit_code::ERROR, reason(path, &stopped, revision)))?;
    print(format!("{pairs} pairs of revision {revision} written to {}\n", path.display()))
}

/// Opens the output file and seeks to the end of its last complete line.
fn open(path: &Path, export: &Export) -> Result<(File, Option<Interrupted>), Failure> {
    let failure = |error: &dyn std::fmt::Display| {
        Failure::new(exit_code::ERROR, format!("{}: {error}", path.display()))
    };
    // Only the owner may read the file, because keys and values may be secret.
    let opened =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
    let mut file = opened.map_err(|error| failure(&error))?;
    let found = examine(BufReader::new(&file)).map_err(|error| failure(&error))?;
    let begun = match found {
        Found::Nothing => None,
        Found::Complete { revision } => {
            return Err(failure(&format!(
                "the file holds a complete export of revision {revision}; remove it or choose another file"
            )));
        }
        Found::Interrupted(begun) => {
            if let Some(difference) = difference(export, &begun.head) {
                return Err(failure(&format!(
                    "the file holds an interrupted export {difference}; repeat that command or remove the file"
                )));
            }
            Some(begun)
        }
    };
    let length = begun.as_ref().map_or(0, |begun| begun.bytes);
    file.set_len(length)
        .and_then(|()| file.seek(SeekFrom::Start(length)))
        .map_err(|error| failure(&error))?;
    Ok((file, begun))
}

/// Returns the parameter in which the interrupted export differs from this one, if any.
fn difference(export: &Export, head: &Head) -> Option<String> {
    let flag = |name: &str, is_set: bool| format!("{} {name}", if is_set { "with" } else { "without" });
    let prefix = head.prefix();
    if prefix.as_deref() != Ok(export.prefix.as_bytes()) {
        Some(format!("of the prefix {}", quoted(&prefix.unwrap_or_default())))
    } else if export.rev != 0 && export.rev != head.revision {
        Some(format!("of revision {}", head.revision))
    } else if export.with_revisions != head.with_revisions {
        Some(flag("--with-revisions", head.with_revisions))
    } else if export.with_leases != head.with_leases {
        Some(flag("--with-leases", head.with_leases))
    } else {
        None
    }
}

enum Stopped {
    Write(io::Error),
    Call(Error),
    /// The file contains an export of this cluster, but the endpoints belong to another one.
    OtherCluster(String),
}

impl From<io::Error> for Stopped {
    fn from(error: io::Error) -> Stopped {
        Stopped::Write(error)
    }
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Stopped {
        Stopped::Call(error)
    }
}

/// Describes why an export to a file stopped, and how to continue.
fn reason(path: &Path, stopped: &Stopped, revision: i64) -> String {
    let path = path.display();
    match stopped {
        Stopped::Call(error) if error.reason() == Some(Reason::Compacted) => {
            format!(
                "revision {revision} has been compacted, so the export cannot continue; remove {path} and export again"
            )
        }
        Stopped::Call(error) => format!("{error}\nRun the same command again to continue {path}."),
        Stopped::Write(error) => {
            format!("cannot write to {path}: {error}\nRun the same command again to continue.")
        }
        Stopped::OtherCluster(cluster) => {
            format!("{path} holds an interrupted export of cluster {cluster}; use an endpoint of that one")
        }
    }
}

/// Writes pages of key-value pairs.
struct Writer<'a, W: Write> {
    export: &'a Export,
    client: &'a Client,
    pages: Pages<'a>,
    out: BufWriter<W>,
    /// The cluster id of the existing header line.
    cluster_id: Option<String>,
    pairs: u64,
    /// TTL of each lease, in seconds.
    leases: HashMap<i64, i64>,
}

impl<'a, W: Write> Writer<'a, W> {
    fn new(export: &'a Export, client: &'a Client, out: W, begun: Option<Interrupted>) -> Writer<'a, W> {
        let prefix = export.prefix.as_bytes();
        let revision = begun.as_ref().map_or(export.rev, |begun| begun.head.revision);
        let mut pages = Pages::new(client, prefix, revision);
        if let Some(last) = begun.as_ref().and_then(|begun| begun.last_key.as_ref()) {
            pages = pages.after(last);
        }
        Writer {
            export,
            client,
            pages,
            out: BufWriter::new(out),
            pairs: begun.as_ref().map_or(0, |begun| begun.pairs),
            cluster_id: begun.map(|begun| begun.head.cluster_id),
            leases: HashMap::new(),
        }
    }

    async fn run(&mut self) -> Result<(), Stopped> {
        let mut progress = Progress::new();
        while let Some(page) = self.pages.next().await? {
            self.begin(&page)?;
            for pair in &page.pairs {
                let line = self.line(pair).await?;
                self.write(&line)?;
                self.pairs += 1;
            }
            // Flush each page, so that an interrupted export can continue from there.
            self.out.flush()?;
            if self.export.file.is_some() {
                progress.show(|| format!("{} pairs", self.pairs));
            }
        }
        self.write(&End { pairs: self.pairs })?;
        Ok(self.out.flush()?)
    }

    /// Writes the header line before the first page. For a resumed export, checks that the page is from the
    /// same cluster.
    fn begin(&mut self, page: &Page) -> Result<(), Stopped> {
        let cluster_id = format!("{:x}", page.header.cluster_id);
        match &self.cluster_id {
            Some(known) if *known == cluster_id => return Ok(()),
            Some(known) => return Err(Stopped::OtherCluster(known.clone())),
            None => self.cluster_id = Some(cluster_id.clone()),
        }
        let (prefix, prefix_base64) = Head::prefix_fields(self.export.prefix.as_bytes());
        self.write(&Head {
            format_version: FORMAT_VERSION,
            cluster_id,
            revision: self.pages.revision(),
            prefix,
            prefix_base64,
            with_revisions: self.export.with_revisions,
            with_leases: self.export.with_leases,
        })
    }

    async fn line(&mut self, pair: &KeyValue) -> Result<Pair, Stopped> {
        let mut line = Pair::new(&pair.key, &pair.value);
        if self.export.with_revisions {
            line.create_revision = Some(pair.create_revision);
            line.mod_revision = Some(pair.mod_revision);
            line.version = Some(pair.version);
        }
        if self.export.with_leases && pair.lease != 0 {
            line.lease = Some(format!("{:x}", pair.lease));
            line.lease_ttl = Some(self.lease_ttl(pair.lease).await?);
        }
        Ok(line)
    }

    async fn lease_ttl(&mut self, id: i64) -> Result<i64, Error> {
        if let Some(ttl) = self.leases.get(&id) {
            return Ok(*ttl);
        }
        let ttl = self.client.call(&LeaseTimeToLiveRequest { id, keys: false }).await?.granted_ttl;
        self.leases.insert(id, ttl);
        Ok(ttl)
    }

    fn write(&mut self, line: &impl Serialize) -> Result<(), Stopped> {
        serde_json::to_writer(&mut self.out, line).map_err(io::Error::from)?;
        Ok(self.out.write_all(b"\n")?)
    }
}
