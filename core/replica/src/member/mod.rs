//! The log side and the apply side of a running member, as plain structs without threads, clocks and queues.
//!
//! | struct | state | decisions |
//! |---|---|---|
//! | [`Consensus`] | raft, waiting proposals and reads | when proposals expire, when reads may run, which log writes can wait |
//! | [`LogWriter`] | the log and its snapshot files | the order of writes, syncs, acknowledgements and truncations |
//! | [`StateMachine`] | the store, leases, members and users | lease expiry, when raft is notified of a batch, the member's own requests |
//!
//! One put passes them in this order:
//!
//! 1. [`Consensus::propose`] queues the request, and [`Consensus::take_outputs`] returns a log write and messages.
//! 2. [`LogWriter::write`] and [`LogWriter::sync`] make it durable, and [`Consensus::handle_written`]
//!    releases the acknowledgements that depend on it.
//! 3. Later outputs contain the committed entry. [`StateMachine::apply`] applies it and returns the response.
//! 4. [`Consensus::handle_applied`] takes the entry back and releases the reads that wait for it.
//!
//! `stanchion-node` runs each struct on a thread of its own, `stanchion-sim` as events in simulated time.
//!
//! [`Consensus`]: crate::consensus::Consensus
//! [`Consensus::propose`]: crate::consensus::Consensus::propose
//! [`Consensus::take_outputs`]: crate::consensus::Consensus::take_outputs
//! [`Consensus::handle_written`]: crate::consensus::Consensus::handle_written
//! [`Consensus::handle_applied`]: crate::consensus::Consensus::handle_applied

mod digest;
mod log_writer;
mod request;
mod revocations;
mod state_machine;

pub use digest::Digest;
pub(crate) use digest::lease_hash;
pub use log_writer::{LogError, LogWriter, Retention};
pub use request::OwnRequest;
pub use state_machine::{AppliedBatch, DatabaseFiles, StateMachine};
