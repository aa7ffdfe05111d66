//! Requests to other members: lease operations and promotions to the leader; versions, states and hashes of all members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stanchion_api::etcdserverpb as pb;
use stanchion_api::report::MemberReport;
use stanchion_member::flows::FlowReport;
use stanchion_peer::{AskError, Asker, MemberInfo, PromoteError, VersionInfo};
use stanchion_replica::corruption::PeerHash;
use stanchion_replica::membership::Cluster;
use stanchion_replica::version::Version;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::compatibility::versions_of;
use super::layer::Peers;
use stanchion_member::Caller;
use stanchion_member::refusal::{self, RpcError};

/// Pause between two rounds of requests to the leader's URLs.
const PAUSE: Duration = Duration::from_millis(50);

/// Takes the leader's answer about a lease. `none` is the result if there is no such lease. Returns `None` if the request
/// should be repeated.
fn about_lease<T>(answer: Result<T, AskError>, none: T) -> Option<Result<T, RpcError>> {
    match answer {
        Ok(found) => Some(Ok(found)),
        Err(AskError::Refused { status, .. }) if status == http::StatusCode::NOT_FOUND => Some(Ok(none)),
        Err(error) => {
            tracing::debug!(%error, "the leader has not answered about a lease");
            None
        }
    }
}

/// Converts the leader's error for a promotion. Returns `None` if the request should be repeated.
fn about_promotion(error: AskError) -> Option<RpcError> {
    tracing::debug!(%error, "the leader has not promoted a learner");
    let AskError::Refused { status, text } = error else { return None };
    match status {
        http::StatusCode::NOT_FOUND => Some(refusal::MEMBER_NOT_FOUND),
        http::StatusCode::REQUEST_TIMEOUT => Some(refusal::TIMEOUT),
        http::StatusCode::PRECONDITION_FAILED if text.contains(&PromoteError::NotReady.to_string()) => {
            Some(refusal::LEARNER_NOT_READY)
        }
        http::StatusCode::PRECONDITION_FAILED => Some(refusal::NOT_A_LEARNER),
        _ => None,
    }
}

fn only_versions(info: VersionInfo) -> MemberReport {
    let (version, storage_version) = (info.etcdserver, info.storage);
    let status = pb::StatusResponse { version, storage_version, ..Default::default() };
    MemberReport { status: Some(status), ..Default::default() }
}

