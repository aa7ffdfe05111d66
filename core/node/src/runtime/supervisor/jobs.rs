//! Executes the jobs of the supervisor.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use stanchion_member::refusal::{self, RpcError};
use stanchion_member::{Administration as _, Caller, State as _, Writes as _, audit};
use stanchion_mvcc::schema;
use stanchion_peer::Asker;
use stanchion_replica::member::OwnRequest;
use stanchion_replica::membership::Change;
use stanchion_replica::repair::Recipient;
use stanchion_replica::supervisor::{Finding, Job, Outcome};
use stanchion_replica::version::Version;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{Scrubber, download};
use crate::inboxes::{ToCommitter, ToRaft};
use crate::peers::{add_memberships, ask_descriptors, ask_hashes, ask_states, others};
use crate::runtime::requests::handle::Handle;
use crate::shared::Shared;
use crate::unix_ms;

pub(super) async fn run(
    member: &Arc<Handle>,
    scrubber: Arc<Scrubber>,
    recipient: Arc<Recipient>,
    job: Job,
) -> Outcome {
    let (shared, asker) = (member.shared.clone(), member.peers.asker());
    match job {
        Job::Barrier(limit) => within(limit, member.proposer.barrier()).await.into(),
        Job::Propose(OwnRequest { kind, body, .. }) => match member.propose(Caller::Server, kind, body).await
        {
            Err(refusal) if refusal == refusal::COMPACTED => Outcome::Done,
            proposed => proposed.into(),
        },
        Job::ChangeMembers { change, name, reason, limit } => {
            change_members(member, &change, &name, reason, limit).await.into()
        }
        Job::Record { finding, is_pending } => {
            let (restarts, part) = (is_pending && !finding.needs_new_id, finding.part());
            let recorded = on_disk(move || record(&shared, &finding, is_pending)).await;
            if !restarts || !matches!(recorded, Outcome::Done) {
                return recorded;
            }
            if let Err(error) = check_new_connections(member).await {
                return Outcome::Failed(error);
            }
            on_disk(move || {
                scrubber.check_other_part(part);
                recorded
            })
            .await
        }
        Job::Fetch { donor, url } => download::fetch(member, recipient, donor, &url).await,
        Job::DiscardCopy => on_disk(move || recipient.discard()).await,
        Job::Scrub => on_disk(move || scrubber.pass()).await,
        Job::Hash => on_disk(move || Outcome::of_hashing(&shared.store.now())).await,
        Job::AskHashes { revision, limit } => {
            let others = others(&shared.view.read().cluster, shared.identity.member_id);
            Outcome::Hashes(
                ask_hashes(&asker.within(limit), others, shared.identity.cluster_id, revision).await,
            )
        }
        Job::AskStates { revision, limit, omitted } => {
            let mut others = others(&shared.view.read().cluster, shared.identity.member_id);
            others.retain(|(id, _)| !omitted.contains(id));
            Outcome::States(
                ask_states(&asker.within(limit), others, shared.identity.cluster_id, revision).await,
            )
        }
        Job::Digests(indexes) => {
            let digests = join_all(indexes.into_iter().map(|index| member.leases.digest(Some(index)))).await;
            Outcome::Digests(digests.into_iter().flatten().collect())
        }
        Job::MarkVerified(generation) => {
            let member = member.clone();
            on_disk(move || mark_verified(&member, generation)).await
        }
        Job::Defragment => member.defragment().await.into(),
        Job::AskDescriptors(urls, limit) => {
            let asker = asker.within(limit);
            let mut answers = ask_descriptors(&asker, urls, &member.config.peers.advertised).await;
            if shared.is_called_removed.swap(false, Ordering::Relaxed) {
                add_memberships(&asker, &mut answers).await;
            }
            Outcome::Descriptors(answers)
        }
        Job::AskReleases => Outcome::Releases(member.peers.ask_releases().await),
        Job::ReadStorageVersion => on_disk(move || Outcome::of_storage_version(&shared.store.now())).await,
        Job::SetStorageVersion(version) => set_storage_version(member, version).await.into(),
    }
}

async fn within<T>(limit: Duration, wait: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
    timeout(limit, wait).await.unwrap_or(Err(refusal::TIMEOUT))
}

/// Runs a job on a thread that may wait for the disk.
pub(super) async fn on_disk(job: impl FnOnce() -> Outcome + Send + 'static) -> Outcome {
    tokio::task::spawn_blocking(job).await.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(cancelled) => Outcome::Failed(cancelled.to_string()),
    })
}

