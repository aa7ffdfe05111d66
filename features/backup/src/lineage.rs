//! The file in which a member remembers its relation to an archive.
//!
//! The log proves a relation only while it has the last archived entry. The file is `member/lineage`, so it disappears together
//! with the data.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use stanchion_disk::{Disk, OpenOptions};
use stanchion_replica::boot::Layout;
use stanchion_replica::small_file;

use crate::note::Descent;

/// Maximum size of the file in bytes.
const SIZE_MAX: u64 = 256;

/// Relation of a member's data to the histories with some descent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// They have the member's log.
    Member(Descent),
    /// The data was restored while they were the newest ones. The member's cluster may replace their cluster.
    Restored(Descent),
    /// The member's log has contradicted them.
    Foreign(Descent),
}

/// The file of one member.
#[derive(Clone, Debug)]
pub struct LineageFile {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
}

impl LineageFile {
    /// Names the file of the member with this layout.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, layout: &Layout) -> LineageFile {
        LineageFile { disk, folder: layout.snap.parent().unwrap_or(&layout.snap).to_owned() }
    }

    fn path(&self) -> PathBuf {
        self.folder.join("lineage")
    }

    /// Reads the file. Returns `None` if it is missing or damaged: the member then needs the evidence of its log.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self) -> io::Result<Option<Lineage>> {
        let file = match self.disk.open(&self.path(), OpenOptions::read()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut text = vec![0; usize::try_from(file.len()?.min(SIZE_MAX)).unwrap_or(0)];
        file.read_exact_at(&mut text, 0)?;
        let lineage = parse(&String::from_utf8_lossy(&text));
        if lineage.is_none() {
            tracing::warn!(file = %self.path().display(), "the backup ignores a damaged file");
        }
        Ok(lineage)
    }

    /// Replaces the file durably.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, lineage: Lineage) -> io::Result<()> {
        let (word, Descent { root, timeline }) = match lineage {
            Lineage::Member(descent) => ("member", descent),
            Lineage::Restored(descent) => ("restored", descent),
            Lineage::Foreign(descent) => ("foreign", descent),
        };
        small_file::write(&*self.disk, &self.path(), format!("{word} {root} {timeline}\n").as_bytes())
    }
}

fn parse(text: &str) -> Option<Lineage> {
    let [word, root, timeline] = text.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let descent = Descent { root: root.parse().ok()?, timeline: timeline.parse().ok()? };
    match word {
        "member" => Some(Lineage::Member(descent)),
        "restored" => Some(Lineage::Restored(descent)),
        "foreign" => Some(Lineage::Foreign(descent)),
        _ => None,
    }
}
