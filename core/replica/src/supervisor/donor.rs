//! The decisions of a member that cannot start without its peers: it needs the database of a donor, or a new id.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stanchion_condition::Condition;

use super::peers::{Absence, PeerReport, Peers};
use crate::boot::Identity;
use crate::is_mutant;
use crate::membership::replacement::called;
use crate::membership::{Cluster, Member};
use crate::repair::Part;

/// Interval at which an unchanged reason to wait is logged.
const REMINDER: Duration = Duration::from_secs(30);
/// Number of broken downloads after which a member gives up. With more donors, it tries each.
const DOWNLOADS_MAX: usize = 3;

/// The next step of a member without a usable database or log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Wait for this reason, and probe again after [`DonorSearch::PAUSE`].
    Wait(String),
    /// Fetch the database of a member.
    Fetch {
        /// Its id.
        donor: u64,
        /// The URL at which it has answered.
        url: String,
    },
    /// Set the files aside and take a new id, because no member can replace them.
    NewId,
    /// Stop, because the cluster has removed this member.
    Removed,
}

/// The reason why a fetch has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchFailure {
    /// The donor sends its database to another member. Damaged members take turns at one donor.
    Busy,
    /// The release of the donor cannot send a database.
    Unsupported,
    /// The download has begun, and not ended. Another donor is tried next.
    Broken,
    /// Any other reason. Another donor is tried next.
    Other,
}

/// The search of a stopped member for a majority and a donor. The driver probes [`begin_round`](Self::begin_round)'s URLs, and
/// passes all answers to [`end_round`](Self::end_round).
#[derive(Debug)]
pub struct DonorSearch {
    /// `None` if the log is lost, so that no database can help.
    identity: Option<Identity>,
    peers: Peers,
    /// Members with a release that cannot send a database.
    unable: BTreeSet<u64>,
    /// Number of failed fetches from each donor.
    failures: BTreeMap<u64, u64>,
    broken_downloads: usize,
    /// Time for which the member waits without a vote.
    grace: Duration,
    waits: WaitLog,
}

impl DonorSearch {
    /// Pause between two rounds.
    pub const PAUSE: Duration = Duration::from_millis(200);
    /// The refusal of a donor with little free space. The recipient counts it like a broken download.
    pub const LACKS_SPACE: &str =
        "the download could fill the donor's disk; free as much space there as its database takes";

    /// Creates the search of the member `identity`. Without one, it only waits until the member may take a new id.
    #[must_use]
    pub fn new(identity: Option<Identity>, election_timeout: Duration) -> DonorSearch {
        let peers = Peers::new(identity, election_timeout);
        // The others may have to elect a leader, because this member has just left.
        let grace = 2 * election_timeout;
        DonorSearch {
            identity,
            peers,
            unable: BTreeSet::new(),
            failures: BTreeMap::new(),
            broken_downloads: 0,
            grace,
            waits: WaitLog::default(),
        }
    }

    /// Whether the member gives up its wait, and [starts without its database](crate::repair::Start::open_to_vote), because the
    /// others need its vote. `now` is the time since the search has begun.
    #[must_use]
    pub fn should_vote(&self, now: Duration) -> bool {
        now >= self.grace && self.peers.may_leave(now, Absence::Ongoing).is_err()
    }

    /// Whether [`Plan::NewId`] is due to voters that run etcd. They add no new id, so the member is of more use with its vote.
    #[must_use]
    pub fn has_only_etcd(&self) -> bool {
        self.unable.is_empty()
    }

    /// Whether so many voters are silent that the member `own` must end its absence at once. `answers` has the list of members
    /// that each URL of its cluster has given without a read barrier. Lists may be outdated, so all must agree.
    #[must_use]
    pub fn is_missed(own: u64, answers: &[(String, Option<Cluster>)]) -> bool {
        let is_silent = |url: &String| answers.iter().any(|(asked, list)| asked == url && list.is_none());
        let may_run = |voter: &&Member| voter.id != own && !voter.peer_urls.iter().all(is_silent);
        let mut lists = answers.iter().filter_map(|(_, list)| list.as_ref()).peekable();
        lists.peek().is_some()
            && lists.all(|list| {
                list.voters().any(|voter| voter.id == own)
                    && !list.is_majority(list.voters().filter(may_run).count())
            })
    }

    /// Whether the member [returns to its own database](crate::repair::Start::resume), because a majority runs, and each voter
    /// that answers has a damaged one too.
    #[must_use]
    pub fn should_resume(&self, now: Duration) -> bool {
        let peers = &self.peers;
        let Some(cluster) = peers.members() else { return false };
        let mut reports = peers.others(cluster).filter(|it| !it.is_learner).filter_map(|it| peers.report(it));
        peers.may_leave(now, Absence::Ongoing).is_ok()
            && reports.all(|report| report.says(Condition::has_damaged_database))
    }

    /// Whether the member returns to its own database, because another one has left at the same time and has got the donor.
    /// After a broken download, the donor may still be busy with that one.
    #[must_use]
    pub fn has_lost_turn(&self, now: Duration) -> bool {
        let mut reports = self.peers.current_voters(now).filter_map(|(.., report)| report.latencies());
        now >= self.grace && self.broken_downloads == 0 && reports.any(|it| it.is_donating)
    }

