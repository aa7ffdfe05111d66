//! `restore`: creates the data directory of a new member from any state of a continuous backup.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use stanchion_backup::archive::{Archive, Point, Unreachable};
use stanchion_backup::lineage::{Lineage, LineageFile};
use stanchion_backup::name::{History, Position};
use stanchion_backup::objects::Objects;
use stanchion_backup::replay::{Error, Progress};
use stanchion_backup::restore::{Restored, fingerprint, restore_state, revisions_to_skip};
use stanchion_backup::when::{parse_time, time_text};
use stanchion_disk::Disk;
use stanchion_replica::boot::Layout;
use stanchion_snap::DIR_MODE;
use stanchion_wal::{Options, Prepare};

use super::{NewMember, Source, check_places, make, plan};
use crate::archive_flags::Place;
use crate::failure::Failure;
use crate::output::go_text;
use crate::util::backup::now_ms;
use crate::util::{Context, error, log};

/// Time between two log lines about the progress.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// Distance from now within which a number can mean seconds since 1970, in milliseconds.
const RECENT_MS: u64 = 3 * 365 * 24 * 60 * 60 * 1000;

#[derive(Debug, Args)]
pub(in crate::util) struct Restore {
    #[command(flatten)]
    place: Place,
    /// State to restore: a revision, or a time such as 2026-12-22T08:00:00Z, the local times '2026-12-22 09:00' and
    /// 2026-12-22, '10m ago' or @1797926400. Default: the newest one.
    #[arg(long, value_name = "TIME|REVISION", value_parser = point)]
    at: Option<Point>,
    /// With a revision: the index of the last log entry to apply, as an earlier restore has printed it.
    #[arg(long, value_name = "INDEX", requires = "at")]
    entry: Option<u64>,
    /// Take the state from this history of `backup list`. Default: the newest one that has it.
    #[arg(long, value_name = "HISTORY")]
    history: Option<History>,
    #[command(flatten)]
    member: NewMember,
    /// Skip this number of revisions and mark all before as compacted, so that clients that know later revisions detect the
    /// restore. Default: the multiple of 1000000000 that leads above all revisions in the archive.
    #[arg(long, value_name = "REVISIONS")]
    bump_revision: Option<u64>,
}

fn point(text: &str) -> Result<Point, String> {
    match text.parse() {
        Ok(revision) => Ok(Point::Revision(revision)),
        Err(_) => parse_time(text, now_ms()).map(Point::Time).map_err(|cause| cause.to_string()),
    }
}

impl Restore {
    /// The selected state. A number is a revision, unless the archive has no such revision and the number is a recent time.
    fn point(&self, archive: &Archive, now_ms: u64) -> Result<Point, Failure> {
        match (self.at.unwrap_or(Point::Newest), self.entry) {
            (Point::Revision(revision), Some(index)) => {
                let has = |point| archive.histories().any(|history| archive.spans(history, point));
                let point = Point::Entry { revision, index };
                if has(Point::Revision(revision)) && !has(point) {
                    return Err(error(format_args!(
                        "entry {index} does not belong to revision {revision}; copy all `flags-for-other-members` of the first restore"
                    )));
                }
                Ok(point)
            }
            (_, Some(_)) => Err(error("--entry needs a revision as --at")),
            (point @ Point::Revision(number), None) => {
                let time_ms = u64::try_from(number).unwrap_or(0).saturating_mul(1000);
                let is_revision = archive.histories().any(|history| archive.spans(history, point));
                Ok(if !is_revision && time_ms.abs_diff(now_ms) < RECENT_MS {
                    Point::Time(time_ms)
                } else {
                    point
                })
            }
            (point, None) => Ok(point),
        }
    }
}

/// A state of an archive.
#[derive(Debug)]
pub(super) struct Archived {
    from: String,
    objects: Objects,
    archive: RefCell<Archive>,
    selected: (Option<History>, Point),
    /// Whether the user has set the number of revisions to skip.
    has_bump: bool,
}

/// Settings that all members of a restored state share.
#[derive(Debug)]
pub(super) struct Founding {
    /// Part of the cluster's token, so that members with other states belong to another cluster.
    pub(super) fingerprint: String,
    pub(super) skip_revisions: Option<i64>,
}

