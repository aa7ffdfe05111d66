//! Reads old states and deletions from the archive of a continuous backup. All calls block.

use std::path::Path;
use std::sync::Arc;

use prost::Message as _;
use stanchion_backup::archive::{Archive, Period, Plan, Point};
use stanchion_backup::name::Name;
use stanchion_backup::replay::{self, Objects, Replay};
use stanchion_client::prefix_end;
use stanchion_client::proto::KeyValue;
use stanchion_disk::{Disk, RealDisk};
use stanchion_mvcc::{KeyRange, Prefix, RangeOptions, Store, StoreOptions};

use super::list::Deletions;
use crate::failure::{Failure, error};
use crate::util::Place;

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
        let names = target.list("", "").map_err(error)?;
        let archive = Archive::new(names.iter().map(String::as_str));
        if archive.newest_bases(cluster_id).next().is_none() {
            return Err(error(format_args!(
                "{} has no state of the cluster {cluster_id:x}; check --from and --endpoints. To copy keys from the \
                 archive of another cluster, use `util restore`, `export` and `import`",
                place.from
            )));
        }
        Ok(Backup { from: place.from.clone(), archive, objects: Objects::new(target, keys) })
    }

    fn failed(&self, cause: impl std::fmt::Display) -> Failure {
        error(format_args!("{}: {cause}", self.from))
    }

    fn plan(&self, point: Point) -> Result<Plan, Failure> {
        let remedy = "`util backup list` shows the states that can be restored";
        self.archive.plan(point).map_err(|cause| self.failed(format_args!("{cause}; {remedy}")))
    }

    /// Returns the objects for all states from `since_ms` on.
    fn logs(&self, since_ms: u64) -> Result<Vec<Plan>, Failure> {
        let periods = self.archive.periods().into_iter().filter(|period| period.to.time_ms >= since_ms);
        let log = |period: Period| {
            let base = self.plan(Point::Time(since_ms.max(period.from.time_ms)))?.base;
            let segments = self.archive.names().into_iter().filter_map(|name| match name {
                Name::Segment(next) if next.history == base.history && next.last.index > base.at.index => {
                    Some(next)
                }
                _ => None,
            });
            Ok(Plan { base, segments: segments.collect() })
        };
        periods.map(log).collect()
    }

    /// Restores a state as a database in the directory `dir`.
    pub(super) fn state(&self, point: Point, prefix: &[u8], dir: &Path) -> Result<State, Failure> {
        let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(RealDisk), dir.join("db"));
        let restored = replay::restore(&self.objects, &self.plan(point)?, point, &disk, &path, |_| {});
        let at = restored.map_err(|cause| self.failed(cause))?;
        let (store, _) = Store::open(disk, &path, &StoreOptions::default()).map_err(error)?;
        let revision = if let Point::Revision(revision) = point { revision } else { at.revision };
        Ok(State { store, revision, next: Some(prefix.to_vec()), end: prefix_end(prefix).to_vec() })
    }

    /// Finds the deletions from `since_ms` on, by applying the archived log to a database in the directory `dir`.
    pub(super) fn deletions(&self, since_ms: u64, prefix: &[u8], dir: &Path) -> Result<Deletions, Failure> {
        let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(RealDisk), dir.join("db"));
        let (prefix, mut all) = (Prefix::new(prefix), Deletions::after(i64::MAX));
        for Plan { base, segments } in self.logs(since_ms)? {
            // Two histories may contain the same revision.
            let mut found = Deletions::after(i64::MAX);
            let mut search = || {
                replay::write_base(&self.objects, &*disk, &path, &base, |_| {})?;
                let mut replay = Replay::begin(disk.clone(), &path, &base, false)?;
                disk.remove_file(&path)?;
                let mut next = replay.at().revision + 1;
                for segment in &segments {
                    for batch in self.objects.segment(segment)? {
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
                }
                Ok::<_, replay::Error>(())
            };
            search().map_err(|cause| self.failed(cause))?;
            all.join(found);
        }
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
