//! Checkers for the invariants of a run. Each check returns a description of the violation.
//!
//! - `ledger`: the committed history and the expected result of each entry. Its model shares no code with the
//!   store.
//! - `clients`: client responses against that history and real time.
//! - `elections`: one leader per Raft term.
//! - `watch`: events that watchers receive.
//! - `leases`: lease expiry by a member's clock; `promises`: by the client's clock.
//! - `holders`: holders of locks and leaders of client elections; `observer`: the leaders that observers see.
//! - `access`: permissions of users.

mod access;
pub(crate) mod clients;
mod elections;
mod holders;
mod leases;
mod ledger;
mod model;
mod observer;
mod promises;
mod watch;

pub use access::{Access, ROOT, Who};
pub use clients::Clients;
pub use elections::Elections;
pub use holders::{Holder, Holders};
pub use leases::LeaseClock;
pub use ledger::Ledger;
pub(crate) use ledger::UNREADABLE;
pub use model::{Change, Model};
pub use observer::Observed;
pub use promises::Promises;
pub use watch::WatchState;
pub(crate) use watch::change;

/// Result of a check; the error describes the violation.
pub type Check = Result<(), String>;

/// Returns a formatted error from the current check unless the condition holds.
macro_rules! hold {
    ($condition:expr, $($what:tt)+) => {
        if !$condition {
            return Err(format!($($what)+));
        }
    };
}
pub(crate) use hold;
