//! Compares a donor's database with the sound part of a damaged one.
//!
//! A damaged member takes part in no comparison while it runs. It may thus have the last right data without knowing it.
//! The two databases are usually at different entries of the log, so only facts count that later entries cannot explain.

use std::collections::BTreeSet;

use stanchion_mvcc::{DamageHandler, Recovered, Result, Store, schema};
use stanchion_wal::Entry;

use super::untouched::{Span, untouched};
use super::{Start, StoredAccess};

/// A part in which the two databases differ.
pub(super) struct Difference {
    pub(super) part: String,
    /// The own database opens, so the member can return to it.
    pub(super) can_resume: bool,
}

/// Finds a difference between the `donor`'s store and the own one, if that opens with valid checksums or has only sound rows.
pub(super) fn find(start: &Start, log: &[Entry], donor: Store, recovered: &Recovered) -> Option<Difference> {
    let Start { disk, layout, options, .. } = start;
    disk.metadata(&layout.db).ok().filter(|file| file.len > 0)?;
    // Only a writable store reads the checksums of the checkpoint. Its damage is known.
    let settings = options.clone().with_checksums(DamageHandler::new(|_| {}));
    let opened = checked(Store::open_with(disk.clone(), &layout.db, &settings));
    let can_resume = opened.is_some();
    let (own, Recovered { lease_keys, .. }) =
        opened.or_else(|| Store::open_rows(disk.clone(), &layout.db).ok())?;
    if !own.is_verified() {
        return None;
    }
    if can_resume && let Some(part) = checked(in_records(&own, &donor, recovered)).flatten() {
        return Some(Difference { part: part.to_owned(), can_resume });
    }
    let (revision, path) = (own.revision().min(donor.revision()), donor.path().to_owned());
    let spans = if donor.compact_revision() <= revision {
        Vec::new()
    } else {
        let next = log.iter().position(|entry| entry.index == own.applied().index + 1);
        next.and_then(|at| untouched(&log[at..], &lease_keys, donor.compact_revision())).unwrap_or_else(
            || {
                tracing::warn!(
                    "the donor has compacted beyond the log of this member, so missing keys cannot be found"
                );
                Vec::new()
            },
        )
    };
    // The own index is loaded next, and needs as much memory.
    drop(donor);
    let ranges: Vec<_> = spans.iter().map(Span::range).collect();
    let row = checked(own.read().find_difference(disk.clone(), &path, revision, &ranges))??;
    Some(Difference { part: format!("the write of revision {}", row.main), can_resume })
}

/// Logs the damage or the compaction that prevents a step of the comparison.
fn checked<T>(result: Result<T>) -> Option<T> {
    result
        .inspect_err(|error| tracing::warn!(%error, "the comparison with the donor's database is incomplete"))
        .ok()
}

/// Names a part other than the keys that differs. `recovered` belongs to the `donor`.
fn in_records(own: &Store, donor: &Store, recovered: &Recovered) -> Result<Option<&'static str>> {
    let age = own.applied().index.cmp(&donor.applied().index);
    if own.revision() != donor.revision() && own.revision().cmp(&donor.revision()) != age {
        return Ok(Some("the revision"));
    }
    let (ours, theirs) = (StoredAccess::read(&own.read())?, StoredAccess::read(&donor.read())?);
    if age.is_le() && !ours.may_become(&theirs) || age.is_ge() && !theirs.may_become(&ours) {
        return Ok(Some("users and roles"));
    }
    let (ours, theirs) = (leases(own)?, leases(donor)?);
    // A revocation would have deleted the keys too.
    let is_lost =
        recovered.lease_keys.iter().any(|key| ours.contains(&key.lease) && !theirs.contains(&key.lease));
    Ok((is_lost || age.is_eq() && ours != theirs).then_some("leases"))
}

fn leases(store: &Store) -> Result<BTreeSet<i64>> {
    Ok(schema::leases(&store.read())?.iter().map(|lease| lease.id).collect())
}
