//! The archiver's access to its member.

use std::fmt;

use bytes::Bytes;
use crossbeam_channel::Receiver;
use stanchion_mvcc::KvHash;
use stanchion_raft::Entry;

use super::Written;

/// The member that the archive belongs to.
pub trait Source {
    /// Id of the cluster.
    fn cluster_id(&self) -> u64;
    /// Whether the member is the leader and has applied the first entry of its term. It then has all archived entries.
    fn leads(&self) -> bool;
    /// Waits briefly for a read barrier. Returns whether the member has applied all writes that were acknowledged before the call.
    fn is_current(&self) -> bool {
        self.leads()
    }
    /// Whether the member knows that members have different data.
    fn is_disputed(&self) -> bool {
        false
    }
    /// Whether the member knows a leader.
    fn has_leader(&self) -> bool;
    /// Opens the database as of now. It contains all entries that were applied before the call.
    ///
    /// # Errors
    /// The reason, for the log.
    fn image(&self) -> Result<Image, String>;
    /// Begins to compute the hash of the keys as of now. It must not wait for the result.
    fn hash(&self) -> Receiver<Result<KvHash, String>>;
    /// Reads the entry at an index from the member's log. Returns `None` if the log no longer has it.
    ///
    /// # Errors
    /// The reason, for the log.
    fn entry(&self, index: u64) -> Result<Option<Entry>, String>;
    /// Reads the member's log after the entry with this index and term.
    ///
    /// # Errors
    /// The reason why the log lacks the next entries.
    fn entries(&self, index: u64, term: u64) -> Result<Written, String>;
}

/// The database at one moment.
pub struct Image {
    /// Revision of the store after the moment.
    pub revision: i64,
    /// Time after the moment, in milliseconds since 1970.
    pub time_ms: u64,
    /// Size in bytes.
    pub size: u64,
    /// Content in pieces of any length.
    pub pieces: Box<dyn Iterator<Item = Result<Bytes, String>> + Send>,
}

impl fmt::Debug for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("revision", &self.revision).finish_non_exhaustive()
    }
}
