//! The start of a member, on the thread of its owner.
//!
//! `open` opens the data directory; `new_id` waits if the log is lost. `initial_check` compares the data with that of the
//! peers. `assembly` builds the threads in the order of their dependencies. `first_election` and `publication` run while the
//! threads already work.

pub(super) mod assembly;
pub(super) mod error;
pub(super) mod first_election;
pub(super) mod initial_check;
pub(super) mod new_id;
pub(super) mod open;
pub(super) mod publication;
