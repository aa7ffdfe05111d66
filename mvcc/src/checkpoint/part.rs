//! Loads a part of the index when it is first needed: from the checkpoint, or from the rows if the checkpoint is damaged.

use std::sync::{Arc, OnceLock};

use stanchion_disk::File;

use super::format::{self, Fault, PartEntry};
use super::{Damage, Files};
use crate::file::Image;
use crate::index::stored::{self, Merged, Outline};
use crate::index::{KeyIndex, LoadPart, Part};
use crate::{Result, restore};

/// The origin of all parts. It is dropped with the last part that has not been loaded.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) files: Files,
    pub(super) file: Arc<dyn File>,
    pub(super) damage: Damage,
    /// The database at the start. It has the same keys as the parts with their later changes.
    pub(super) image: Arc<Image>,
    pub(super) restore_threads: usize,
    /// The index of `image`. The first damaged part builds it, so the rows are read at most once.
    pub(super) rebuilt: OnceLock<Result<KeyIndex>>,
}

/// A part that has not been read yet.
#[derive(Debug)]
pub(super) struct StoredPart {
    pub(super) source: Arc<Source>,
    pub(super) entry: PartEntry,
    pub(super) outline: Outline,
    /// Encoded changes since the part was written.
    pub(super) later: Vec<u8>,
}

impl StoredPart {
    pub(super) fn read(&self) -> Result<Merged, Fault> {
        let PartEntry { offset, len, checksum, .. } = self.entry;
        let bytes = format::read_section(&*self.source.file, offset, len, checksum)?;
        Ok(stored::merge(&self.outline, &bytes, &self.later)?)
    }

    fn rebuild(&self) -> Result<Merged, String> {
        let (source, revision) = (&*self.source, self.outline.revision);
        let build = || {
            source.image.verify_rows(&mut || true)?;
            Ok(restore::restore(&source.image, revision, source.restore_threads, false)?
                .index
                .finish(revision))
        };
        let index = source.rebuilt.get_or_init(build).as_ref().map_err(ToString::to_string)?;
        index.extract(&self.outline).map_err(|invalid| invalid.0.to_owned())
    }
}

impl LoadPart for StoredPart {
    fn load(&self) -> Part {
        let merged = self.read().or_else(|fault| {
            *self.source.damage.lock() = Some(format!("part at offset {}: {fault}", self.entry.offset));
            self.rebuild()
        });
        let merged = merged.unwrap_or_else(|cause| {
            let Files { disk, path } = &self.source.files;
            // Without the checkpoint, the next start reads all rows and names the damaged one.
            let _ = disk.remove_file(path);
            let what =
                || format!("its rows cannot replace a part of the checkpoint {}: {cause}", path.display());
            self.source.image.reports().lost_index.get_or_init(what);
            Merged::default()
        });
        merged.into_part(&self.outline)
    }
}
