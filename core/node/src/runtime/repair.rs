//! The repair of a damaged member before its start: asks the peers for their state, and fetches a database.
//!
//! `stanchion_replica::repair` takes the decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::StatusCode;
use stanchion_peer::{AskError, Asker, MemberInfo};
use stanchion_replica::boot::{BootError, Booted, Bootstrap, Identity, Layout};
use stanchion_replica::membership::{Cluster, Member};
use stanchion_replica::repair::{Now, Opened, Patient, PeerState, Plan, RepairError, Start, plan};

use super::config::RuntimeConfig;
use super::disk_space;
use super::start_error::StartError;
use crate::shared::Damage;
use crate::unix_ms;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Interval at which an unchanged reason to wait is logged.
const REPEAT: Duration = Duration::from_secs(30);

/// Opens the member, after a repair if it needs one. Waits while its peers have no majority.
pub(super) async fn open_repaired(
    start: &Start,
    config: &RuntimeConfig,
    damage: &Arc<Damage>,
) -> Result<Booted, StartError> {
    loop {
        let patient = match damage.journal(|journal| start.open(journal, now(&start.layout)))? {
            Opened::Sound(booted) => return Ok(*booted),
            Opened::Damaged(patient) => patient,
        };
        let mut urls: BTreeSet<String> = patient.peer_urls().iter().cloned().collect();
        if let Bootstrap::New(cluster) = &start.bootstrap {
            let others = cluster.members.iter().filter(|(name, _)| *name != cluster.name);
            urls.extend(others.flat_map(|(_, urls)| urls.clone()));
        }
        if let Some(steward) = &config.steward
            && let Some(Ok(list)) = steward.list.as_ref().map(|list| list.borrow().clone())
        {
            urls.extend(list.urls_without(&steward.settings.peer_urls));
        }
        let repair = Repair {
            asker: Asker::with_dialler(config.request_timeout, config.peers.dialler.clone()),
            identity: patient.identity(),
            layout: &start.layout,
            damage,
            urls,
            unable: BTreeSet::new(),
            failed: None,
        };
        repair.run(patient).await?;
    }
}

fn now(layout: &Layout) -> Now {
    Now { seconds: unix_ms() / 1000, free: disk_space::free(&layout.snap).unwrap_or(u64::MAX) }
}

/// The search of a damaged member for a database.
struct Repair<'a> {
    asker: Asker,
    identity: Identity,
    layout: &'a Layout,
    damage: &'a Arc<Damage>,
    /// URLs at which members have been.
    urls: BTreeSet<String>,
    /// Members with a release that cannot send a database.
    unable: BTreeSet<u64>,
    /// The donor of the last failed attempt.
    failed: Option<u64>,
}

/// Reason why an attempt has failed.
enum Failure {
    /// Another attempt may succeed.
    Wait(String),
    Stop(StartError),
}

impl From<BootError> for Failure {
    fn from(error: BootError) -> Failure {
        Failure::Stop(error.into())
    }
}

