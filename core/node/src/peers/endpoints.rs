//! Handlers for the requests of other members on the peer port.

use std::sync::Arc;

use bytes::Bytes;
use stanchion_api::etcdserverpb as pb;
use stanchion_api::report::MemberReport;
use stanchion_peer::{
    Answer, Donation, DonationError, Endpoints, HashError, HashKv, LeaseError, MemberInfo, PromoteError,
    TunnelSink, VersionInfo,
};

use super::layer::Peers;
use crate::runtime::{LeaseRequests, Reports};
use crate::shared::{Shared, client_member};
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Caller, MemberHandle};

/// Serves the peer port's requests for one member.
pub(crate) struct Questions {
    shared: Arc<Shared>,
    member: MemberHandle,
    peers: Arc<Peers>,
    leases: Arc<LeaseRequests>,
    reports: Reports,
}

impl Questions {
    pub(crate) fn new(reports: Reports, member: MemberHandle, leases: Arc<LeaseRequests>) -> Questions {
        Questions { shared: reports.shared.clone(), member, peers: reports.peers.clone(), leases, reports }
    }

    /// Refuses a request about a lease unless this member is the leader. The sender then asks another one.
    fn check_leader(&self) -> Result<(), LeaseError> {
        if self.shared.is_leader() { Ok(()) } else { Err(LeaseError::NotPrimary) }
    }
}

fn info(member: pb::Member) -> MemberInfo {
    MemberInfo {
        id: member.id,
        peer_urls: member.peer_ur_ls,
        is_learner: member.is_learner,
        name: member.name,
        client_urls: member.client_ur_ls,
    }
}

fn about_lease(error: RpcError) -> LeaseError {
    match error {
        error if error == refusal::NOT_PRIMARY_LESSOR => LeaseError::NotPrimary,
        error if error == refusal::LEASE_NOT_FOUND => LeaseError::NotFound,
        error => LeaseError::Other(error.to_string()),
    }
}

impl Endpoints for Questions {
    fn members(&self) -> Vec<MemberInfo> {
        let view = self.shared.view.read();
        view.cluster.members().map(|member| info(client_member(member))).collect()
    }

    fn version(&self) -> VersionInfo {
        let versions = self.member.versions();
        VersionInfo {
            etcdserver: versions.server,
            etcdcluster: versions.cluster.unwrap_or_else(|| "not_decided".to_owned()),
            storage: versions.storage.unwrap_or_else(|| "unknown".to_owned()),
        }
    }

    fn promote(&self, member_id: u64, token: Option<String>) -> Answer<Vec<MemberInfo>, PromoteError> {
        let caller = token.map_or(Caller::Anonymous, |token| Caller::from_token(&token));
        let member = self.member.clone();
        Box::pin(async move {
            let promoted = async {
                if let Some(known) = member.await_token(&caller) {
                    known.await?;
                }
                if let Some(identity) = member.identify(&caller)? {
                    identity.check_root()?;
                }
                member.member_promote(caller, member_id).await
            };
            match promoted.await {
                Ok(members) => Ok(members.into_iter().map(info).collect()),
                Err(error) if error == refusal::MEMBER_NOT_FOUND => Err(PromoteError::NotFound),
                Err(error) if error == refusal::NOT_A_LEARNER => Err(PromoteError::NotALearner),
                Err(error) if error == refusal::LEARNER_NOT_READY => Err(PromoteError::NotReady),
                Err(error) => Err(PromoteError::Other(error.to_string())),
            }
        })
    }

    fn latencies(&self) -> Option<Bytes> {
        let (local, supervision) = (self.reports.local(), &self.shared.supervision);
        let latencies = supervision.with(|supervisor| supervisor.latencies(supervision.now(), &local))?;
        serde_json::to_vec(&latencies).ok().map(Bytes::from)
    }

    fn tunnel(&self, query: &str) -> Option<TunnelSink> {
        self.peers.admit_tunnel(query)
    }

    fn renew_lease(&self, lease_id: i64) -> Answer<i64, LeaseError> {
        let (leads, member) = (self.check_leader(), self.member.clone());
        Box::pin(async move {
            leads?;
            match member.lease_renew(Caller::Server, lease_id).await {
                Ok(0) => Err(LeaseError::NotFound),
                Ok(ttl) => Ok(ttl),
                Err(error) => Err(about_lease(error)),
            }
        })
    }

    fn renew_leases(&self, lease_ids: Vec<i64>) -> Answer<Vec<Option<i64>>, LeaseError> {
        let leases = self.leases.clone();
        Box::pin(async move { leases.renew_batch(&lease_ids).await.map_err(about_lease) })
    }

    fn lease_time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Answer<pb::LeaseTimeToLiveResponse, LeaseError> {
        let (leads, member) = (self.check_leader(), self.member.clone());
        Box::pin(async move {
            leads?;
            match member.lease_time_to_live(Caller::Server, request).await {
                Ok(found) if found.ttl < 0 && found.granted_ttl == 0 => Err(LeaseError::NotFound),
                Ok(found) => Ok(found),
                Err(error) => Err(about_lease(error)),
            }
        })
    }

    fn downgrade_enabled(&self) -> Answer<bool, String> {
        let member = self.member.clone();
        Box::pin(async move {
            member.read_barrier().await.map_err(|error| error.to_string())?;
            Ok(member.versions().downgrade.enabled)
        })
    }

    fn report(&self) -> Answer<MemberReport, String> {
        let reporting = self.member.report(self.shared.identity.member_id);
        Box::pin(async { reporting.await.map_err(|error| error.to_string()) })
    }

    fn database(&self, member_id: u64) -> Answer<Donation, DonationError> {
        Box::pin(self.peers.clone().donate(self.member.clone(), member_id))
    }

    fn flows(&self) -> Option<Bytes> {
        self.shared.flows.get().map(|flows| prost::Message::encode_to_vec(&flows.0()).into())
    }

    fn digest(&self) -> Option<Answer<Bytes, String>> {
        let (leases, supervision) = (self.leases.clone(), &self.shared.supervision);
        let refuses_keys =
            supervision.refuses_keys() || supervision.with(|supervisor| supervisor.was_outvoted());
        Some(Box::pin(async move {
            let mut digest = leases.digest(None).await.ok_or_else(|| refusal::STOPPED.to_string())?;
            digest.refuses_keys = refuses_keys;
            Ok(digest.to_json().into())
        }))
    }

    fn card(&self) -> Option<Bytes> {
        self.shared.descriptor.lock().clone()
    }

    fn hash_kv(&self, revision: i64) -> Answer<HashKv, HashError> {
        let member = self.member.clone();
        Box::pin(async move {
            match member.hash_kv(revision).await {
                Ok(hash) => Ok(HashKv {
                    header_revision: member.standing().revision,
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.hash_revision,
                }),
                Err(error) if error == refusal::COMPACTED => Err(HashError::Compacted),
                Err(error) if error == refusal::FUTURE_REVISION => Err(HashError::Future),
                Err(error) => Err(HashError::Other(error.to_string())),
            }
        })
    }
}