/// Writes a finding to the journal, with the URLs at which a repair finds the other members. Also fails if that repair
/// could not create its files.
fn record(shared: &Shared, finding: &Finding, is_pending: bool) -> Outcome {
    let others = others(&shared.view.read().cluster, shared.identity.member_id);
    shared.supervision.journal.change(|journal| {
        journal.set_peers(others.into_iter().flat_map(|(_, urls)| urls).collect());
        journal
            .record_finding(unix_ms() / 1000, finding, is_pending)
            .and_then(|()| journal.check_directories())
            .into()
    })
}

/// Fails if a connected voter accepts no new connection, for example with an expired certificate. A restart would lose that voter.
async fn check_new_connections(member: &Handle) -> Result<(), String> {
    let asker = Asker::with_dialler(member.config.request_timeout, member.config.peers.dialler.clone());
    let check = async |(id, urls): (u64, Vec<String>)| {
        let mut result = Ok(());
        for url in urls {
            let Err(error) = asker.version(&url).await else { return Ok(()) };
            result = Err(format!("{url} accepts no new connection: {error}"));
        }
        // The voter may have stopped meanwhile.
        if member.shared.connected().contains(&id) { result } else { Ok(()) }
    };
    let (connected, cluster) = (member.shared.connected(), member.shared.view.read().cluster.clone());
    let voters = cluster.members().filter(|it| !it.is_learner && connected.contains(&it.id));
    let voters: Vec<_> = voters.map(|it| (it.id, it.peer_urls.clone())).collect();
    join_all(voters.into_iter().map(check)).await.into_iter().collect()
}

fn mark_verified(member: &Handle, generation: u64) -> Outcome {
    let (store, current) = member.shared.store.with_generation();
    if current != generation {
        return Outcome::Failed("the database has been replaced".to_owned());
    }
    let Err(error) = store.mark_verified() else {
        return member.shared.supervision.journal.change(|journal| journal.settle(unix_ms())).into();
    };
    let outcome = Outcome::Failed(error.to_string());
    member.to_committer.push(ToCommitter::Failed(error));
    outcome
}

/// Proposes a change, and records it in the audit log.
async fn change_members(
    member: &Handle,
    change: &Change,
    name: &str,
    reason: &'static str,
    limit: Duration,
) -> Result<(), RpcError> {
    let propose = async || {
        let id = member.shared.next_id();
        within(limit, member.proposer.submit(id, ToRaft::ProposeChange(change.to_raft(id)))).await.map(drop)
    };
    let Some(audit) = &member.shared.audit else { return propose().await };
    let (call, peer_urls) = match change {
        Change::Add(added) => ("/etcdserverpb.Cluster/MemberAdd", &added.peer_urls[..]),
        Change::Update { peer_urls, .. } => ("/etcdserverpb.Cluster/MemberUpdate", &peer_urls[..]),
        Change::Promote(_) => ("/etcdserverpb.Cluster/MemberPromote", &[][..]),
        Change::Remove(_) => ("/etcdserverpb.Cluster/MemberRemove", &[][..]),
    };
    let facts = audit::automatic_change(call, change.id(), name, peer_urls, reason);
    let begun = audit.begin(&facts, member.config.request_timeout).await;
    let pending = begun.map_err(|_| RpcError::unknown("the audit log is full"))?;
    let outcome = propose().await;
    let code = outcome.as_ref().map_or_else(|refusal| refusal.code as i32, |()| 0);
    pending.into_iter().for_each(|it| audit.end(it, code, member.standing().revision));
    outcome
}

async fn set_storage_version(member: &Handle, version: Option<Version>) -> Result<(), RpcError> {
    // The snapshot record comes first, so that the next release need not read log entries in another release's format. In
    // the opposite order, a crash could leave a storage version whose release cannot read the log.
    let (done, truncated) = oneshot::channel();
    member.proposer.send(ToRaft::Truncate(done));
    truncated.await.map_err(|_| refusal::STOPPED)?;
    let store = member.shared.store.now();
    let mut txn = store.write();
    schema::put_storage_version(&mut txn, version.map(Version::full).as_deref());
    let _ = txn.end();
    member.shared.store.read_storage_version();
    member.to_committer.notice_changes(&store);
    Ok(())
}
