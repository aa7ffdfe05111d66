//! Checks of the continuous backup and its standbys.

use super::finding::{Finding, Severity};
use crate::backup::Backup;
use crate::standby::{REMEDY, Standby};
use crate::survey::Cluster;

/// Checks the backup if a member has one.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let Some(backup) = Backup::of(cluster) else { return Vec::new() };
    let severity = if backup.is_pending { Severity::Note } else { Severity::Error };
    let stopped =
        backup.remedy.map(|remedy| Finding::new(severity, "backup", "cluster", backup.fact(), remedy));
    let without = backup.members_without.iter().map(|name| {
        let fact = "it has no continuous backup, so nothing is archived while it leads";
        Finding::new(
            Severity::Warning,
            "backup",
            name,
            fact,
            "start it with the --backup-to of the other members",
        )
    });
    let elsewhere = backup.members_elsewhere.iter().map(|name| {
        let fact = "it cannot read the leader's writes at its --backup-to, so it cannot continue the archive";
        let remedy = "compare --backup-to, its mount, the keys and the credentials here and at the leader";
        Finding::new(Severity::Warning, "backup", name, fact, remedy)
    });
    stopped.into_iter().chain(without).chain(elsewhere).collect()
}

/// Checks whether a standby is sound and current.
pub(super) fn standby(standby: &Standby) -> Finding {
    let (severity, remedy) = if standby.fault().is_some() {
        (Severity::Error, REMEDY)
    } else {
        (Severity::Note, "to check the cluster, name its members with --endpoints")
    };
    Finding::new(severity, "standby", &standby.endpoint, standby.fact(), remedy)
}
