//! Reads old states and deletions from the archive of a continuous backup. All calls block.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use stanchion_backup::archive::{Archive, Period, Plan, Point, Unreachable};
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
/// Remedy for an archive that does not belong to the cluster.
pub(super) const OTHER_CLUSTER: &str = "Check --from and --endpoints. To copy keys from the archive of another cluster, use \
                                        `util restore`, `export` and `import`";

/// The archive of the cluster.
pub(super) struct Backup {
    from: String,
    archive: Archive,
    objects: Objects,
    /// The newest history of the cluster. The archive is reduced to it and its ancestors.
    own: History,
}

impl Backup {
    /// Opens an archive, and restores the last state with this cluster id as the file `path`. The caller must compare it with the
    /// cluster: in the archive of another one, revisions and keys mean something else.
    pub(super) fn open(place: &Place, cluster_id: u64, path: &Path) -> Result<(Backup, State), Failure> {
        let (target, keys) = place.open()?;
        let (from, objects) = (place.from.clone(), Objects::new(target, keys));
        let archive = Archive::read(&objects).map_err(error)?;
        let last = |archive: &Archive| {
            archive.periods().into_iter().rfind(|period| period.history.cluster_id == cluster_id)
        };
        let Some(mut period) = last(&archive) else {
            return Err(match archive.problems_of(|history| history.cluster_id == cluster_id).next() {
                Some(problem) => error(format_args!("{from}: {problem}")),
                None => {
                    error(format_args!("{from} has no state of the cluster {cluster_id:x}. {OTHER_CLUSTER}"))
                }
            });
        };
        let mut backup = Backup { from, archive, objects, own: period.history };
        let state = loop {
            match backup.restore((Some(period.history), Point::Revision(period.to.revision)), b"", path) {
                Ok(state) => break state,
                // The restore may have found damage, which ends the period earlier.
                Err(failure) => {
                    period = last(&backup.archive).filter(|left| *left != period).ok_or(failure)?
                }
            }
        };
        // The open database stays readable, and its space is free again when it is closed.
        RealDisk.remove_file(path).map_err(error)?;
        backup.own = period.history;
        Ok((backup, state))
    }

    /// Reduces the archive to the cluster's history and its ancestors.
    fn keep_ancestors(&mut self) {
        let (archive, own) = (&self.archive, self.own);
        let first = archive.bases(own).next().map_or(0, |base| base.at.revision);
        // Format 1 records no ancestors. Gaps keep or raise the revision, and an empty start lowers it.
        let is_ancestor = |other: &History| {
            archive.descent(*other).root == archive.descent(own).root
                || archive.is_related(own, *other)
                    && archive.end(*other).is_some_and(|end| end.revision <= first)
        };
        let kept: BTreeSet<History> =
            archive.histories().filter(|other| *other <= own).filter(is_ancestor).collect();
        self.archive.retain(|history| kept.contains(&history));
    }

    /// The revision from which the numbers of a history mean other states in the cluster, if it has left that history's log.
    fn left_at(&self, history: History) -> Option<i64> {
        let timeline = |history| self.archive.descent(history).timeline;
        let later = self
            .archive
            .histories()
            .filter(|other| *other > history && timeline(*other) != timeline(history));
        later.filter_map(|other| Some(self.archive.bases(other).next()?.at.revision)).min()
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
        self.keep_ancestors();
        if let (Point::Revision(revision), Ok(plan)) = (point, self.archive.plan(point))
            && self.left_at(plan.base.history).is_some_and(|left| revision >= left)
        {
            return Err(self.failed(format_args!(
                "it lacks revision {revision} of this cluster; the abandoned history {} has another state with this number",
                plan.base.history
            )));
        }
        if let Point::Time(time_ms) = point
            && let Err(cause @ Unreachable::Future { .. }) = self.archive.check_time(time_ms, super::now_ms())
        {
            return Err(self.failed(cause));
        }
        self.restore((None, point), prefix, &dir.join("db"))
    }

    fn restore(
        &mut self,
        (only, point): (Option<History>, Point),
        prefix: &[u8],
        path: &Path,
    ) -> Result<State, Failure> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let restored = restore_state(&self.objects, &mut self.archive, (only, point), &disk, path, |_| {});
        let Restored { at, .. } = restored.map_err(|cause| match cause {
            replay::Error::Unreachable(_) => {
                self.failed(format_args!("{cause}; `util backup list` shows the states that can be restored"))
            }
            _ => self.failed(cause),
        })?;
        let (store, _) = Store::open(disk, path, &StoreOptions::default()).map_err(error)?;
        let revision = if let Point::Revision(revision) = point { revision } else { at.revision };
        Ok(State { store, revision, next: Some(prefix.to_vec()), end: prefix_end(prefix).to_vec() })
    }

    /// Finds the deletions from `since_ms` on, by applying the archived log to a database in the directory `dir`.
    ///
    /// A deletion is listed only if the revision before it selects its state. The cluster has the revisions from `compacted` on.
    pub(super) fn deletions(
        &mut self,
        (since_ms, compacted): (u64, i64),
        prefix: &[u8],
        dir: &Path,
    ) -> Result<Deletions, Failure> {
        self.keep_ancestors();
        let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(RealDisk), dir.join("db"));
        let (prefix, mut all) = (Prefix::new(prefix), Deletions::after(i64::MAX));
        let mut previous = None;
        for plan in self.logs(since_ms) {
            let last = self.left_at(plan.base.history).map_or(i64::MAX, |left| left.min(compacted));
            let end = plan.end().revision.min(last);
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
            found.truncate(last);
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
        let mut next = self.next.take();
        let page = self.page(&mut next, &self.end);
        self.next = next;
        page
    }

    /// Returns the pairs from `next` on and before `end`, and advances `next`. Returns `None` after the last one.
    pub(super) fn page(
        &self,
        next: &mut Option<Vec<u8>>,
        end: &[u8],
    ) -> Result<Option<Vec<KeyValue>>, Failure> {
        let Some(first) = next.take() else { return Ok(None) };
        let (pairs, has_more) = self.pairs(&first, end, PAGE_KEYS)?;
        *next = pairs.last().filter(|_| has_more).map(|last| [&last.key[..], &[0]].concat());
        Ok(Some(pairs))
    }

    /// Returns the first pairs of a range in the form of a request, and whether it has more.
    pub(super) fn pairs(
        &self,
        first: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<(Vec<KeyValue>, bool), Failure> {
        let options = RangeOptions { revision: self.revision, limit, ..RangeOptions::default() };
        let found = self.store.read().range(KeyRange::from_request(first, end), &options).map_err(error)?;
        Ok((found.rows.iter().map(KeyValue::decode).collect::<Result<_, _>>().map_err(error)?, found.more))
    }

    /// Returns the first keys that the last revision has changed.
    pub(super) fn last_keys(&self, limit: usize) -> Result<Vec<Vec<u8>>, Failure> {
        let history = self.store.read().history(Prefix::new(b"").range(), self.revision, 1).map_err(error)?;
        // A restore skips revisions with a put of the empty key, which no request may name.
        let events = history.events.iter().filter(|event| !event.key.is_empty());
        Ok(events.take(limit).map(|event| event.key.to_vec()).collect())
    }
}
