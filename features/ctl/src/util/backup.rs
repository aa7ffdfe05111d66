//! `backup`: shows, verifies and prunes the archive of a continuous backup.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use serde_json::json;
use stanchion_backup::archive::{Archive, Period};
use stanchion_backup::format::Keys;
use stanchion_backup::name::Name;
use stanchion_backup::replay::Objects;
use stanchion_backup::target::{self, Target, Variables};
use stanchion_observe::duration;
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

use super::{Context, error};
use crate::failure::{Failure, exit_code};
use crate::output::{Format, table};

const TIME: &[BorrowedFormatItem<'_>] = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");

/// Flags for the place of an archive.
#[derive(Debug, Args)]
pub(crate) struct Place {
    /// The archive: the value of the server's flag --backup-to.
    #[arg(long, value_name = "URL")]
    pub(crate) from: String,
    /// File with the keys of an encrypted archive.
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) key_file: Option<PathBuf>,
    /// File with the credentials for a bucket, in lines NAME=value. Default: the environment.
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) credentials_file: Option<PathBuf>,
}

impl Place {
    /// Opens the archive and reads the keys.
    pub(crate) fn open(&self) -> Result<(Arc<dyn Target>, Keys), Failure> {
        let invalid = |file: &PathBuf, cause: String| error(format_args!("{}: {cause}", file.display()));
        let keys = match &self.key_file {
            None => Keys::default(),
            Some(file) => Keys::of_file(file).map_err(|cause| invalid(file, cause))?,
        };
        let mut variables = Variables::of_environment();
        if let Some(file) = &self.credentials_file {
            variables = variables.with_file(file).map_err(|cause| invalid(file, cause))?;
        }
        Ok((target::open(&self.from, &variables).map_err(error)?, keys))
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Shows the periods for which every state can be restored.
    #[command(after_help = "Example:\n  etcdutl backup list --from /mnt/backup")]
    List(Place),
    /// Reads and checks all objects.
    #[command(after_help = "Example:\n  etcdutl backup verify --from /mnt/backup")]
    Verify(Place),
    /// Deletes objects that only older states need. The leader also does this each hour.
    #[command(after_help = "Example:\n  etcdutl backup prune --from /mnt/backup --retention 24h")]
    Prune {
        #[command(flatten)]
        place: Place,
        /// Period in which every state stays restorable.
        #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
        retention: i64,
    },
}

pub(super) fn run(context: &mut Context, command: &Command) -> Result<(), Failure> {
    let (Command::List(place) | Command::Verify(place) | Command::Prune { place, .. }) = command;
    let (target, keys) = place.open()?;
    let names = target.list("", "").map_err(error)?;
    let archive = Archive::new(names.iter().map(String::as_str));
    match command {
        Command::List(_) => list(context, &archive.periods()),
        Command::Verify(_) => verify(context, &archive, &Objects::new(target, keys)),
        Command::Prune { retention, .. } => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            let from_ms = i128::try_from(now).unwrap_or(i128::MAX) - i128::from(*retention) / 1_000_000;
            let obsolete = archive.obsolete(u64::try_from(from_ms).unwrap_or(0));
            for name in &obsolete {
                target.delete(&name.to_string()).map_err(error)?;
            }
            context.out.line(format_args!("{} objects deleted", obsolete.len()));
            Ok(())
        }
    }
}

/// Formats a time in milliseconds since 1970.
pub(super) fn time_text(time_ms: u64) -> String {
    let seconds = i64::try_from(time_ms / 1000).unwrap_or(i64::MAX);
    let time = OffsetDateTime::from_unix_timestamp(seconds).ok().and_then(|time| time.format(TIME).ok());
    time.unwrap_or_else(|| format!("{seconds} s after 1970"))
}

fn list(context: &mut Context, periods: &[Period]) -> Result<(), Failure> {
    let row = |period: &Period| {
        vec![
            time_text(period.from.time_ms),
            time_text(period.to.time_ms),
            period.from.revision.to_string(),
            period.to.revision.to_string(),
            period.bases.to_string(),
            period.segments.to_string(),
        ]
    };
    let header = ["from", "to", "first revision", "last revision", "bases", "segments"];
    match context.format()? {
        Format::Simple | Format::Table => {
            let rows: Vec<_> = periods.iter().map(row).collect();
            context.out.print(table(&header, &rows));
        }
        Format::Json => {
            let period = |period: &Period| {
                json!({
                    "from": time_text(period.from.time_ms),
                    "to": time_text(period.to.time_ms),
                    "first_revision": period.from.revision,
                    "last_revision": period.to.revision,
                    "bases": period.bases,
                    "segments": period.segments,
                })
            };
            let periods: Vec<_> = periods.iter().map(period).collect();
            context.out.line(json!(periods));
        }
        _ => return Err(Failure::new(exit_code::NOT_SUPPORTED, "unsupported output format")),
    }
    Ok(())
}

/// Checks all objects. Prints a line for each unusable one.
fn verify(context: &mut Context, archive: &Archive, objects: &Objects) -> Result<(), Failure> {
    let (mut checked, mut wrong) = (0, 0);
    let gaps = archive.periods().into_iter().filter_map(|period| archive.check(&period.history).err());
    for gap in gaps {
        wrong += 1;
        context.out.line(gap);
    }
    for name in archive.names() {
        let result = match &name {
            // The object that completes a base has the number of its parts and their checksum.
            Name::Part(..) => continue,
            Name::Complete(base) => objects.base(base, |_, _| Ok(())),
            Name::Segment(segment) => objects.segment(segment).map(drop),
        };
        checked += 1;
        if let Err(cause) = result {
            wrong += 1;
            context.out.line(cause);
        }
    }
    if wrong > 0 {
        return Err(error(format_args!("{wrong} errors in {checked} bases and segments")));
    }
    if checked == 0 {
        return Err(error("the archive is empty"));
    }
    context.out.line(format_args!("{checked} bases and segments are valid"));
    Ok(())
}
