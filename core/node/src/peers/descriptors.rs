//! Rounds of `--auto-join` on the network: requests for descriptors, the wait of a process without a log, and the messages for
//! operators. `stanchion_replica::membership::auto` decides.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use stanchion_observe::metrics::Metrics;
use stanchion_peer::{AskError, Asker, MemberInfo, WaitingPort};
use stanchion_replica::boot::{BootError, Bootstrap};
use stanchion_replica::membership::Member;
use stanchion_replica::membership::auto::{
    Answer, Answers, List, Membership, NEWCOMER_PAUSE, Newcomer, Next, Wait, round_limit,
};
use tokio::sync::watch;

use super::compatibility;
use super::join_error::JoinError;
use super::probe;

/// Time after which the log repeats a wait as a warning.
const REMINDER: Duration = Duration::from_secs(30);
/// Upper bound for the pause between two rounds of a member, with the way of its call.
const ROUND_MARGIN: Duration = Duration::from_secs(1);
/// Pause between two listings of the archive. Buckets charge for them.
const ARCHIVE_PAUSE: Duration = Duration::from_secs(5);

/// The newest list of members, or the reason why it is unknown.
pub type MemberList = watch::Receiver<Result<List, String>>;

/// Requests the descriptors at all URLs at the same time. `own` are the peer URLs of a member; a process without a log has none.
pub(crate) async fn ask_descriptors(asker: &Asker, urls: BTreeSet<String>, own: &[String]) -> Answers {
    let ask = async |url: String| {
        let answer = match asker.card_as(&url, own).await {
            Ok(Some(descriptor)) => Answer::from_json(&descriptor),
            Ok(None) => Answer::Plain,
            // A member that refuses the address of a certificate closes the connection without an alert.
            Err(AskError::Io(error)) if error.kind() == ErrorKind::UnexpectedEof => Answer::Silent(
                "it ends the connection; if its log has \"rejected connection\", that is the cause"
                    .to_owned(),
            ),
            Err(error) => Answer::Silent(error.to_string()),
        };
        (url, answer)
    };
    join_all(urls.into_iter().map(ask)).await.into_iter().collect()
}

/// Asks the members without a descriptor for their cluster.
pub(crate) async fn add_memberships(asker: &Asker, answers: &mut Answers) {
    let ask = async |url: String| {
        let report = probe(asker, &url).await?;
        let (cluster_id, members, is_current) = (report.cluster_id, report.members, report.is_current);
        Some((url, Membership { cluster_id, members, is_current }))
    };
    let urls: Vec<String> = answers.plain_urls().cloned().collect();
    for (url, membership) in join_all(urls.into_iter().map(ask)).await.into_iter().flatten() {
        answers.add_membership(url, membership);
    }
}

/// Shows the waits of a process in the log and in the metrics.
#[derive(Debug)]
pub(crate) struct Waits {
    metrics: Arc<Metrics>,
    /// The current waits, with the time of their last log line.
    shown: Vec<(Wait, Instant)>,
}

impl Waits {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Waits {
        Waits { metrics, shown: Vec::new() }
    }

    /// Replaces the current waits.
    pub(crate) fn show(&mut self, waits: &[Wait]) {
        let (gauges, second) = (&self.metrics.server.waiting_for, &self.metrics.server.second_cluster);
        for (Wait { member, reason, .. }, _) in self.shown.extract_if(.., |(wait, _)| !waits.contains(wait)) {
            // It fails only for a series that does not exist.
            let _ = gauges.remove_label_values(&[&member, &reason]);
            if !waits.iter().any(|wait| wait.is_for_second_cluster && wait.member == member) {
                let _ = second.remove_label_values(&[&member]);
            }
        }
        for wait @ Wait { member, reason, .. } in waits {
            match self.shown.iter_mut().find(|(shown, _)| shown == wait) {
                None => {
                    tracing::info!(member, reason, "waiting for a member");
                    gauges.with_label_values(&[member, reason]).set(1);
                    if wait.is_for_second_cluster {
                        second.with_label_values(&[member]).set(1);
                    }
                    self.shown.push((wait.clone(), Instant::now()));
                }
                Some((_, logged)) if logged.elapsed() >= REMINDER => {
                    tracing::warn!(member, reason, "still waiting for a member");
                    *logged = Instant::now();
                }
                Some(_) => {}
            }
        }
    }
}

impl Drop for Waits {
    fn drop(&mut self) {
        self.show(&[]);
    }
}

