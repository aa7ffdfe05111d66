//! Reads old states and deletions from the archive of a continuous backup. All calls block.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use stanchion_backup::archive::{Archive, Period, Plan, Point};
use stanchion_backup::name::History;
use stanchion_backup::note::Cause;
use stanchion_backup::replay::{self, Objects, Replay};
use stanchion_backup::restore::{Restored, restore_state};
use stanchion_client::prefix_end;
use stanchion_client::proto::KeyValue;
use stanchion_disk::{Disk, RealDisk};
use stanchion_mvcc::{KeyRange, Prefix, RangeOptions, Store, StoreOptions};

use super::list::Deletions;
use crate::archive_flags::Place;
use crate::failure::{Failure, error};

/// Number of pairs that are read at once.
const PAGE_KEYS: usize = 1000;

/// The archive of the cluster.
pub(super) struct Backup {
    from: String,
    archive: Archive,
    objects: Objects,
}

impl Backup {
    /// Opens an archive. Refuses that of another cluster, in which revisions and keys mean something else.
    pub(super) fn open(place: &Place, cluster_id: u64) -> Result<Backup, Failure> {
        let (target, keys) = place.open()?;
        let objects = Objects::new(target, keys);
        let archive = Archive::read(&objects).map_err(error)?;
        let is_own =
            |history: History| history.cluster_id == cluster_id && archive.bases(history).next().is_some();
        if !archive.histories().any(is_own) {
            return Err(error(format_args!(
                "{} has no state of the cluster {cluster_id:x}; check --from and --endpoints. To copy keys from the \
                 archive of another cluster, use `util restore`, `export` and `import`",
                place.from
            )));
        }
        if let Some(problem) = archive.problems().next().filter(|_| archive.periods().is_empty()) {
            return Err(error(format_args!("{}: {problem}", place.from)));
        }
        Ok(Backup { from: place.from.clone(), archive, objects })
    }

    fn failed(&self, cause: impl std::fmt::Display) -> Failure {
        error(format_args!("{}: {cause}", self.from))
    }

    /// Returns the objects for all states from `since_ms` on.
    fn logs(&self, since_ms: u64) -> Vec<Plan> {
        let periods = self.archive.periods().into_iter().filter(|period| period.to.time_ms >= since_ms);
        let log = |period: Period| {
            let base =
                self.archive.plan_within(&period, Point::Time(since_ms.max(period.from.time_ms)))?.base;
            Some(Plan { base, segments: self.archive.chain(base.history, base.at.index) })
        };
        periods.filter_map(log).collect()
    }

    /// Restores a state as a database in the directory `dir`.
    pub(super) fn state(&mut self, point: Point, prefix: &[u8], dir: &Path) -> Result<State, Failure> {
        let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(RealDisk), dir.join("db"));
        let restored = restore_state(&self.objects, &mut self.archive, (None, point), &disk, &path, |_| {});
        let Restored { at, .. } = restored.map_err(|cause| match cause {
            replay::Error::Unreachable(_) => {
                self.failed(format_args!("{cause}; `util backup list` shows the states that can be restored"))
            }
            _ => self.failed(cause),
        })?;
        let (store, _) = Store::open(disk, &path, &StoreOptions::default()).map_err(error)?;
        let revision = if let Point::Revision(revision) = point { revision } else { at.revision };
        Ok(State { store, revision, next: Some(prefix.to_vec()), end: prefix_end(prefix).to_vec() })
    }

    /// Finds the deletions from `since_ms` on, by applying the archived log to a database in the directory `dir`.
    pub(super) fn deletions(&self, since_ms: u64, prefix: &[u8], dir: &Path) -> Result<Deletions, Failure> {
        let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(RealDisk), dir.join("db"));
        let (prefix, mut all) = (Prefix::new(prefix), Deletions::after(i64::MAX));
        let mut previous = None;
        for plan in self.logs(since_ms) {
            let end = plan.end().revision;
            let Plan { base, segments } = plan;
            // Two histories may contain the same revision.
            let mut found = Deletions::after(i64::MAX);
            let mut search = || {
                replay::write_base(&self.objects, &*disk, &path, &base, |_| {})?;
                let mut replay = Replay::begin(disk.clone(), &path, &base, false)?;
                disk.remove_file(&path)?;
                let mut next = replay.at().revision + 1;
                self.objects.segments(segments.iter().copied(), |_, batches| {
                    for batch in batches? {
                        let (time_ms, mut read) = (batch.time_ms, Ok(()));
                        // The next request may be a compaction, which removes the events.
                        replay.apply(vec![batch], Point::Newest, |applier, _| {
                            if time_ms < since_ms {
                                next = applier.store().revision() + 1;
                            } else if read.is_ok() {
                                read = note(applier.store(), &prefix, &mut next, time_ms, &mut found);
                            }
                        })?;
                        read?;
                    }
                    Ok::<_, replay::Error>(ControlFlow::Continue(()))
                })
            };
            search().map_err(|cause| self.failed(cause))?;
            // A restore skips revisions, which then have never existed.
            let is_restored = matches!(self.archive.origin(base.history), Some((Cause::Restore, _)));
            let after = match previous.replace((base.history, end)) {
                Some((history, last)) if is_restored && history != base.history => last.min(found.after),
                Some(_) => base.at.revision,
                None => found.after,
            };
            found.spans.push((after.min(end), end));
            all.join(found);
        }
        if previous.is_none() {
            // The backup has stopped before `since_ms`.
            all.spans
                .extend(self.archive.periods().last().map(|period| (period.to.revision, period.to.revision)));
        }
        all.problems.extend(self.archive.problems().map(str::to_owned));
        Ok(all)
    }
}

/// Adds the deletions from revision `next` on to `all`, and advances `next`.
fn note(
    store: &Store,
    prefix: &Prefix,
    next: &mut i64,
    time_ms: u64,
    all: &mut Deletions,
) -> stanchion_mvcc::Result<()> {
    while *next <= store.revision() {
        all.after = all.after.min(*next - 1);
        let history = store.read().history(prefix.range(), *next, usize::MAX)?;
        let deleted = history.events.iter().filter(|event| event.delete);
        deleted.for_each(|event| all.add(event.revision.main, &event.key, Some(time_ms)));
        *next = history.next;
    }
    Ok(())
}

/// The pairs of a restored state.
pub(super) struct State {
    store: Store,
    pub(super) revision: i64,
    /// First key of the next page; `None` after the last page.
    next: Option<Vec<u8>>,
    end: Vec<u8>,
}

impl State {
    /// Returns the next pairs, or `None` after the last one.
    pub(super) fn next(&mut self) -> Result<Option<Vec<KeyValue>>, Failure> {
        let Some(first) = self.next.take() else { return Ok(None) };
        let options = RangeOptions { revision: self.revision, limit: PAGE_KEYS, ..RangeOptions::default() };
        let found =
            self.store.read().range(KeyRange::from_request(&first, &self.end), &options).map_err(error)?;
        let pairs: Vec<_> =
            found.rows.iter().map(KeyValue::decode).collect::<Result<_, _>>().map_err(error)?;
        self.next = pairs.last().filter(|_| found.more).map(|last| [&last.key[..], &[0]].concat());
        Ok(Some(pairs))
    }
}