pub(in crate::util) fn run(context: &Context, restore: &Restore) -> Result<(), Failure> {
    if restore.member.is_kept(&*context.disk) {
        return Ok(());
    }
    let (target, keys) = restore.place.open()?;
    let (from, objects) = (&restore.place.from, Objects::new(target, keys));
    let archive = Archive::read(&objects).map_err(error)?;
    let point = restore.point(&archive, now_ms())?;
    let unreachable = |cause: Unreachable| refused(from, &cause.into());
    let planned = archive.plan_in(restore.history, point);
    if let Point::Time(time_ms) = point {
        log::info("selected time", &[("at", time_text(time_ms).into())]);
        if restore.history.is_none() {
            archive.check_time(time_ms, now_ms()).map_err(unreachable)?;
        }
        let silence = planned.as_ref().ok().and_then(|plan| archive.silence_at(plan.base.history, time_ms));
        if let Some((from_ms, to_ms)) = silence {
            log::warn(
                "nothing was archived around this time, so the state is the last one before; it is wrong if a clock has jumped",
                &[("from", time_text(from_ms).into()), ("to", time_text(to_ms).into())],
            );
        }
    }
    planned.map_err(unreachable)?;
    for problem in archive.problems() {
        log::warn("an object is unusable", &[("error", problem.into())]);
    }
    if let Some((history, end)) = archive.unfinished().filter(|_| point == Point::Newest) {
        let fields = [("history", history.to_string().into()), ("revision", end.revision.into())];
        log::warn("later writes cannot be restored, because their history has no complete base", &fields);
    }
    if let Some((history, end)) =
        archive.before_fork().filter(|_| point == Point::Newest && restore.history.is_none())
    {
        log::warn(
            "the newest state comes from a fork, such as a start from an earlier disk; --history selects the data before it",
            &[
                ("history", history.to_string().into()),
                ("revision", end.revision.into()),
                ("until", time_text(end.time_ms).into()),
            ],
        );
    }
    let archived = Archived {
        from: from.clone(),
        objects,
        archive: RefCell::new(archive),
        selected: (restore.history, point),
        has_bump: restore.bump_revision.is_some(),
    };
    let plan =
        plan(&restore.member, Source::Archive(Box::new(archived)), restore.bump_revision.unwrap_or(0))?;
    check_places(&*context.disk, &plan)?;
    make(&context.disk, &plan, Options::default().prepare(Prepare::OnDemand))?;
    log::info("restored member", &[("data-dir", plan.data_dir.display().to_string().into())]);
    Ok(())
}

fn refused(from: &str, cause: &Error) -> Failure {
    match cause {
        Error::Unreachable(_) => {
            error(format_args!("{from}: {cause}; `util backup list` shows the states that can be restored"))
        }
        _ => error(format_args!("{from}: {cause}")),
    }
}

impl Archived {
    /// Writes the database and the member's lineage. Every object is verified before its content is used.
    pub(super) fn write(
        &self,
        disk: &Arc<dyn Disk>,
        layout: &Layout,
        skip_revisions: Option<i64>,
    ) -> Result<Founding, Failure> {
        let failed = |cause| error(format_args!("write {}: {}", layout.snap.display(), go_text(&cause)));
        disk.create_dir_all(&layout.snap, DIR_MODE).map_err(failed)?;
        let archive = &mut *self.archive.borrow_mut();
        let mut reported = Instant::now();
        let report = |progress| self.report(progress, &mut reported);
        let restored = restore_state(&self.objects, archive, self.selected, disk, &layout.db, report);
        let Restored { history, at } = restored.map_err(|cause| refused(&self.from, &cause))?;
        let skipped = self.skipped(at, archive.highest_revision(), skip_revisions);
        let fingerprint =
            fingerprint(disk, &layout.db, archive.descent(history).timeline, at.revision, skipped);
        let fingerprint = fingerprint.map_err(error)?;
        let replaced = archive.descent(archive.head().unwrap_or(history));
        LineageFile::new(disk.clone(), layout).write(Lineage::Restored(replaced)).map_err(failed)?;
        let flags = format!(
            "--history {history} --at {} --entry {} --bump-revision {skipped}",
            at.revision, at.index
        );
        log::info(
            "restored state",
            &[
                ("revision", at.revision.into()),
                ("last-write", time_text(at.time_ms).into()),
                ("history", history.to_string().into()),
                ("flags-for-other-members", flags.into()),
            ],
        );
        Ok(Founding { fingerprint, skip_revisions: (skipped > 0).then_some(skipped) })
    }

    /// Number of revisions to skip after the state `at`. Clients may have seen those up to `highest`.
    fn skipped(&self, at: Position, highest: i64, requested: Option<i64>) -> i64 {
        if !self.has_bump {
            return revisions_to_skip(at.revision, highest);
        }
        let skipped = requested.unwrap_or(0);
        if at.revision.saturating_add(skipped) < highest {
            let fields = [("highest-archived-revision", highest.into()), ("bump-revision", skipped.into())];
            log::warn("the new cluster will repeat revisions that the archive has", &fields);
        }
        skipped
    }

    fn report(&self, progress: Progress, reported: &mut Instant) {
        match progress {
            Progress::Planned { base, segments } => log::info(
                "restoring backup",
                &[
                    ("from", self.from.as_str().into()),
                    ("base-revision", base.at.revision.into()),
                    ("base-time", time_text(base.at.time_ms).into()),
                    ("segments", segments.into()),
                ],
            ),
            Progress::Unusable(cause) => {
                log::warn("an object is unusable; looking for others", &[("error", cause.into())])
            }
            _ if reported.elapsed() < REPORT_EVERY => return,
            Progress::Base { written, size } => {
                log::info("writing the base", &[("bytes", written.into()), ("of", size.into())]);
            }
            Progress::Entries(at) => log::info(
                "applying entries",
                &[("revision", at.revision.into()), ("time", time_text(at.time_ms).into())],
            ),
        }
        *reported = Instant::now();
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
        assert_eq!(point("@1797926400"), Ok(Point::Time(1_797_926_400_000)));
        assert!(matches!(point("2026-12-22"), Ok(Point::Time(_))) && point("yesterday").is_err());
    }
}
