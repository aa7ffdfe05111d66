//! The repair of a damaged member before its start: probes the peers, and fetches a database.
//!
//! [`DonorSearch`] takes the decisions.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;
use stanchion_peer::{AskError, Asker};
use stanchion_replica::boot::{BootError, Booted, Bootstrap, Identity, Layout};
use stanchion_replica::repair::{Now, Opened, Recipient, RepairError, Start};
use stanchion_replica::supervisor::{Damage, DonorSearch, FetchFailure, Finding, Plan};
use stanchion_snap::Receiver;

use crate::peers::{search_round, until_missed};
use crate::runtime::config::RuntimeConfig;
use crate::runtime::disk_space;
use crate::runtime::start::error::StartError;
use crate::shared::Supervision;
use crate::unix_ms;

/// Opens the member, after a repair if it needs one. If its peers need its vote before they can repair it, it keeps its
/// damaged database, or runs without one. The finding then says why.
pub(crate) async fn open_repaired(
    start: &Start,
    config: &RuntimeConfig,
    supervision: &Arc<Supervision>,
) -> Result<(Booted, Option<Finding>), StartError> {
    let (mut may_vote, mut may_resume) = (true, true);
    let mut tolerated: Option<Finding> = None;
    loop {
        let opened = supervision.journal.change(|journal| start.open(journal, now(&start.layout)));
        let recipient = match opened {
            Ok(Opened::Sound(booted)) => {
                // A finding would skip the comparison that a database without checksums needs.
                let finding = tolerated.filter(|_| booted.applier.store().is_verified());
                return Ok((*booted, finding));
            }
            Ok(Opened::Damaged(recipient)) => recipient,
            Err(error @ RepairError::Alone { .. }) => {
                let Some(booted) = open_to_vote(start, &error) else { return Err(error.into()) };
                return Ok((booted, Some(Finding::new(Damage::Stalled, error))));
            }
            Err(error) => return Err(error.into()),
        };
        let hints = hints(&recipient, config);
        let (refusal, what) = supervision.journal.change(|journal| {
            let what = &journal.pending().expect("the repair has not ended").what;
            (start.allow(journal, what, now(&start.layout)).err(), what.clone())
        });
        let repair = Repair {
            refusal,
            asker: Asker::with_dialler(config.request_timeout, config.peers.dialler.clone()),
            hung: config.request_timeout / 2,
            identity: recipient.identity(),
            layout: &start.layout,
            supervision,
            recipient: Arc::new(Mutex::new(recipient)),
        };
        let ended = repair.run(&hints, config.peers.election, may_vote, may_resume).await?;
        if ended != Ended::Repaired && std::mem::take(&mut may_resume) {
            match supervision.journal.change(|journal| start.resume(journal)) {
                Ok(true) => {
                    tracing::warn!("the member returns to its damaged database until it can be repaired");
                    tolerated = Some(Finding {
                        is_postponed: ended == Ended::GivenUp,
                        ..Finding::new(Damage::Rows, what)
                    });
                    continue;
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(reason = %error, "the repair of the database waits"),
            }
        }
        if matches!(ended, Ended::VoteNeeded | Ended::NoSpace) {
            match open_to_vote(start, &what) {
                Some(booted) => return Ok((booted, Some(Finding::new(Damage::Stalled, what)))),
                None => may_vote = false,
            }
        }
    }
}

/// Calls [`Start::open_to_vote`], and logs the result.
fn open_to_vote(start: &Start, damage: &dyn Display) -> Option<Booted> {
    let opened = start.open_to_vote();
    match &opened {
        Ok(Some(_)) => {
            tracing::error!(%damage, "the member votes without its database, and serves no clients")
        }
        Ok(None) => {}
        Err(error) => tracing::warn!(%error, "the member cannot vote without its database"),
    }
    opened.ok().flatten()
}

/// Waits until a member that needs a new id may set its files aside. `others` returns the peer URLs of the other members, as
/// far as they are known.
pub async fn await_new_id(asker: &Asker, election_timeout: Duration, others: impl Fn() -> BTreeSet<String>) {
    let (mut search, clock) = (DonorSearch::new(None, election_timeout), Instant::now());
    while search_round(&mut search, asker, &others(), clock).await != Plan::NewId {
        tokio::time::sleep(DonorSearch::PAUSE).await;
    }
}

/// The URLs at which other members have been, according to the files and the settings.
fn hints(recipient: &Recipient, config: &RuntimeConfig) -> BTreeSet<String> {
    let mut urls: BTreeSet<String> = recipient.peer_urls().iter().cloned().collect();
    if let Bootstrap::New(cluster) = &config.bootstrap {
        let others = cluster.members.iter().filter(|(name, _)| *name != cluster.name);
        urls.extend(others.flat_map(|(_, urls)| urls.clone()));
    }
    if let Some(reconciler) = &config.reconciler
        && let Some(Ok(list)) = reconciler.list.as_ref().map(|list| list.borrow().clone())
    {
        urls.extend(list.urls_without(&reconciler.settings.peer_urls));
    }
    urls
}

fn now(layout: &Layout) -> Now {
    Now { seconds: unix_ms() / 1000, free: disk_space::free(&layout.snap).unwrap_or(u64::MAX) }
}

/// The replacement of a damaged database.
struct Repair<'a> {
    /// The reason why no further repair is allowed.
    refusal: Option<RepairError>,
    asker: Asker,
    /// Time after which the log of a peer counts as hung.
    hung: Duration,
    identity: Identity,
    layout: &'a Layout,
    supervision: &'a Arc<Supervision>,
    /// Shared with the thread that installs the database.
    recipient: Arc<Mutex<Box<Recipient>>>,
}

