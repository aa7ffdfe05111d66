//! Check of the damage that members have found in their files.

use super::finding::{Finding, Severity};
use crate::damage::Damage;
use crate::survey::Cluster;

pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let finding = |damage: Damage| {
        let (severity, remedy) = if damage.is_repaired {
            (Severity::Warning, "check its disk and its memory; its log has the details")
        } else {
            (Severity::Error, "stop it, and run: stanchion util rebuild --data-dir DIR --from ARCHIVE")
        };
        Finding::new(severity, "damage", &damage.member, format!("it {}", damage.fact()), remedy)
    };
    Damage::of(cluster).into_iter().map(finding).collect()
}
