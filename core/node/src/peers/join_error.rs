//! Reasons why a member cannot join or found a cluster.

use std::fmt;
use std::ops::RangeInclusive;

use stanchion_member::ETCD_VERSION;
use stanchion_replica::version::Version;

/// Reason why a member cannot join or found a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No member responds.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs ({urls}); start the other members, or correct --initial-cluster"
    )]
    Silent {
        /// The URLs that were tried.
        urls: String,
    },
    /// `--initial-cluster` names another number of members than the cluster has.
    #[error(
        "error validating peerURLs: member count is unequal: the cluster has {running} members, --initial-cluster names {given}; add this member first (stanchion ctl member add, with --learner if it shall not vote), and name all members"
    )]
    Count {
        /// Members of the running cluster.
        running: usize,
        /// Members in `--initial-cluster`.
        given: usize,
    },
    /// `--initial-cluster` does not name a running member.
    #[error(
        "error validating peerURLs: unmatched member {id:x} at {urls}; --initial-cluster must name it so"
    )]
    Unmatched {
        /// The running member.
        id: u64,
        /// Its peer URLs.
        urls: String,
    },
    /// This release cannot run at the cluster's version.
    #[error(
        "incompatible with current running cluster: its version is {cluster}, this member can join {joinable}; {}",
        .joinable.advice(*.cluster)
    )]
    Version {
        /// The cluster's version.
        cluster: Version,
        /// The cluster versions that this member can join.
        joinable: Joinable,
    },
    /// Another member runs a release that cannot apply the entries of this one.
    #[error(
        "incompatible with current running cluster: member {id:x} runs etcd {release}, which would crash at the log entries of this member; start etcd here again and upgrade all members to etcd 3.5 first, or stop all members and start Stanchion on each"
    )]
    OldPeer {
        /// Its id.
        id: u64,
        /// Its release.
        release: String,
    },
    /// No running member reports the cluster's version.
    #[error(
        "incompatible with current running cluster: no member tells the cluster's version; start this member again when the others have a leader and have agreed on one"
    )]
    NoVersion,
    /// The cluster has more learners than `--max-learners` allows.
    #[error("too many learner members in cluster: {learners}, --max-learners is {max}")]
    Learners {
        /// Learners in the cluster.
        learners: usize,
        /// Value of `--max-learners`.
        max: usize,
    },
    /// The cluster already knows this member as started.
    #[error(
        "member {id:x} has already been bootstrapped; its data directory is gone: remove the member and add it again (a learner with --learner), then start it with --initial-cluster-state=existing"
    )]
    AlreadyBootstrapped {
        /// Its id.
        id: u64,
    },
}

/// Range of cluster versions that this release can join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joinable {
    /// From the lowest supported version, 3.0, up to the version of this release.
    UpTo(Version),
    /// A downgrade is in progress. This release is its target, so the cluster version is still one minor
    /// version higher.
    Downgrading(Version),
}

impl Joinable {
    pub(super) fn new(downgrading: bool) -> Joinable {
        let own = Version::parse(ETCD_VERSION).expect("our own version is one");
        if downgrading {
            Joinable::Downgrading(Version { minor: own.minor + 1, ..own })
        } else {
            Joinable::UpTo(own)
        }
    }

    pub(super) fn range(self) -> RangeInclusive<Version> {
        match self {
            Joinable::UpTo(own) => Version::LOWEST..=own,
            Joinable::Downgrading(above) => above..=above,
        }
    }

    /// Explains to the operator how to resolve a cluster version outside the range.
    fn advice(self, cluster: Version) -> &'static str {
        match self {
            Joinable::Downgrading(_) => {
                "a downgrade is under way: wait until it is over, or cancel it (stanchion ctl downgrade cancel), then start this member again"
            }
            Joinable::UpTo(own) if cluster > own => "start a release that is at least as new as the cluster",
            Joinable::UpTo(_) => "upgrade the members of the cluster first",
        }
    }
}

impl fmt::Display for Joinable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = self.range();
        write!(f, "{} to {}", range.start(), range.end())
    }
}
