//! `restore`: creates the data directory of a new member from any state of a continuous backup.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use stanchion_backup::archive::{Archive, Plan, Point, Unreachable};
use stanchion_backup::replay::{self, Objects, Progress};
use stanchion_disk::Disk;
use stanchion_snap::DIR_MODE;
use stanchion_wal::{Options, Prepare};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{NewMember, Source, check_places, make, plan};
use crate::failure::Failure;
use crate::output::go_text;
use crate::util::backup::{Place, time_text};
use crate::util::{Context, error, log};

/// Time between two log lines about the progress.
const REPORT_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(in crate::util) struct Restore {
    #[command(flatten)]
    place: Place,
    /// State to restore: a revision, or a time such as 2026-12-22T08:00:00Z. Default: the newest one.
    #[arg(long, value_name = "TIME|REVISION", value_parser = point)]
    at: Option<Point>,
    #[command(flatten)]
    member: NewMember,
    /// Skip this number of revisions and mark all before as compacted, so that clients that know later revisions detect the
    /// restore.
    #[arg(long, default_value_t = 1_000_000_000, value_name = "REVISIONS")]
    bump_revision: u64,
}

fn point(text: &str) -> Result<Point, String> {
    if let Ok(revision) = text.parse() {
        return Ok(Point::Revision(revision));
    }
    let time = OffsetDateTime::parse(text, &Rfc3339);
    let time = time.map_err(|_| "neither a revision nor a time such as 2026-12-22T08:00:00Z".to_owned())?;
    Ok(Point::Time(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0)))
}

/// A state of an archive.
#[derive(Debug)]
pub(super) struct Archived {
    from: String,
    objects: Objects,
    plan: Plan,
    point: Point,
}

pub(in crate::util) fn run(context: &Context, restore: &Restore) -> Result<(), Failure> {
    let point = restore.at.unwrap_or(Point::Newest);
    let (target, keys) = restore.place.open()?;
    let names = target.list("", "").map_err(error)?;
    let archive = Archive::new(names.iter().map(String::as_str));
    let from = &restore.place.from;
    let objects = archive.plan(point).map_err(|cause| {
        let remedy = "`util backup list` shows the states that can be restored";
        match cause {
            Unreachable::TooOld { oldest } => {
                error(format_args!("{from}: {cause} and {}; {remedy}", time_text(oldest.time_ms)))
            }
            _ => error(format_args!("{from}: {cause}; {remedy}")),
        }
    })?;
    let archived = Archived { from: from.clone(), objects: Objects::new(target, keys), plan: objects, point };
    let plan = plan(&restore.member, Source::Archive(archived), restore.bump_revision)?;
    check_places(&*context.disk, &plan)?;
    make(&context.disk, &plan, Options::default().prepare(Prepare::OnDemand))?;
    log::info("restored member", &[("data-dir", plan.data_dir.display().to_string().into())]);
    Ok(())
}

impl Archived {
    /// Writes the database. Every object is verified before its content is used.
    pub(super) fn write(&self, disk: &Arc<dyn Disk>, to: &Path) -> Result<(), Failure> {
        let dir = to.parent().unwrap_or(Path::new("."));
        disk.create_dir_all(dir, DIR_MODE)
            .map_err(|cause| error(format_args!("create {}: {}", dir.display(), go_text(&cause))))?;
        let Plan { base, segments } = &self.plan;
        log::info(
            "restoring backup",
            &[
                ("from", self.from.as_str().into()),
                ("base-revision", base.at.revision.into()),
                ("base-time", time_text(base.at.time_ms).into()),
                ("segments", segments.len().into()),
            ],
        );
        let mut reported = Instant::now();
        let report = |progress: Progress| {
            if reported.elapsed() < REPORT_EVERY {
                return;
            }
            reported = Instant::now();
            match progress {
                Progress::Base { written, size } => {
                    log::info("writing the base", &[("bytes", written.into()), ("of", size.into())]);
                }
                Progress::Entries(at) => log::info(
                    "applying entries",
                    &[("revision", at.revision.into()), ("time", time_text(at.time_ms).into())],
                ),
            }
        };
        let at = replay::restore(&self.objects, &self.plan, self.point, disk, to, report)
            .map_err(|cause| error(format_args!("{}: {cause}", self.from)))?;
        log::info(
            "restored state",
            &[("revision", at.revision.into()), ("last-write", time_text(at.time_ms).into())],
        );
        Ok(())
    }
}

impl fmt::Display for Archived {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_a_revision_or_a_time() {
        assert_eq!(point("42"), Ok(Point::Revision(42)));
        assert_eq!(point("2026-12-22T08:00:00Z"), Ok(Point::Time(1_797_926_400_000)));
        assert_eq!(point("2026-12-22T09:00:00.250+01:00"), Ok(Point::Time(1_797_926_400_250)));
        assert!(point("yesterday").is_err() && point("2026-12-22").is_err());
        assert_eq!(time_text(1_797_926_400_250), "2026-12-22T08:00:00Z");
    }
}
