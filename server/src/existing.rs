//! Checks of an existing data directory that the configuration does not fit: keys of the v2 API, and other members.

use stanchion_replica::boot::NewCluster;

use crate::member::MemberHandle;
use crate::metrics::Metrics;

/// Refuses a directory of etcd 3.5 or older with keys of the v2 API. The first snapshot of this member would drop them, also
/// for the way back.
#[cfg(feature = "tools")]
pub(crate) fn refuse_v2_keys(config: &crate::config::Config) -> anyhow::Result<()> {
    let has_log = stanchion_wal::exists(&stanchion_disk::RealDisk, &config.wal_dir).unwrap_or(false);
    if config.drop_v2_keys || !has_log {
        return Ok(());
    }
    match stanchion_ctl::util::has_v2_keys(&config.data_dir, &config.wal_dir) {
        Ok(false) => {}
        Ok(true) => anyhow::bail!(
            "{} has keys of etcd's v2 API, which a start would drop; the directory is unchanged. To keep them, copy the \
             directory, start with --enable-v2 --v2-deprecation=write-only-drop-data, and run `stanchion util import-v2 \
             COPY`. To drop them, add only the second flag",
            config.data_dir.display()
        ),
        // The start reports or repairs damaged files.
        Err(error) => {
            tracing::warn!(error, "the data directory could not be searched for keys of the v2 API")
        }
    }
    Ok(())
}

/// Warns if this member serves alone although `--initial-cluster` lists others. `given` is the cluster that the flags describe.
pub(crate) async fn report_ignored_members(given: &NewCluster, member: &MemberHandle, metrics: &Metrics) {
    let Ok(stored) = member.members(false).await else { return };
    // A cluster that was founded with these flags may have removed members since.
    let was_founded = given.identity().is_ok_and(|given| given.cluster_id == member.standing().cluster_id);
    let others = given.members.iter().map(|(name, _)| name.as_str()).filter(|name| *name != given.name);
    let others: Vec<&str> = others.collect();
    if stored.len() > 1 || was_founded || others.is_empty() {
        return;
    }
    for name in &others {
        metrics.server.ignored_member.with_label_values(&[name]).set(1);
    }
    tracing::warn!(
        "missing-members" = others.join(","),
        remedy = "to form the listed cluster, start each member on an empty --data-dir; to keep this data, add the \
                  others with `member add`",
        "--initial-cluster is ignored: the data directory belongs to a cluster with only this member"
    );
}
