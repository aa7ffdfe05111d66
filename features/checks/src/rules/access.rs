//! Checks for access without authentication, and for unused leases.

use std::time::{Duration, Instant};

use stanchion_client::proto::{AuthStatusRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest};
use stanchion_client::{Client, Code, Error, Reason};
use tokio::task::JoinSet;

use super::finding::{Finding, Severity};
use crate::address::{host_and_port, is_local, is_unspecified, listens_everywhere};
use crate::survey::Cluster;

/// Maximum number of leases to check, because each one needs a request.
const LEASES_MAX: usize = 1000;
/// Number of these requests at the same time. A follower forwards each one on a connection of its own.
const LEASES_AT_ONCE: usize = 32;
/// Time after which no further lease is checked, so that a slow link or a busy leader does not hold back the report.
const LEASES_TIME: Duration = Duration::from_secs(2);

pub(super) const NOT_CHECKED: &str = "not-checked";
pub(super) const RETRY: &str = "fix the other findings, then run the command again";

pub(super) async fn check(client: &Client, cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    match client.call(&AuthStatusRequest {}).await {
        Ok(answer) if answer.enabled => {}
        Ok(_) => findings.extend(exposure(&open_addresses(cluster))),
        Err(error) => findings.push(unchecked("access control", &error)),
    }
    match idle_leases(client).await {
        Ok(leases) => findings.extend(leases.finding()),
        Err(error) => findings.push(unchecked("leases", &error)),
    }
    findings
}

/// Tells whether the cluster has access control and accepts the request only from another user.
pub fn wants_user(error: &Error) -> bool {
    match error {
        Error::TimedOut { cause: Some(cause), .. } => wants_user(cause),
        _ => is_about_user(error.reason()),
    }
}

fn is_about_user(reason: Option<Reason>) -> bool {
    matches!(
        reason,
        Some(Reason::PermissionDenied | Reason::NoUser | Reason::UnknownUser | Reason::InvalidToken)
    )
}

/// Reports a check that has ended with `error`. That is an error, unless a sound cluster may answer so.
pub(super) fn unchecked(what: &str, error: &Error) -> Finding {
    let reason = error.diagnosis();
    let is_expected =
        matches!(
            reason,
            Some(Reason::Learner | Reason::Compacted | Reason::FutureRevision | Reason::OldAuthRevision)
        ) || matches!(error.code(), Some(Code::OutOfRange | Code::ResourceExhausted | Code::Unimplemented));
    let (severity, remedy) = if is_about_user(reason) {
        (Severity::Note, "run the command as root of the cluster: --user root")
    } else if is_expected {
        (Severity::Note, RETRY)
    } else {
        (
            Severity::Error,
            "run the command again, and fix the other findings; if there are none, read the logs of the members",
        )
    };
    Finding::new(severity, NOT_CHECKED, "cluster", format!("{what}: {error}"), remedy)
}

/// Turns failed checks into notes if another error may explain them.
pub(super) fn demote_explained(findings: &mut [Finding]) {
    if findings.iter().any(|it| it.severity == Severity::Error && it.check != NOT_CHECKED) {
        findings.iter_mut().filter(|it| it.check == NOT_CHECKED).for_each(|it| it.severity = Severity::Note);
    }
}

/// Returns the addresses at which other machines can reach a member without TLS.
pub(super) fn open_addresses(cluster: &Cluster) -> Vec<String> {
    let urls = cluster.members.iter().flat_map(|seen| &seen.member.client_ur_ls);
    let advertised =
        urls.filter(|url| url.starts_with("http://") && !is_local(url) && !is_unspecified(url)).cloned();
    // A member on this machine may listen on more addresses than it advertises.
    let sockets =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let answers = cluster.members.iter().filter_map(|seen| seen.answer.as_ref().ok());
    let local = answers.filter(|answer| is_local(&answer.endpoint) && !answer.endpoint.starts_with("https"));
    let listening = local.filter_map(|answer| {
        let (_, port) = host_and_port(&answer.endpoint)?;
        sockets
            .iter()
            .any(|table| listens_everywhere(table, port))
            .then(|| format!("port {port} on any address of this machine"))
    });
    advertised.chain(listening).collect()
}

pub(super) fn exposure(addresses: &[String]) -> Option<Finding> {
    (!addresses.is_empty()).then(|| {
        Finding::new(
            Severity::Warning,
            "open-access",
            "cluster",
            format!("everybody who reaches {} can read and write all keys", addresses.join(", ")),
            "let a firewall admit only the machines of clients. Access control protects the keys too, but at once refuses \
             all clients without a user: create the users first, see docs/access-control.md",
        )
    })
}

