//! Log lines for operators when this member loses its quorum, and when a leader exists again.

use std::time::Duration;

use super::duty::{Context, Next, Task};
use crate::membership::Member;

/// Logs each loss of the quorum that lasts for an election timeout, and its end.
#[derive(Debug, Default)]
pub(super) enum QuorumLog {
    #[default]
    Present,
    /// The quorum was missing at this time.
    Doubtful(Duration),
    /// The loss at this time is logged.
    Lost(Duration),
}

impl Task for QuorumLog {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        let (has_leader, missing) = (cx.local.leadership.leader != 0, missing_voters(cx));
        let cluster = &cx.local.cluster;
        // A follower can have a leader without a connection to the other followers.
        let is_lost = !has_leader && !cluster.is_majority(cluster.voters().count() - missing.len());
        match *self {
            QuorumLog::Present if is_lost => {
                *self = QuorumLog::Doubtful(cx.now);
                return Next::Sleep(cx.config.election_timeout);
            }
            QuorumLog::Doubtful(since) if is_lost => {
                tracing::warn!(missing_members = ?missing, "no quorum: writes are refused until more members are back");
                *self = QuorumLog::Lost(since);
            }
            QuorumLog::Lost(since) if has_leader => {
                tracing::info!(took = ?(cx.now - since), missing_members = ?missing, "the quorum is back: writes are accepted");
                *self = QuorumLog::Present;
            }
            QuorumLog::Doubtful(_) => *self = QuorumLog::Present,
            QuorumLog::Present | QuorumLog::Lost(_) => {}
        }
        Next::Idle
    }
}

/// Sorted names of the voters without a connection to this member. A member that has never started has no name, so its peer
/// URLs stand for it.
fn missing_voters(cx: &Context<'_>) -> Vec<String> {
    let is_missing = |voter: &&Member| voter.id != cx.id() && !cx.local.connected.contains(&voter.id);
    let name =
        |voter: &Member| if voter.name.is_empty() { voter.peer_urls.join(",") } else { voter.name.clone() };
    let mut names: Vec<String> = cx.local.cluster.voters().filter(is_missing).map(name).collect();
    names.sort_unstable();
    names
}
