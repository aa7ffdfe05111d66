//! Builds the parts of a member in the order of their dependencies, and starts and stops their threads.

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use stanchion_observe::metrics::Metrics;
use stanchion_raft::Entry;
use stanchion_replica::boot::Booted;
use stanchion_replica::consensus::{Consensus, ConsensusConfig, ConsensusError};
use stanchion_replica::member::{LogWriter, StateMachine};
use stanchion_replica::repair::{LogEnd, Part};
use stanchion_sync::Mutex;

use crate::inboxes::{Inboxes, ToApplier, ToCommitter, ToRaft, ToWriter};
use crate::peers::Peers;
use crate::runtime::applier::{ApplierInbox, ApplierLoop};
use crate::runtime::checkpoints::{self, Checkpoints};
use crate::runtime::committer::Committer;
use crate::runtime::config::RuntimeConfig;
use crate::runtime::disk_space::DiskSpace;
use crate::runtime::fatal::caught;
use crate::runtime::log_writer::LogThread;
use crate::runtime::raft::step::{RaftLoop, Reader};
use crate::runtime::raft::thread::{self as raft_thread, Network, RaftPipeline};
use crate::runtime::requests::handle::Handle;
use crate::runtime::requests::proposals::Proposer;
use crate::runtime::start::error::StartError;
use crate::runtime::start::open::Opened;
use crate::runtime::supervisor::Scrubber;
use crate::runtime::watch::{WatchHub, catch_up_loop};
use crate::shared::{Access, Fatal, Shared};
use crate::unix_ms;

/// Starts a member on an open data directory. Also returns its term at the start.
pub(crate) fn assemble(
    Opened { booted, files, supervision, .. }: Opened,
    config: &Arc<RuntimeConfig>,
    metrics: &Arc<Metrics>,
) -> Result<(Arc<Handle>, Threads, u64), StartError> {
    let consensus = consensus(&booted, config)?;
    let start_term = consensus.status().hard_state.term;
    pass_applied_entries(&booted, config);

    // State and queues, which all threads use.
    let disk = Arc::new(DiskSpace::new(&files.layout, metrics.clone(), supervision.clone()));
    disk.measure(booted.applier.store().size());
    let access =
        Access::new(booted.applier.auth().clone(), config.token_provider.clone(), config.logins.clone());
    let (slow, audit) = (config.warning_apply_duration, config.audit.clone());
    let shared =
        Shared::new(booted.identity, &booted.applier, access, supervision, metrics.clone(), slow, audit);
    shared.write_buffer.limit(config.write_buffer_memory);
    let watch = WatchHub::new(shared.store.clone(), config.budget);
    let inboxes = Inboxes::new();
    let network = Network::new()?;
    let peers = Peers::start(
        config.peers.clone(),
        shared.clone(),
        inboxes.raft.clone(),
        booted.snapshots.clone(),
        network.handle().clone(),
        config.reconciler.as_ref().is_some_and(|reconciler| reconciler.list.is_some()),
    );
    peers.update_members(&booted.committed_members());

    // The applier, then raft, which steps it, then the log writer, which steps both.
    // Without syncs, no end is durable.
    let end = (!config.unsafe_no_fsync).then(|| LogEnd::open(&*files.disk, &files.layout, &booted.wal));
    let end = end.and_then(|end| {
        end.inspect_err(|error| tracing::warn!(%error, "the end of the log cannot be recorded")).ok()
    });
    let writer =
        LogWriter::new(files.disk.clone(), booted.wal, booted.snapshots, config.retention).with_end(end);
    let scrubber = Arc::new(Scrubber::new(shared.clone(), files.clone(), inboxes.writer.clone()));
    let machine = StateMachine::new(booted.applier, booted.identity.member_id, config.election_ms());
    let applier = ApplierLoop::new(
        machine,
        files.clone(),
        inboxes.clone(),
        shared.clone(),
        watch.clone(),
        peers.clone(),
        config,
    );
    let applier = Arc::new(Mutex::new(applier));
    let raft = RaftLoop::new(
        consensus,
        inboxes.clone(),
        peers.clone(),
        shared.clone(),
        disk.clone(),
        config.clone(),
    );
    let raft = Arc::new(RaftPipeline::new(raft, inboxes.raft.clone(), applier.clone()));
    let log = LogThread {
        writer,
        raft: raft.clone(),
        to_applier: inboxes.applier.clone(),
        to_committer: inboxes.committer.clone(),
        shared: shared.clone(),
    };
    let committer =
        Committer::new(shared.clone(), disk.clone(), files.snapshots.clone(), &inboxes, config.clone());
    let checkpoints = Checkpoints {
        shared: shared.clone(),
        files,
        directories: config.directories.clone(),
        disk: disk.clone(),
        stop: inboxes.checkpoints.clone(),
        to_committer: inboxes.committer.clone(),
    };

    let proposer = Proposer { shared, raft: raft.clone(), config: config.clone() };
    let to_applier = ApplierInbox {
        applier: applier.clone(),
        queue: inboxes.applier.clone(),
        questions: inboxes.questions.clone(),
    };
    let handle = Handle::new(proposer, to_applier, inboxes.committer.clone(), watch.clone(), peers, disk);

    let (to_writer, reports) = (inboxes.writer.clone(), raft.clone());
    let (handle, catch_up) = (Arc::new(handle), catch_up_loop(watch));
    let apply = move || ApplierLoop::run(&applier, |report| reports.offer(report));
    let mut threads = Threads { handle: handle.clone(), inboxes, scrubber, running: Vec::new() };
    threads.spawn("applier", |inboxes| inboxes.applier.push(ToApplier::Stop), infallible(apply))?;
    threads.spawn(
        "log-writer",
        |inboxes| inboxes.writer.push(ToWriter::Stop),
        Box::new(move || log.run(&to_writer)),
    )?;
    threads.spawn(
        "committer",
        |inboxes| inboxes.committer.push(ToCommitter::Stop),
        Box::new(move || committer.run()),
    )?;
    threads.spawn(
        "checkpoints",
        |inboxes| inboxes.checkpoints.push(()),
        infallible(move || checkpoints.run()),
    )?;
    threads.spawn("catch-up", |_| (), infallible(catch_up))?;
    threads.spawn(
        "raft",
        |inboxes| inboxes.raft.push(ToRaft::Stop),
        Box::new(move || raft_thread::run(raft, network)),
    )?;
    Ok((handle, threads, start_term))
}