    /// Whether a voter knows that members have different data. The own database may then be the right one.
    #[must_use]
    pub fn is_disputed(&self, now: Duration) -> bool {
        self.peers.is_disputed(now)
    }

    /// Whether the member returns to its own database, because its links do not carry another one.
    #[must_use]
    pub fn gives_up(&self) -> bool {
        let donors = self
            .peers
            .members()
            .map_or(0, |it| self.peers.others(it).filter(|peer| !peer.is_learner).count());
        self.broken_downloads >= DOWNLOADS_MAX.max(donors)
    }

    /// Returns the URLs to probe. `hints` are those at which members have been; the members that answer know better.
    pub fn begin_round(&mut self, hints: &BTreeSet<String>) -> BTreeSet<String> {
        let urls = self.peers.members().map_or_else(|| hints.clone(), |cluster| self.peers.urls(cluster));
        self.peers.forget();
        for url in &urls {
            assert!(self.peers.begin_probe(url), "the last round has not ended");
        }
        urls
    }

    /// Takes the answers at all URLs of the round, and returns the next step.
    pub fn end_round(&mut self, now: Duration, answers: Vec<(String, Option<PeerReport>)>) -> Plan {
        answers.into_iter().for_each(|(url, report)| self.peers.record(now, &url, report));
        let plan = self.plan(now);
        if let Plan::Wait(reason) = &plan {
            self.waits.note(now, if self.identity.is_some() { Part::Database } else { Part::Log }, reason);
        }
        plan
    }

    /// Notes that the fetch from `donor` has failed. `reason` is for the operator.
    pub fn handle_failure(&mut self, now: Duration, donor: u64, failure: FetchFailure, reason: &str) {
        match failure {
            FetchFailure::Busy => {}
            FetchFailure::Unsupported => _ = self.unable.insert(donor),
            FetchFailure::Broken | FetchFailure::Other => *self.failures.entry(donor).or_default() += 1,
        }
        self.broken_downloads += usize::from(failure == FetchFailure::Broken);
        self.waits.note(now, Part::Database, reason);
    }

    fn plan(&self, now: Duration) -> Plan {
        if let (Some(own), Some(cluster)) = (self.identity, self.peers.members())
            && cluster.member(own.member_id).is_none()
        {
            return Plan::Removed;
        }
        match self.peers.may_leave(now, Absence::Ongoing) {
            Err(reason) if !is_mutant!(RepairWithoutMajority) => Plan::Wait(reason),
            _ if self.identity.is_none() => Plan::NewId,
            _ => {
                let rank =
                    |id| (!self.unable.contains(&id)).then_some(self.failures.get(&id).copied().unwrap_or(0));
                choose_donor(&self.peers, now, rank)
            }
        }
    }
}

/// Chooses a current voter with a sound database. `rank` orders them, lowest first, and excludes those without a rank.
///
/// All damaged members choose the same donor, which sends one database at a time. The leader is preferred, because it can keep
/// the entries that the member needs afterwards. etcd sends a database only to a member with a short log.
pub(super) fn choose_donor(peers: &Peers, now: Duration, rank: impl Fn(u64) -> Option<u64>) -> Plan {
    let sound =
        || peers.current_voters(now).filter(|(.., report)| !report.says(Condition::has_damaged_database));
    let donors = sound().filter_map(|(voter, url, report)| {
        Some((rank(voter.id)?, !report.status.as_ref()?.leads, voter.id, url))
    });
    if let Some((.., donor, url)) = donors.min() {
        return Plan::Fetch { donor, url: url.to_owned() };
    }
    let others = peers.members().into_iter().flat_map(|cluster| peers.others(cluster));
    let missing = others.filter(|other| !other.is_learner && sound().all(|(voter, ..)| voter.id != other.id));
    match missing.map(called).collect::<Vec<_>>() {
        names if names.is_empty() && sound().next().is_some() => Plan::NewId,
        names => Plan::Wait(format!("no member can send its database; missing: {}", names.join(", "))),
    }
}

/// Fails if a member that leaves now would get no database at once. A donor that reports no latencies counts as ready.
pub(super) fn check_donors(peers: &Peers, now: Duration) -> Result<(), String> {
    let donors = || {
        let voters = peers.current_voters(now).map(|(voter, _, report)| (voter, report));
        voters.filter(|(_, it)| it.status.is_some() && !it.says(Condition::has_damaged_database))
    };
    if let Some((busy, _)) = donors().find(|(_, it)| it.latencies().is_some_and(|it| it.is_donating)) {
        return Err(format!("{} sends its database to another member", called(busy)));
    }
    if donors().all(|(_, it)| it.latencies().is_some_and(|it| it.lacks_room_to_donate)) {
        return Err(DonorSearch::LACKS_SPACE.to_owned());
    }
    Ok(())
}

/// Logs why a repair waits: each new reason, and the same one after [`REMINDER`].
#[derive(Debug, Default)]
pub(super) struct WaitLog(Option<(Duration, String)>);

impl WaitLog {
    pub(super) fn note(&mut self, now: Duration, part: Part, reason: &str) {
        if self.0.as_ref().is_none_or(|(time, last)| last != reason || now >= *time + REMINDER) {
            tracing::warn!(reason, "the repair of the {part} waits");
            self.0 = Some((now, reason.to_owned()));
        }
    }
}