impl Repair<'_> {
    async fn run(mut self, patient: Box<Patient>) -> Result<(), StartError> {
        let patient = Arc::new(stanchion_sync::Mutex::new(patient));
        let mut logged = (String::new(), Instant::now());
        loop {
            match self.attempt(&patient).await {
                Ok(()) => return Ok(()),
                Err(Failure::Stop(error)) => return Err(error),
                Err(Failure::Wait(reason)) if reason != logged.0 || logged.1.elapsed() >= REPEAT => {
                    tracing::warn!(reason, "the repair of the database waits");
                    logged = (reason, Instant::now());
                }
                Err(Failure::Wait(_)) => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn attempt(&mut self, patient: &SharedPatient) -> Result<(), Failure> {
        let (donor, url) = self.choose_donor().await?;
        self.fetch(donor, &url, patient).await
    }

    /// Returns the id and the URL of the member that should send its database.
    async fn choose_donor(&mut self) -> Result<(u64, String), Failure> {
        let own = self.identity.member_id;
        let answers = join_all(self.urls.iter().map(|url| self.members_at(url))).await;
        let Some(members) = answers.into_iter().flatten().next() else {
            let urls: Vec<&str> = self.urls.iter().map(String::as_str).collect();
            return Err(Failure::Wait(format!("no member with a quorum answers at {}", urls.join(", "))));
        };
        let (own_entry, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.id == own);
        if own_entry.is_empty() {
            return Err(Failure::Stop(StartError::Removed));
        }
        self.urls = others.iter().flat_map(|member| member.peer_urls.clone()).collect();
        let states = join_all(others.iter().map(|member| self.state_of(member))).await;
        let states: BTreeMap<u64, (PeerState, String)> = states.into_iter().flatten().collect();
        let mut sound: BTreeMap<u64, PeerState> = states.iter().map(|(id, found)| (*id, found.0)).collect();
        let member =
            |info: &MemberInfo| Member { id: info.id, is_learner: info.is_learner, ..Member::default() };
        let cluster = Cluster::new(members.iter().map(member), []);
        let first_choice = plan(&cluster, own, &sound);
        if let Some(state) = self.failed.and_then(|id| sound.get_mut(&id)) {
            *state = PeerState::Etcd;
        }
        match (plan(&cluster, own, &sound), first_choice) {
            (Plan::Fetch(donor), _) | (_, Plan::Fetch(donor)) => Ok((donor, states[&donor].1.clone())),
            (_, Plan::NewId) => Err(Failure::Stop(RepairError::NoDonor.into())),
            (_, Plan::Wait(silent)) => {
                let silent = others.iter().filter(|member| silent.contains(&member.id));
                let names: Vec<&str> = silent.map(|member| member.name.as_str()).collect();
                Err(Failure::Wait(format!("no majority is sound; missing: {}", names.join(", "))))
            }
        }
    }

    /// The current members according to `url`, if the member there belongs to this cluster and has a quorum.
    async fn members_at(&self, url: &str) -> Option<Vec<MemberInfo>> {
        // Also etcd answers this after a linearizable read.
        self.asker.downgrade_enabled(url).await.ok()?;
        let (cluster_id, members) = self.asker.members(url).await.ok()?;
        (cluster_id == self.identity.cluster_id).then_some(members)
    }

    /// The state of a sound member, with the URL at which it has answered.
    async fn state_of(&self, member: &MemberInfo) -> Option<(u64, (PeerState, String))> {
        for url in &member.peer_urls {
            if self.members_at(url).await.is_none() {
                continue;
            }
            let state = match self.asker.report(url).await.map(|report| report.status) {
                _ if self.unable.contains(&member.id) => PeerState::Etcd,
                Ok(Some(status)) if status.leader == member.id => PeerState::Leads,
                Ok(_) => PeerState::Follows,
                Err(AskError::Refused { status: StatusCode::NOT_FOUND, .. }) => PeerState::Etcd,
                Err(_) => continue,
            };
            return Some((member.id, (state, url.clone())));
        }
        None
    }

    /// Receives and installs the database of `donor`. Its pacer decides the rate.
    async fn fetch(&mut self, donor: u64, url: &str, patient: &SharedPatient) -> Result<(), Failure> {
        let failed = |error: &dyn std::fmt::Display| Failure::Wait(format!("{url}: {error}"));
        let Identity { cluster_id, member_id } = self.identity;
        let former = self.failed.replace(donor);
        let mut download = self.asker.database(url, cluster_id, member_id).await.map_err(|error| {
            match error {
                AskError::Refused { status: StatusCode::NOT_FOUND, .. } => drop(self.unable.insert(donor)),
                // Damaged members take turns at one donor.
                AskError::Refused { status: StatusCode::TOO_MANY_REQUESTS, .. } => self.failed = former,
                _ => {}
            }
            failed(&error)
        })?;
        let size = download.size();
        tracing::info!(peer = %format_args!("{donor:x}"), size, "fetching the database of a peer");
        let mut receiver = patient.lock().receive(size, now(self.layout))?;
        while let Some(piece) = download.next().await.map_err(|error| failed(&error))? {
            receiver.write(&piece).map_err(BootError::from)?;
        }
        let (patient, damage) = (patient.clone(), self.damage.clone());
        let installed = tokio::task::spawn_blocking(move || {
            receiver.finish(size).map_err(BootError::from)?;
            damage.journal(|journal| patient.lock().install(journal))
        });
        match installed.await.map_err(|error| Failure::Stop(StartError::Thread(error.into())))? {
            Ok(()) => Ok(()),
            Err(error @ RepairError::Unfit(_)) => Err(failed(&error)),
            Err(error) => Err(Failure::Stop(error.into())),
        }
    }
}

/// A thread that may block installs the database.
type SharedPatient = Arc<stanchion_sync::Mutex<Box<Patient>>>;
