//! Proof that a member descends from a history: its log has the last archived entries.
//!
//! The writer needs this proof before it continues an archive, and a rebuild before it takes a database from one. Cluster ids
//! prove nothing, because a cluster that starts empty with its old flags has its old id.

use std::cmp::Reverse;

use stanchion_raft::{Entry, EntryType};

use crate::archive::Archive;
use crate::lineage::Lineage;
use crate::name::{History, Name, Position, Segment};
use crate::note::Descent;
use crate::objects::Objects;
use crate::replay::Error;

/// Number of last segments that are searched for a request to compare.
const COMPARED_SEGMENTS: usize = 8;

/// Result of comparing a member's log with a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// It has the entries of the last segment, which ends here.
    Same(Position),
    /// It has other entries, or ends before the archive.
    Differs,
    /// It no longer has these entries, or they cannot be read.
    Unknown,
    /// The member lacks the key.
    Locked,
}

/// The parts of a member that show its descent.
pub struct Log<'a> {
    /// Id of its cluster.
    pub cluster_id: u64,
    /// Index of its last entry.
    pub last_index: u64,
    /// Returns the entry at an index, if the log still has it.
    pub entry: &'a dyn Fn(u64) -> Option<Entry>,
    /// Content of its file `member/lineage`.
    pub lineage: Option<Lineage>,
}

impl std::fmt::Debug for Log<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("last_index", &self.last_index).finish_non_exhaustive()
    }
}

impl Log<'_> {
    /// Whether a history is proven to have this log.
    ///
    /// # Errors
    /// The target cannot be read, or the key of the history is missing.
    pub fn continues(&self, objects: &Objects, archive: &Archive, history: History) -> Result<bool, Error> {
        Ok(match self.relate(objects, archive, history)? {
            (_, Evidence::Same(_)) => true,
            (descent, Evidence::Unknown) => self.lineage == Some(Lineage::Member(descent)),
            (_, Evidence::Differs) => false,
            (_, Evidence::Locked) => return Err(Error::Locked),
        })
    }

    /// Compares the log with a history, and returns the history's relatives, too.
    ///
    /// If the archive has lost the origin of the history, the member's lineage takes its place.
    pub(crate) fn relate(
        &self,
        objects: &Objects,
        archive: &Archive,
        history: History,
    ) -> Result<(Descent, Evidence), Error> {
        let listed = archive.descent(history);
        let fits = |own: Descent| {
            own == listed
                || archive.origin(history).is_none()
                    && own.timeline <= history
                    && own.timeline.cluster_id == history.cluster_id
        };
        Ok(match self.lineage {
            Some(Lineage::Restored(own)) if fits(own) => (own, self.compare(objects, archive, history)?),
            _ if history.cluster_id != self.cluster_id => (listed, Evidence::Differs),
            lineage => match (lineage, self.compare(objects, archive, history)?) {
                (Some(Lineage::Member(own)), evidence) if fits(own) && evidence != Evidence::Differs => {
                    (own, evidence)
                }
                (_, evidence) => (listed, evidence),
            },
        })
    }

    /// Compares the last archived entry and the last archived request with the log.
    ///
    /// A new cluster can have the ids, indexes, terms and empty entries of an earlier one. Requests differ, because they contain
    /// the time.
    fn compare(&self, objects: &Objects, archive: &Archive, history: History) -> Result<Evidence, Error> {
        let Some(base) = archive.bases(history).next_back() else { return Ok(Evidence::Unknown) };
        match objects.read(Name::Complete(base)) {
            Err(error) if error.lacks_key() => return Ok(Evidence::Locked),
            Err(error @ Error::Read { .. }) => return Err(error),
            _ => {}
        }
        let mut segments: Vec<Segment> = archive.segments(history).collect();
        segments.sort_by_key(|segment| Reverse(segment.last));
        let is_other = history.cluster_id != self.cluster_id
            || archive.end(history).is_some_and(|end| end.index > self.last_index);
        let mut evidence = if is_other { Evidence::Differs } else { Evidence::Unknown };
        for (n, segment) in segments.iter().take(COMPARED_SEGMENTS).enumerate() {
            let batches = match objects.segment(segment) {
                Ok(batches) => batches,
                Err(error @ Error::Read { .. }) => return Err(error),
                // An old key may be gone if the base has these entries.
                Err(error)
                    if error.lacks_key() && (segment.last.index > base.at.index || !objects.has_keys()) =>
                {
                    return Ok(Evidence::Locked);
                }
                Err(error) => {
                    tracing::warn!(%error, "one of the last segments of the backup is unusable");
                    break;
                }
            };
            if is_other {
                break;
            }
            let mut entries = batches.iter().flat_map(|batch| &batch.entries);
            if n == 0 {
                evidence = match entries.clone().next_back().and_then(|last| self.has(last)) {
                    Some(true) => Evidence::Same(segment.last),
                    Some(false) => return Ok(Evidence::Differs),
                    None => break,
                };
            }
            if let Some(request) =
                entries.rfind(|entry| entry.entry_type == EntryType::Normal && !entry.data.is_empty())
            {
                return Ok(if self.has(request) == Some(false) { Evidence::Differs } else { evidence });
            }
        }
        Ok(evidence)
    }

    /// Whether the log has this entry. `None` if it has none at this index.
    fn has(&self, archived: &Entry) -> Option<bool> {
        let own = (self.entry)(archived.index)?;
        // The archive has an empty entry in place of a request that the leader has refused because of damage.
        Some(own == *archived || archived.data.is_empty() && own.term == archived.term)
    }
}
