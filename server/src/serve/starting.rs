//! The start of a member: the parts that need no data, the cluster to which it belongs, and its data directory.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use futures_util::future::join_all;
use stanchion_observe::audit::{AuditLog, Flush};
use stanchion_peer::{Asker, PeerListener};
use stanchion_raft::Entry;
use stanchion_replica::boot::Bootstrap;
use stanchion_replica::observer::AppliedObserver;
use stanchion_replica::repair::RepairError;
use stanchion_startup::auto_join::{self, AutoJoin};
use stanchion_startup::listeners::{self, Bound};
use stanchion_startup::log::start_audit_log;
use stanchion_startup::recovery::DirectoryLock;
use stanchion_startup::refusal::refused_start;
use stanchion_startup::settings::runtime_config;
use stanchion_startup::volumes::Volumes;
use stanchion_startup::{bootstrap, repair, restored};
use stanchion_tls::Keeper;

use super::Ending;
use super::inputs::Inputs;
use crate::config::Config;
use crate::embedded::{Error, Host};
use crate::features::Backup;
use crate::front::max_connections;
use crate::metrics::Metrics;
use crate::runtime::{Runtime, RuntimeConfig, StartError};

/// The result of a step of the start, or the end of the member.
pub(super) type Step<T> = Result<T, Result<Ending, Error>>;

/// Ends the start with `error`.
pub(super) fn failed(error: anyhow::Error) -> Result<Ending, Error> {
    Err(error.into())
}

/// The parts of a member that exist before its data directory is opened.
pub(super) struct Parts<'a> {
    pub(super) config: &'a Config,
    pub(super) host: &'a Host,
    pub(super) max_connections: usize,
    pub(super) inputs: &'a Inputs,
    /// Listeners for clients and for metrics that the member does not serve yet.
    pub(super) listeners: Vec<Bound>,
    /// The same for peers.
    pub(super) peer_listeners: Vec<PeerListener>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) backup: Backup,
    /// Dropping it ends the reload of certificates.
    _certificates: Option<Keeper>,
    pub(super) asker: Asker,
    pub(super) auto_join: Option<AutoJoin<'a>>,
    pub(super) volumes: Volumes,
    _directory: DirectoryLock,
    /// Dropping the guard writes the queued lines.
    audit: Option<(AuditLog, Flush)>,
}

