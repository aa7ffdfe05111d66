//! The checksum of a commit: a number of the program that describes the contents. The public methods call it a seal.
//!
//! The sequence number of the top level contains this checksum and the ID of its commit. The checksum of the meta page covers
//! both. Other programs preserve the number, so their commits invalidate it by their new IDs.

use crate::format::Meta;
use crate::read::ReadTx;
use crate::write::WriteTx;

/// The upper half of the sequence number. It is never 0, which files without this checksum have.
fn tag(txid: u64) -> u64 {
    (txid | 1 << 31) << 32
}

pub(crate) fn checksum_of(meta: &Meta) -> Option<u32> {
    (meta.sequence >> 32 << 32 == tag(meta.txid)).then_some(meta.sequence as u32)
}

/// The meta page of the same contents under another ID. It keeps their checksum.
pub(crate) fn with_txid(meta: Meta, txid: u64) -> Meta {
    let sequence = checksum_of(&meta).map_or(meta.sequence, |checksum| tag(txid) | u64::from(checksum));
    Meta { txid, sequence, ..meta }
}

impl ReadTx {
    /// The seal of the contents; see [`WriteTx::set_seal`].
    #[must_use]
    pub fn seal(&self) -> Option<u32> {
        checksum_of(&self.snapshot().meta)
    }
}

impl WriteTx {
    /// Stores a number with this commit. Copies and shrink steps keep it. Any other commit of any program removes it.
    ///
    /// ```
    /// # use stanchion_bolt::{Db, Error, Options};
    /// # let db = Db::open(std::sync::Arc::new(stanchion_disk::SimDisk::new(1)), "db", Options::default())?;
    /// let mut tx = db.begin_write()?;
    /// tx.set_seal(7);
    /// tx.commit()?;
    /// while !db.shrink_step(64)?.done {}
    /// assert_eq!(db.begin_read()?.seal(), Some(7));
    /// db.begin_write()?.commit()?;
    /// assert_eq!(db.begin_read()?.seal(), None);
    /// # Ok::<(), Error>(())
    /// ```
    pub fn set_seal(&mut self, seal: u32) {
        self.trees[0].sequence = tag(self.txid()) | u64::from(seal);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use stanchion_disk::{Disk as _, OpenOptions, SimDisk};

    use crate::{Db, Options};

    #[test]
    fn a_copy_keeps_the_checksum_if_its_first_meta_page_is_damaged() {
        let disk = Arc::new(SimDisk::new(1));
        let db = Db::open(disk.clone(), "db", Options::default()).unwrap();
        let mut tx = db.begin_write().unwrap();
        tx.set_seal(7);
        tx.commit().unwrap();
        let mut bytes = Vec::new();
        db.begin_read().unwrap().write_to(&mut bytes).unwrap();
        bytes[51] ^= 2;
        disk.open(Path::new("copy"), OpenOptions::create_new()).unwrap().write_all_at(&bytes, 0).unwrap();
        assert_eq!(Db::open(disk, "copy", Options::default()).unwrap().begin_read().unwrap().seal(), Some(7));
    }
}