/// The end of a [`Repair`].
#[derive(PartialEq, Eq)]
enum Ended {
    Repaired,
    VoteNeeded,
    AllDamaged,
    NoSpace,
    DonorBusy,
    GivenUp,
    Disputed,
}

/// Reason why a fetch has failed.
enum Failure {
    /// Another attempt may succeed.
    Retry(FetchFailure, String),
    NoSpace(RepairError),
    Disputed(RepairError),
    VoteNeeded,
    Stop(StartError),
}

impl From<BootError> for Failure {
    fn from(error: BootError) -> Failure {
        // Another program has filled the disk during the download. The next attempt measures the space again.
        if disk_space::is_full(&error) { failed(&error) } else { Failure::Stop(error.into()) }
    }
}

impl From<RepairError> for Failure {
    fn from(error: RepairError) -> Failure {
        match error {
            RepairError::NoSpace { .. } => Failure::NoSpace(error),
            RepairError::Disputed(_) => Failure::Disputed(error),
            RepairError::Unfit(_) => failed(&error),
            error => Failure::Stop(error.into()),
        }
    }
}

fn failed(error: &dyn Display) -> Failure {
    Failure::Retry(FetchFailure::Other, error.to_string())
}

impl Repair<'_> {
    async fn run(
        mut self,
        hints: &BTreeSet<String>,
        election_timeout: Duration,
        may_vote: bool,
        may_resume: bool,
    ) -> Result<Ended, StartError> {
        let (mut search, clock) = (DonorSearch::new(Some(self.identity), election_timeout), Instant::now());
        loop {
            let plan = tokio::select! {
                plan = search_round(&mut search, &self.asker, hints, clock) => plan,
                () = self.until_missed(hints, may_vote) => return Ok(Ended::VoteNeeded),
            };
            if plan == Plan::NewId && may_vote && search.has_only_etcd() {
                return Ok(Ended::VoteNeeded);
            }
            if matches!(plan, Plan::NewId | Plan::Fetch { .. })
                && let Some(refusal) = self.refusal.take()
            {
                return Err(refusal.into());
            }
            if matches!(plan, Plan::Fetch { .. }) && search.is_disputed(clock.elapsed()) {
                self.supervision.journal.record_dispute();
            }
            match plan {
                Plan::Wait(_) if may_vote && search.should_vote(clock.elapsed()) => {
                    return Ok(Ended::VoteNeeded);
                }
                Plan::Wait(_) if may_resume && search.should_resume(clock.elapsed()) => {
                    return Ok(Ended::AllDamaged);
                }
                Plan::Wait(_) => {}
                Plan::NewId => return Err(RepairError::NoDonor.into()),
                Plan::Removed => return Err(StartError::Removed),
                Plan::Fetch { .. } if may_resume && search.has_lost_turn(clock.elapsed()) => {
                    return Ok(Ended::DonorBusy);
                }
                Plan::Fetch { donor, url } => match self
                    .fetch(donor, &url, self.until_missed(hints, may_vote))
                    .await
                {
                    Ok(()) => return Ok(Ended::Repaired),
                    Err(Failure::Stop(error)) => return Err(error),
                    Err(Failure::VoteNeeded) => return Ok(Ended::VoteNeeded),
                    Err(Failure::Disputed(difference)) => {
                        tracing::error!(%difference, "the members have different data; this one keeps its own");
                        return Ok(Ended::Disputed);
                    }
                    // The supervisor of the running member waits for the space.
                    Err(Failure::NoSpace(_)) if may_vote => return Ok(Ended::NoSpace),
                    Err(Failure::NoSpace(error)) => {
                        search.handle_failure(
                            clock.elapsed(),
                            donor,
                            FetchFailure::Other,
                            &error.to_string(),
                        );
                    }
                    Err(Failure::Retry(failure, reason)) => {
                        search.handle_failure(clock.elapsed(), donor, failure, &format!("{url}: {reason}"));
                    }
                },
            }
            if may_resume && search.gives_up() {
                return Ok(Ended::GivenUp);
            }
            let pause = if search.gives_up() { self.hung } else { DonorSearch::PAUSE };
            if tokio::time::timeout(pause, self.until_missed(hints, may_vote)).await.is_ok() {
                return Ok(Ended::VoteNeeded);
            }
        }
    }

    /// Returns when the others need the vote of this member, if it can give one.
    async fn until_missed(&self, hints: &BTreeSet<String>, may_vote: bool) {
        if may_vote {
            until_missed(self.identity, &self.asker, hints, self.hung).await
        } else {
            std::future::pending().await
        }
    }

    /// Receives the database of `donor`, and returns its announced size. Its pacer decides the rate.
    async fn download(&self, donor: u64, url: &str) -> Result<(Receiver, u64), Failure> {
        let Identity { cluster_id, member_id } = self.identity;
        let mut download = self.asker.database(url, cluster_id, member_id).await.map_err(|error| {
            let failure = match error {
                AskError::Refused { status: StatusCode::NOT_FOUND, .. } => FetchFailure::Unsupported,
                AskError::Refused { status: StatusCode::TOO_MANY_REQUESTS, .. } => FetchFailure::Busy,
                _ if error.to_string().contains(DonorSearch::LACKS_SPACE) => FetchFailure::Broken,
                _ => FetchFailure::Other,
            };
            Failure::Retry(failure, error.to_string())
        })?;
        let size = download.size();
        let mut receiver = self.recipient.lock().receive(size, now(self.layout))?;
        tracing::info!(peer = %format_args!("{donor:x}"), size, "fetching the database of a peer");
        let broken = |error: std::io::Error| Failure::Retry(FetchFailure::Broken, error.to_string());
        while let Some(piece) = download.next().await.map_err(broken)? {
            receiver.write(&piece).map_err(BootError::from)?;
        }
        Ok((receiver, size))
    }

    /// Receives and installs the database of `donor`. `missed` ends the download.
    async fn fetch(&self, donor: u64, url: &str, missed: impl Future<Output = ()>) -> Result<(), Failure> {
        let (receiver, size) = tokio::select! {
            received = self.download(donor, url) => received?,
            () = missed => return Err(Failure::VoteNeeded),
        };
        let (recipient, supervision) = (self.recipient.clone(), self.supervision.clone());
        let installed = tokio::task::spawn_blocking(move || {
            receiver.finish(size).map_err(BootError::from)?;
            supervision.journal.change(|journal| recipient.lock().install(journal))
        });
        Ok(installed.await.map_err(|error| Failure::Stop(StartError::Thread(error.into())))??)
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn a_full_disk_ends_the_download_but_not_the_member() {
        let failure =
            |kind: ErrorKind| Failure::from(BootError::Io { path: "db".into(), source: kind.into() });
        assert!(matches!(failure(ErrorKind::StorageFull), Failure::Retry(..)));
        assert!(matches!(failure(ErrorKind::PermissionDenied), Failure::Stop(_)));
    }
}
