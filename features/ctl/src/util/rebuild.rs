//! `rebuild`: replaces the damaged database of a stopped member by the newest state of its archive.

use std::path::{Path, PathBuf};

use clap::Args;
use stanchion_backup::archive::{Archive, Point};
use stanchion_backup::evidence::Log;
use stanchion_backup::lineage::LineageFile;
use stanchion_backup::name::{History, Position};
use stanchion_backup::objects::Objects;
use stanchion_backup::replay::restore;
use stanchion_backup::restore::{before_learners, restore_state};
use stanchion_mvcc::Applied;
use stanchion_raft::Entry;
use stanchion_replica::boot::{BootError, Layout};
use stanchion_replica::repair::{self, Now};

use super::backup::now_ms;
use super::{Context, log};
use crate::archive_flags::Place;
use crate::failure::{Failure, error};

type AnyError = Box<dyn std::error::Error>;

#[derive(Debug, Args)]
pub(super) struct Rebuild {
    /// The data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: PathBuf,
    /// The directory of the log, if it is not in the data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
    #[command(flatten)]
    place: Place,
}

/// The log that an archived state must belong to.
pub(super) trait MemberLog {
    fn cluster_id(&self) -> u64;
    /// The entry at an index, if the log still has it.
    fn entry(&self, index: u64) -> Result<Option<Entry>, BootError>;
    /// Whether the log has all entries after `applied`.
    fn continues(&self, applied: Applied) -> Result<bool, BootError>;
}

impl MemberLog for repair::Rebuild {
    fn cluster_id(&self) -> u64 {
        self.identity().cluster_id
    }

    fn entry(&self, index: u64) -> Result<Option<Entry>, BootError> {
        repair::Rebuild::entry(self, index)
    }

    fn continues(&self, applied: Applied) -> Result<bool, BootError> {
        repair::Rebuild::continues(self, applied)
    }
}

pub(super) fn run(context: &Context, Rebuild { data_dir, wal_dir, place }: &Rebuild) -> Result<(), Failure> {
    let layout = Layout::new(data_dir, wal_dir.as_deref());
    let member = repair::Rebuild::open(context.disk.clone(), layout.clone());
    let member = member.map_err(|cause| {
        error(format_args!(
            "{cause}; a rebuild needs a stopped member with a sound log. Without one, use `util recover`"
        ))
    })?;
    let at = write_newest(context, place, (&layout, &member), &member.path())?;
    // Both databases had room, so the damaged one is kept.
    let now = Now { seconds: now_ms() / 1000, free: u64::MAX };
    let entries =
        member.install(applied(at), now).map_err(|cause| error(format_args!("{}: {cause}", place.from)))?;
    log::info(
        "rebuilt the database; the next start applies the rest of the log",
        &[("revision", at.revision.into()), ("later-entries", entries.into())],
    );
    Ok(())
}

/// Writes the newest archived state of a member to `path`, and returns its last entry.
pub(super) fn write_newest(
    context: &Context,
    place: &Place,
    (layout, member): (&Layout, &dyn MemberLog),
    path: &Path,
) -> Result<Position, Failure> {
    let (target, keys) = place.open()?;
    let (objects, lineage) = (Objects::new(target, keys), LineageFile::new(context.disk.clone(), layout));
    let refused = |cause: AnyError| error(format_args!("{}: {cause}", place.from));
    let mut archive = Archive::read(&objects).map_err(error)?;
    let history = own_history(&objects, &archive, member, &lineage).map_err(refused)?;
    write(context, &objects, (&mut archive, history), member, path).map_err(refused)
}

fn applied(at: Position) -> Applied {
    Applied { index: at.index, term: at.term }
}

/// Finds the newest restorable history that has the member's log.
fn own_history(
    objects: &Objects,
    archive: &Archive,
    member: &dyn MemberLog,
    lineage: &LineageFile,
) -> Result<History, AnyError> {
    let cluster_id = member.cluster_id();
    let unreadable = |cause: &_| log::warn("the log cannot be read", &[("error", format!("{cause}").into())]);
    let entry = &|index| member.entry(index).inspect_err(unreadable).ok()?;
    // The installation refuses a log that ends before the archive.
    let log = Log { cluster_id, last_index: u64::MAX, entry, lineage: lineage.read()? };
    let is_usable = |history: &History| {
        history.cluster_id == cluster_id && archive.plan_in(Some(*history), Point::Newest).is_ok()
    };
    let usable: Vec<History> = archive.histories().rev().filter(is_usable).collect();
    for history in &usable {
        if log.continues(objects, archive, *history)? {
            return Ok(*history);
        }
    }
    Err(if usable.is_empty() {
        format!("it has no state of the cluster {cluster_id:x}").into()
    } else {
        "the member's log lacks its last entries: it belongs to a copy of the cluster, or to the cluster before an empty start. \
         Set --from to the member's --backup-to"
            .into()
    })
}

/// Writes the new database, and returns its last entry.
///
/// It ends before the first request to add a learner. The member then accepts or refuses this request as it did before.
fn write(
    context: &Context,
    objects: &Objects,
    (archive, history): (&mut Archive, History),
    member: &dyn MemberLog,
    path: &Path,
) -> Result<Position, AnyError> {
    let disk = &context.disk;
    let newest = restore_state(objects, archive, (Some(history), Point::Newest), disk, path, |_| {})?.at;
    // The proof of descent needs the end of the archive. A copy of the cluster has the same entries before a cut.
    if !member.continues(applied(newest))? {
        return Ok(newest);
    }
    for plan in before_learners(objects, &archive.plan_in(Some(history), Point::Newest)?)? {
        if member.continues(applied(plan.end()))? {
            disk.remove_file(path)?;
            return Ok(restore(objects, &plan, Point::Newest, disk, path, |_| {})?);
        }
        log::warn(
            "the log no longer has a request to add a learner, which counts as accepted; check `ctl member list` after the start",
            &[("after-index", plan.end().index.into())],
        );
    }
    Ok(newest)
}
