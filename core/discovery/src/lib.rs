//! Determines the initial members of a cluster from a list, a DNS domain or a discovery service.

pub mod names;
pub mod registry;
pub mod srv;

use stanchion_config::Config;

/// Returns the entries of this member as `name=url,name=url…`.
fn own_entry(config: &Config) -> String {
    let entries = config.initial_advertise_peer_urls.iter().map(|url| format!("{}={url}", config.name));
    entries.collect::<Vec<_>>().join(",")
}

/// Returns the list of initial members in the form of `--initial-cluster`, and the cluster token.
///
/// # Errors
/// The list is not available or does not contain this member.
pub async fn initial_cluster(config: &Config) -> anyhow::Result<(String, String)> {
    if let Some(discovery) = &config.discovery {
        // The cluster token must be unique, and the discovery token already is.
        return Ok((own_entry(config), discovery.token.clone()));
    }
    let token = config.initial_cluster_token.clone();
    let Some(domain) = &config.discovery_srv else { return Ok((config.initial_cluster.clone(), token)) };
    let resolver = srv::system_resolver()?;
    let list = srv::find(&resolver, &srv::Wanted::of(config, domain)).await?;
    for entry in &list {
        tracing::info!(node = entry, "got bootstrap from DNS for etcd-server");
    }
    Ok((list.join(","), token))
}

/// Waits until all initial members have registered with the discovery service, if one is configured.
///
/// # Errors
/// [`registry::RegistryError`].
pub async fn await_founders(
    config: &Config,
    member_id: u64,
) -> Result<Option<String>, registry::RegistryError> {
    let Some(discovery) = &config.discovery else { return Ok(None) };
    tracing::info!("Bootstrapping cluster using v3 discovery.");
    registry::join(discovery, member_id, &own_entry(config)).await.map(Some)
}
