//! The `undo` command: brings deleted keys back from the history of the cluster, or from its continuous backup.
//!
//! The command keeps no state. Each run compares an old state with the present one, so a second run continues the first.
//! It compares the two states in the order of their keys, and each write compares the key's revision.

mod archive;
mod compare;
mod descent;
mod expiring;
mod history;
mod list;
mod report;
mod write;

use std::collections::HashSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use stanchion_backup::archive::Point;
use stanchion_backup::when::{parse_time, time_text};
use stanchion_client::proto::{KeyValue, ResponseHeader};
use stanchion_client::{Client, Error, Kv as _, Reason};
use tokio::signal::unix::SignalKind;

use self::archive::{Backup, OTHER_CLUSTER, State};
use self::compare::{Comparison, Rule};
use self::descent::Match;
use self::expiring::Expiring;
use self::history::is_compacted;
use self::list::Deletions;
use self::report::{Outcome, Report};
use super::pages::Pages;
use super::print::print;
use crate::archive_flags::Place;
use crate::failure::{Failure, error, exit_code};
use crate::output::complain;
use crate::progress::Progress;
use crate::signals::Listener;
use crate::v2_records::RecordFilter;

/// Number of transactions that run at the same time.
const WRITES_AT_ONCE: usize = 8;
/// Time by which the leader's clock may be ahead of this machine's.
const CLOCK_DIFFERENCE_MS: u64 = 5 * 60 * 1000;
/// Time in which a write reaches the archive.
const ARCHIVED_AFTER: Duration = Duration::from_secs(5);

/// Brings deleted keys back
///
/// Without --to, the command lists the recent deletions. With --to, it compares the keys of that state with the present
/// ones and shows what would change. With --yes, it writes them. It never deletes a key, and can be repeated after an
/// interruption.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl undo /app/\n  stanchion ctl undo /app/ --to 41 --yes")]
pub(crate) struct Undo {
    /// Only keys that begin with this prefix
    prefix: OsString,
    /// Has no effect; `del` has this flag
    #[arg(long = "prefix", hide = true)]
    _is_prefix: bool,
    /// The old state: a revision or, with --from, a time such as 10m-ago
    #[arg(long, value_name = "REVISION|TIME", value_parser = point)]
    to: Option<Point>,
    /// Write the keys
    #[arg(long, requires = "to")]
    yes: bool,
    /// Also give existing keys their old values. With --yes, this needs --seen
    #[arg(long, requires = "to")]
    overwrite: bool,
    /// Revision of the preview. Keys that were written or deleted later stay as they are
    #[arg(long, requires = "to", value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    seen: Option<i64>,
    /// Show all deletions, or name all keys
    #[arg(long)]
    all: bool,
    /// Archive for times and for compacted revisions: the value of the server's flag --backup-to
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// List the deletions in the archive from this time on. Default: 24h-ago
    #[arg(long, requires = "from", conflicts_with = "to", value_name = "TIME", value_parser = past_time)]
    since: Option<u64>,
    /// File with the keys of an encrypted archive
    #[arg(long, requires = "from", value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    key_file: Option<PathBuf>,
    /// File with the credentials for a bucket, in lines NAME=value. Default: the environment
    #[arg(long, requires = "from", value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    credentials_file: Option<PathBuf>,
}

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

fn past_time(text: &str) -> Result<u64, String> {
    let now_ms = now_ms();
    let time_ms = parse_time(text, now_ms).map_err(|cause| cause.to_string())?;
    if time_ms > now_ms.saturating_add(CLOCK_DIFFERENCE_MS) {
        return Err(format!("{} is in the future; add the date or the time zone", time_text(time_ms)));
    }
    Ok(time_ms)
}

fn point(text: &str) -> Result<Point, String> {
    match text.parse() {
        Ok(revision @ 1..) => Ok(Point::Revision(revision)),
        Ok(_) => Err("a revision is at least 1".to_owned()),
        Err(_) => past_time(text).map(Point::Time),
    }
}

