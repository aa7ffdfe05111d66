//! Damage that the members have found in their files, from their metrics. `status` and `doctor` show it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use stanchion_client::Client;
use stanchion_member::condition;
use stanchion_replica::repair::{PENDING, Part, Remedy};
use stanchion_replica::supervisor::Finding;

use crate::metrics::Metrics;
use crate::survey::Cluster;
use crate::waits::{is_disputed, only_votes};

/// Time for which a repair is shown, in seconds.
const SHOWN_SECONDS: u64 = 7 * 24 * 3600;
/// Time limit for the metrics of a member that serves no calls.
const METRICS_TIMEOUT: Duration = Duration::from_secs(1);
/// The metric with the time of each finding.
const METRIC: &str = "stanchion_damage_timestamp_seconds";
/// The state of damage without a repair that the member does not find at present.
const UNDETECTED: &str =
    "has not met it since its start; without valid checksums at that start, it may serve wrong rows";

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// The time of the finding for which a member serves no calls.
fn unrepaired_since(metrics: &Metrics) -> Option<f64> {
    let time = |wanted: &str| {
        metrics
            .by_label(METRIC, "repair")
            .filter(|(repair, _)| *repair == wanted)
            .map(|(_, at)| at)
            .reduce(f64::max)
    };
    time(PENDING).or(time(&Remedy::None.to_string()).filter(|_| only_votes(metrics))).filter(|at| *at > 0.0)
}

/// The last damage of one kind on a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Damage {
    /// Name of the member.
    pub member: String,
    /// `database`, `log`, `checkpoint`, `snapshot` or `journal`.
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
        let now = now();
        let mut all = Vec::new();
        for (seen, answer) in cluster.answers() {
            let effect = answer.condition().damage;
            let damage = |part: &str, repair: &str, at: f64| Damage {
                member: seen.name(),
                part: part.to_owned(),
                repair: repair.to_owned(),
                age_seconds: (now - at) as u64,
                is_repaired: repair != Remedy::None.to_string() && repair != PENDING,
                effect,
            };
            let labels = |label| answer.metrics.iter().flat_map(move |it| it.by_label(METRIC, label));
            let recorded = labels("part")
                .zip(labels("repair"))
                .map(|((part, at), (repair, _))| damage(part, repair, at));
            let has_finding = effect.is_some_and(|effect| effect != condition::Damage::Disputed);
            let mut own: Vec<Damage> = recorded
                .map(|it| match !it.is_repaired && !has_finding && it.repair != PENDING {
                    true => Damage { is_repaired: true, repair: UNDETECTED.to_owned(), ..it },
                    false => it,
                })
                .filter(|it| if it.is_repaired { it.age_seconds < SHOWN_SECONDS } else { has_finding })
                .collect();
            let replaced = own
                .iter()
                .filter(|it| it.is_repaired && it.repair != UNDETECTED)
                .map(|it| (it.part.clone(), it.age_seconds))
                .collect::<Vec<_>>();
            own.retain(|it| {
                it.repair != UNDETECTED
                    || !replaced.iter().any(|(part, age)| *part == it.part && *age <= it.age_seconds)
            });
            // A dispute is not in the journal, and the metrics may be out of reach.
            if let Some(effect) = effect.filter(|_| own.iter().all(|it| it.is_repaired)) {
                own.push(damage(
                    &Finding::new(effect, "").part().to_string(),
                    &Remedy::None.to_string(),
                    now,
                ));
            }
            if answer.condition().has_earlier_dispute {
                let dispute = damage(&Part::Database.to_string(), &Remedy::None.to_string(), now);
                own.push(Damage { effect: Some(condition::Damage::Disputed), ..dispute });
            }
            all.extend(own);
        }
        all
    }

    /// Returns the damage of the members that only vote. They serve no calls, or know no new token, but serve their metrics.
    pub async fn of_silent(client: &Client, cluster: &Cluster) -> Vec<Damage> {
        let mut all = Vec::new();
        for seen in cluster.members.iter().filter(|seen| seen.answer.is_err()) {
            let Some(endpoint) = seen.member.client_ur_ls.first() else { continue };
            let Ok(client) = client.at(endpoint) else { continue };
            let Ok(metrics) = Metrics::fetch(&client, endpoint, METRICS_TIMEOUT).await else { continue };
            let Some(at) = unrepaired_since(&metrics) else { continue };
            let dispute = is_disputed(&metrics).then_some(condition::Damage::Disputed);
            all.extend([condition::Damage::Stalled].into_iter().chain(dispute).map(|effect| Damage {
                member: seen.name(),
                part: Part::Database.to_string(),
                repair: PENDING.to_owned(),
                age_seconds: (now() - at) as u64,
                is_repaired: false,
                effect: Some(effect),
            }));
        }
        all
    }

    /// Describes the damage and the repair.
    pub fn fact(&self) -> String {
        let Damage { part, age_seconds, .. } = self;
        let repair = match self.effect.filter(|_| !self.is_repaired) {
            Some(condition::Damage::Rows) if self.repair == PENDING => "waits for its repair",
            None | Some(condition::Damage::Rows) => &self.repair,
            Some(condition::Damage::Disputed) => {
                return "has other data than some members, and serves it".to_owned();
            }
            Some(condition::Damage::Log) => "waits for its repair",
            Some(condition::Damage::Covered) => {
                return "runs on files that a volume has covered; its next start opens those of the volume"
                    .to_owned();
            }
            Some(condition::Damage::Diverged) => {
                return "keeps its data and serves none of it, because the majority has other data"
                    .to_owned();
            }
            Some(condition::Damage::Stalled) => "serves none of its data, because it cannot apply entries",
        };
        format!("found its {part} damaged {} min ago, and {repair}", age_seconds / 60)
    }

    /// Whether the member only knows that members differ. Its own data may be the right one.
    pub fn is_difference(&self) -> bool {
        !self.is_repaired
            && matches!(self.effect, Some(condition::Damage::Disputed | condition::Damage::Diverged))
    }

    /// Whether a volume was mounted over the member's files, which are sound.
    pub fn is_covering(&self) -> bool {
        !self.is_repaired && self.effect == Some(condition::Damage::Covered)
    }

    /// The line of `status`.
    pub fn line(&self) -> String {
        format!("damage  {} {}\n", self.member, self.fact())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_without_a_pending_repair_explains_only_the_silence_of_a_stalled_member() {
        let found = format!("{METRIC}{{part=\"database\",repair=\"{}\"}} 7\n", Remedy::None);
        let stalled = found.clone() + "stanchion_member_condition{cause=\"stalled\"} 1\n";
        assert_eq!([found, stalled].map(|text| unrepaired_since(&Metrics::parse(&text))), [None, Some(7.0)]);
    }
}
