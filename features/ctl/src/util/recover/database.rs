//! Checks a database file, and finds the keys with damaged values.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use stanchion_disk::Disk;
use stanchion_mvcc::{
    Applied, DamageHandler, Error, KeyRange, KeyValueRef, RangeEnd, RangeOptions, RecordEditor, Store,
    StoreOptions, StoreSettings, schema,
};
use stanchion_raft::Snapshot;
use stanchion_replica::boot::{BootError, Layout};
use stanchion_replica::membership::Cluster;
use stanchion_replica::older::members_of_snapshot;
use stanchion_replica::snapshot::of_image;

use crate::failure::{Failure, error};
use crate::progress::Ticker;

/// Number of keys in one read.
const PAGE_KEYS: usize = 1000;

/// A database in which a whole check has found no damage.
#[derive(Clone, Debug, Default)]
pub(super) struct Database {
    /// Its position and members, for the log.
    pub(super) snapshot: Snapshot,
    pub(super) cluster: Cluster,
    /// Whether it has valid checksums.
    pub(super) is_verified: bool,
}

/// The result of a check.
#[derive(Debug)]
pub(super) enum Checked {
    Sound(Box<Database>),
    Missing,
    Damaged(String),
}

impl Database {
    /// Reads the whole file. Errors are those that are no damage, such as a lock or a newer format.
    pub(super) fn check(disk: &Arc<dyn Disk>, path: &Path) -> Result<Checked, Failure> {
        let failed = |cause: &dyn std::fmt::Display| error(format_args!("{}: {cause}", path.display()));
        if !disk.exists(path).map_err(|cause| failed(&cause))?
            || disk.metadata(path).is_ok_and(|it| it.len == 0)
        {
            return Ok(Checked::Missing);
        }
        let _progress = Ticker::show("checking all rows", 0, || 0);
        let read = || {
            let store = open(disk, path, StoreOptions { read_only: true, ..StoreOptions::default() })?;
            store.read().verify(&mut || true)?;
            let snapshot = of_image(&store.read())?;
            let cluster = members_of_snapshot(&snapshot.data)?;
            Ok::<_, BootError>(Database { snapshot, cluster, is_verified: store.is_verified() })
        };
        match read() {
            Ok(database) => Ok(Checked::Sound(Box::new(database))),
            Err(cause) if cause.damaged_part().is_some() => Ok(Checked::Damaged(cause.to_string())),
            Err(cause) => Err(failed(&cause)),
        }
    }

    /// Same as [`check`](Self::check), if only a sound file is of use.
    pub(super) fn if_sound(disk: &Arc<dyn Disk>, path: &Path) -> Result<Option<Database>, Failure> {
        Ok(match Database::check(disk, path)? {
            Checked::Sound(database) => Some(*database),
            Checked::Missing | Checked::Damaged(_) => None,
        })
    }

    pub(super) fn applied(&self) -> Applied {
        Applied { index: self.snapshot.metadata.index, term: self.snapshot.metadata.term }
    }
}

fn open(disk: &Arc<dyn Disk>, path: &Path, options: StoreOptions) -> Result<Store, Error> {
    let settings = StoreSettings::from(options).with_checksums(DamageHandler::new(|_| {}));
    Ok(Store::open_with(disk.clone(), path, &settings)?.0)
}

/// The last entry of a database that may be damaged; 0 if that is unreadable.
pub(super) fn applied_index(disk: &Arc<dyn Disk>, path: &Path) -> u64 {
    let applied = RecordEditor::read_only(disk.clone(), path).and_then(|records| schema::applied(&records));
    applied.map_or(0, |applied| applied.index)
}

/// The keys with current values that contradict the checksums in the checkpoint. `None` if that does not tell.
///
/// Only a writable store reads a checkpoint, so `copy` must have copies of both files.
pub(super) fn damaged_keys(disk: &Arc<dyn Disk>, copy: &Layout) -> Option<BTreeSet<Bytes>> {
    let options = StoreOptions { checkpoint: Some(copy.checkpoint.clone()), ..StoreOptions::default() };
    let store = open(disk, &copy.db, options).ok()?;
    let (from, options) = (store.read(), RangeOptions { limit: PAGE_KEYS, ..RangeOptions::default() });
    let after = |key: &[u8]| [key, &[0]].concat();
    let (mut keys, mut ranges) = (BTreeSet::new(), vec![(vec![0], None::<Bytes>)]);
    while let Some((start, end)) = ranges.pop() {
        let range =
            KeyRange { start: &start, end: end.as_deref().map_or(RangeEnd::Unbounded, RangeEnd::Before) };
        match from.range(range, &options) {
            Ok(page) if page.more => {
                ranges.push((after(KeyValueRef::decode(page.rows.iter().last()?).ok()?.key), end))
            }
            Ok(_) => {}
            Err(Error::DamagedKey { key, .. }) => {
                ranges.extend([(after(&key), end), (start, Some(key.clone()))]);
                keys.insert(key);
            }
            Err(_) => return None,
        }
    }
    Some(keys)
}

/// Declares the contents of a database to be right.
pub(super) fn add_checksums(disk: &Arc<dyn Disk>, path: &Path) -> Result<(), Error> {
    open(disk, path, StoreOptions::default())?.mark_verified()
}
