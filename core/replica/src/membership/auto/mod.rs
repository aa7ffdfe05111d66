//! Decisions of `--auto-join` and `--leader-priority`: the founding, changes of the members, and the leader.
//!
//! Each process shows a [`Descriptor`] on its peer port and works in rounds: it asks the others for their descriptors, then decides.
//! A round begins after the previous one has ended. No process sends a command to another one.
//!
//! | file | topic |
//! |---|---|
//! | `list` | the members that a cluster should have |
//! | `descriptor` | the state that a process shows, and the answers of one round |
//! | `newcomer` | a process without a log: it founds a cluster, or takes the id that a cluster has added for it |
//! | `agreements` | the files of such a process |
//! | `reconciler` | a running member: it follows the descriptors of the others, and takes the next step |
//! | `rivals` | a second cluster on the machines of one list |
//! | `changes` | the next change of the membership |
//! | `placement` | the next transfer of leadership |
//!
//! Invariants:
//!
//! - An id belongs to one log. It derives from a random number of the process that creates this log.
//! - A cluster is founded only after all initial members have agreed to the same ids, and while no cluster has called one of them.
//! - A listed voter is removed only if another process answers at its URL. Silence proves nothing.
//! - Of two clusters that list each other and get answers, at most one serves keys.

mod agreements;
mod changes;
mod descriptor;
mod list;
mod newcomer;
mod placement;
mod reconciler;
mod rivals;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use agreements::{bootstrap_of_log, delete_agreements, set_aside};
pub use descriptor::{Answer, Answers, Descriptor, Membership};
pub use list::List;
pub use newcomer::{Newcomer, Next};
pub use reconciler::{Reconciler, Step, View};

/// Pause between two rounds of a process without a log.
pub const NEWCOMER_PAUSE: Duration = Duration::from_millis(200);
/// Time for which a member must be current before a step relies on it.
const STEADY: Duration = Duration::from_secs(3);
/// Number of its own rounds in which it must be current, too.
const STEADY_ROUNDS: u32 = 3;

/// Time limit of a request for a descriptor, and of the barrier of a round.
#[must_use]
pub fn round_limit(election_timeout: Duration) -> Duration {
    election_timeout.max(Duration::from_secs(1))
}

/// Settings of a process that do not change while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Name of the member.
    pub name: String,
    /// Peer URLs that it advertises.
    pub peer_urls: Vec<String>,
    /// Whether it may found a cluster. `--initial-cluster-state=existing` forbids it.
    pub may_found: bool,
    /// Value of `--leader-priority`.
    pub priority: u32,
    /// Value of `--max-learners`.
    pub max_learners: usize,
}

impl Settings {
    /// URLs under which the others know this process. The list may have a host name for an advertised address.
    fn urls_in(&self, list: Option<&List>) -> Vec<String> {
        list.and_then(|list| list.named(&self.name)).map_or(&self.peer_urls, |own| &own.peer_urls).clone()
    }
}

/// A member for which a process waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// Name of the member, or its URLs or id if the name is unknown.
    pub member: String,
    /// The cause, as a sentence without a full stop.
    pub reason: String,
    /// This process has found that the member runs in a second cluster of the same list.
    #[serde(skip)]
    pub is_for_second_cluster: bool,
}

impl Wait {
    /// Creates the description of a wait.
    pub fn new(member: impl Into<String>, reason: impl Into<String>) -> Wait {
        Wait { member: member.into(), reason: reason.into(), is_for_second_cluster: false }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.member, self.reason)
    }
}
