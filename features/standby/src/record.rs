//! The file `standby` in the data directory. It tells which archived history the database follows, or that the database
//! belongs to a new cluster.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stanchion_backup::name::History;
use stanchion_backup::note::Descent;
use stanchion_disk::{Disk, OpenOptions};
use stanchion_replica::boot::Layout;
use stanchion_replica::small_file;
use stanchion_snap::DIR_MODE;

/// Maximum size of the file in bytes.
const SIZE_MAX: u64 = 4096;

/// Paths of a standby.
#[derive(Clone, Debug)]
pub struct Places {
    /// The data directory.
    pub data_dir: PathBuf,
    /// Files of the future member. The database has its final place from the beginning.
    pub layout: Layout,
}

impl Places {
    /// Returns the paths in `data_dir`. `wal_dir` is the place of the future log, if it is elsewhere.
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Places {
        Places { data_dir: data_dir.to_owned(), layout: Layout::new(data_dir, wal_dir) }
    }

    fn record(&self) -> PathBuf {
        self.data_dir.join("standby")
    }

    /// A database that is not complete yet.
    pub(crate) fn new_database(&self) -> PathBuf {
        self.layout.snap.join("standby.part")
    }

    /// A log that is not complete yet. It is inside the directory of the log, which may be a link or a mount point.
    pub(crate) fn new_log(&self) -> PathBuf {
        self.layout.wal.join("standby.part")
    }
}

/// A [`History`] in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "History")]
struct HistoryForm {
    began_ms: u64,
    cluster_id: u64,
}

/// A [`Descent`] in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relatives {
    #[serde(with = "HistoryForm", rename = "family")]
    root: History,
    #[serde(with = "HistoryForm", rename = "line")]
    timeline: History,
}

impl From<Descent> for Relatives {
    fn from(Descent { root, timeline }: Descent) -> Relatives {
        Relatives { root, timeline }
    }
}

impl From<Relatives> for Descent {
    fn from(Relatives { root, timeline }: Relatives) -> Descent {
        Descent { root, timeline }
    }
}

/// Place of the database in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Start of the history in milliseconds since 1970.
    began_ms: u64,
    /// Cluster of the history.
    cluster_id: u64,
    /// All segments with the next entries begin behind this index.
    pub(crate) after: u64,
    /// The state is not older than this time, in milliseconds since 1970.
    pub(crate) time_ms: u64,
    /// Relatives of the history. `None` if it began in format 1.
    #[serde(default)]
    pub(crate) relatives: Option<Relatives>,
}

impl Origin {
    pub(crate) fn new(history: History, descent: Option<Descent>, after: u64, time_ms: u64) -> Origin {
        let relatives = descent.map(Relatives::from);
        Origin { began_ms: history.began_ms, cluster_id: history.cluster_id, after, time_ms, relatives }
    }

    pub(crate) fn history(&self) -> History {
        History { began_ms: self.began_ms, cluster_id: self.cluster_id }
    }
}

/// State with which a new cluster begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// Revision of the last write.
    pub revision: i64,
    /// Time of the last write in milliseconds since 1970.
    pub time_ms: u64,
    /// Number of revisions that the new cluster skips.
    pub skipped_revisions: i64,
    /// Relatives of the history that the new cluster descends from. `None` in format 1.
    #[serde(default)]
    pub relatives: Option<Relatives>,
    /// Time of the old cluster's last write to the archive in milliseconds since 1970, if it may still run.
    #[serde(default)]
    pub alive_ms: Option<u64>,
}

/// Content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Record {
    /// A new database is complete. It replaces the old one next.
    Installing(Origin),
    /// The database follows the archive.
    Following(Origin),
    /// The database becomes that of a new cluster.
    Promoting(Promotion),
    /// The directory belongs to a member of the new cluster.
    Promoted(Promotion),
}

impl Record {
    /// Reads the record. Returns `None` if the directory does not belong to a standby.
    ///
    /// # Errors
    /// The file cannot be read or has another format.
    pub fn read(disk: &dyn Disk, places: &Places) -> io::Result<Option<Record>> {
        let file = match disk.open(&places.record(), OpenOptions::read()) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut text = vec![0; usize::try_from(file.len()?.min(SIZE_MAX)).unwrap_or(0)];
        file.read_exact_at(&mut text, 0)?;
        serde_json::from_slice(&text).map(Some).map_err(io::Error::from)
    }

    /// Replaces the record durably.
    pub(crate) fn write(&self, disk: &dyn Disk, places: &Places) -> io::Result<()> {
        disk.create_dir_all(&places.data_dir, DIR_MODE)?;
        small_file::write(disk, &places.record(), &serde_json::to_vec(self)?)
    }
}
