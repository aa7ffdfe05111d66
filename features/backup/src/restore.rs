//! Restore of any state of an archive, also around damaged objects, and the revisions and identity of the new cluster.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use ring::digest::{Context, SHA256};
use stanchion_disk::Disk;
use stanchion_mvcc::RecordEditor;
use stanchion_mvcc::schema::{self, ReadRecords as _, Table};
use stanchion_raft::{Entry, EntryType};
use stanchion_replica::membership::Change;

use crate::archive::{Archive, Plan, Point};
use crate::name::{History, Name, Position};
use crate::objects::Objects;
use crate::replay::{Error, Progress, restore};

/// Number of revisions that a restore skips by default.
pub const SKIPPED_REVISIONS: i64 = 1_000_000_000;

/// A restored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Its history.
    pub history: History,
    /// Its last entry.
    pub at: Position,
}

/// Restores a state of one history, or of any one, as the database file `path`, which must not exist. If an object is unusable,
/// it is excluded from `archive`, and the restore begins again with other objects for the same state.
///
/// # Errors
/// [`Error`]. The file is missing or unusable then.
pub fn restore_state(
    objects: &Objects,
    archive: &mut Archive,
    (only, point): (Option<History>, Point),
    disk: &Arc<dyn Disk>,
    path: &Path,
    mut progress: impl FnMut(Progress),
) -> Result<Restored, Error> {
    let mut failed: Vec<(Name, String)> = Vec::new();
    loop {
        let plan = archive.plan_in(only, point)?;
        progress(Progress::Planned { base: plan.base, segments: plan.segments.len() });
        let error = match restore(objects, &plan, point, disk, path, &mut progress) {
            Ok(at) => return Ok(Restored { history: plan.base.history, at }),
            Err(error) => error,
        };
        let Some(name) = error.object() else { return Err(error) };
        if disk.exists(path)? {
            disk.remove_file(path)?;
        }
        if matches!(error, Error::Read { .. }) {
            // The leader may have merged the object meanwhile.
            *archive = Archive::read(objects)?;
        }
        failed.push((name, error.to_string()));
        failed.iter().for_each(|(name, reason)| archive.exclude(*name, reason.clone()));
        if error.lacks_key() && archive.plan_in(only, point).is_err() {
            return Err(error);
        }
        progress(Progress::Unusable(error.to_string()));
    }
}

/// The parts of a plan that end before a request to add a learner, shortest first.
///
/// The log does not show whether the cluster has refused such a request: that depends on `--max-learners`. A restore accepts it.
///
/// # Errors
/// A segment cannot be read.
pub fn before_learners(objects: &Objects, plan: &Plan) -> Result<Vec<Plan>, Error> {
    let adds_learner = |entry: &Entry| {
        entry.index > plan.base.at.index
            && entry.entry_type != EntryType::Normal
            && matches!(Change::read(entry.data.clone()), Ok((_, Change::Add(member))) if member.is_learner)
    };
    let (mut parts, mut count) = (Vec::new(), 0);
    objects.segments(plan.segments.iter().copied(), |_, batches| {
        if batches?.iter().flat_map(|batch| &batch.entries).any(adds_learner) {
            parts.push(Plan { base: plan.base, segments: plan.segments[..count].to_vec() });
        }
        count += 1;
        Ok::<_, Error>(ControlFlow::Continue(()))
    })?;
    Ok(parts)
}

/// Number of revisions to skip after `revision`, so that the new cluster begins far above all revisions up to `highest`.
///
/// The result is a multiple of [`SKIPPED_REVISIONS`]. Machines that restore one state while the archive grows therefore agree.
#[must_use]
pub fn revisions_to_skip(revision: i64, highest: i64) -> i64 {
    let needed = highest.saturating_sub(revision).max(0).saturating_add(SKIPPED_REVISIONS / 2);
    (needed / SKIPPED_REVISIONS + 1).saturating_mul(SKIPPED_REVISIONS)
}

/// A text that is equal for the restored databases at `path` only if their members would serve the same data. `timeline` is that of
/// the state's history, and `skipped` the number of revisions that the member skips.
///
/// # Errors
/// [`Error::Store`].
pub fn fingerprint(
    disk: &Arc<dyn Disk>,
    path: &Path,
    timeline: History,
    revision: i64,
    skipped: i64,
) -> Result<String, Error> {
    let records = RecordEditor::open(disk.clone(), path, None)?;
    // Timeline and revision determine the keys. Skipped revisions compact all others.
    let compacted = if skipped == 0 { schema::scheduled_compaction(&records)? } else { None };
    let mut hash = Context::new(&SHA256);
    hash.update(format!("{timeline} {revision} {skipped} {}", compacted.unwrap_or(0)).as_bytes());
    for table in [Table::Alarm, Table::Auth, Table::AuthRoles, Table::AuthUsers, Table::Lease] {
        for (key, value) in records.records(table)? {
            hash.update(format!(" {} {} {} ", table.name(), key.len(), value.len()).as_bytes());
            hash.update(&key);
            hash.update(&value);
        }
    }
    Ok(hex::encode(&hash.finish().as_ref()[..8]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_continues_above_all_earlier_ones() {
        assert_eq!(revisions_to_skip(7, 7), SKIPPED_REVISIONS);
        assert_eq!(revisions_to_skip(7, 5_000_000), SKIPPED_REVISIONS);
        assert_eq!(revisions_to_skip(7, SKIPPED_REVISIONS + 47), 2 * SKIPPED_REVISIONS);
        assert_eq!(revisions_to_skip(90, SKIPPED_REVISIONS + 47), 2 * SKIPPED_REVISIONS);
        assert_eq!(revisions_to_skip(7, i64::MAX), i64::MAX);
    }
}
