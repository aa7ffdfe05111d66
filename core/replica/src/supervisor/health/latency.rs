//! Latencies of a member's disks and links. An operation that has not ended counts with its age.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::membership::Cluster;

/// Time after which finished writes no longer show that an idle disk is slow.
const MEMORY: Duration = Duration::from_secs(15);
/// Period in which long syncs add up, although short ones lie between them. A throttled volume behaves so.
const PERIOD: Duration = Duration::from_secs(5);
/// Shorter syncs do not add up, and a longer one counts only with the upper limit.
const LONG: std::ops::Range<Duration> = Duration::from_millis(100)..Duration::from_secs(1);
/// A shorter sync is never overdue, because a wait for it would cost more than the sync.
const OVERDUE_MIN: Duration = Duration::from_millis(10);

/// Latencies of a member at one moment, with other facts that only its peers need. Other releases read them, so fields may only
/// be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Latencies {
    /// Writes of the log.
    pub log: DiskLatency,
    /// Commits of the database.
    pub database: DiskLatency,
    /// Round trip to each member that has ever answered.
    pub links: BTreeMap<u64, Duration>,
    /// It has given up the leadership for its latencies, and the pause after that has not ended. Only the supervisor sets this.
    pub has_handed_over: bool,
    /// Leases from the time of that handover may still exist.
    pub has_extended_leases: bool,
    /// The members that it has recently seen losing the leadership twice.
    pub unsteady_leaders: BTreeSet<u64>,
    /// It sends its database to a damaged member.
    pub is_donating: bool,
    /// See [`has_room_to_donate`](crate::space::disk::has_room_to_donate).
    pub lacks_room_to_donate: bool,
}

impl Latencies {
    /// Round trips to the other voters, the shortest first.
    fn to_voters(&self, cluster: &Cluster) -> Vec<Duration> {
        let mut trips: Vec<_> = cluster.voters().filter_map(|it| self.links.get(&it.id).copied()).collect();
        trips.sort_unstable();
        trips
    }

    /// Time in which a majority answers this voter.
    pub(super) fn to_majority(&self, cluster: &Cluster) -> Duration {
        let trips = std::iter::once(Duration::ZERO).chain(self.to_voters(cluster));
        trips.zip(1..).find(|(_, count)| cluster.is_majority(*count)).map_or(Duration::MAX, |(trip, _)| trip)
    }

    /// Number of other voters that answer within `limit`.
    pub(crate) fn reach(&self, cluster: &Cluster, limit: Duration) -> usize {
        self.to_voters(cluster).partition_point(|trip| *trip < limit)
    }

    /// The lower of each latency.
    pub(super) fn lower(mut self, other: &Latencies) -> Latencies {
        for (id, trip) in &other.links {
            self.links.entry(*id).and_modify(|own| *own = *trip.min(own)).or_insert(*trip);
        }
        Latencies { log: self.log.lower(other.log), database: self.database.lower(other.database), ..self }
    }
}

/// Latency of a disk. A member compares its own lower bound with the upper bound of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskLatency {
    /// Age of the write that has not ended.
    pub pending: Duration,
    /// The shorter of the last two writes, or `pending` if that is longer. Long syncs also count while they recur.
    pub at_least: Duration,
    /// The longest of them.
    pub at_most: Duration,
}

impl DiskLatency {
    /// Includes a pending read or write of another thread.
    #[must_use]
    pub fn with_pending(self, age: Duration) -> DiskLatency {
        DiskLatency {
            pending: self.pending.max(age),
            at_least: self.at_least.max(age),
            at_most: self.at_most.max(age),
        }
    }

    /// Whether this disk is slow, and much slower than `other`.
    pub(crate) fn is_much_slower(&self, other: &DiskLatency, election_timeout: Duration) -> bool {
        self.at_least >= election_timeout / super::HEARTBEATS && other.at_most < self.at_least / super::MUCH
    }

    fn lower(self, other: DiskLatency) -> DiskLatency {
        DiskLatency {
            pending: self.pending.min(other.pending),
            at_least: self.at_least.min(other.at_least),
            at_most: self.at_most.min(other.at_most),
        }
    }
}