pub(crate) async fn run(undo: Undo, client: &Client, is_json: bool) -> Result<(), Failure> {
    if undo.overwrite && undo.yes && undo.seen.is_none() {
        let text = "--overwrite --yes needs --seen, so that later changes are safe; the command without --yes prints it";
        return Err(Failure::new(exit_code::BAD_ARGUMENTS, text));
    }
    let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
    let mut signals = Listener::new(&kinds).map_err(error)?;
    // This read also checks the permission for the whole prefix.
    let now = client.get(undo.prefix.as_bytes()).prefix().count_only().await.map_err(refused)?;
    let mut run = Run { undo: &undo, client, is_json, now: now.header.unwrap_or_default(), again: None };
    let mut report = Report::new(undo.all);
    let work = async {
        match undo.to {
            None => run.list().await,
            Some(point) => run.undo(point, &mut report).await,
        }
    };
    let done = tokio::select! {
        done = work => done,
        () = signals.next() => Err(Failure::new(exit_code::INTERRUPTED, "interrupted")),
    };
    done.map_err(|failure| match run.again {
        None => failure,
        Some(flags) => {
            let text = format!(
                "{failure}At least {} keys are written. To continue, use: {flags}\n",
                report.writes()
            );
            Failure::verbatim(failure.exit_code(), text)
        }
    })
}

fn refused(cause: Error) -> Failure {
    let remedy = match cause.reason() {
        Some(Reason::Compacted) => {
            "A compaction has removed a revision while the command ran. Repeat it; if the old state is gone, add --from ARCHIVE."
        }
        Some(Reason::PermissionDenied) => "The user needs permission to read and write the whole prefix.",
        Some(Reason::NoSpace) => {
            "Raise the server's --quota-backend-bytes and run 'alarm disarm'. Do not compact: that removes the deleted keys."
        }
        _ => return super::refused(cause),
    };
    error(format_args!("{cause}\n{remedy}"))
}

/// Source of the old pairs.
enum Past<'a> {
    Cluster(Pages<'a>),
    Archive(Box<State>),
}

impl Past<'_> {
    async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, Failure> {
        match self {
            Past::Cluster(pages) => Ok(pages.next().await.map_err(refused)?.map(|page| page.pairs)),
            Past::Archive(state) => state.next(),
        }
    }

    fn origin(&self) -> (i64, &'static str) {
        match self {
            Past::Cluster(pages) => (pages.revision(), "cluster"),
            Past::Archive(state) => (state.revision, "archive"),
        }
    }
}

struct Run<'a> {
    undo: &'a Undo,
    client: &'a Client,
    is_json: bool,
    /// The cluster's state at the start.
    now: ResponseHeader,
    /// Flags that continue the command. Set while it writes.
    again: Option<String>,
}

