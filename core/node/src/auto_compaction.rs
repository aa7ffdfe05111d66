//! The retention of automatic compaction. The supervisor of `stanchion-replica` runs it.

pub use stanchion_replica::space::AutoCompaction;
