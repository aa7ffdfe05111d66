//! The wait of a member that has lost its log. It cannot vote, and sets its files aside when the others serve without it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::damage::WaitLog;
use super::peers::{Absence, PeerReport, Peers};
use crate::repair::Part;

/// The wait for a majority. The driver probes [`begin_round`](Self::begin_round)'s URLs, and passes all answers to
/// [`end_round`](Self::end_round).
#[derive(Debug)]
pub struct NewIdWait {
    peers: Peers,
    waits: WaitLog,
}

impl NewIdWait {
    /// Pause between two rounds.
    pub const PAUSE: Duration = super::survey::PAUSE;

    /// Creates the wait.
    #[must_use]
    pub fn new(election_timeout: Duration) -> NewIdWait {
        NewIdWait { peers: Peers::new(None, election_timeout), waits: WaitLog::default() }
    }

    /// Returns the URLs to probe. `hints` are those at which members have been; the members that answer know better.
    pub fn begin_round(&mut self, hints: BTreeSet<String>) -> BTreeSet<String> {
        let urls = self.peers.members().map_or(hints, |cluster| self.peers.urls(cluster));
        self.peers.forget();
        assert!(urls.iter().all(|url| self.peers.begin_probe(url)), "the last round has not ended");
        urls
    }

    /// Takes the answers at all URLs of the round. Returns whether the member may take a new id.
    pub fn end_round(&mut self, now: Duration, answers: Vec<(String, Option<PeerReport>)>) -> bool {
        answers.into_iter().for_each(|(url, report)| self.peers.record(now, &url, report));
        let allowed = self.peers.may_leave(now, Absence::Ongoing);
        allowed.inspect_err(|reason| self.waits.note(now, Part::Log, reason)).is_ok()
    }
}
