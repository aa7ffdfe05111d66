//! `--auto-join` and `--leader-priority` in the server: the source of the list, the wait before a member has a log,
//! and the next start of a removed member.
//!
//! `stanchion_replica::membership::auto` decides, and `stanchion-node` runs the rounds.

use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::future::join_all;
use stanchion_config::{self as config, Config};
use stanchion_discovery::srv;
use stanchion_disk::RealDisk;
use stanchion_front::{Awaited, serve_waiting};
use stanchion_node::peers::{Admission, MemberList, round_limit};
use stanchion_node::runtime::ReconcilerConfig;
use stanchion_observe::metrics::Metrics;
use stanchion_peer::{PeerListener, WaitingPort};
use stanchion_replica::boot::{Bootstrap, Layout};
use stanchion_replica::membership::auto::{List, Newcomer, Settings, bootstrap_of_log, set_aside};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::listeners::Bound;
use crate::recovery::former_files;
use crate::restored::refuse_used_ids;
use crate::tls::Tls;

/// Pause between two reads of `--initial-cluster-file`.
const FILE_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two requests to the DNS resolver, which has a cache.
const DNS_PAUSE: Duration = Duration::from_secs(2);

/// The list of a member with `--auto-join`.
#[derive(Debug)]
pub struct AutoJoin<'a> {
    config: &'a Config,
    list: MemberList,
    /// Dropping the set ends the task that follows the list.
    _following: JoinSet<()>,
}

