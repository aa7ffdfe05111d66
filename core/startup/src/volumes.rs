//! Volumes that are mounted over the files of a member after its start. With `--wal-dir`, the log and the database can each have one.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use stanchion_config::Config;
use stanchion_disk::RealDisk;
use stanchion_member::condition::Damage;
use stanchion_node::runtime::Runtime;
use stanchion_replica::boot::{Layout, identity_of_log};

use crate::auto_join::layout;

/// Pause between two looks at the directories.
const PAUSE: Duration = Duration::from_millis(500);

/// The directories in which a member has opened its log and its database.
#[derive(Debug)]
pub struct Volumes {
    layout: Layout,
    has_auto_join: bool,
    log: Directory,
    database: Directory,
}

impl Volumes {
    /// Opens no directory yet, because `--auto-join` may still move them.
    #[must_use]
    pub fn new(config: &Config) -> Volumes {
        let (log, database) = Default::default();
        Volumes { layout: layout(config), has_auto_join: config.auto_join, log, database }
    }

    /// Whether the paths lead to another database, and to another log.
    fn look(&self) -> (bool, bool) {
        let Layout { snap, db, wal, .. } = &self.layout;
        (
            self.database.is_covered(snap) && db.exists(),
            self.log.is_covered(wal) && matches!(stanchion_wal::exists(&RealDisk, wal), Ok(true)),
        )
    }

    /// Runs the opening of the files, which may wait for a repair. Returns `None` if a volume covers them meanwhile.
    pub async fn unless_mounted<T>(&self, opening: impl Future<Output = T>) -> Option<T> {
        let mounted = async {
            while self.look() == (false, false) {
                tokio::time::sleep(PAUSE).await;
            }
        };
        // The opening may take long, and may create the directories. So there is a look before its first step, and one after it.
        self.look();
        tokio::select! {
            biased;
            opened = opening => {
                self.look();
                Some(opened)
            }
            () = mounted => {
                self.announce_restart();
                None
            }
        }
    }

    /// Waits until a running member must start again from a volume at once: it only votes and gets a database, or the volumes have
    /// both files of another cluster.
    ///
    /// Other volumes have an earlier state of this cluster, or only half of another one. `mount -a` may bring them to all members at
    /// the same time, so the supervisor decides when this one leaves.
    pub async fn until_mounted(&self, runtime: &Runtime) {
        let member = runtime.member();
        let only_votes = || member.condition().damage == Some(Damage::Stalled);
        let has_other_cluster = || {
            let found = identity_of_log(Arc::new(RealDisk), &self.layout);
            found.is_ok_and(|found| found.cluster_id != member.standing().cluster_id)
        };
        while self.has_auto_join || only_votes() {
            match self.look() {
                (false, false) => {}
                (true, false) if only_votes() => return self.announce_restart(),
                _ if !self.has_auto_join => {}
                (true, true) if has_other_cluster() => return self.announce_restart(),
                (_, covers_log) => {
                    if runtime.report_covering(covers_log) {
                        tracing::error!(
                            data_dir = %self.layout.data_dir.display(),
                            log = %self.layout.wal.display(),
                            remedy = "if the member has no peers, unmount the volume: only the covered files have its last writes",
                            "a volume covers files of this member; it starts from the volume as soon as no write is lost by that"
                        );
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        std::future::pending().await
    }

    fn announce_restart(&self) {
        tracing::warn!(
            data_dir = %self.layout.data_dir.display(),
            log = %self.layout.wal.display(),
            "a volume covers the files of this member; starting again from the volume"
        );
    }
}

/// The first directory that a path has led to, with its first [`place`]. An open one keeps its inode number on every file system.
#[derive(Debug, Default)]
struct Directory(OnceLock<(File, Option<PathBuf>)>);

impl Directory {
    /// Whether the path leads to another directory now, although the first one is still there.
    fn is_covered(&self, path: &Path) -> bool {
        let Some((opened, first_place)) = self.0.get() else {
            if let Ok(opened) = File::open(path) {
                let place = place(&opened);
                self.0.get_or_init(|| (opened, place));
            }
            return false;
        };
        let (Ok(own), Ok(named)) = (opened.metadata(), fs::metadata(path)) else { return false };
        (own.dev(), own.ino()) != (named.dev(), named.ino()) && place(opened) == *first_place
    }
}

/// The path of an open directory, if the system tells it. A move or a lazy unmount changes it, and a mount over it does not.
fn place(directory: &File) -> Option<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd())).ok()
}
