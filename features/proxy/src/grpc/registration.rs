//! `--resolver-prefix`: registers this proxy in the cluster, so that clients find it. The keys have the form of etcd's Go
//! package `endpoints`.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stanchion_client::proto::{Member, MemberListResponse, PutRequest, RangeRequest};
use stanchion_client::{Error, prefix_end};
use stanchion_member::refusal::RpcError;
use stanchion_member::{Caller, ForwardedCall};
use tokio::time::sleep;

use super::cluster::{Cluster, refusal};

/// Pause before a registration is repeated.
const PAUSE: Duration = Duration::from_secs(1);

/// How clients find this proxy.
#[derive(Clone, Debug)]
pub(super) struct Registration {
    /// Address for clients; empty if clients shall see the members of the cluster.
    pub(super) address: String,
    /// Prefix of the keys of all proxies; empty without a registration.
    pub(super) prefix: String,
    pub(super) ttl: Duration,
}

/// Value of a proxy's key.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    op: u8,
    addr: String,
    /// JSON text of an object with the `name` of the machine.
    metadata: String,
}

impl Registration {
    /// Keeps the proxy registered until the task is aborted.
    pub(super) async fn run(self, cluster: &Cluster) {
        loop {
            match self.register(cluster).await {
                Ok(()) => tracing::warn!("the lease of the registration has expired; registering again"),
                Err(error) => tracing::warn!(%error, "failed to register the proxy; check --resolver-prefix"),
            }
            sleep(PAUSE).await;
        }
    }

    /// Registers the proxy. Returns when the lease is lost.
    async fn register(&self, cluster: &Cluster) -> Result<(), Error> {
        let lease = cluster.client.lease(self.ttl).await?;
        let metadata = json!({ "name": host_name() }).to_string();
        let endpoint = Endpoint { op: 0, addr: self.address.clone(), metadata };
        let key = cluster.prefix.add(format!("{}/{}", self.prefix, self.address).as_bytes());
        let value = json(&endpoint)?.into();
        cluster.client.call(&PutRequest { key, value, lease: lease.id(), ..Default::default() }).await?;
        tracing::info!(
            addr = self.address,
            "lease-ttl" = self.ttl.as_secs(),
            "registered session with lease"
        );
        lease.lost().await;
        Ok(())
    }

    /// Returns the registered proxies in the form of members, or this one if there are none.
    pub(super) async fn members(
        &self,
        cluster: &Cluster,
        call: &ForwardedCall,
    ) -> Result<MemberListResponse, RpcError> {
        let mut members =
            if self.prefix.is_empty() { Vec::new() } else { self.registered(cluster, &call.caller).await? };
        if members.is_empty() {
            members.push(member(host_name(), self.address.clone()));
        }
        Ok(MemberListResponse { header: Some(cluster.standing().header(0)), members })
    }

    async fn registered(&self, cluster: &Cluster, caller: &Caller) -> Result<Vec<Member>, RpcError> {
        let key = cluster.prefix.add(self.prefix.as_bytes());
        let range_end = prefix_end(&key);
        let request = RangeRequest { key, range_end, ..Default::default() };
        let found = cluster.client_of(caller)?.call(&request).await.map_err(refusal)?;
        Ok(found.kvs.iter().filter_map(|pair| registered_member(&pair.value)).collect())
    }
}

/// Reads the value of a proxy's key. Other programs may use the prefix, too, so other values are ignored.
fn registered_member(value: &Bytes) -> Option<Member> {
    let endpoint: Endpoint = serde_json::from_slice(value).ok()?;
    let metadata: Value = serde_json::from_str(&endpoint.metadata).ok()?;
    Some(member(metadata["name"].as_str()?.to_owned(), endpoint.addr))
}

fn member(name: String, address: String) -> Member {
    Member { name, client_ur_ls: vec![address], ..Default::default() }
}

fn json(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|error| Error::Invalid(error.to_string()))
}

/// Name of this machine, or an empty text if the system does not tell it.
fn host_name() -> String {
    stanchion_system::host_name().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registrations_have_the_form_of_etcds_proxy() {
        let metadata = json!({ "name": "host" }).to_string();
        let text = json(&Endpoint { op: 0, addr: "127.0.0.1:23790".to_owned(), metadata }).unwrap();
        assert_eq!(text, r#"{"Op":0,"Addr":"127.0.0.1:23790","Metadata":"{\"name\":\"host\"}"}"#);
        let expected = member("host".to_owned(), "127.0.0.1:23790".to_owned());
        assert_eq!(registered_member(&text.into()), Some(expected));
        assert_eq!(registered_member(&"other".into()), None);
    }
}
