//! A running member: its way to readiness, its service for clients, and its stop.

use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use stanchion_api::membershippb::Attributes;
use stanchion_otlp::Exporter;
use stanchion_startup::announce;
use stanchion_startup::auto_join::turn_clients_away;
use stanchion_startup::bootstrap::{new_cluster, report_ignored_members};
use stanchion_startup::settings::limits;
use tokio::task::JoinSet;

use super::Ending;
use super::starting::{Parts, Step, failed};
use crate::config::Config;
use crate::embedded::Error;
use crate::features::{http_services, start_tracing};
use crate::front::{Awaited, EventLoops, Front, Listener, Offer, Security, Servers};
use crate::member::MemberHandle;
use crate::member::condition::Damage;
use crate::runtime::Runtime;
use crate::{peers, refusal};

/// Time in which a stopping member answers the requests that are under way.
const CLIENTS_LEAVE: Duration = Duration::from_millis(400);
/// Interval at which it looks for the end of the writes that it has proposed.
const WRITES_CHECK: Duration = Duration::from_millis(2);
/// Time without them after which none follows. The window of writes runs empty now and then, although further ones wait.
const WRITES_GAP: Duration = Duration::from_millis(40);
/// Interval at which a member that starts checks whether it only votes.
const STALL_CHECK: Duration = Duration::from_millis(200);

/// Whether a member that starts cannot become ready before its repair.
fn only_votes(member: &MemberHandle) -> bool {
    member.condition().damage == Some(Damage::Stalled)
}

/// A member that takes part in its cluster.
pub(super) struct Running {
    /// Metrics and health probes are served until the member ends, also while it waits for a quorum.
    _for_metrics: Servers,
    for_clients: Servers,
    exporter: Option<Exporter>,
    front: Arc<Front>,
    member: MemberHandle,
    runtime: Runtime,
}

impl Running {
    /// Serves peers and metrics, and starts the optional parts.
    pub(super) fn new(parts: &mut Parts<'_>, runtime: Runtime, event_loops: EventLoops) -> Result<Running> {
        let Parts {
            config, host, metrics, inputs, backup, listeners, peer_listeners, max_connections, ..
        } = parts;
        let member = runtime.member();
        announce::member(config, &member);
        announce::name_member(metrics, config, member.standing().member_id);
        for listener in take(peer_listeners) {
            tokio::spawn(inputs.tls.for_peers(runtime.peer_server()).serve(listener, std::future::pending()));
        }
        // A member that votes without its database has nothing to archive.
        if !only_votes(&member) {
            backup.start(config, &member, metrics)?;
        }
        let mut services = http_services(config, inputs.archive.as_ref(), &member, metrics);
        services.extend(host.services.iter().cloned());
        let (limits, log) = (limits(config, *max_connections), host.process_log.clone());
        let front = Front::new(member.clone(), limits, metrics.clone(), event_loops, log, services);
        let exporter = start_tracing(config, &front);
        let (for_clients, mut for_metrics) = (Servers::new(front.clone()), Servers::new(front.clone()));
        for bound in listeners.extract_if(.., |bound| bound.offer == Offer::Metrics) {
            tracing::info!(address = bound.address, "serving metrics");
            let security = inputs.tls.for_clients(&bound)?;
            for_metrics.add(bound.listener, security, bound.offer);
        }
        Ok(Running { _for_metrics: for_metrics, for_clients, exporter, front, member, runtime })
    }

    /// Waits until the member can serve clients.
    pub(super) async fn become_ready(&self, parts: &Parts<'_>) -> Step<()> {
        tokio::select! {
            prepared = self.prepare(parts) => prepared.map_err(failed),
            ending = self.await_end(parts) => Err(ending),
        }
    }

    async fn prepare(&self, parts: &Parts<'_>) -> Result<()> {
        let (config, member) = (parts.config, &self.member);
        let ready = async {
            self.runtime.await_compatible_peers().await?;
            let client_urls = config.advertise_client_urls.iter().map(ToString::to_string).collect();
            self.runtime.become_ready(Attributes { name: config.name.clone(), client_urls }).await;
            if let Some(password) = &parts.inputs.root_password
                && !parts.inputs.has_set_password.get()
            {
                password.enable_access_control(member).await;
                parts.inputs.has_set_password.set(true);
            }
            anyhow::Ok(())
        };
        let probes = async {
            // The member may stall while it applies its log.
            while !config.auto_join && !only_votes(member) {
                tokio::time::sleep(STALL_CHECK).await;
            }
            let awaited = match only_votes(member) {
                true => Awaited::Repair(Arc::downgrade(member)),
                false => Awaited::Start(Arc::downgrade(member)),
            };
            turn_clients_away(&parts.listeners, &parts.inputs.tls, &parts.metrics, awaited).await
        };
        tokio::select! {
            ready = ready => ready?,
            never = probes => match never? {},
            never = peers::report_other_clusters(&parts.asker, member) => match never {},
        }
        // With --auto-join, the cluster follows the list.
        if parts.auto_join.is_none() {
            let given = new_cluster(config, &config.initial_cluster, &config.initial_cluster_token);
            report_ignored_members(&given, member, &parts.metrics).await;
        }
        defragment_at_start(member, config).await;
        Ok(())
    }

