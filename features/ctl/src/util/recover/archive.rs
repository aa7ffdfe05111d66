//! Writes the newest state of an archive that belongs to a member's log.

use std::path::Path;

use stanchion_backup::archive::{Archive, Point};
use stanchion_backup::evidence;
use stanchion_backup::lineage::LineageFile;
use stanchion_backup::name::{History, Position};
use stanchion_backup::objects::Objects;
use stanchion_backup::replay::restore;
use stanchion_backup::restore::{before_learners, restore_state};
use stanchion_mvcc::Applied;
use stanchion_replica::boot::Layout;

use super::log::Log;
use crate::archive_flags::Place;
use crate::failure::{Failure, error};
use crate::util::{Context, log};

type AnyError = Box<dyn std::error::Error>;

/// Writes the newest archived state of a member to `path`, and returns its last entry.
pub(super) fn write_newest(
    context: &Context,
    place: &Place,
    (layout, member): (&Layout, &Log),
    path: &Path,
) -> Result<Position, Failure> {
    let (target, keys) = place.open()?;
    let (objects, lineage) = (Objects::new(target, keys), LineageFile::new(context.disk.clone(), layout));
    let refused = |cause: AnyError| error(format_args!("{}: {cause}", place.from));
    let mut archive = Archive::read(&objects).map_err(error)?;
    let history = own_history(&objects, &archive, member, &lineage).map_err(refused)?;
    write(context, &objects, (&mut archive, history), member, path).map_err(refused)
}

pub(super) fn applied(at: Position) -> Applied {
    Applied { index: at.index, term: at.term }
}

/// Finds the newest restorable history that has the member's log.
fn own_history(
    objects: &Objects,
    archive: &Archive,
    member: &Log,
    lineage: &LineageFile,
) -> Result<History, AnyError> {
    let cluster_id = member.identity.map_or(0, |identity| identity.cluster_id);
    let entry = &|index| member.at(index).map(stanchion_raft::Entry::from);
    // The installation refuses a log that ends before the archive.
    let log = evidence::Log { cluster_id, last_index: u64::MAX, entry, lineage: lineage.read()? };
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
    member: &Log,
    path: &Path,
) -> Result<Position, AnyError> {
    let disk = &context.disk;
    let newest = restore_state(objects, archive, (Some(history), Point::Newest), disk, path, |_| {})?.at;
    // The proof of descent needs the end of the archive. A copy of the cluster has the same entries before a cut.
    if !member.has_entries_after(applied(newest)) {
        return Ok(newest);
    }
    for plan in before_learners(objects, &archive.plan_in(Some(history), Point::Newest)?)? {
        if member.has_entries_after(applied(plan.end())) {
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
