//! Requests the states of other members, for a comparison with the own one.

use futures_util::future::join_all;
use stanchion_mvcc::KvHash;
use stanchion_peer::{AskError, Asker};
use stanchion_replica::member::Digest;
use stanchion_replica::supervisor::PeerState;

/// Runs [`Job::AskStates`](stanchion_replica::supervisor::Job::AskStates) for `members` (id and peer URLs).
pub(crate) async fn ask_states(
    asker: &Asker,
    members: Vec<(u64, Vec<String>)>,
    cluster_id: u64,
    revision: i64,
) -> Vec<PeerState> {
    let hash = async |(member_id, urls): (u64, Vec<String>)| {
        for url in urls {
            match ask_keys(asker, &url, cluster_id, revision).await {
                Ok((revision, keys)) => {
                    return Some((url, PeerState { member_id, revision, keys, digest: None }));
                }
                Err(error) => tracing::debug!(url, %error, "a peer has sent no hash"),
            }
        }
        None
    };
    let hashed = join_all(members.into_iter().map(hash)).await;
    // The digests come after all hashes, because the member remembers only its recent ones.
    let add_digest = async |(url, state): (String, PeerState)| {
        let digest = match asker.digest(&url).await.ok()? {
            Some(json) => Some(Digest::from_json(&json)?),
            None => None,
        };
        Some(PeerState { digest, ..state })
    };
    join_all(hashed.into_iter().flatten().map(add_digest)).await.into_iter().flatten().collect()
}

/// Returns the current revision of a peer and its hash, after a read barrier.
async fn ask_keys(
    asker: &Asker,
    url: &str,
    cluster_id: u64,
    revision: i64,
) -> Result<(i64, KvHash), AskError> {
    // Also etcd answers this after a linearizable read.
    asker.downgrade_enabled(url).await?;
    let (asked, answer) = match asker.hash_kv(url, cluster_id, revision).await {
        // The peer lacks the revision. Its current one shows whether that is a difference.
        Err(AskError::Refused { status: http::StatusCode::BAD_REQUEST, .. }) if revision != 0 => {
            (0, asker.hash_kv(url, cluster_id, 0).await?)
        }
        answer => (revision, answer?),
    };
    // etcd 3.5 reports the hashed revision only in the header.
    let revision =
        [asked, answer.hash_revision].into_iter().find(|it| *it != 0).unwrap_or(answer.header_revision);
    Ok((
        answer.header_revision,
        KvHash { hash: answer.hash, compact_revision: answer.compact_revision, revision },
    ))
}
