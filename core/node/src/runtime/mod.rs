//! The threads of a member: event loops around the consensus and apply halves of the replica, its WAL and its
//! store.
//!
//! | thread | module | owns | waits for |
//! |---|---|---|---|
//! | raft | `raft` | consensus, waiting reads, connections to members | its inbox, messages, the next tick |
//! | log writer | `log_writer` | the WAL | its inbox, `fdatasync` |
//! | applier | `applier` | the store's write side, leases | its inbox |
//! | committer | `committer` | commits, compaction steps | the database's sync |
//! | catch-up | `watch` | history scans for watchers | its wake-up |
//! | checkpoints | `checkpoints` | checkpoints of the key index | the checkpoint's sync |
//!
//! `start` runs on the thread of the member's owner, `requests` on those of the callers, and `supervisor` on tokio's workers.
//! This module takes no decisions about data. The inboxes are unbounded; `requests` limits the load at admission.

mod applier;
mod catch_up;
mod checkpoints;
mod committer;
mod config;
mod directories;
pub(crate) mod disk_space;
mod fatal;
mod log_writer;
mod raft;
mod read_replica;
mod replaced_files;
mod requests;
mod start;
mod supervisor;
mod watch;

use std::pin::Pin;
use std::sync::Arc;

use stanchion_api::membershippb::Attributes;
use stanchion_disk::{Disk, RealDisk};
use stanchion_member::{Answer, MemberHandle};
use stanchion_observe::metrics::Metrics;
use stanchion_peer::{Asker, PeerServer};
use stanchion_replica::repair::peers_can_repair;
use stanchion_replica::supervisor::{Phase, Supervisor};
use tokio::task::JoinSet;

use crate::peers::{JoinError, Questions};
pub use crate::shared::{Fatal, Logins, SharedLogins};
pub use config::{AppliedObserver, CorruptionChecks, ReconcilerConfig, RuntimeConfig};
pub use directories::Directories;
pub use read_replica::{ReadReplica, ReadReplicaConfig};
use requests::handle::Handle;
pub(crate) use requests::leases::LeaseRequests;
pub(crate) use requests::maintenance::open_image;
pub(crate) use requests::report::Reports;
use requests::{reads, time_slices};
use start::assembly::{Threads, assemble};
pub use start::error::StartError;
pub use start::new_id::await_new_id;
use start::open::open;
use start::{first_election, initial_check, publication};

/// A running member. Dropping it [halts](Self::halt) the member and waits for its threads.
#[derive(Debug)]
pub struct Runtime {
    /// Dropping the set ends the task that drives the supervisor.
    supervisor: JoinSet<()>,
    handle: Arc<Handle>,
    threads: Threads,
}