/// Loads the log into raft.
fn consensus(booted: &Booted, config: &RuntimeConfig) -> Result<Consensus<Reader>, ConsensusError> {
    let identity = booted.identity;
    // Makes ids differ from those of earlier starts.
    let start_ms = unix_ms();
    let consensus_config = ConsensusConfig {
        election_ticks: config.election_ticks,
        election_timeout: Duration::from_millis(config.election_ms()),
        pre_vote: config.pre_vote,
        request_timeout: config.request_timeout,
        read_retry_ticks: u32::try_from(500 / config.tick.as_millis().max(1)).unwrap_or(1).max(1),
        truncation: config.truncation,
        seed: identity.member_id ^ start_ms,
        start_id: start_ms,
        rejoins: config.reconciler.as_ref().is_some_and(|reconciler| reconciler.list.is_some()),
    };
    Consensus::new(identity.member_id, &booted.start, &consensus_config)
}

/// Gives the observer the entries of the log that the store has already.
fn pass_applied_entries(booted: &Booted, config: &RuntimeConfig) {
    if let Some(observer) = &config.observer {
        let applied = booted.applier.applied().index;
        let entries = booted.start.entries.iter().take_while(|entry| entry.index <= applied);
        let entries: Vec<Entry> = entries.map(Entry::from).collect();
        observer.applied(&entries, booted.applier.store().revision());
    }
}

/// Main loop of a thread.
type Main = Box<dyn FnOnce() -> Result<(), Fatal> + Send>;
/// Tells a thread to end.
type End = fn(&Inboxes);

fn infallible(run: impl FnOnce() + Send + 'static) -> Main {
    Box::new(move || {
        run();
        Ok(())
    })
}

/// The running threads of a member. Dropping them halts the member and waits for their end.
#[derive(Debug)]
pub(crate) struct Threads {
    handle: Arc<Handle>,
    inboxes: Inboxes,
    pub(crate) scrubber: Arc<Scrubber>,
    /// A thread may wait for earlier ones, so they end in reverse order.
    running: Vec<(End, JoinHandle<()>)>,
}

impl Threads {
    /// Starts a thread. Its error or panic halts the member.
    fn spawn(&mut self, name: &str, end: End, run: Main) -> io::Result<()> {
        let shared = self.handle.shared.clone();
        let thread = Builder::new().name(name.to_owned());
        self.running
            .push((end, thread.spawn(move || caught(run).unwrap_or_else(|fatal| shared.fail(fatal)))?));
        Ok(())
    }

    /// Stops the threads. Commits the database unless the member is halted, or its database cannot be
    /// written or is about to be replaced.
    pub(crate) fn stop(mut self) {
        self.join();
        let supervision = &self.handle.shared.supervision;
        let is_replaced = *supervision.repair.borrow() == Some(Part::Database);
        if self.handle.shared.is_halted() || supervision.is_stalled() || is_replaced {
            return;
        }
        let store = self.handle.shared.store.now();
        if let Err(error) = store.commit().and_then(|_| checkpoints::finish(&store)) {
            tracing::error!(%error, "the last commit of the database failed");
        }
    }

    fn join(&mut self) {
        self.handle.peers.stop();
        self.handle.watch.stop();
        self.scrubber.stop();
        while let Some((end, thread)) = self.running.pop() {
            end(&self.inboxes);
            // The thread has reported its panic.
            let _ = thread.join();
            // Raft ends first. No proposal is committed afterwards.
            self.handle.shared.waiters.close();
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.handle.shared.halt();
        self.join();
    }
}
