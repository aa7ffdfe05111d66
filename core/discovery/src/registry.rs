//! Discovery (v3) with a registry, which is another etcd cluster. Each member writes an entry and waits until
//! the expected number of entries exists. The members with the first entries form the cluster.

use std::time::Duration;

use stanchion_client::proto::{KeyValue, RangeResponse};
use stanchion_client::{Client, Error, Kv as _, Options};
use stanchion_config::Discovery;

/// Pause after the first failure. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(256);

/// Reason why discovery failed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The registry cannot be used. Temporary errors are repeated instead.
    #[error("discovery: {0}")]
    Client(#[from] Error),
    /// The registry has no expected number of members for this cluster.
    #[error("discovery: size key not found")]
    SizeNotFound,
    /// The expected number of members is not a number above 0.
    #[error("discovery: size key is bad")]
    BadSize,
    /// The expected number of other members has registered first.
    #[error("discovery: cluster is full")]
    Full,
}

/// An entry of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Founder {
    key: Vec<u8>,
    entry: String,
    since: i64,
}

impl Founder {
    fn of(pair: &KeyValue) -> Founder {
        Founder {
            key: pair.key.to_vec(),
            entry: String::from_utf8_lossy(&pair.value).into_owned(),
            since: pair.create_revision,
        }
    }
}

/// Entries so far, and the expected number.
#[derive(Clone, Debug)]
struct Gathering {
    size: usize,
    /// Entries in the order of their creation.
    founders: Vec<Founder>,
    revision: i64,
}

impl Gathering {
    /// Whether a member is among the first `size`, or can still be.
    fn has_space_for(&self, key: &[u8]) -> bool {
        self.founders.len() < self.size || self.founders[..self.size].iter().any(|f| f.key == key)
    }

    fn add(&mut self, founder: Founder) {
        if !self.founders.iter().any(|known| known.key == founder.key) {
            self.founders.push(founder);
        }
    }

    fn is_complete(&self) -> bool {
        self.founders.len() >= self.size
    }

    fn initial_cluster(&self) -> String {
        let first = self.founders.iter().take(self.size);
        first.map(|founder| founder.entry.as_str()).collect::<Vec<_>>().join(",")
    }
}

/// Registers this member and waits for the others. Returns the members in the form of `--initial-cluster`.
///
/// # Errors
/// [`RegistryError`]. Requests to an unreachable registry are repeated without limit.
pub async fn join(discovery: &Discovery, member_id: u64, own: &str) -> Result<String, RegistryError> {
    let root = format!("/_etcd/registry/{}/", discovery.token);
    let registry = Registry {
        client: client(discovery)?,
        size: format!("{root}_config/size"),
        members: format!("{root}members/"),
    };
    let key = format!("{}{member_id:x}", registry.members).into_bytes();
    persist("checking the cluster", async || registry.check(&key).await).await?;
    persist("registering this member", async || {
        registry.client.put(key.clone(), own).await?;
        Ok(())
    })
    .await?;
    tracing::info!("register member itself successfully");
    let list = persist("waiting for the others", async || registry.wait(&key).await).await?;
    tracing::info!(initial_cluster = list, "discovery joined cluster successfully");
    Ok(list)
}

fn client(discovery: &Discovery) -> Result<Client, Error> {
    let (interval, timeout) = discovery.keepalive;
    let mut options = Options::new(&discovery.endpoints)?
        .dial_timeout(discovery.dial_timeout)
        .request_timeout(discovery.request_timeout)
        .keep_alive(interval, timeout);
    if let Some((name, password)) = &discovery.user {
        options = options.user(name, password);
    }
    if let Some(tls) = &discovery.tls {
        options = options.tls(tls.clone());
    }
    Client::with_options(options)
}

/// Repeats a request until it succeeds, with growing pauses.
async fn persist<T>(
    what: &str,
    mut request: impl AsyncFnMut() -> Result<T, RegistryError>,
) -> Result<T, RegistryError> {
    let mut pause = PAUSE_MIN;
    loop {
        match request().await {
            Err(RegistryError::Client(error)) => {
                tracing::warn!(%error, ?pause, "failed {what}; trying again");
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
            ended => return ended,
        }
    }
}

struct Registry {
    client: Client,
    /// Key with the expected number of members.
    size: String,
    /// Prefix of the members' keys.
    members: String,
}

impl Registry {
    /// Reads the entries. Fails if this member's `key` is too late.
    async fn check(&self, key: &[u8]) -> Result<Gathering, RegistryError> {
        let found = self.client.get(&*self.size).await?;
        let size = found.kvs.first().ok_or(RegistryError::SizeNotFound)?;
        let size = std::str::from_utf8(&size.value).ok().and_then(|text| text.parse::<usize>().ok());
        let size = size.filter(|size| *size > 0).ok_or(RegistryError::BadSize)?;
        let RangeResponse { header, kvs, .. } = self.client.get(&*self.members).prefix().await?;
        let mut founders: Vec<Founder> = kvs.iter().map(Founder::of).collect();
        founders.sort_by_key(|founder| founder.since);
        let revision = header.map_or(0, |header| header.revision);
        let gathering = Gathering { size, founders, revision };
        if gathering.has_space_for(key) { Ok(gathering) } else { Err(RegistryError::Full) }
    }

    /// Watches the registry until all expected entries exist.
    async fn wait(&self, key: &[u8]) -> Result<String, RegistryError> {
        let mut gathering = self.check(key).await?;
        if gathering.is_complete() {
            return Ok(gathering.initial_cluster());
        }
        let watch = self.client.watch(&*self.members).prefix().from_revision(gathering.revision + 1);
        let mut watcher = watch.open().await?;
        while !gathering.is_complete() {
            for pair in watcher.next().await?.events.iter().filter_map(|event| event.kv.as_ref()) {
                tracing::info!(peer = %String::from_utf8_lossy(&pair.value), "found peer from discovery service");
                gathering.add(Founder::of(pair));
            }
        }
        Ok(gathering.initial_cluster())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founder(n: u8) -> Founder {
        Founder { key: vec![n], entry: format!("m{n}=http://h{n}:1"), since: i64::from(n) }
    }

    #[test]
    fn the_first_members_form_the_cluster() {
        let mut gathering = Gathering { size: 2, founders: vec![founder(1)], revision: 5 };
        assert!(gathering.has_space_for(&[2]) && !gathering.is_complete());
        gathering.add(founder(1));
        assert!(!gathering.is_complete(), "an entry that is written again is the same");
        gathering.add(founder(2));
        gathering.add(founder(3));
        assert!(gathering.is_complete());
        assert!(gathering.has_space_for(&[2]) && !gathering.has_space_for(&[3]));
        assert_eq!(gathering.initial_cluster(), "m1=http://h1:1,m2=http://h2:1");
    }
}
