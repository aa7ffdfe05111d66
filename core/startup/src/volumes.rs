//! Volumes that are mounted over the files of a member after its start. With `--wal-dir`, the log and the database can each have one.

use std::sync::Arc;
use std::time::Duration;

use stanchion_config::Config;
use stanchion_disk::RealDisk;
use stanchion_member::condition::Damage;
use stanchion_node::runtime::{Directories, Runtime};
use stanchion_replica::boot::{Layout, identity_of_log};

use crate::auto_join::layout;

/// Pause between two looks at the directories.
const PAUSE: Duration = Duration::from_millis(500);

/// The directories in which a member has opened its log and its database.
#[derive(Debug)]
pub struct Volumes {
    layout: Layout,
    has_auto_join: bool,
    directories: Arc<Directories>,
}

impl Volumes {
    /// Opens no directory yet, because `--auto-join` may still move them.
    #[must_use]
    pub fn new(config: &Config) -> Volumes {
        Volumes { layout: layout(config), has_auto_join: config.auto_join, directories: Arc::default() }
    }

    /// The directories, for the runtime. It reports each volume over them to the supervisor.
    #[must_use]
    pub fn directories(&self) -> Arc<Directories> {
        self.directories.clone()
    }

    /// Whether the paths lead to another database, and to another log.
    fn look(&self) -> (bool, bool) {
        let (covers_database, covers_log) = self.directories.covered(&self.layout);
        (
            covers_database && self.layout.db.exists(),
            covers_log && matches!(stanchion_wal::exists(&RealDisk, &self.layout.wal), Ok(true)),
        )
    }

    /// Whether the paths lead to another log than the one that the member has opened.
    #[must_use]
    pub fn have_other_log(&self) -> bool {
        self.look().1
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
    /// Other volumes are empty, or have another state of this cluster or half of another one. `mount -a` may bring them to all members at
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
                (true, false) if only_votes() => return self.announce_restart(),
                (true, true) if self.has_auto_join && has_other_cluster() => return self.announce_restart(),
                _ => {}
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
