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