#[derive(Debug, Default)]
struct Leases {
    total: usize,
    checked: usize,
    without_keys: Vec<i64>,
}

async fn idle_leases(client: &Client) -> Result<Leases, Error> {
    let all = client.call(&LeaseLeasesRequest {}).await?.leases;
    let ids: Vec<i64> = all.iter().map(|lease| lease.id).collect();
    let is_idle = |id| {
        let client = client.clone();
        async move {
            let answer = client.call(&LeaseTimeToLiveRequest { id, keys: true }).await?;
            Ok(answer.ttl > 0 && answer.keys.is_empty())
        }
    };
    Leases::check(&ids, LEASES_TIME, is_idle).await
}

impl Leases {
    /// Checks the first leases, in groups. No further group begins after `limit`.
    async fn check<F>(ids: &[i64], limit: Duration, is_idle: impl Fn(i64) -> F) -> Result<Leases, Error>
    where
        F: Future<Output = Result<bool, Error>> + Send + 'static,
    {
        let (began, mut leases) = (Instant::now(), Leases { total: ids.len(), ..Leases::default() });
        for group in ids[..ids.len().min(LEASES_MAX)].chunks(LEASES_AT_ONCE) {
            let mut asked = JoinSet::new();
            for &id in group {
                let is_idle = is_idle(id);
                asked.spawn(async move { is_idle.await.map(|is_idle| is_idle.then_some(id)) });
            }
            for idle in asked.join_all().await {
                leases.without_keys.extend(idle?);
            }
            leases.checked += group.len();
            if began.elapsed() >= limit {
                break;
            }
        }
        leases.without_keys.sort_unstable();
        Ok(leases)
    }

    fn finding(&self) -> Option<Finding> {
        let first = self.without_keys.first()?;
        let checked =
            if self.checked < self.total { format!("{} checked of ", self.checked) } else { String::new() };
        Some(Finding::new(
            Severity::Note,
            "idle-leases",
            "cluster",
            format!("{} of {checked}{} leases have no keys", self.without_keys.len(), self.total),
            format!(
                "look for clients that renew leases without need; end one with: stanchion ctl lease revoke {first:x}"
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn leases_are_checked_in_groups_until_the_time_is_over() {
        let ids: Vec<i64> = (1..=2000).collect();
        // No request ends before the whole group has been sent.
        let barrier = Arc::new(Barrier::new(LEASES_AT_ONCE));
        let together = |id| {
            let barrier = barrier.clone();
            async move {
                barrier.wait().await;
                Ok(id % 10 == 0)
            }
        };
        let first = Leases::check(&ids, Duration::ZERO, together).await.unwrap();
        assert_eq!(
            (first.total, first.checked, first.without_keys),
            (2000, LEASES_AT_ONCE, vec![10, 20, 30])
        );

        let most = Leases::check(&ids, Duration::MAX, |id| async move { Ok(id >= 1000) }).await.unwrap();
        assert_eq!((most.checked, most.without_keys), (LEASES_MAX, vec![1000]));
    }

    #[test]
    fn a_certificate_without_a_user_gets_the_advice_to_use_root() {
        let retry = |error: &Error| unchecked("leases", error).remedy;
        let message = "etcdserver: user name not found".to_owned();
        assert!(retry(&Error::Refused { code: Code::FailedPrecondition, message }).contains("--user root"));
        let error = Error::Unreachable { reason: "unix:/srv/permission denied/a: refused".to_owned() };
        assert!(!wants_user(&error) && !retry(&error).contains("--user root"));
    }

    #[test]
    fn open_members_and_idle_leases_are_reported() {
        assert_eq!(exposure(&[]), None);
        let finding = exposure(&["http://10.0.0.1:2379".to_owned()]).unwrap();
        assert_eq!(finding.fact, "everybody who reaches http://10.0.0.1:2379 can read and write all keys");
        // A command here would stop clients.
        assert!(!finding.remedy.contains("stanchion ctl"), "{}", finding.remedy);

        assert_eq!(Leases { total: 5, checked: 5, ..Leases::default() }.finding(), None);
        let some = Leases { total: 5000, checked: 1000, without_keys: vec![0x7f, 3] }.finding().unwrap();
        assert_eq!(some.fact, "2 of 1000 checked of 5000 leases have no keys");
        assert!(some.remedy.ends_with("lease revoke 7f"));
    }
}
