//! etcd's protocol between the members of a cluster, over HTTP/1.1.
//!
//! The crate has streams, single messages, snapshot transfers, probes, the peer port and a client for other
//! requests. It does not interpret messages, store data or decide about membership. Three traits connect it
//! to its owner: [`Handler`], [`Endpoints`] and [`Observer`].
//!
//! # Connections
//!
//! Every member opens two streams at every other member. Data flows from the member that accepts the
//! connection to the one that opened it. While a peer has no stream open, messages go to it by POST.
//! On Linux, that also begins when the peer has acknowledged no bytes for [`Timing::read`].
//!
//! # Guarantees
//!
//! - [`Transport::send`] never waits. Each peer has its own queues: 4,096 messages and 64 MiB per stream, 64
//!   messages for POST. If a queue is full, the message is dropped and [`Handler::report_unreachable`] is
//!   called. A peer cannot use up another peer's memory or delay its messages.
//! - Invalid bytes of a peer never cause a panic. Memory grows only with the bytes that have arrived.
//! - A snapshot transfer takes about 1.5 MiB of memory at each end, independent of the size of the database.
//! - A TLS handshake delays no other connection.
//! - A repeated failure of a peer is logged once until the peer is reachable again. A repeated refusal of its
//!   requests is logged once until one is accepted.
//!
//! # End of a leader
//!
//! A reader whose stream has ended connects again at once. If the streams of both sides end together and all URLs of a
//! former leader refuse connections for 40 ms, the transport reports the end of its process. `evidence.rs` explains why
//! restarted proxies do not cause a report.

mod ask;
mod client;
pub mod codec;
mod database;
mod dialler;
mod evidence;
mod handler;
mod identity;
mod idle;
mod io;
mod peer;
mod pipeline;
mod probe;
mod queue;
mod reader;
mod refusals;
mod serve;
mod shared;
mod snapshot;
mod status;
mod transport;
mod tunnel;
mod url;
mod version;
mod writer;

pub use ask::{AskError, Asker};
pub use database::{Donation, DonationError, Download, NextPiece};
pub use dialler::Dialler;
pub use handler::{
    Answer, DatabaseWriter, Endpoints, Handler, HashError, HashKv, LeaseError, MemberInfo, Observer,
    OutgoingSnapshot, PromoteError, Refused, SnapshotOutcome, SnapshotSink, Unobserved, VersionInfo,
};
pub use identity::{Identity, Mismatch};
pub use serve::{PeerListener, PeerServer, RENEWALS_PER_REQUEST_MAX, WaitingPort};
pub use shared::Timing;
pub use transport::Transport;
pub use tunnel::{Tunnel, TunnelSink};
pub use url::{PeerUrl, PeerUrlError};
#[allow(deprecated, reason = "the former name still works")]
pub use version::Version;
pub use version::{ServerVersion, VersionError};

/// Compiles and runs the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctest;