impl<'a> Run<'a> {
    fn prefix(&self) -> &'a [u8] {
        self.undo.prefix.as_bytes()
    }

    /// Reads the archive, if there is one. `read` gets the prefix and a temporary directory.
    async fn with_backup<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Backup, &[u8], &Path) -> Result<T, Failure> + Send + 'static,
    ) -> Result<Option<T>, Failure> {
        let Undo { from: Some(from), key_file, credentials_file, .. } = self.undo else { return Ok(None) };
        // Only the owner may read the decrypted data. An open database stays readable after its removal.
        let private = std::fs::Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("stanchion-undo").permissions(private).tempdir();
        let dir = dir.map_err(|cause| {
            error(format_args!("{cause}; TMPDIR selects the place for a copy of the database"))
        })?;
        let (cluster_id, prefix, path) = (self.now.cluster_id, self.prefix().to_vec(), dir.path().to_owned());
        // A list writes nothing, and needs no proof.
        let needs_proof = self.undo.to.is_some();
        let mut may_wait = needs_proof;
        let (mut backup, last, found) = loop {
            let place = Place {
                from: from.clone(),
                key_file: key_file.clone(),
                credentials_file: credentials_file.clone(),
            };
            let last = path.join("last");
            let opening = tokio::task::spawn_blocking(move || Backup::open(&place, cluster_id, &last));
            let (backup, last) = Progress::of(from, opening).await.map_err(error)??;
            let found = descent::compare(self.client, &last, &prefix).await?;
            if found != Match::Unknown || !std::mem::take(&mut may_wait) {
                break (backup, last, found);
            }
            // The cluster's own archive soon has a revision that is not compacted.
            tokio::time::sleep(ARCHIVED_AFTER).await;
        };
        match found {
            Match::Same => {}
            Match::Unknown if needs_proof => {
                return Err(error(format_args!(
                    "nothing shows that {from} belongs to this cluster: it ends at revision {}, of which the cluster has \
                     nothing left to compare. {OTHER_CLUSTER}",
                    last.revision
                )));
            }
            Match::Unknown => complain(&format!(
                "{from} may belong to an earlier cluster with the same id: it ends at revision {}, of which this cluster has \
                 nothing left to compare",
                last.revision
            )),
            Match::Differs => {
                return Err(error(format_args!(
                    "{from} has other data than this cluster at revision {}: it belongs to a copy, or to the cluster before an \
                     empty start. {OTHER_CLUSTER}",
                    last.revision
                )));
            }
        }
        drop(last);
        let reading = tokio::task::spawn_blocking(move || read(&mut backup, &prefix, &path));
        Progress::of(from, reading).await.map_err(error)?.map(Some)
    }

    async fn list(&self) -> Result<(), Failure> {
        let mut all =
            Deletions::of_cluster(self.client, self.prefix(), self.now.revision).await.map_err(refused)?;
        let since_ms = self.undo.since.map_or_else(|| past_time("24h ago"), Ok).map_err(error)?;
        let compacted = all.after;
        if let Some(archived) = self
            .with_backup(move |backup, prefix, dir| backup.deletions((since_ms, compacted), prefix, dir))
            .await?
        {
            all.join(archived);
        }
        if !self.undo.all {
            all.shorten();
        }
        print(if self.is_json {
            format!("{}\n", all.json())
        } else {
            all.text(self.prefix(), self.undo.from.is_some())
        })
    }

    /// Opens the old state. A time always comes from the archive, because its revision may belong to another history.
    async fn past(&self, point: Point) -> Result<Past<'a>, Failure> {
        let mut lack =
            "the cluster records no times; list the deletions without --to and use a revision".to_owned();
        if let Point::Revision(revision) = point {
            self.check_exists("--to", revision)?;
            match self.client.get(self.prefix()).prefix().count_only().revision(revision).await {
                Ok(_) => return Ok(Past::Cluster(Pages::new(self.client, self.prefix(), revision))),
                Err(cause) if is_compacted(&cause) => {
                    lack = format!("revision {revision} is compacted; use a snapshot")
                }
                Err(cause) => return Err(refused(cause)),
            }
        }
        match self.with_backup(move |backup, prefix, dir| backup.state(point, prefix, dir)).await? {
            Some(state) => Ok(Past::Archive(Box::new(state))),
            None => Err(error(format_args!("{lack}, or add --from with the archive of a continuous backup"))),
        }
    }

    fn check_exists(&self, flag: &str, revision: i64) -> Result<(), Failure> {
        let newest = self.now.revision;
        if revision <= newest {
            return Ok(());
        }
        Err(error(format_args!(
            "{flag} {revision}: the cluster is at revision {newest}; check the number and --endpoints"
        )))
    }

    async fn rule(&self) -> Result<Rule, Failure> {
        let seen = self.undo.seen.unwrap_or(self.now.revision);
        self.check_exists("--seen", seen)?;
        let mut deleted_again = HashSet::new();
        let add = |_, key: &_| _ = deleted_again.insert(Clone::clone(key));
        match history::deletions(self.client, self.prefix(), (seen + 1, self.now.revision), add).await {
            Err(cause) if is_compacted(&cause) => Err(error(format_args!(
                "the changes since the preview at revision {seen} are compacted; make a new preview without --seen and --yes"
            ))),
            done => {
                done.map(|()| Rule { overwrites: self.undo.overwrite, seen, deleted_again }).map_err(refused)
            }
        }
    }

    async fn undo(&mut self, point: Point, report: &mut Report) -> Result<(), Failure> {
        let Undo { yes, overwrite, .. } = *self.undo;
        let mut past = self.past(point).await?;
        if matches!(past, Past::Archive(_)) {
            // Keys have changed during the restore, and the first revision may be compacted by now.
            let now = self.client.get(self.prefix()).prefix().count_only().await.map_err(refused)?;
            self.now = now.header.unwrap_or_default();
        }
        let rule = self.rule().await?;
        let ((revision, source), seen) = (past.origin(), rule.seen);
        // Revisions in the archive may belong to another history.
        if matches!(past, Past::Cluster(_)) && seen <= revision && seen < self.now.revision {
            let text = format!(
                "--seen {seen} must be later than --to {revision}: it is the revision of the preview; the command \
                 without --seen and --yes prints it"
            );
            return Err(Failure::new(exit_code::BAD_ARGUMENTS, text));
        }
        let time = if let Point::Time(time_ms) = point { Some(time_text(time_ms)) } else { None };
        let to = time.clone().unwrap_or_else(|| revision.to_string());
        let flags = format!("--to {to}{} --seen {seen} --yes", if overwrite { " --overwrite" } else { "" });
        if !self.is_json {
            let time = time.as_ref().map(|time| format!(" ({time})")).unwrap_or_default();
            print(format!(
                "Comparing revision {revision}{time} in the {source} with revision {}.\n",
                self.now.revision
            ))?;
        }
        self.again = yes.then(|| flags.clone());
        self.copy(&mut past, rule, report).await?;

        if self.is_json {
            let mut fields = report.json();
            let head = [
                ("revision", revision.into()),
                ("time", time.into()),
                ("seen", seen.into()),
                ("written", yes.into()),
            ];
            fields.extend(head.map(|(name, value): (&str, Value)| (name.to_owned(), value)));
            print(format!("{}\n", Value::Object(fields)))?;
        } else if !yes && report.writes() > 0 {
            print(format!("{}Nothing is written yet. To do it, use: {flags}\n", report.text(true)))?;
        } else if report.has_no_loss() && (!yes || report.count(Outcome::Unchanged) == 0) {
            print(format!(
                "{}No key of that state is missing. --to must be before the deletion; the command without --to lists \
                 the values.\n",
                report.text(!yes)
            ))?;
        } else {
            print(report.text(!yes))?;
        }
        match report.count(Outcome::TooLarge) {
            0 => Ok(()),
            _ => Err(error(
                "some keys are too large; raise --max-request-bytes of the servers and of this command",
            )),
        }
    }

    /// Compares all pairs and, with `--yes`, writes them.
    async fn copy(&self, past: &mut Past<'_>, rule: Rule, report: &mut Report) -> Result<(), Failure> {
        let present = Pages::new(self.client, self.prefix(), self.now.revision);
        let mut comparison = Comparison::new(self.client, rule, present);
        let mut progress = Progress::new();
        let mut records = RecordFilter::new(self.client);
        let expiring = Expiring::read(self.client, past, self.prefix()).await?;
        while let Some(old) = past.next().await? {
            let mut writes = Vec::new();
            for write in comparison.next(old, report).await.map_err(refused)? {
                if expiring.has(&write.old) {
                    report.add(Outcome::HadTtl, &write.old.key);
                } else if !records.leaves_out(&write.old.key).await.map_err(refused)? {
                    writes.push(write);
                }
            }
            if self.undo.yes {
                let batches = stream::iter(write::batches(writes));
                let mut results =
                    batches.map(|batch| write::write(self.client, batch)).buffered(WRITES_AT_ONCE);
                while let Some((done, ended)) = results.next().await {
                    done.iter().for_each(|(outcome, write)| report.add(*outcome, &write.old.key));
                    ended.map_err(refused)?;
                }
            } else {
                writes.iter().for_each(|write| report.add(write.outcome(), &write.old.key));
            }
            progress.show(|| format!("{} keys", report.writes()));
        }
        comparison.finish(report).await.map_err(refused)
    }
}
