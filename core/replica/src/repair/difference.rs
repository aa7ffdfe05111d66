//! Compares a donor's database with the sound part of a damaged one.
//!
//! A damaged member takes part in no comparison of the supervisor. It may thus have the last right data without knowing it.
//! The two databases are usually at different entries of the log, so only facts count that later entries cannot explain.

use std::collections::BTreeSet;
use std::sync::Arc;

use stanchion_disk::Disk;
use stanchion_mvcc::{ReadTxn, Recovered, Result, Store, schema};

use super::StoredAccess;

/// Names a write in which the `donor` contradicts rows with valid checksums.
pub(super) fn in_rows(disk: &Arc<dyn Disk>, own: &Store, donor: &Store) -> Option<String> {
    let own = own.is_verified().then(|| own.read())?;
    let row = checked(own.find_difference(disk.clone(), donor.path(), donor.revision(), &[]))?;
    Some(format!("the write of revision {}", row.main))
}

/// Names another part in which it contradicts a store with valid checksums. `recovered` belongs to the `donor`.
pub(super) fn in_records(own: &Store, donor: &Store, recovered: &Recovered) -> Option<String> {
    // The member applies entries meanwhile.
    let (before, ours, after) =
        (own.applied().index, own.is_verified().then(|| own.read())?, own.applied().index);
    let (theirs, index) = (donor.read(), donor.applied().index);
    let (is_earlier, is_later) = (after <= index, before >= index);
    let compare = || {
        if is_earlier && ours.revision() > theirs.revision()
            || is_later && ours.revision() < theirs.revision()
        {
            return Ok(Some("the revision"));
        }
        let (our_access, their_access) = (StoredAccess::read(&ours)?, StoredAccess::read(&theirs)?);
        if is_earlier && !our_access.may_become(&their_access)
            || is_later && !their_access.may_become(&our_access)
        {
            return Ok(Some("users and roles"));
        }
        let (ours, theirs) = (leases(&ours)?, leases(&theirs)?);
        // A revocation would have deleted the keys too.
        let is_lost =
            recovered.lease_keys.iter().any(|key| ours.contains(&key.lease) && !theirs.contains(&key.lease));
        Ok((is_lost || is_earlier && is_later && ours != theirs).then_some("leases"))
    };
    checked(compare()).map(str::to_owned)
}

/// Logs the damage that prevents a step of the comparison.
fn checked<T>(result: Result<Option<T>>) -> Option<T> {
    result
        .inspect_err(|error| tracing::warn!(%error, "the comparison with the donor's database is incomplete"))
        .ok()?
}

fn leases(txn: &ReadTxn) -> Result<BTreeSet<i64>> {
    Ok(schema::leases(txn)?.iter().map(|lease| lease.id).collect())
}
