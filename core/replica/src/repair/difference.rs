//! Compares a donor's database with the sound part of a damaged one.
//!
//! A damaged member takes part in no comparison while it runs. It may thus have the last right data without knowing it.
//! The two databases are usually at different entries of the log, so only facts count that later entries cannot explain.

use std::collections::BTreeSet;
use std::path::Path;

use stanchion_mvcc::{DamageHandler, Recovered, Result, Store, find_contradicted_row, schema};
use stanchion_wal::Entry;

use super::untouched::{Span, untouched};
use super::{Start, StoredAccess};

/// Names a difference between the `donor`'s store and the own one, if that still opens with valid checksums.
pub(super) fn find(start: &Start, log: &[Entry], donor: Store, recovered: &Recovered) -> Option<String> {
    let Start { disk, layout, options, .. } = start;
    disk.metadata(&layout.db).ok().filter(|file| file.len > 0)?;
    // Only a writable store reads the checksums of the checkpoint. Its damage is known.
    let settings = options.clone().with_checksums(DamageHandler::new(|_| {}));
    let (own, Recovered { lease_keys, .. }) = checked(Store::open_with(disk.clone(), &layout.db, &settings))?;
    if !own.is_verified() {
        return None;
    }
    if let Some(part) = checked(in_records(&own, &donor, recovered)).flatten() {
        return Some(part.to_owned());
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
    Some(format!("the write of revision {}", row.main))
}

/// Whether the own database has damaged records, and a sound row that differs in the `donor`'s file.
pub(super) fn has_contradicted_row(start: &Start, donor: &Path) -> bool {
    // `find` has logged why the own file is unreadable.
    let row = find_contradicted_row(start.disk.clone(), &start.layout.db, donor).ok().flatten();
    row.inspect(|row| tracing::warn!(revision = row.main, "the donor's database differs from a sound row"))
        .is_some()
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
