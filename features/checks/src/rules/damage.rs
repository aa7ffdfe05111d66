//! Check of the damage that members have found in their files.

use stanchion_member::condition::Damage::Diverged;

use super::finding::{Finding, Severity};
use crate::damage::Damage;
use crate::survey::Cluster;

pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let finding = |damage: Damage| {
        let (severity, remedy) = if damage.is_repaired {
            (Severity::Warning, "check its disk and its memory; its log has the details")
        } else if damage.effect == Some(Diverged) {
            (Severity::Error, "see \"Members with different data\" in docs/emergencies.md")
        } else if cluster.membership().voters().count() > 2 {
            (
                Severity::Error,
                "start the missing members; it repairs itself when the others can serve without it",
            )
        } else {
            (Severity::Error, "stop it, and run: stanchion util rebuild --data-dir DIR --from ARCHIVE")
        };
        Finding::new(severity, "damage", &damage.member, format!("it {}", damage.fact()), remedy)
    };
    Damage::of(cluster).into_iter().map(finding).collect()
}