/// Reason why a process without a log stops waiting.
#[derive(Debug, thiserror::Error)]
pub enum AdmissionError {
    /// Its directory cannot be used.
    #[error(transparent)]
    Files(#[from] BootError),
    /// It does not fit the cluster.
    #[error(transparent)]
    Cluster(#[from] JoinError),
}

/// The wait of a process without a log.
#[derive(Debug)]
pub struct Admission {
    /// Its decisions.
    pub newcomer: Newcomer,

    /// The list of members.
    pub list: MemberList,
    /// Its peer port.
    pub port: WaitingPort,
    /// Client for the other processes, with the [`round_limit`].
    pub asker: Asker,
    /// Value of `--election-timeout`, on which the time between the calls of a member depends.
    pub election_timeout: Duration,
    /// Shows the waits.
    pub metrics: Arc<Metrics>,
}

impl Admission {
    /// Runs rounds until the process founds or joins a cluster. Returns how it starts, and the members that it must know
    /// before its log names them. `archived` says why the backup forbids a new cluster.
    ///
    /// # Errors
    /// [`AdmissionError`].
    pub async fn wait<F: Future<Output = Option<String>>>(
        mut self,
        archived: impl Fn() -> F,
    ) -> Result<(Bootstrap, Vec<(u64, Vec<String>)>), AdmissionError> {
        let mut waits = Waits::new(self.metrics.clone());
        let mut traces = Traces { election_timeout: self.election_timeout, archived, archive: None };
        let began = Instant::now();
        loop {
            let list = self.list.borrow().clone();
            let next = match list {
                Ok(list) => {
                    self.port.show(self.newcomer.descriptor(&list).to_json().into());
                    let mut answers = ask_descriptors(&self.asker, self.newcomer.urls(&list), &[]).await;
                    if self.newcomer.needs_operator(&list, &answers) {
                        add_memberships(&self.asker, &mut answers).await;
                    }
                    let found = if self.newcomer.finds_all_empty(&list, &answers) {
                        traces.find(began.elapsed()).await
                    } else {
                        None
                    };
                    self.port.take_callers().into_iter().for_each(|urls| self.newcomer.handle_call(urls));
                    let next = self.newcomer.decide(&list, &answers, found)?;
                    self.port.show(self.newcomer.descriptor(&list).to_json().into());
                    next
                }
                Err(cause) => self.newcomer.decide_without_list(cause)?,
            };
            match next {
                Next::Wait(current) => waits.show(&current),
                Next::Open(bootstrap) => {
                    tracing::info!("the data directory has a log now; starting from it");
                    return Ok((bootstrap, Vec::new()));
                }
                Next::Found(founding) => {
                    tracing::info!(
                        members = founding.members.len(),
                        "all members are empty; founding a cluster"
                    );
                    return Ok((Bootstrap::New(founding), Vec::new()));
                }
                Next::Join { identity, others, has_set_aside } => {
                    if has_set_aside {
                        tracing::warn!(
                            "the log was missing; the other files are now in member.former, which may be deleted when `ctl doctor` finds nothing"
                        );
                    }
                    self.check_version(&others).await?;
                    let id = format!("{:x}", identity.member_id);
                    tracing::info!(
                        local_member_id = id,
                        members = others.len() + 1,
                        "joining a running cluster"
                    );
                    let others = others.into_iter().map(|member| (member.id, member.peer_urls)).collect();
                    return Ok((Bootstrap::Join(identity), others));
                }
            }
            tokio::time::sleep(NEWCOMER_PAUSE).await;
        }
    }

    /// A cluster without a version is new, so its members have the same settings as this one.
    async fn check_version(&self, others: &[Member]) -> Result<(), JoinError> {
        let info =
            |it: &Member| MemberInfo { id: it.id, peer_urls: it.peer_urls.clone(), ..MemberInfo::default() };
        let others: Vec<MemberInfo> = others.iter().map(info).collect();
        match compatibility::check(&self.asker, &others.iter().collect::<Vec<_>>()).await {
            Err(JoinError::NoVersion) => Ok(()),
            checked => checked,
        }
    }
}

/// Evidence of a cluster that no listed process belongs to.
struct Traces<A> {
    election_timeout: Duration,
    archived: A,
    /// The last result of `archived`, with its time.
    archive: Option<(Instant, Option<String>)>,
}

impl<A: Fn() -> F, F: Future<Output = Option<String>>> Traces<A> {
    /// `listened` is the time for which the process has taken calls.
    async fn find(&mut self, listened: Duration) -> Option<String> {
        // Between two calls, a member can wait for a silent peer and then for a lost quorum.
        if listened < 2 * round_limit(self.election_timeout) + ROUND_MARGIN {
            return Some("it listens for calls of an existing cluster".to_owned());
        }
        if self.archive.as_ref().is_none_or(|(time, _)| time.elapsed() >= ARCHIVE_PAUSE) {
            let found = (self.archived)().await;
            self.archive = Some((Instant::now(), found));
        }
        self.archive.as_ref()?.1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_founding_waits_for_the_call_of_a_member_without_a_quorum() {
        for (election_ms, round_ms) in [(200, 2500), (1000, 2500), (5000, 10_500)] {
            let archived = || std::future::ready(None::<String>);
            let election_timeout = Duration::from_millis(election_ms);
            let mut traces = Traces { election_timeout, archived, archive: None };
            assert!(traces.find(Duration::from_millis(round_ms)).await.is_some(), "{election_ms}");
            assert_eq!(traces.find(Duration::from_millis(round_ms + 500)).await, None, "{election_ms}");
        }
    }
}