impl Runtime {
    /// Opens or creates the data directory and starts the threads.
    ///
    /// Must be called within a tokio runtime. Its workers prepare large responses to watchers.
    ///
    /// # Errors
    /// [`StartError`].
    // Each crate that awaits an `async` function compiles its body again. The box keeps the threads out of it.
    pub fn start(
        config: RuntimeConfig,
        metrics: &Arc<Metrics>,
    ) -> Pin<Box<dyn Future<Output = Result<Runtime, StartError>> + Send + '_>> {
        Box::pin(Runtime::start_on(Arc::new(RealDisk), config, metrics))
    }

    /// Same as [`start`](Self::start), with a given disk.
    async fn start_on(
        disk: Arc<dyn Disk>,
        config: RuntimeConfig,
        metrics: &Arc<Metrics>,
    ) -> Result<Runtime, StartError> {
        let config = Arc::new(config);
        let opened = open(disk, &config, metrics)?;
        let (booted, recipient) = (&opened.booted, opened.recipient.clone());
        if config.corruption.initial && booted.recovery.is_some() {
            let asker = Asker::with_dialler(config.request_timeout, config.peers.dialler.clone());
            let checked = initial_check::check_before_serving(booted.identity, &booted.applier, &asker).await;
            // A member whose checksums show damage starts, so that the others can repair it.
            let is_repairable = opened.supervision.has_damaged_database()
                && peers_can_repair(booted.applier.cluster(), booted.identity.member_id);
            checked.or_else(|error| if is_repairable { Ok(()) } else { Err(error) })?;
        }
        let (handle, threads, start_term) = assemble(opened, &config, metrics)?;
        if config.initial_election_tick_advance {
            let (ticks, tick) = (config.election_ticks.saturating_sub(2), config.tick);
            tokio::spawn(first_election::shorten(Arc::downgrade(&handle), start_term, ticks, tick));
        }
        tokio::spawn(reads::keep_trimming_cache(Arc::downgrade(&handle.shared.store)));
        let supervisor = supervisor::start(handle.clone(), threads.scrubber.clone(), recipient);
        Ok(Runtime { supervisor, handle, threads })
    }

    /// Handle of the member for the crates that serve clients.
    #[must_use]
    pub fn member(&self) -> MemberHandle {
        self.handle.clone()
    }

    /// Handler for requests on the peer port.
    #[must_use]
    pub fn peer_server(&self) -> PeerServer {
        let questions =
            Questions::new(self.handle.reports.clone(), self.handle.clone(), self.handle.leases.clone());
        PeerServer::new(self.handle.peers.transport().clone(), Arc::new(questions))
    }

    /// Starts a leadership transfer to the voter that the supervisor chooses. Returns `None`
    /// if this member is not the leader or no voter is connected.
    #[must_use]
    pub fn transfer_leadership(&self) -> Option<Answer<()>> {
        self.handle.transfers.transfer_before_stop()
    }

    /// Whether writes of its clients wait for their results, and a leader may still commit them.
    #[must_use]
    pub fn awaits_writes(&self) -> bool {
        self.handle.shared.waiters.len() > 0 && self.handle.shared.leader() != 0
    }

    /// Resolves when this member has been removed from its cluster.
    pub fn removed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut removed = self.handle.shared.removed.subscribe();
        async move {
            if removed.wait_for(|removed| *removed).await.is_err() {
                // The member has stopped for another reason.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Resolves when this member leaves for a repair, which happens at its next start. Stop it then.
    pub async fn damaged(&self) {
        let _ = self.handle.shared.supervision.repair.subscribe().wait_for(Option::is_some).await;
    }

    /// Waits until the other members are known to accept the entries of this release. Call this before the first proposal.
    ///
    /// # Errors
    /// [`JoinError::OldPeer`].
    pub fn await_compatible_peers(&self) -> Pin<Box<dyn Future<Output = Result<(), JoinError>> + Send + '_>> {
        Box::pin(self.handle.peers.await_compatible())
    }

    /// Publishes this member's name and client URLs through the log. Then waits until its supervisor lets it serve clients.
    pub fn become_ready(&self, attributes: Attributes) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            publication::publish(&self.handle, attributes).await;
            let supervision = &self.handle.shared.supervision;
            supervision.with(Supervisor::handle_published);
            supervision.wake();
            let _ = supervision
                .conditions
                .subscribe()
                .wait_for(|condition| condition.phase == Phase::Serving)
                .await;
        })
    }

    /// Resolves when a fatal error or a panic has halted the member. Its owner must then [`stop`](Self::stop) it.
    pub async fn failed(&self) -> Fatal {
        let mut failure = self.handle.shared.failure.subscribe();
        let found = failure.wait_for(Option::is_some).await;
        found.ok().and_then(|fatal| fatal.clone()).expect("the member has the sender")
    }

    /// Ends the work of the member as the end of its process would: it acknowledges nothing more, and [`stop`](Self::stop) writes
    /// nothing.
    pub fn halt(&self) {
        self.handle.shared.halt();
    }

    /// Starts a background task that adapts the time slices of all threads of the process to the load.
    pub fn keep_adapting_time_slices(&self) {
        tokio::spawn(time_slices::keep_adapting(Arc::downgrade(&self.handle)));
    }

    /// Shows probes and peers that the member stops. It goes on serving requests.
    pub fn announce_stop(&self) {
        let supervision = &self.handle.shared.supervision;
        supervision.with(Supervisor::handle_stop);
        supervision.wake();
    }

    /// Ends all watch streams, and the calls that wait for a lock or an election. Other requests continue.
    pub fn end_watches(&self) {
        self.handle.watch.end_streams();
    }

    /// Like [`end_watches`](Self::end_watches), but tells the watchers where they can resume.
    pub fn interrupt_watches(&self) {
        self.handle.watch.interrupt_streams();
    }

    /// Stops the threads and commits the database, so that the next start replays fewer entries. Acknowledged
    /// writes are already in the WAL.
    ///
    /// # Errors
    /// The error that has halted the member.
    pub fn stop(self) -> Result<(), Fatal> {
        drop(self.supervisor);
        self.threads.stop();
        self.handle.shared.failure.borrow().clone().map_or(Ok(()), Err)
    }
}
