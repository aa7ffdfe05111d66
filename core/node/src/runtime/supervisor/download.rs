//! Downloads the database of a peer for a repair.

use std::sync::Arc;

use stanchion_replica::boot::Identity;
use stanchion_replica::repair::Recipient;
use stanchion_replica::supervisor::Outcome;

use super::jobs::on_disk;
use crate::runtime::requests::handle::Handle;
use crate::unix_ms;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Runs [`Job::Fetch`](stanchion_replica::supervisor::Job::Fetch).
pub(super) async fn fetch(member: &Handle, recipient: Arc<Recipient>, donor: u64, url: &str) -> Outcome {
    let fetched = download(member, recipient, donor, url).await;
    fetched.unwrap_or_else(|error| Outcome::Failed(format!("{url}: {error}")))
}

async fn download(
    member: &Handle,
    recipient: Arc<Recipient>,
    donor: u64,
    url: &str,
) -> Result<Outcome, Failure> {
    let (shared, files) = (member.shared.clone(), recipient.clone());
    if let Some(refusal) = shared.supervision.journal.change(|it| recipient.refusal(it, unix_ms() / 1000)) {
        return Ok(refusal);
    }
    let Identity { cluster_id, member_id } = shared.identity;
    let asker = member.peers.asker().within(member.config.request_timeout);
    let mut download = asker.database(url, cluster_id, member_id).await?;
    let size = download.size();
    tracing::info!(peer = %format_args!("{donor:x}"), size, "fetching the database of a peer");
    let mut receiver = tokio::task::spawn_blocking(move || files.receive()).await??;
    while let Some(piece) = download.next().await? {
        if member.disk.is_full() {
            return Err("the download has filled the disk, which the log needs".into());
        }
        receiver = tokio::task::spawn_blocking(move || receiver.write(&piece).map(|()| receiver)).await??;
    }
    Ok(on_disk(move || recipient.check(receiver, size, &shared.store.now())).await)
}
