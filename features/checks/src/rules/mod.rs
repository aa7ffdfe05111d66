//! The checks. Each is a function from collected data to findings. `docs/troubleshooting.md` lists them.

mod access;
mod alarms;
mod backup;
mod clients;
mod connection;
mod damage;
mod directory;
pub mod finding;
mod measurements;
mod membership;
mod sickness;
mod standpoint;
#[cfg(test)]
mod tests;

use std::time::SystemTime;

use stanchion_client::Client;

pub use self::access::wants_user;
pub use self::connection::remedy as connection_remedy;
pub use self::directory::Directory;
use self::finding::{Finding, Severity};
pub use self::sickness::sickness_fact;
pub use self::standpoint::Standpoint;
use crate::damage::Damage;
use crate::data::Data;
use crate::standby::Standby;
use crate::survey::{Seen, Silence, Survey};
use crate::waits;

/// Runs all checks of a cluster. With `skips_data`, the members do not hash their data.
pub async fn check_cluster(client: &Client, skips_data: bool) -> Vec<Finding> {
    let mut survey = Survey::at_sound_member(client).await;
    if let Some(standbys) = Standby::at(client).await {
        return standbys.iter().map(backup::standby).collect();
    }
    let mut cluster = match survey.ask().await {
        Ok(cluster) => cluster,
        Err(Silence::Failed(error)) if access::wants_user(&error) => {
            return vec![Finding { severity: Severity::Error, ..access::unchecked("members", &error) }];
        }
        Err(error) => {
            let cause = waits::cause_of_silence(client).await.unwrap_or_else(|| error.clone());
            let remedy = connection::remedy(&cause);
            let fact = match error {
                Silence::Failed(stanchion_client::Error::Invalid(text)) => text,
                Silence::Proxy => error.to_string(),
                _ => format!("no endpoint answers: {cause}"),
            };
            return vec![Finding::new(Severity::Error, "endpoint", "cluster", fact, remedy)];
        }
    };
    let now =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64());
    waits::explain(client, &mut cluster).await;
    let read_times = survey.read_times(&cluster).await;
    let flows = survey.flows(&cluster).await;
    let data = if skips_data { None } else { Some(Data::compare(client, &cluster).await) };
    // A disk may have begun to hang since the survey.
    if data
        .iter()
        .flat_map(|it| it.skipped.values().flatten())
        .any(|it| matches!(it, stanchion_client::Error::TimedOut { .. }))
        && let Ok(later) = survey.ask().await
    {
        cluster = later;
        waits::explain(client, &mut cluster).await;
    }
    let mut findings = membership::check(&cluster, data.as_ref());
    findings.extend(alarms::check(&cluster, data.as_ref()));
    findings.extend(sickness::check(&cluster));
    findings.extend(sickness::slow_readers(&cluster, &read_times));
    findings.extend(measurements::check(&cluster, now));
    findings.extend(clients::check(&flows));
    findings.extend(backup::check(&cluster));
    let of_silent = Damage::of_silent(client, &cluster).await;
    findings.extend(damage::findings(&cluster, [Damage::of(&cluster), of_silent].concat()));
    // Without a leader, in a cluster that yields, or at a stuck member, these requests would time out.
    if !cluster.members.iter().any(Seen::is_stuck)
        && cluster.answers().any(|(_, answer)| answer.status.leader != 0 && !answer.condition().yields)
    {
        findings.extend(access::check(survey.preferred(), &cluster).await);
    }
    access::demote_explained(&mut findings);
    findings
}
