//! The checksums of single records, with which a commit updates the sums of their buckets.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

use stanchion_sync::Mutex;

use crate::schema::Table;

/// The checksums by a keyed hash of the bucket and the key. An entry takes 12 bytes, because there may be millions of leases.
#[derive(Debug, Default)]
pub(super) struct RecordSums(Mutex<HashMap<[u8; 8], u32>>);

impl RecordSums {
    /// Sets or removes the checksum of a record. Returns the former one.
    pub(super) fn replace(&self, table: Table, key: &[u8], sum: Option<u32>) -> Option<u32> {
        let mut sums = self.0.lock();
        let name = sums.hasher().hash_one((table as u8, key)).to_le_bytes();
        match sum {
            Some(sum) => sums.insert(name, sum),
            None => sums.remove(&name),
        }
    }
}
