//! The duties for versions. The leader derives the cluster version from the releases of the members, and each member lets the
//! storage version of its database follow.
//!
//! [`crate::version`] has the rules.

use std::collections::BTreeMap;

use super::duty::{Context, Next, Task};
use super::{Job, Local, Outcome};
use crate::consensus::Leadership;
use crate::member::OwnRequest;
use crate::version::{Known, Version, downgrade_is_over, next_cluster_version, next_storage_version};

/// Updates the cluster version, and then the storage version.
#[derive(Debug, Default)]
pub(super) struct Versions {
    step: Step,
    /// The leadership at the beginning of the last check.
    leadership: Leadership,
    has_run: bool,
}

/// The job that runs.
#[derive(Clone, Copy, Debug, Default)]
enum Step {
    #[default]
    Asking,
    Proposing(Version),
    Reading,
    Storing(Option<Version>),
}

impl Task for Versions {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        self.leadership = cx.local.leadership;
        if cx.leads() { self.run(Step::Asking, Job::AskReleases) } else { self.read() }
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        match (self.step, outcome) {
            (Step::Asking, Outcome::Releases(releases)) => {
                let known = known(cx, &releases);
                let is_held = |next| cx.config.holds_version && known.cluster.is_some_and(|now| next > now);
                return match next_cluster_version(known).filter(|next| !is_held(*next)) {
                    Some(next) => {
                        self.run(Step::Proposing(next), Job::Propose(OwnRequest::set_cluster_version(next)))
                    }
                    None => self.read(),
                };
            }
            (Step::Proposing(next), Outcome::Done) => {
                tracing::info!(cluster_version = %next, "cluster version is updated");
                return self.read();
            }
            (Step::Reading, Outcome::StorageVersion { stored, has_applied }) => {
                // A held version lets the release that wrote the directory use it again.
                let is_held =
                    |next: &Option<Version>| cx.config.holds_version && stored.is_some() && *next > stored;
                let next =
                    next_storage_version(cx.local.cluster_version, stored).filter(|next| !is_held(next));
                // Without an applied term, the database looks like one of release 3.4.
                if let Some(next) = next.filter(|_| has_applied) {
                    return self.run(Step::Storing(next), Job::SetStorageVersion(next));
                }
            }
            (Step::Storing(next), Outcome::Done) => log_storage_version(cx, next),
            (Step::Proposing(_), Outcome::Failed(error)) => {
                tracing::warn!(error, "failed to update cluster version")
            }
            // The member stops, or has reported the damage of its database.
            (Step::Reading | Step::Storing(_), Outcome::Failed(_)) => {}
            (step, outcome) => unreachable!("{step:?} ends with {outcome:?}"),
        }
        self.has_run = true;
        Next::after(cx.config.version_check)
    }
}

impl Versions {
    /// Whether a check has ended, with or without success.
    pub(super) fn has_run(&self) -> bool {
        self.has_run
    }

    /// Whether the leadership has changed since the beginning of the last check.
    pub(super) fn is_outdated(&self, local: &Local) -> bool {
        self.leadership != local.leadership
    }

    fn read(&mut self) -> Next {
        self.run(Step::Reading, Job::ReadStorageVersion)
    }

    fn run(&mut self, step: Step, job: Job) -> Next {
        self.step = step;
        Next::Run(job)
    }
}

fn log_storage_version(cx: &Context<'_>, version: Option<Version>) {
    let new_storage_version = version.map_or_else(|| "3.5.0".to_owned(), Version::full);
    tracing::info!(new_storage_version, "updated storage version");
    if let Some(target) = cx.local.downgrade {
        let (target_version, server_version) = (target.full(), cx.config.release.full());
        tracing::info!(target_version, server_version, "The server is ready to downgrade");
    }
}

/// Ends the downgrade of the cluster when all members run its target.
#[derive(Debug)]
pub(super) struct Downgrade;

impl Task for Downgrade {
    fn begin(&mut self, cx: &mut Context<'_>) -> Next {
        let is_due = cx.local.downgrade.is_some() && cx.leads();
        if is_due { Next::Run(Job::AskReleases) } else { Next::after(cx.config.downgrade_check) }
    }

    fn resume(&mut self, cx: &mut Context<'_>, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Releases(releases) => {
                let known = known(cx, &releases);
                if next_cluster_version(known).is_none() && downgrade_is_over(known) {
                    return Next::Run(Job::Propose(OwnRequest::end_downgrade()));
                }
            }
            Outcome::Done => tracing::info!("the cluster has been downgraded"),
            Outcome::Failed(error) => tracing::warn!(error, "failed to cancel downgrade"),
            outcome => unreachable!("the end of a downgrade gets {outcome:?}"),
        }
        Next::after(cx.config.downgrade_check)
    }
}

fn known(cx: &Context<'_>, releases: &BTreeMap<u64, Version>) -> Known {
    let release = |id: u64| if id == cx.id() { Some(cx.config.release) } else { releases.get(&id).copied() };
    // If one release is unknown, the lowest and the highest are unknown, too.
    let all = cx.local.cluster.members().map(|member| release(member.id)).collect::<Option<Vec<_>>>();
    let all = all.unwrap_or_default();
    Known {
        cluster: cx.local.cluster_version,
        lowest_member: all.iter().min().copied(),
        highest_member: all.iter().max().copied(),
        downgrade: cx.local.downgrade,
    }
}