impl<'a> Parts<'a> {
    /// Binds the ports and opens the audit log, so that their errors are reported at once.
    pub(super) fn prepare(config: &'a Config, inputs: &'a Inputs, host: &'a Host) -> Result<Parts<'a>> {
        let max_connections = max_connections()?;
        let listeners = listeners::bind(config)?;
        let peer_listeners = listeners::bind_for_peers(config)?;
        let metrics = Arc::new(Metrics::new(config.extensive_metrics).context("metrics")?);
        let audit = start_audit_log(config, &metrics)?;
        let backup = Backup::new(inputs.archive.as_ref());
        let _certificates = inputs.tls.follow(&metrics);
        let asker = inputs.tls.asker(config.request_timeout());

        let auto_join = AutoJoin::start(config)?;
        metrics.server.auto_join.set(auto_join.is_some().into());
        Ok(Parts {
            config,
            host,
            max_connections,
            inputs,
            listeners,
            peer_listeners,
            metrics,
            backup,
            _certificates,
            asker,
            auto_join,
            volumes: Volumes::new(config),
            _directory: DirectoryLock::take(config)?,
            audit,
        })
    }

    /// Finds the member's cluster, opens its data directory, and starts its threads. Each may wait for other members.
    pub(super) async fn start(&self) -> Step<Runtime> {
        let (bootstrap, initial_peers) = tokio::select! {
            found = self.find_cluster() => found.map_err(failed)?,
            () = self.host.ordered_to_stop() => return Err(Ok(Ending::Stopped)),
            never = self.serve_probes(self.config.auto_join) => match never.map_err(failed)? {},
        };
        // The log may have appeared during the wait.
        #[cfg(feature = "tools")]
        crate::features::refuse_v2_keys(self.config).map_err(failed)?;
        restored::set_findings_aside(self.config).map_err(failed)?;
        let settings = self.runtime_config(bootstrap, initial_peers).map_err(failed)?;
        tokio::select! {
            biased;
            opened = self.volumes.unless_mounted(self.open(settings)) => opened.unwrap_or(Err(Ok(Ending::Mounted))),
            () = self.host.ordered_to_stop() => Err(Ok(Ending::Stopped)),
            never = self.serve_probes(true) => match never.map_err(failed)? {},
            never = self.turn_peers_away() => match never {},
        }
    }

    /// Determines how the member starts, and the peers that it knows.
    async fn find_cluster(&self) -> Result<(Bootstrap, Vec<(u64, Vec<String>)>)> {
        if let Some(auto_join) = &self.auto_join {
            let archived = || self.backup.traces();
            return auto_join.begin(&self.peer_listeners, &self.inputs.tls, &self.metrics, archived).await;
        }
        tokio::select! {
            begun = bootstrap::begin(self.config, &self.asker) => begun,
            never = self.turn_peers_away() => match never {},
        }
    }

    fn runtime_config(
        &self,
        bootstrap: Bootstrap,
        initial_peers: Vec<(u64, Vec<String>)>,
    ) -> Result<RuntimeConfig> {
        let observers = self.host.observer.iter().cloned().chain(self.backup.observer());
        Ok(RuntimeConfig {
            directories: self.volumes.directories(),
            audit: self.audit.as_ref().map(|(log, _)| log.clone()),
            observer: observers.reduce(|first, second| Arc::new(Both(first, second))),
            reconciler: auto_join::reconciler(self.config, self.auto_join.as_ref()),
            ..runtime_config(
                self.config,
                &self.inputs.tls,
                bootstrap,
                initial_peers,
                self.inputs.token_provider.clone(),
                self.inputs.logins.clone(),
            )?
        })
    }

    /// Opens the data directory, with a repair if it needs one, and starts the threads.
    async fn open(&self, settings: RuntimeConfig) -> Step<Runtime> {
        match Runtime::start(settings, &self.metrics).await {
            Ok(runtime) => Ok(runtime),
            Err(StartError::Repair(cause @ RepairError::NeedsNewId { .. })) => {
                let allowed =
                    repair::await_new_id(&cause, self.config, self.auto_join.as_ref(), &self.asker).await;
                Err(allowed.map_or_else(failed, |()| Ok(Ending::Rejoin)))
            }
            Err(error) => Err(failed(refused_start(error, &self.config.data_dir))),
        }
    }

    /// Selects the reaction to the member's removal from its cluster.
    pub(super) fn after_removal(&self) -> Result<Ending, Error> {
        match self.auto_join.as_ref().is_some_and(AutoJoin::is_listed) {
            // The removal concerns the covered log. That of the volume may belong to a voter.
            true if self.volumes.have_other_log() => Ok(Ending::Mounted),
            true => Ok(Ending::Rejoin),
            false => Err(Error::Removed),
        }
    }

    /// If `is_on`, answers probes on the listeners that the member does not serve yet.
    pub(super) async fn serve_probes(&self, is_on: bool) -> Result<Infallible> {
        auto_join::serve_probes(is_on, &self.listeners, &self.inputs.tls, &self.metrics).await
    }

    /// Closes each connection of a peer, so that it does not wait for an answer.
    async fn turn_peers_away(&self) -> Infallible {
        join_all(self.peer_listeners.iter().map(PeerListener::close_connections)).await;
        pending().await
    }
}

/// Passes applied entries on to two observers.
#[derive(Debug)]
struct Both(Arc<dyn AppliedObserver>, Arc<dyn AppliedObserver>);

impl AppliedObserver for Both {
    fn applied(&self, entries: &[Entry], revision: i64) {
        self.0.applied(entries, revision);
        self.1.applied(entries, revision);
    }

    fn committed(&self, index: u64) {
        self.0.committed(index);
        self.1.committed(index);
    }
}