    /// Serves clients until the member has a reason to end, and then lets them leave.
    pub(super) async fn serve_clients(&mut self, parts: &mut Parts<'_>) -> Result<Ending, Error> {
        let (config, host) = (parts.config, parts.host);
        if host.owns_process() {
            self.runtime.keep_adapting_time_slices();
        }
        let mut front_tasks = JoinSet::new();
        if let Some(file) = parts.inputs.limits_file.clone() {
            front_tasks.spawn(self.front.clone().limit_with(file).await);
        }
        front_tasks.spawn(self.front.clone().free_lost_writes());
        front_tasks.spawn(self.front.clone().follow_condition());
        if config.avoid_sick_members {
            self.for_clients.add_tunnels();
        }
        tracing::info!("ready to serve client requests");
        let greeting = announce::greeting(config, &parts.listeners);
        for bound in take(&mut parts.listeners) {
            announce::serving(config, &bound);
            let security = parts.inputs.tls.for_clients(&bound)?;
            self.for_clients.add(bound.listener, security, bound.offer);
        }
        self.for_clients.add(Listener::Local(host.clients.clone()), Security::Plain, Offer::Grpc);
        if host.owns_process() {
            announce::greet(&greeting);
        }
        host.report_ready(&self.member);
        let ending = self.await_end(parts).await;
        drop(front_tasks);
        if !host.is_killed() && !matches!(ending, Err(Error::Failed(_))) {
            if matches!(ending, Ok(Ending::Repair | Ending::Rejoin)) {
                self.runtime.interrupt_watches();
            }
            // The others ignore a removed member.
            self.leave(config, matches!(ending, Ok(Ending::Stopped | Ending::Repair))).await;
        }
        ending
    }

    /// Waits for a reason to end the member.
    async fn await_end(&self, parts: &Parts<'_>) -> Result<Ending, Error> {
        let (host, runtime) = (parts.host, &self.runtime);
        let ending = tokio::select! {
            () = host.ordered_to_stop() => Ok(Ending::Stopped),
            () = runtime.removed() => parts.after_removal(),
            () = runtime.damaged() => Ok(Ending::Repair),
            () = parts.volumes.until_mounted(runtime) => Ok(Ending::Mounted),
            fatal = runtime.failed() => Err(fatal.into()),
        };
        if host.is_killed() {
            runtime.halt();
        }
        runtime.announce_stop();
        match &ending {
            // A thread may hang on the failed disk. The program must not wait for it.
            Err(failed @ Error::Failed(_)) => host.report_end(Err(failed.clone())),
            Ok(Ending::Repair | Ending::Rejoin | Ending::Mounted) => host.report_restart(),
            Ok(Ending::Stopped) | Err(_) => {}
        }
        ending
    }

    /// Ends the streams of clients, and finishes their other calls. With `hands_over`, a leader transfers its leadership after their writes.
    async fn leave(&mut self, config: &Config, hands_over: bool) {
        self.for_clients.begin_stop();
        self.runtime.end_watches();
        let clients_leave = tokio::time::sleep(CLIENTS_LEAVE);
        let (runtime, limit) = (&self.runtime, Instant::now() + config.request_timeout());
        // Slow disks and links need longer, and a client cannot repeat a write with an unknown result.
        let finish_writes = async |quiet: Duration| {
            let mut end = Instant::now() + quiet;
            while hands_over && Instant::now() < limit {
                if runtime.awaits_writes() {
                    end = Instant::now() + quiet;
                } else if Instant::now() >= end {
                    return;
                }
                tokio::time::sleep(WRITES_CHECK).await;
            }
        };
        // After a transfer, these writes would cross the network twice.
        finish_writes(Duration::ZERO).await;
        if hands_over && let Some(transfer) = self.runtime.transfer_leadership() {
            // The successor catches up, and is then elected. After a timeout the other members elect a leader anyway, only later.
            let handed = tokio::time::timeout(2 * config.election_timeout, transfer).await;
            if let Err(error) = handed.unwrap_or(Err(refusal::TRANSFER_TIMEOUT)) {
                tracing::warn!(%error, "leadership could not be handed over");
            }
        }
        self.for_clients
            .finish(async {
                clients_leave.await;
                finish_writes(WRITES_GAP).await
            })
            .await;
        if let Some(exporter) = self.exporter.take() {
            exporter.stop().await;
        }
    }

    /// Stops the threads, and commits the database.
    pub(super) fn stop(self) -> Result<(), Error> {
        Ok(self.runtime.stop()?)
    }
}

/// Defragments the database before clients are served if its free space reaches
/// `--bootstrap-defrag-threshold-megabytes`.
async fn defragment_at_start(member: &MemberHandle, config: &Config) {
    let threshold = config.bootstrap_defrag_threshold_bytes;
    let free = match member.status().await {
        Ok(status) => u64::try_from(status.db_size - status.db_size_in_use).unwrap_or(0),
        Err(_) => return,
    };
    if threshold == 0 {
        return;
    }
    if free < threshold {
        tracing::info!(free, threshold, "Skipping defragmentation");
    } else if let Err(error) = member.defragment().await {
        tracing::warn!(%error, "failed to defragment at start");
    }
}
