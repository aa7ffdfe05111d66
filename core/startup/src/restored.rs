//! The start of a member that a restore has written, and that has not met a leader since.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use futures_util::future::join_all;
use stanchion_config::Config;
use stanchion_disk::{Disk as _, RealDisk};
use stanchion_peer::Asker;
use stanchion_replica::boot::{Layout, identity_of_log};
use stanchion_replica::membership::Cluster;
use stanchion_replica::older;
use stanchion_wal::{Record, Records};

use crate::auto_join::layout;

/// Returns the members if the log is as a restore has written it: it has a snapshot, and only the first term. The start reports a
/// log that cannot be read.
fn restored_members(layout: &Layout) -> Option<Cluster> {
    let mut records = Records::open(Arc::new(RealDisk), &layout.wal).ok()?;
    let (mut entries, mut has_snapshot) = (Vec::new(), false);
    while let Some((_, record)) = records.next_record().ok()? {
        match record {
            Record::State(state) if state.term > 1 => return None,
            Record::Entry(entry) if entry.term > 1 => return None,
            Record::Entry(entry) => entries.push(entry),
            Record::Snapshot(mark) => has_snapshot |= mark.index > 0,
            _ => {}
        }
    }
    let mut members = Cluster::default();
    older::follow(&mut members, &entries, u64::MAX, usize::MAX).ok()?;
    has_snapshot.then_some(members)
}

/// Refuses a restored member if its id has served in a cluster that still answers. With `--auto-join`, it would count as a disk that
/// has gone back in time, and get the data of that cluster.
pub(crate) async fn refuse_used_ids(layout: &Layout, asker: &Asker) -> Result<()> {
    let Some(members) = restored_members(layout) else { return Ok(()) };
    let own = identity_of_log(Arc::new(RealDisk), layout)?;
    let urls = members.members().filter(|it| it.id != own.member_id).flat_map(|it| &it.peer_urls);
    for (url, answer) in join_all(urls.map(|url| async move { (url, asker.members(url).await) })).await {
        if let Ok((cluster_id, members)) = answer
            && cluster_id == own.cluster_id
            && members.iter().any(|it| it.id == own.member_id && !it.client_urls.is_empty())
        {
            bail!(
                "{} is restored with the ids of the cluster that still runs at {url}, which would overwrite it. Stop all members, \
                 restore each, and only then start them",
                layout.data_dir.display()
            );
        }
    }
    Ok(())
}

/// Adds `former` to the names of the journal and the disputed databases of a restored member, so that no report speaks of them.
///
/// # Errors
/// Those of the file system.
pub fn set_findings_aside(config: &Config) -> Result<()> {
    let layout = layout(config);
    if restored_members(&layout).is_none() {
        return Ok(());
    }
    layout.move_outer_files(&RealDisk)?;
    let mut renames = vec![(layout.repairs.clone(), layout.repairs.with_extension("former"))];
    for dir in [&layout.snap, &layout.former_snap()] {
        let disputed =
            RealDisk.list(dir).unwrap_or_default().into_iter().filter(|it| it.starts_with("db.disputed"));
        for name in disputed {
            let mut numbered = (1..).map(|number| dir.join(format!("former.{number}.{name}")));
            renames.extend(numbered.find(|it| !it.exists()).map(|to| (dir.join(&name), to)));
        }
    }
    for (from, to) in renames.into_iter().filter(|(from, _)| from.exists()) {
        let dir = to.parent().unwrap_or(&layout.member);
        let renamed = RealDisk.rename(&from, &to).and_then(|()| RealDisk.sync_dir(dir));
        renamed.with_context(|| format!("{} cannot be renamed", from.display()))?;
        tracing::info!(path = %to.display(), "the member is restored; a file about its former data is set aside");
    }
    Ok(())
}
