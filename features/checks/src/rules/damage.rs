//! Check of the damage that members have found in their files.

use stanchion_member::condition::Damage::{Disputed, Log};
use stanchion_replica::space::disk::check_repair;

use super::finding::{Finding, Severity};
use crate::damage::Damage;
use crate::survey::{Cluster, Silence};

const RECOVER: &str = "stop it (after a snapshot, if its database is deleted), and run: stanchion util recover --data-dir DIR \
                       --from ARCHIVE # it prints a plan; without a continuous backup, see No sound majority in docs/emergencies.md";
const RECOVER_ONE: &str = "stop it last of all members (if its database is deleted, save a snapshot before any stop), and run: stanchion \
                           util recover --data-dir DIR --from ARCHIVE # one recovered member repairs the others; \
                           without a continuous backup, see No sound majority in docs/emergencies.md";
const UNMOUNT: &str = "to keep the data that it serves, unmount the volume from its data directory or --wal-dir, and only then \
                       restart it. If the volume has the right data, stop all covered members, and only then start \
                       them. With --auto-join and three or more voters, it moves to an empty volume by itself";
const DIFFERENT_DATA: &str = "remove no member, because it may have the right data, until you have compared both sides; \
                              see \"Members with different data\" in docs/emergencies.md";

pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    findings(cluster, Damage::of(cluster))
}

pub(super) fn findings(cluster: &Cluster, damage: Vec<Damage>) -> Vec<Finding> {
    // While members differ, a damaged one may have the last right copy.
    let members_differ = damage.iter().any(Damage::is_difference);
    // A new member would need a sound database too.
    let may_have_donor =
        cluster.members.iter().filter(|seen| !seen.member.is_learner).any(|seen| match &seen.answer {
            Ok(answer) => !answer.condition().has_damaged_database(),
            Err(Silence::OnlyVotes { .. }) => false,
            Err(_) => damage.iter().all(|it| it.member != seen.name()),
        });
    let voters = cluster.membership().voters().count();
    let recover = match voters {
        0 | 1 => RECOVER.to_owned(),
        2 if may_have_donor => format!(
            "add a third member as a learner and promote it; this one then repairs itself. Otherwise plan a pause of all writes, and {RECOVER}"
        ),
        2 => format!("plan a pause of all writes, because the quorum needs both voters. Then {RECOVER}"),
        _ => RECOVER_ONE.to_owned(),
    };
    let open: Vec<_> =
        damage.iter().filter(|it| !it.is_repaired).map(|it| (it.member.clone(), it.part.clone())).collect();
    let finding = |damage: Damage| {
        let has_both = ["log", "database"]
            .iter()
            .all(|part| open.iter().any(|it| it.0 == damage.member && it.1 == *part));
        let space = lack_of_space(cluster, &damage);
        let (severity, remedy) = if damage.is_repaired {
            (Severity::Warning, "check its disk and its memory; its log has the details")
        } else if damage.is_covering() {
            (Severity::Error, UNMOUNT)
        } else if members_differ {
            (Severity::Error, DIFFERENT_DATA)
        } else if voters > 2 && may_have_donor && has_both {
            (
                Severity::Error,
                "without --auto-join, restart it while all others serve, and replace it if it then ends",
            )
        } else if voters > 2 && may_have_donor {
            (
                Severity::Error,
                space.as_deref().unwrap_or("it repairs itself when the others can serve without it, so start all members that are down. If it still \
                     waits a minute later, its log shows a download or an obstacle. If that cannot be corrected, or its log files are deleted, replace \
                     the member"),
            )
        } else if has_both {
            (
                Severity::Error,
                "keep it running until you can plan a pause, because its next start may fail; then see \"No sound majority\" in docs/emergencies.md",
            )
        } else if damage.effect == Some(Log) {
            (
                Severity::Error,
                "save a snapshot while it runs, because its next start may fail; its log has the details",
            )
        } else {
            (Severity::Error, recover.as_str())
        };
        Finding::new(severity, "damage", &damage.member, format!("it {}", damage.fact()), remedy)
    };
    // A member that reports a dispute may be the sound one, and etcd reports none.
    let (disputes, damage): (Vec<Damage>, Vec<Damage>) =
        damage.into_iter().partition(|it| it.is_difference() && it.effect == Some(Disputed));
    let witnesses: Vec<String> = disputes.into_iter().map(|dispute| dispute.member).collect();
    let dispute = (!witnesses.is_empty()).then(|| {
        let fact = format!("members have different data, and serve it; noticed by {}", witnesses.join(", "));
        Finding::new(Severity::Error, "data", "cluster", fact, DIFFERENT_DATA)
    });
    damage.into_iter().map(finding).chain(dispute).chain(kept_databases(cluster)).collect()
}

/// The members that have set a database aside while members had different data.
fn kept_databases(cluster: &Cluster) -> impl Iterator<Item = Finding> {
    cluster.members.iter().filter(|seen| seen.has_disputed_file()).map(|seen| {
        let fact = "it had other data than some members, and has kept it as db.disputed in member/snap or member.former/snap";
        let remedy = "compare that file with a new snapshot by `util snapshot diff`, after a salvage if it is damaged; \
                      delete it if the cluster has the right data, or move it to another disk if space is short";
        Finding::new(Severity::Warning, "data", seen.name(), fact, remedy)
    })
}

/// The remedy if the member's disk cannot take the largest database of its peers.
fn lack_of_space(cluster: &Cluster, damage: &Damage) -> Option<String> {
    let own =
        cluster.members.iter().find(|seen| seen.name() == damage.member && damage.effect != Some(Log))?;
    let free = own.metrics()?.value("stanchion_disk_free_bytes")?;
    let peers = cluster.answers().filter(|(seen, _)| seen.member.id != own.member.id);
    let size = peers.map(|(_, answer)| answer.status.db_size).max()?;
    let lack = check_repair(size.try_into().ok()?, free as u64).err()?;
    Some(format!(
        "free some space on its disk, and keep its database: {lack}; a defragmentation of the others can lower that"
    ))
}