impl<'a> AutoJoin<'a> {
    /// Begins to follow the list. Returns `None` without `--auto-join`.
    pub fn start(config: &'a Config) -> Result<Option<AutoJoin<'a>>> {
        if !config.auto_join {
            return Ok(None);
        }
        let (sender, list) = watch::channel(List::parse(&config.initial_cluster));
        let mut following = JoinSet::new();
        if let Some(domain) = config.discovery_srv.clone() {
            drop(sender.send_replace(Err(format!("it reads the DNS records of {domain}"))));
            let (resolver, config) = (srv::system_resolver()?, config.clone());
            following.spawn(async move {
                let wanted = srv::Wanted::of(&config, &domain);
                follow(&sender, DNS_PAUSE, || srv::listed(&resolver, &wanted)).await;
            });
        } else if let Some(path) = config.initial_cluster_file.clone() {
            let read =
                move || std::future::ready(config::read_member_list(&path).and_then(|it| List::parse(&it)));
            // A member with a log starts without a valid file. After a repair, the list in `config` may be outdated.
            drop(sender.send_replace(read().into_inner()));
            following.spawn(async move { follow(&sender, FILE_PAUSE, read).await });
        }
        Ok(Some(AutoJoin { config, list, _following: following }))
    }

    /// Determines how the member starts, and the peers that it knows. Without a log, it waits until it founds or joins a
    /// cluster. `archived` says why the backup forbids a new cluster.
    pub async fn begin<F: Future<Output = Option<String>>>(
        &self,
        peer_listeners: &[PeerListener],
        tls: &Tls,
        metrics: &Arc<Metrics>,
        archived: impl Fn() -> F,
    ) -> Result<(Bootstrap, Vec<(u64, Vec<String>)>)> {
        let (config, layout) = (self.config, layout(self.config));
        let unreadable = || format!("the log {} cannot be read", layout.wal.display());
        if let Some(bootstrap) = bootstrap_of_log(&RealDisk, &layout).with_context(unreadable)? {
            refuse_used_ids(&layout, &tls.asker(round_limit(config.election_timeout))).await?;
            return Ok((bootstrap, Vec::new()));
        }
        let random = RandomState::new().hash_one(std::time::SystemTime::now());
        let port = WaitingPort::default();
        let admission = Admission {
            newcomer: Newcomer::open(Arc::new(RealDisk), layout, settings(config), random)?,
            list: self.list.clone(),
            port: port.clone(),
            asker: tls.asker(round_limit(config.election_timeout)),
            election_timeout: config.election_timeout,
            metrics: metrics.clone(),
        };
        let serving = join_all(peer_listeners.iter().map(|it| it.serve_waiting(tls.peer_acceptor(), &port)));
        tokio::select! {
            begun = admission.wait(|| async { archived().await.or_else(|| former_files(config)) }) => Ok(begun?),
            _ = serving, if !peer_listeners.is_empty() => unreachable!("it never ends"),
        }
    }

    /// The peer URLs of the other listed members; `None` while the list is unknown.
    pub fn other_urls(&self) -> Option<Vec<String>> {
        Some(self.list.borrow().as_ref().ok()?.urls_without(&settings(self.config).peer_urls))
    }

    /// Waits until the list is known and has no other member.
    pub async fn until_alone(&self) {
        let own = settings(self.config).peer_urls;
        let is_alone =
            |list: &Result<List, String>| list.as_ref().is_ok_and(|it| it.urls_without(&own).is_empty());
        if self.list.clone().wait_for(is_alone).await.is_err() {
            // The list no longer changes.
            std::future::pending::<()>().await;
        }
    }

    /// Whether the list names this member, so that it should join again after its removal. An unknown list may do so.
    pub fn is_listed(&self) -> bool {
        self.list.borrow().as_ref().map_or(true, |list| list.names(&self.config.name))
    }
}

/// Publishes each list that two reads in a row return. A file may be read while it is written.
async fn follow<F: Future<Output = Result<List, String>>>(
    sender: &watch::Sender<Result<List, String>>,
    pause: Duration,
    read: impl Fn() -> F,
) {
    let mut previous = None;
    loop {
        let list = read().await;
        if previous.as_ref() == Some(&list) && *sender.borrow() != list {
            match &list {
                Ok(list) => tracing::info!(members = %list, "the list of members has changed"),
                Err(error) => {
                    tracing::warn!(error, "the list of members is unknown; this member changes nothing")
                }
            }
            drop(sender.send_replace(list.clone()));
        }
        previous = Some(list);
        tokio::time::sleep(pause).await;
    }
}

/// Returns the settings of the member's rounds, or `None` without both flags.
pub fn reconciler(config: &Config, auto_join: Option<&AutoJoin<'_>>) -> Option<ReconcilerConfig> {
    let list = auto_join.map(|auto_join| auto_join.list.clone());
    (list.is_some() || config.leader_priority > 0)
        .then(|| ReconcilerConfig { settings: settings(config), list })
}

/// If `is_on`, answers probes on `listeners` as a process without a vote. It never ends.
pub async fn serve_probes(
    is_on: bool,
    listeners: &[Bound],
    tls: &Tls,
    metrics: &Arc<Metrics>,
) -> Result<Infallible> {
    turn_clients_away(if is_on { listeners } else { &[] }, tls, metrics, Awaited::Vote).await
}

/// Answers probes on `listeners` and refuses calls. It never ends.
pub async fn turn_clients_away(
    listeners: &[Bound],
    tls: &Tls,
    metrics: &Arc<Metrics>,
    awaited: Awaited,
) -> Result<Infallible> {
    let mut serving = Vec::new();
    for bound in listeners {
        let security = tls.for_clients(bound)?;
        serving.push(serve_waiting(&bound.listener, security, bound.offer, metrics.clone(), awaited.clone()));
    }
    join_all(serving).await;
    std::future::pending().await
}

/// Moves the files of a removed member aside, so that its next start joins with a new id.
pub fn retire(config: &Config) -> Result<()> {
    let layout = layout(config);
    set_aside(&RealDisk, &layout).context("the files of the removed member cannot be moved")?;
    tracing::warn!(
        files = %layout.former.display(),
        "this member was removed or is damaged; it joins again with a new id, and the old files may be deleted when `ctl doctor` finds nothing"
    );
    Ok(())
}

pub(crate) fn layout(config: &Config) -> Layout {
    Layout::new(&config.data_dir, Some(&config.wal_dir))
}

fn settings(config: &Config) -> Settings {
    Settings {
        name: config.name.clone(),
        peer_urls: config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect(),
        may_found: !config.join_existing,
        priority: config.leader_priority,
        max_learners: config.max_learners,
    }
}
