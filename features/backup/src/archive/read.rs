//! Reads the listing of a target.

use std::iter;

use super::Archive;
use crate::format::Damage;
use crate::name::{BASES, Base, DAMAGED, History, Name, SEGMENTS, Segment};
use crate::note::NOTES;
use crate::objects::Objects;
use crate::replay::Error;
use crate::target::{Listed, Target, TargetError};

/// Distances before an expected end of the log, in entries, from which the search for the last segments lists.
const DISTANCES: [u64; 2] = [64, 1 << 14];

impl Archive {
    /// Lists the whole archive, and excludes the bases that are incomplete or that the keys cannot open.
    ///
    /// # Errors
    /// The target cannot be listed.
    pub fn read(objects: &Objects) -> Result<Archive, TargetError> {
        let target = objects.target();
        // A heartbeat follows the segments before it, so the later listing of segments has them.
        let mut archive = Archive::list(target, &[BASES, DAMAGED, NOTES])?;
        // The bases divide the segments into ranges, which are listed at the same time.
        let bases: Vec<Base> = archive.histories.keys().flat_map(|history| archive.bases(*history)).collect();
        let bounds = bases.iter().map(|base| Segment::after(base.history, base.at.index));
        let bounds: Vec<String> = iter::once(String::new()).chain(bounds).collect();
        let ranges = bounds.iter().enumerate().map(|(n, after)| (after, bounds.get(n + 1)));
        let list = |&(after, end): &(&String, Option<&String>)| segments_between(target, after, end);
        objects.all(ranges, list, |_, names| {
            names.map(|names| archive.extend(names.iter().map(String::as_str)))
        })?;
        for (base, error) in archive.open_bases(objects) {
            archive.exclude(Name::Complete(base), error.to_string());
        }
        Ok(archive)
    }

    /// Lists enough to know the head and its end: bases, notes and the last segments. The log is expected to end near `index`.
    pub(crate) fn outline(target: &dyn Target, index: u64) -> Result<Archive, TargetError> {
        let mut archive = Archive::list(target, &[BASES, NOTES])?;
        let histories: Vec<History> = archive.histories.keys().rev().copied().collect();
        for history in histories {
            let Some(base) = archive.bases(history).next_back() else { continue };
            let expected = archive.end(history).map_or(index, |end| end.index.max(index));
            let near = DISTANCES.map(|distance| expected.saturating_sub(distance));
            let earlier = base.at.index.saturating_sub(DISTANCES[0]);
            let mut starts: Vec<u64> = near.into_iter().filter(|near| *near > earlier).collect();
            starts.extend([earlier, 0]);
            starts.dedup();
            for start in starts {
                let names = target.list(&Segment::folder(history), &Segment::after(history, start))?;
                archive.extend(names.iter().map(String::as_str));
                if !names.is_empty() {
                    break;
                }
            }
            // No earlier history can be the head.
            if archive.origin(history).is_some() {
                break;
            }
        }
        Ok(archive)
    }

    fn list(target: &dyn Target, folders: &[&str]) -> Result<Archive, TargetError> {
        let mut archive = Archive::default();
        for folder in folders {
            archive.extend(target.list(folder, "")?.iter().map(String::as_str));
        }
        Ok(archive)
    }

    /// Reads the object that completes each base, and compares it with the listed parts. Returns the failures. A reader without
    /// any keys accepts an encrypted base by its name.
    pub(crate) fn open_bases(&self, objects: &Objects) -> Vec<(Base, Error)> {
        let open = |base: &Base| match objects.complete(base) {
            Ok(complete) => {
                let parts = self.histories[&base.history].parts.get(base);
                let missing =
                    (0..complete.parts).find(|part| parts.is_none_or(|parts| !parts.contains(part)));
                missing.map(|part| {
                    Error::damaged(Name::Part(*base, part), Damage::Content("it is missing".to_owned()))
                })
            }
            Err(error) if error.lacks_key() && !objects.has_keys() => None,
            Err(error) => Some(error),
        };
        let bases = self.histories.keys().flat_map(|history| self.usable_bases(*history));
        objects.map(bases, open).into_iter().filter_map(|(base, error)| Some((base, error?))).collect()
    }
}

/// Lists the segments behind `after`, at least up to `end`.
fn segments_between(
    target: &dyn Target,
    after: &str,
    end: Option<&String>,
) -> Result<Vec<String>, TargetError> {
    let mut all: Vec<String> = Vec::new();
    loop {
        let Listed { names, has_more } =
            target.list_part(SEGMENTS, all.last().map_or(after, String::as_str))?;
        all.extend(names);
        if let Some(end) = end.filter(|end| all.last().is_some_and(|last| last > *end)) {
            all.truncate(all.partition_point(|name| name < end));
            return Ok(all);
        }
        if !has_more {
            return Ok(all);
        }
    }
}
