//! Latencies of a member's disks and links. An operation that has not ended counts with its age.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::disk_clock::DiskLatency;
use crate::membership::Cluster;

/// Latencies of a member at one moment, with other facts that only its peers need. Other releases read them, so no field may
/// change its meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Latencies {
    /// Writes of the log.
    pub log: DiskLatency,
    /// Commits of the database.
    pub database: DiskLatency,
    /// Round trip to each member that has ever answered.
    pub links: BTreeMap<u64, Duration>,
    /// It has begun a pause of the transfers of leadership, which has not ended. Only the supervisor sets this.
    pub has_handed_over: bool,
    /// Leases from before that pause may still exist.
    pub has_extended_leases: bool,
}

impl Latencies {
    /// Round trips to the other voters, the shortest first.
    fn to_voters(&self, cluster: &Cluster) -> Vec<Duration> {
        let mut trips: Vec<_> = cluster.voters().filter_map(|it| self.links.get(&it.id).copied()).collect();
        trips.sort_unstable();
        trips
    }

    /// Time in which a majority answers this voter.
    pub(crate) fn to_majority(&self, cluster: &Cluster) -> Duration {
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
