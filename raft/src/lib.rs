//! Raft consensus as a state machine without I/O, compatible with etcd's raft library 3.5 to 3.7.
//!
//! The caller passes ticks, proposals and messages to [`RawNode`]. It receives a [`Ready`] with the entries to
//! persist, the messages to send and the entries to apply. The crate uses no clock, thread, disk or network. Members
//! of both implementations can form one cluster.
//!
//! References: "paper" is Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm*; "thesis" is
//! Ongaro's dissertation.
//!
//! # Requirements on the caller
//!
//! - **IDs** are never 0 and never reused, even if a machine has lost its storage.
//! - **Durability**: the snapshot, entries and hard state of a [`Ready`] are durable before the caller sends
//!   `messages_after_persist` and calls [`RawNode::advance`]. Votes, vote requests and acknowledgements are among
//!   these messages.
//! - **Order**: committed entries are applied in the order in which they are returned. Configuration changes are
//!   passed to [`RawNode::apply_conf_change`] before the entries of the next ready are applied.
//! - **Messages** may be lost, duplicated, delayed and reordered, but not modified. [`RawNode::step`] returns a typed
//!   error for messages that a correct peer never sends. It never panics on a message.
//! - **Storage writes** use `ready` and `advance` by default. With [`Config::async_storage_writes`] they are messages
//!   to [`LOCAL_APPEND_THREAD`] and [`LOCAL_APPLY_THREAD`]. Each thread handles its messages in order: it persists or
//!   applies the content, then delivers the message's `responses`. Responses to this node go through
//!   [`RawNode::step_response`].
//!
//! Equal calls with an equal [`Config::seed`] give equal outputs.
//!
//! # Reading order
//!
//! [`proto`] defines the terms, `raft/mod.rs` the state with a table of topics, and `raw_node/ready.rs` the outputs.
//! [`quorum`] and [`tracker`] can be read on their own. `raft/tests/README.md` lists the test for each behaviour.
//!
//! # Invariants
//!
//! - `Raft::send` decides which messages wait for the disk: acknowledgements, votes and vote requests. A candidate that won
//!   before its term was durable could win the same term twice after a restart.
//! - Vote messages carry the commit index and its term, because a configuration takes effect only when it is applied.
//!   Otherwise, voters with different configurations could refuse each other permanently.
//! - A membership change that another one follows in the log is committed. A node applies it before it campaigns, even if a
//!   power cut has lost the commit index.
//! - With asynchronous storage, an acknowledgement counts only in the term that issued it. Another leader may have replaced
//!   and restored the same index and term since.
//! - `check_network` refuses invalid messages before they change state. Positions above 2^62 are invalid, so arithmetic
//!   cannot overflow.
//! - A log that contradicts the leader's is an error (`CommitBeyondLog`, `ConflictWithCommitted`), and the caller should
//!   stop.
//! - `RawNode::leader_ended` takes evidence that the leader's process has ended (`evidence.rs`). It changes only the time
//!   of an election. Of two nodes that ask each other for a pre-vote, the one with the shorter log or the lower ID gives
//!   up, so that the votes are rarely split. Later reports repeat a failed election.
//!
//! # Batching and cost
//!
//! - An append that has not left yet takes later entries along. The acknowledgements of one batch become one message.
//! - `catch_up_bytes` limits replication to lagging followers. No commit waits for a throttled follower (`pace.rs`).
//! - Reads that arrive before a heartbeat round has left share it. Unlike in etcd, a leader that is the only voter also
//!   waits for the first commit of its term.
//! - A heartbeat response causes an append to a follower with unacknowledged entries, which reveals lost messages. The
//!   heartbeats of reads cause at most one such append per heartbeat interval.
//! - An idle tick touches one cache line per group, and unused state is boxed, so a process can run thousands of groups.
//!   Messages are built in place in their queue, because copying freshly written memory stalls the processor.
//!
//! # Rejected optimizations
//!
//! | idea | measured result |
//! |---|---|
//! | the leader holds new proposals until the previous ones are committed | 4 % less CPU time, but a put can wait for two round trips |

#![forbid(unsafe_code)]

mod confchange;
mod config;
mod error;
mod log;
pub mod proto;
pub mod quorum;
mod raft;
mod raw_node;
mod read_only;
mod rng;
mod storage;
mod trace;
pub mod tracker;

#[cfg(feature = "mutants")]
#[doc(hidden)]
pub mod mutant;
#[cfg(not(feature = "mutants"))]
#[allow(dead_code, reason = "the list is used in full by the tests that enable the feature")]
mod mutant;

pub use self::confchange::ConfChangeError;
pub use self::config::{Config, ConfigError, ReadOnlyOption};
pub use self::error::{DropReason, Error};
pub use self::log::EntryId;
pub use self::proto::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, DecodeError,
    Entry, EntryType, HardState, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, Message, MessageType, NONE,
    Snapshot, SnapshotMetadata, WireForm,
};
pub use self::raft::{Role, SoftState};
pub use self::raw_node::{Peer, PeerStatus, RawNode, Ready, Status};
pub use self::read_only::ReadState;
pub use self::storage::{InitialState, MemStorage, Storage, StorageError};
pub use self::trace::TraceEvent;

/// Configuration for `n` cases of a property test with a fixed seed, so that every run tests the same cases.
#[cfg(test)]
fn cases(n: u32) -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, RngSeed};
    Config { rng_seed: RngSeed::Fixed(1), cases: n, failure_persistence: None, ..Config::default() }
}

/// Compiles and runs the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctest;
