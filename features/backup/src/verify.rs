//! Checks of an archive that read its objects: all of them, those that a pruning relies on, or those of a trial restore.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::KvHash;

use crate::archive::{Archive, Point, Pruning, Retention};
use crate::format::decode_hash;
use crate::name::{History, Name, Position};
use crate::note::Kind;
use crate::objects::Objects;
use crate::replay::{Error, Replay};
use crate::restore::restore_state;

/// Reads all bases and segments of one history, or of all, and excludes the unusable ones. Returns the number of read ones.
///
/// # Errors
/// The target cannot be listed.
pub fn read_all(objects: &Objects, archive: &mut Archive, only: Option<History>) -> Result<usize, Error> {
    let (mut count, mut failed) = (0, Vec::new());
    for history in archive.histories().filter(|history| only.is_none_or(|only| only == *history)) {
        let mut check = |name, error: Option<Error>| {
            count += 1;
            failed.extend(error.map(|error| (name, error)));
        };
        for base in archive.bases(history) {
            check(Name::Complete(base), objects.base(&base, |_, _| Ok(())).err());
        }
        let Ok(()) = objects.segments(archive.segments(history), |segment, read| {
            check(Name::Segment(segment), read.err());
            Ok::<_, Infallible>(ControlFlow::Continue(()))
        });
    }
    if failed.iter().any(|(_, error)| matches!(error, Error::Read { .. })) {
        // The leader may have merged or pruned the object meanwhile.
        *archive = Archive::read(objects)?;
        let listed: std::collections::BTreeSet<Name> = archive.names().collect();
        failed.retain(|(name, _)| listed.contains(name));
    }
    failed.into_iter().for_each(|(name, error)| archive.exclude(name, error.to_string()));
    Ok(count)
}

/// Finds the objects that no retained state needs. Reads the bases that replace them, and keeps an older base in the
/// place of an unusable one.
pub fn safe_pruning(
    objects: &Objects,
    archive: &mut Archive,
    retention: Retention,
    may_prune: impl Fn(History) -> bool,
) -> Pruning {
    loop {
        let pruning = archive.obsolete(retention, &may_prune);
        let unusable = |base| Some((base, objects.base(base, |_, _| Ok(())).err()?));
        match pruning.relies_on.iter().find_map(unusable) {
            Some((base, error)) => archive.exclude(Name::Complete(*base), error.to_string()),
            None => return pruning,
        }
    }
}

/// Result of a trial restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    /// The hash that the cluster has recorded and the restored state has.
    pub hash: KvHash,
    /// The newest state, up to which the trial went on.
    pub end: Position,
}

/// Restores the state of the newest hash that the cluster has recorded, compares it, and goes on to the newest state of the history.
/// `path` must not exist, and contains a database afterwards.
///
/// # Errors
/// [`Error`], such as [`Error::Hash`] and [`Error::NoHash`].
pub fn trial(
    objects: &Objects,
    archive: &mut Archive,
    only: Option<History>,
    disk: &Arc<dyn Disk>,
    path: &Path,
) -> Result<Trial, Error> {
    let (history, recorded) = match newest_hash(objects, archive, only) {
        // The leader may have replaced the hash since the listing.
        Err(Error::Read { .. }) => {
            *archive = Archive::read(objects)?;
            newest_hash(objects, archive, only)?
        }
        read => read?,
    };
    let point = Point::Revision(recorded.revision);
    let restored = restore_state(objects, archive, (Some(history), point), disk, path, |_| {})?;
    let mut replay = Replay::open(disk.clone(), path, restored.at.time_ms, false)?;
    let store = replay.applier().store();
    // Compactions have no revision, so the cluster may have applied one after the write.
    if store.compact_revision() < recorded.compact_revision {
        store.compact(recorded.compact_revision)?;
    }
    let found = store.read().hash_kv(0)?;
    if found != recorded {
        return Err(Error::Hash { recorded, found });
    }
    replay.follow(objects, &archive.chain(history, restored.at.index), Point::Newest, |_| {})?;
    Ok(Trial { hash: recorded, end: replay.at() })
}

fn newest_hash(
    objects: &Objects,
    archive: &Archive,
    only: Option<History>,
) -> Result<(History, KvHash), Error> {
    let history = archive.plan_in(only, Point::Newest)?.base.history;
    let name = Name::Note(archive.notes(history).rfind(|note| note.kind == Kind::Hash).ok_or(Error::NoHash)?);
    Ok((history, decode_hash(objects.read(name)?).map_err(|cause| Error::damaged(name, cause))?))
}
