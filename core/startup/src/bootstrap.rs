//! The cluster of a member without `--auto-join`: the one in its log, a running one that it joins, or a new one.

use anyhow::{Context as _, Result, bail};
use stanchion_config::{self as config, Config};
use stanchion_discovery as discovery;
use stanchion_disk::RealDisk;
use stanchion_member::MemberHandle;
use stanchion_node::peers;
use stanchion_observe::metrics::Metrics;
use stanchion_peer::Asker;
use stanchion_replica::boot::{Bootstrap, Layout, NewCluster};
use stanchion_wal as wal;

use crate::recovery::former_files;

/// Determines how the member starts, and the peers that it knows. Without a log, a running cluster provides
/// its current members.
pub async fn begin(config: &Config, asker: &Asker) -> Result<(Bootstrap, Vec<(u64, Vec<String>)>)> {
    let has_log = wal::exists(&RealDisk, &Layout::new(&config.data_dir, Some(&config.wal_dir)).wal);
    let has_log = has_log.with_context(|| format!("the log {} cannot be read", config.wal_dir.display()))?;
    if has_log {
        return Ok((
            Bootstrap::New(new_cluster(config, &config.initial_cluster, &config.initial_cluster_token)),
            Vec::new(),
        ));
    }
    config::confirm_advertised(config).await?;
    let (list, token) = discovery::initial_cluster(config).await?;
    let given = new_cluster(config, &list, &token);
    if config.join_existing {
        let joined = peers::join(asker, &given, config.max_learners).await?;
        if former_files(config).is_some() {
            // Until its replacement, the cluster offers the former id. Its votes are in those files.
            peers::check_new(asker, &given, joined.identity.member_id).await?;
        }
        let id = format!("{:x}", joined.identity.member_id);
        tracing::info!(local_member_id = id, members = joined.others.len() + 1, "joining a running cluster");
        return Ok((Bootstrap::Join(joined.identity), joined.others));
    }
    if let Some(obstacle) = former_files(config) {
        bail!("{obstacle}");
    }
    // An invalid list is reported by the code that uses it.
    let Ok(identity) = given.identity() else { return Ok((Bootstrap::New(given), Vec::new())) };
    peers::check_new(asker, &given, identity.member_id).await?;
    match discovery::await_founders(config, identity.member_id).await {
        Ok(Some(list)) => Ok((Bootstrap::New(new_cluster(config, &list, &token)), Vec::new())),
        Ok(None) => Ok((Bootstrap::New(given), Vec::new())),
        Err(error) => {
            tracing::warn!(token, "failed to bootstrap; discovery token was already used");
            tracing::warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
            Err(anyhow::Error::from(error).context("failed to join discovery cluster"))
        }
    }
}

/// Parses `name=url,name=url,…`. A repeated name adds a URL to the same member.
pub fn new_cluster(config: &Config, list: &str, token: &str) -> NewCluster {
    let mut members: Vec<(String, Vec<String>)> = Vec::new();
    for (name, url) in list.split(',').filter_map(|item| item.trim().split_once('=')) {
        match members.iter_mut().find(|(known, _)| known == name) {
            Some((_, urls)) => urls.push(url.to_owned()),
            None => members.push((name.to_owned(), vec![url.to_owned()])),
        }
    }
    NewCluster { token: token.to_owned(), members, name: config.name.clone() }
}

/// Warns if this member serves alone although `--initial-cluster` lists others. `given` is the cluster that the flags describe.
pub async fn report_ignored_members(given: &NewCluster, member: &MemberHandle, metrics: &Metrics) {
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
