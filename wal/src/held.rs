//! The segments that an open log needs, and their locks.
//!
//! A lock takes a file descriptor, so only some segments have one. That of the last segment excludes other writers. That of
//! the oldest one protects all, because segments are removed in order, also by etcd.

use std::collections::VecDeque;
use std::io::ErrorKind::NotFound;
use std::path::Path;
use std::sync::Arc;

use stanchion_disk::{Disk, File, OpenOptions};

use crate::dir;
use crate::error::{Error, Result};
use crate::name::SegmentName;

/// Number of the newest segments that stay locked. One would not exclude etcd if it has listed the segments just before a new one.
const NEWEST_LOCKED: usize = 4;

/// The segments, oldest first, with the files of the locked ones. Never empty.
#[derive(Debug)]
pub(crate) struct Held(VecDeque<(SegmentName, Option<Arc<dyn File>>)>);

fn lock(disk: &dyn Disk, dir: &Path, name: SegmentName) -> Result<Arc<dyn File>> {
    dir::open_locked(disk, &dir.join(name.to_string()), OpenOptions::write())
}

impl Held {
    pub(crate) fn new(name: SegmentName, file: Arc<dyn File>) -> Self {
        Self(VecDeque::from([(name, Some(file))]))
    }

    /// Takes the locks for `names`. The newest ones come first, so a refused handle takes no lock that the writer needs.
    pub(crate) fn lock(disk: &dyn Disk, dir: &Path, names: &[SegmentName]) -> Result<Self> {
        let mut held: VecDeque<_> = names.iter().map(|&name| (name, None)).collect();
        let newest = names.len().saturating_sub(NEWEST_LOCKED);
        for at in (newest..names.len()).chain((newest > 0).then_some(0)) {
            held[at].1 = Some(lock(disk, dir, names[at])?);
        }
        Ok(Self(held))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = SegmentName> + '_ {
        self.0.iter().map(|(name, _)| *name)
    }

    pub(crate) fn last_name(&self) -> SegmentName {
        self.0[self.0.len() - 1].0
    }

    pub(crate) fn last_file(&self) -> &Arc<dyn File> {
        self.0[self.0.len() - 1].1.as_ref().expect("the last segment is locked")
    }

    /// Adds a segment with its locked file.
    pub(crate) fn push(&mut self, name: SegmentName, file: Arc<dyn File>) {
        if let Some(older @ 1..) = self.0.len().checked_sub(NEWEST_LOCKED) {
            self.0[older].1 = None;
        }
        self.0.push_back((name, Some(file)));
    }

    /// Number of the segments that a replay from `index` on does not need.
    pub(crate) fn count_before(&self, index: u64) -> usize {
        self.names().take_while(|name| name.index < index).count().saturating_sub(1)
    }

    /// Releases these segments. After an error, all are still held.
    pub(crate) fn release_before(&mut self, disk: &dyn Disk, dir: &Path, index: u64) -> Result<()> {
        let mut count = self.count_before(index);
        while let (name, file @ None) = &mut self.0[count] {
            match lock(disk, dir, *name) {
                // Somebody has deleted it, and the writer does not read it.
                Err(Error::Io { source, .. }) if source.kind() == NotFound => count += 1,
                locked => *file = Some(locked?),
            }
        }
        self.0.drain(..count);
        Ok(())
    }
}
