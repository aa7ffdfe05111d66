//! Checks of the continuous backup.

use super::finding::{Finding, Severity};
use crate::more::backup::Backup;
use crate::more::survey::Cluster;

/// Checks the backup if a member has one.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let Some(backup) = Backup::of(cluster) else { return Vec::new() };
    let stopped =
        backup.remedy.map(|remedy| Finding::new(Severity::Error, "backup", "cluster", backup.fact(), remedy));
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
    stopped.into_iter().chain(without).collect()
}
