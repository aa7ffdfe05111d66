//! Communication with the other members of the cluster.
//!
//! `stanchion-peer` transports raft messages between members. This module registers the peers with the
//! transport, bounds incoming messages, serves the peer port and sends requests to the leader. It does not
//! interpret raft messages or membership changes.

mod compatibility;
mod descriptors;
mod donation;
mod endpoints;
mod inbox;
mod join_error;
mod joining;
mod layer;
mod observe;
mod other_clusters;
mod probe;
mod questions;
mod renewals;
mod snapshots;
mod states;
mod tunnels;

pub use crate::inboxes::PeerMessage;
pub use descriptors::{Admission, AdmissionError, MemberList};
pub(crate) use descriptors::{Waits, add_memberships, ask_descriptors};
pub(crate) use endpoints::Questions;
pub use join_error::{JoinError, Joinable};
pub use joining::{Joined, check_new, join};
pub(crate) use layer::Peers;
pub use layer::PeersConfig;
pub use other_clusters::report_other_clusters;
pub(crate) use probe::probe;
pub(crate) use questions::{ask_hashes, others};
pub use stanchion_replica::membership::auto::round_limit;
pub(crate) use states::ask_states;