/// Measures the writes of one thread.
#[derive(Debug, Default)]
pub struct DiskTimer {
    began: Option<Duration>,
    /// Durations of the last two writes with a sync, and the end of the last one.
    last: [Duration; 2],
    synced: Duration,
    /// The end and the duration of the recent [`LONG`] syncs.
    long: VecDeque<(Duration, Duration)>,
}

impl DiskTimer {
    /// Notes the start of a write.
    pub fn begin(&mut self, now: Duration) {
        self.began = Some(now);
    }

    /// Whether it has taken much longer than the last ones. This may be the beginning of a hang.
    #[must_use]
    pub fn is_overdue(&self, now: Duration) -> bool {
        let usual = self.last[0].max(self.last[1]);
        self.began.is_some_and(|began| now >= began + OVERDUE_MIN.max(usual * super::MUCH))
    }

    /// Notes its end without a sync. Such a write does not show how fast the disk is.
    pub fn cancel(&mut self) {
        self.began = None;
    }

    /// Notes the end of its sync.
    pub fn synced(&mut self, now: Duration) {
        if let Some(began) = self.began.take() {
            (self.last, self.synced) = ([now.saturating_sub(began), self.last[0]], now);
            if self.last[0] >= LONG.start {
                self.long.retain(|(end, _)| now < *end + PERIOD);
                self.long.push_back((now, self.last[0]));
            }
        }
    }

    /// The latency at `now`.
    #[must_use]
    pub fn latency(&self, now: Duration) -> DiskLatency {
        let pending = self.began.map_or(Duration::ZERO, |began| now.saturating_sub(began));
        let [last, before] = self.last;
        let shorter = if now < self.synced + MEMORY { last.min(before) } else { Duration::ZERO };
        let long = || self.long.iter().filter(|(end, _)| now < *end + PERIOD).map(|(_, took)| *took);
        let waited: Duration = long().map(|took| took.min(LONG.end)).sum();
        // The upper bound reacts much sooner, so that similar disks never look different.
        let least = long().min().filter(|_| waited >= LONG.end * 2).unwrap_or_default();
        let most = long().max().filter(|_| waited >= LONG.end * 2 / super::MUCH).unwrap_or_default();
        DiskLatency {
            pending,
            at_least: pending.max(shorter).max(least),
            at_most: pending.max(last).max(before).max(most),
        }
    }
}

/// Measures the links from periodic pings.
#[derive(Debug, Default)]
pub struct LinkTimers {
    /// Time of each member's last answer, and its round trip. A connection alone has none.
    answers: BTreeMap<u64, (Duration, Option<Duration>)>,
    /// Members that have got a connection since their last answer.
    reconnected: BTreeSet<u64>,
}

impl LinkTimers {
    /// The interval of pings at which the supervisor notices a bad link in time.
    #[must_use]
    pub fn interval(election_timeout: Duration) -> Duration {
        election_timeout / 2
    }

    /// Notes the answer to a ping.
    pub fn answered(&mut self, now: Duration, id: u64, round_trip: Duration) {
        self.answers.insert(id, (now, Some(round_trip)));
        self.reconnected.remove(&id);
    }

    /// Notes a new connection. The first one since an answer proves the link while an earlier ping still waits. Further ones
    /// prove nothing, because a link that loses large packets connects again and again.
    pub fn connected(&mut self, now: Duration, id: u64) {
        if self.reconnected.insert(id) {
            self.answers.entry(id).or_default().0 = now;
        }
    }

    /// The round trips to the members of `cluster`. The next ping follows an answer within `interval`.
    #[must_use]
    pub fn latencies(&self, now: Duration, interval: Duration, cluster: &Cluster) -> BTreeMap<u64, Duration> {
        let of_members = self.answers.iter().filter(|(id, _)| cluster.member(**id).is_some());
        let known = of_members.filter_map(|(id, (time, trip))| {
            let overdue = now.saturating_sub(*time + interval);
            // Before its first answer, a link must not look short.
            (trip.is_some() || overdue >= interval).then(|| (*id, overdue.max(trip.unwrap_or_default())))
        });
        known.collect()
    }
}