impl Peers {
    /// Requests the remaining TTL of a lease from the leader. The TTL is -1 if the lease does not exist.
    pub(crate) async fn lease_time_to_live(
        self: Arc<Self>,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, RpcError> {
        let none = pb::LeaseTimeToLiveResponse { id: request.id, ttl: -1, ..Default::default() };
        self.ask_about_lease(none, |asker, url| async move { asker.lease_time_to_live(&url, request).await })
            .await
    }

    /// Asks the leader about a lease. `none` is the result if there is no such lease.
    ///
    /// A change of leader ends an attempt. The lease could expire while the request waits for a leader that hangs.
    pub(super) async fn ask_about_lease<T: Clone, F>(
        &self,
        none: T,
        ask: impl Fn(Asker, String) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<T, AskError>>,
    {
        let (none, ask) = (&none, &ask);
        self.ask_leader(|asker, url| async move {
            let mut changes = self.shared.leader_changes.subscribe();
            let has_changed = |_: &_| self.leader_urls().is_none_or(|urls| !urls.contains(&url));
            let asking = async {
                let _permit = self.lease_requests.acquire().await;
                ask(asker, url.clone()).await
            };
            tokio::select! {
                answer = asking => about_lease(answer, none.clone()),
                () = async { drop(changes.wait_for(has_changed).await) } => None,
            }
        })
        .await
    }

    /// Sends a request to the current leader until `ask` returns a result or the request times out. Follows changes of the
    /// leader, tries all its URLs, and waits if there is none.
    async fn ask_leader<T, F>(&self, ask: impl Fn(Asker, String) -> F) -> Result<T, RpcError>
    where
        F: Future<Output = Option<Result<T, RpcError>>>,
    {
        let asker = self.asker.within(self.request_timeout);
        let asking = async {
            loop {
                for url in self.await_leader().await {
                    if let Some(answer) = ask(asker.clone(), url).await {
                        return answer;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        self.in_time(asking).await
    }

    /// Limits the wait for the leader to the request timeout.
    pub(super) async fn in_time<T>(
        &self,
        asking: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        let failure = || if self.shared.leader() == 0 { refusal::NO_LEADER } else { refusal::TIMEOUT };
        timeout(self.request_timeout, asking).await.unwrap_or_else(|_| Err(failure()))
    }

    /// Promotes a learner at the current leader. Returns all members.
    pub(crate) async fn promote_at_leader(
        self: Arc<Self>,
        id: u64,
        caller: Caller,
    ) -> Result<Vec<MemberInfo>, RpcError> {
        // The leader checks the caller's permission again, by the token.
        let token = if let Caller::Token(token) = caller { Some(token) } else { None };
        self.ask_leader(move |asker, url| {
            let token = token.clone();
            async move {
                match asker.promote(&url, id, token.as_deref()).await {
                    Ok(members) => Some(Ok(members)),
                    Err(error) => about_promotion(error).map(Err),
                }
            }
        })
        .await
    }

    /// Waits until a leader is known. Returns its peer URLs.
    async fn await_leader(&self) -> Vec<String> {
        let mut changes = self.shared.leader_changes.subscribe();
        loop {
            if let Some(urls) = self.leader_urls() {
                return urls;
            }
            // The timeout covers a leader that is known before the membership entry with its URLs is applied.
            let _ = timeout(self.election, changes.changed()).await;
        }
    }

    fn leader_urls(&self) -> Option<Vec<String>> {
        let leader = self.shared.leader();
        let view = self.shared.view.read();
        let member = view.cluster.member(leader)?;
        Some(member.peer_urls.clone())
    }

    /// Requests the state of another member at its URLs in turn. A member that runs etcd reports only its versions.
    pub(crate) async fn ask_report(self: Arc<Self>, id: u64) -> Result<MemberReport, RpcError> {
        let urls = self.known.lock().get(&id).cloned().ok_or(refusal::MEMBER_NOT_FOUND)?;
        let mut failure = refusal::TIMEOUT;
        for url in urls {
            let asked = match self.asker.report(&url).await {
                Err(AskError::Refused { status, .. }) if status == http::StatusCode::NOT_FOUND => {
                    self.asker.version(&url).await.map(only_versions)
                }
                asked => asked,
            };
            match asked {
                Ok(report) => return Ok(report),
                Err(error) => failure = RpcError::unknown(error),
            }
        }
        Err(failure)
    }

    /// Requests the flows of another member at its URLs in turn.
    pub(crate) async fn ask_flows(self: Arc<Self>, id: u64) -> Result<Option<FlowReport>, RpcError> {
        let urls = self.known.lock().get(&id).cloned().ok_or(refusal::MEMBER_NOT_FOUND)?;
        let mut failure = refusal::TIMEOUT;
        for url in urls {
            match self.asker.flows(&url).await {
                Ok(report) => {
                    return report.map(prost::Message::decode).transpose().map_err(RpcError::unknown);
                }
                Err(error) => failure = RpcError::unknown(error),
            }
        }
        Err(failure)
    }

    /// Requests the releases of all other members. A member that does not respond is missing in the result.
    pub(crate) async fn ask_releases(&self) -> BTreeMap<u64, Version> {
        let known = self.known.lock().clone();
        let versions = versions_of(&self.asker, known).await.into_iter();
        versions.filter_map(|(id, info)| Some((id, Version::parse(&info.etcdserver)?))).collect()
    }
}

/// The ids and the peer URLs of all members but `own`.
pub(crate) fn others(cluster: &Cluster, own: u64) -> Vec<(u64, Vec<String>)> {
    let others = cluster.members().filter(|member| member.id != own);
    others.map(|member| (member.id, member.peer_urls.clone())).collect()
}

/// Requests hashes from all `members` (id and peer URLs) concurrently. Returns the responses, sorted by
/// member id. A member is missing in the result if it is unreachable, behind the revision, has compacted it
/// or belongs to another cluster.
pub(crate) async fn ask_hashes(
    asker: &Asker,
    members: Vec<(u64, Vec<String>)>,
    cluster_id: u64,
    revision: i64,
) -> Vec<PeerHash> {
    let mut asking = JoinSet::new();
    for (member_id, urls) in members {
        let asker = asker.clone();
        asking.spawn(async move {
            for url in urls {
                match asker.hash_kv(&url, cluster_id, revision).await {
                    Ok(hash) => {
                        return Some(PeerHash {
                            member_id,
                            current_revision: hash.header_revision,
                            hash: hash.hash,
                            compact_revision: hash.compact_revision,
                        });
                    }
                    Err(error) => {
                        tracing::warn!(
                            peer = %format_args!("{member_id:x}"), revision, %error, "failed to get a peer's hash"
                        );
                    }
                }
            }
            None
        });
    }
    let mut hashes: Vec<PeerHash> = asking.join_all().await.into_iter().flatten().collect();
    hashes.sort_by_key(|hash| hash.member_id);
    hashes
}
