//! `backup`: shows, verifies and prunes the archive of a continuous backup.

use std::time::{SystemTime, UNIX_EPOCH};
use std::{env, process};

use clap::{Args, Subcommand};
use serde_json::json;
use stanchion_backup::archive::{Archive, Period, Point, Retention};
use stanchion_backup::name::{History, Position};
use stanchion_backup::objects::Objects;
use stanchion_backup::verify::{Trial, read_all, safe_pruning, trial};
use stanchion_backup::when::time_text;
use stanchion_observe::duration;

use super::draft::Draft;
use super::{Context, error, log};
use crate::archive_flags::Place;
use crate::failure::{Failure, exit_code};
use crate::output::{Format, table};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Shows the histories, and the periods for which every state can be restored.
    #[command(after_help = "Example:\n  etcdutl backup list --from /mnt/backup")]
    List(Place),
    /// Reads and checks all objects.
    #[command(after_help = "Example:\n  etcdutl backup verify --from /mnt/backup --restore")]
    Verify(Verify),
    /// Deletes objects that only older states need. The leader also does this.
    #[command(after_help = "Example:\n  etcdutl backup prune --from /mnt/backup --retention 7d")]
    Prune {
        #[command(flatten)]
        place: Place,
        /// Period in which every state stays restorable, such as 7d or 36h.
        #[arg(long, value_name = "DURATION", value_parser = duration::parse_period, allow_hyphen_values = true)]
        retention: i64,
    },
}

#[derive(Debug, Args)]
pub(super) struct Verify {
    #[command(flatten)]
    place: Place,
    /// Also restore the newest state on trial, and compare its hash with one that the cluster has recorded. Needs space for the
    /// database in TMPDIR.
    #[arg(long)]
    restore: bool,
    /// Check only this history of `backup list`.
    #[arg(long, value_name = "HISTORY")]
    history: Option<History>,
}

pub(super) fn run(context: &mut Context, command: &Command) -> Result<(), Failure> {
    let (Command::List(place) | Command::Verify(Verify { place, .. }) | Command::Prune { place, .. }) =
        command;
    let (target, keys) = place.open()?;
    let objects = Objects::new(target, keys);
    let mut archive = Archive::read(&objects).map_err(error)?;
    match command {
        Command::List(_) => list(context, &archive),
        Command::Verify(flags) => verify(context, &objects, &mut archive, flags),
        Command::Prune { retention, .. } => {
            archive
                .plan(Point::Newest)
                .map_err(|cause| error(format_args!("nothing is deleted: {cause}")))?;
            let retention = Retention { period_ms: retention.unsigned_abs() / 1_000_000, until_ms: now_ms() };
            let pruning = safe_pruning(&objects, &mut archive, retention, |_| true);
            warn_of_problems(&archive);
            for group in &pruning.groups {
                objects.delete(group.iter().map(ToString::to_string)).map_err(error)?;
            }
            context.out.line(format_args!("{} objects deleted", pruning.names().count()));
            Ok(())
        }
    }
}

/// The time in milliseconds since 1970.
pub(super) fn now_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis())
        .unwrap_or(u64::MAX)
}

fn warn_of_problems(archive: &Archive) {
    archive.problems().for_each(|problem| log::warn("an object is unusable", &[("error", problem.into())]));
}

fn list(context: &mut Context, archive: &Archive) -> Result<(), Failure> {
    match context.format()? {
        Format::Simple | Format::Table => {
            warn_of_problems(archive);
            print_periods(context, archive);
        }
        Format::Json => {
            let period = |period: &Period| {
                let span = |(from_ms, until): (u64, Position)| json!({ "from": time_text(from_ms), "to": time_text(until.time_ms) });
                json!({
                    "history": period.history.to_string(),
                    "origin": origin(archive, period),
                    "from": time_text(period.from.time_ms),
                    "to": time_text(period.to.time_ms),
                    "first_revision": period.from.revision,
                    "last_revision": period.to.revision,
                    "bases": period.bases,
                    "segments": period.segments,
                    "untimed": archive.untimed(period).map(span).collect::<Vec<_>>(),
                })
            };
            let periods: Vec<_> = archive.periods().iter().map(period).collect();
            context.out.line(json!(periods));
        }
        _ => return Err(Failure::new(exit_code::NOT_SUPPORTED, "unsupported output format")),
    }
    Ok(())
}

fn origin(archive: &Archive, period: &Period) -> &'static str {
    archive.origin(period.history).map_or("unknown", |(cause, _)| cause.word())
}

fn print_periods(context: &mut Context, archive: &Archive) {
    let row = |period: &Period| {
        vec![
            time_text(period.from.time_ms),
            time_text(period.to.time_ms),
            period.from.revision.to_string(),
            period.to.revision.to_string(),
            period.bases.to_string(),
            period.segments.to_string(),
            period.history.to_string(),
            origin(archive, period).to_owned(),
        ]
    };
    let header = ["from", "to", "first revision", "last revision", "bases", "segments", "history", "origin"];
    let periods = archive.periods();
    context.out.print(table(&header, &periods.iter().map(row).collect::<Vec<_>>()));
    for (from_ms, until) in periods.iter().flat_map(|period| archive.untimed(period)) {
        let (from, to) = (time_text(from_ms), time_text(until.time_ms));
        context.out.line(format_args!("Between {from} and {to}, only a revision selects a state."));
    }
}

/// Checks all objects. Prints a line for each unusable one and each gap, and then the states that are left.
fn verify(
    context: &mut Context,
    objects: &Objects,
    archive: &mut Archive,
    flags: &Verify,
) -> Result<(), Failure> {
    let checked = read_all(objects, archive, flags.history).map_err(error)?;
    let is_selected = |history: History| flags.history.is_none_or(|only| only == history);
    let mut problems: Vec<String> = archive.problems_of(is_selected).map(str::to_owned).collect();
    let periods: Vec<Period> =
        archive.periods().into_iter().filter(|period| is_selected(period.history)).collect();
    for (n, Period { history, to, .. }) in periods.iter().enumerate() {
        let next = periods.get(n + 1).filter(|next| next.history == *history).map(|next| next.from);
        if let Some(next) = next.or_else(|| archive.end(*history).filter(|end| end.index > to.index)) {
            problems.push(format!(
                "history {history}: segments from index {} to {} are missing or unusable; the newest state before them has revision {}",
                to.index + 1, next.index, to.revision
            ));
        }
    }
    if !problems.is_empty() {
        problems.iter().for_each(|problem| context.out.line(problem));
        context.out.line("These states can be restored:");
        print_periods(context, archive);
    } else if checked > 0 {
        context.out.line(format_args!("{checked} bases and segments are valid"));
    }
    if checked == 0 {
        return Err(error("the archive is empty"));
    }
    if flags.restore {
        let place = env::temp_dir().join(format!("stanchion-trial-{}-{}", process::id(), now_ms()));
        // The draft is never published, so it removes the database.
        let draft = Draft::begin(&context.disk, &place)?;
        let Trial { hash, end } = trial(objects, archive, flags.history, &context.disk, &draft.path("db"))
            .map_err(|cause| error(format_args!("the trial restore failed: {cause}")))?;
        context.out.line(format_args!(
            "the trial restore has the cluster's hash {} at revision {}, and ends at revision {}",
            hash.hash, hash.revision, end.revision
        ));
    }
    if !problems.is_empty() {
        return Err(error(format_args!("{} errors in {checked} bases and segments", problems.len())));
    }
    archive.plan_in(flags.history, Point::Newest).map(drop).map_err(error)
}
