//! Damage that the members have found in their files, from their metrics. `status` and `doctor` show it.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;
use stanchion_member::condition;
use stanchion_replica::repair::{PENDING, Remedy};

use crate::survey::Cluster;

/// Time for which a repair is shown, in seconds.
const SHOWN_SECONDS: f64 = 7.0 * 24.0 * 3600.0;

/// The last damage of one kind on a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Damage {
    /// Name of the member.
    pub member: String,
    /// `database`, `log`, `checkpoint` or `snapshot`.
    pub part: String,
    /// The response of the member.
    pub repair: String,
    /// Time since the finding.
    pub age_seconds: u64,
    /// False while the member runs with the damage.
    pub is_repaired: bool,
    /// The member's present condition.
    #[serde(skip)]
    pub effect: Option<condition::Damage>,
}

impl Damage {
    /// Returns the damage that persists, and the repairs of the last week.
    pub fn of(cluster: &Cluster) -> Vec<Damage> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let mut all = Vec::new();
        for (seen, answer) in cluster.answers() {
            let Ok(metrics) = &answer.metrics else { continue };
            let labels = |label| metrics.by_label("stanchion_damage_timestamp_seconds", label);
            for ((part, at), (repair, _)) in labels("part").zip(labels("repair")) {
                let is_repaired = repair != Remedy::None.to_string() && repair != PENDING;
                let effect = answer.condition().damage;
                if if is_repaired { now - at < SHOWN_SECONDS } else { effect.is_some() } {
                    let (member, part, repair) = (seen.name(), part.to_owned(), repair.to_owned());
                    all.push(Damage {
                        member,
                        part,
                        repair,
                        age_seconds: (now - at) as u64,
                        is_repaired,
                        effect,
                    });
                }
            }
        }
        all
    }

    /// Describes the damage and the repair.
    pub fn fact(&self) -> String {
        let Damage { part, age_seconds, .. } = self;
        let repair = match self.effect.filter(|_| !self.is_repaired) {
            None | Some(condition::Damage::Rows) => &self.repair,
            Some(condition::Damage::Log) => "waits for its repair",
            Some(condition::Damage::Diverged) => "refuses all keys, because the majority has other data",
            Some(condition::Damage::Stalled) => "refuses all keys, because it cannot apply entries",
        };
        format!("found its {part} damaged {} min ago, and {repair}", age_seconds / 60)
    }

    /// The line of `status`.
    pub fn line(&self) -> String {
        format!("damage  {} {}\n", self.member, self.fact())
    }
}
