//! Notices that another program has moved a file over the database or the newest segment of the log, as `rsync` does.
//! The member then writes to a deleted file.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use stanchion_disk::Disk;
use stanchion_replica::boot::Layout;
use stanchion_replica::supervisor::{Damage, Finding};
use stanchion_wal::SegmentName;

use crate::shared::Shared;

/// The files at the last look.
#[derive(Default)]
pub(super) struct ReplacedFiles {
    database: Option<Seen>,
    segment: Option<Seen>,
}

impl ReplacedFiles {
    /// Returns the findings about files that were replaced since the last look.
    pub(super) fn look(&mut self, disk: &dyn Disk, layout: &Layout, shared: &Shared) -> Vec<Finding> {
        let names = disk.list(&layout.wal).unwrap_or_default();
        let newest = names.iter().filter_map(|name| SegmentName::parse(name)).max();
        let segment = newest.and_then(|name| replaced(&mut self.segment, &layout.wal.join(name.to_string())));
        // The member replaces its database itself when it installs a snapshot.
        let database = replaced(&mut self.database, &layout.db).filter(|former| {
            !shared.arrivals.lock().any_since(former.time) && !shared.supervision.is_stalled()
        });
        let finding = |damage, former: Seen| {
            Finding::new(
                damage,
                format!("{} has been deleted, and another file has its name", former.path.display()),
            )
        };
        let log = segment.map(|former| Finding { needs_new_id: true, ..finding(Damage::Log, former) });
        database.map(|former| finding(Damage::Rows, former)).into_iter().chain(log).collect()
    }
}

struct Seen {
    time: Instant,
    path: PathBuf,
    /// Device and inode of the directory.
    directory: (u64, u64),
    inode: u64,
}

/// Looks at `path`. Returns the `last` look if it has found another file there. Another directory does not count, because it can
/// be a restored one that waits for a restart.
fn replaced(last: &mut Option<Seen>, path: &Path) -> Option<Seen> {
    let (time, inode) = (Instant::now(), path.metadata().ok()?.ino());
    let directory = path.parent()?.metadata().map(|it| (it.dev(), it.ino())).ok()?;
    // The first directory stays the reference.
    if last.as_ref().is_some_and(|it| it.directory != directory) {
        return None;
    }
    let former = last.replace(Seen { time, path: path.to_owned(), directory, inode });
    former.filter(|it| it.path == path && it.inode != inode)
}
