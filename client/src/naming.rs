//! Service discovery in the format of etcd's Go package `naming`.
//!
//! The key `TARGET/NAME` contains an endpoint of the service `TARGET`. gRPC clients in Go find these endpoints with etcd's
//! resolver at `etcd:///TARGET`, and [`Service`] finds the endpoints that Go programs have added.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use stanchion_client::naming::{Endpoint, Service};
//! use stanchion_client::{Client, Error};
//!
//! /// Keeps an instance registered. A process that pauses loses its lease, and must register again.
//! async fn register(client: &Client) -> Result<(), Error> {
//!     let service = Service::new(client, "services/web")?;
//!     loop {
//!         let lease = client.lease(Duration::from_secs(15)).await?;
//!         service.add("web-1", &Endpoint::new("10.0.0.1:8080"), Some(&lease)).await?;
//!         lease.lost().await;
//!     }
//! }
//!
//! async fn follow(client: &Client) -> Result<(), Error> {
//!     let mut resolver = Service::new(client, "services/web")?.resolver();
//!     loop {
//!         println!("{:?}", resolver.next().await?);
//!     }
//! }
//! ```

use std::collections::BTreeMap;

pub use serde_json::Value;
use stanchion_api::mvccpb::KeyValue;

use crate::client::Client;
use crate::error::Error;
use crate::kv::Kv as _;
use crate::lease::Lease;
use crate::mirror::{Mirror, Update};

/// The endpoints of a service by their names. A name is the key without `TARGET/`.
pub type Endpoints = BTreeMap<String, Endpoint>;

/// An instance of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// Address to which clients connect, usually `HOST:PORT`.
    pub address: String,
    /// Any JSON for the clients, such as a weight or a zone; `null` if there is none.
    pub metadata: Value,
}

impl Endpoint {
    /// Creates an endpoint without metadata.
    pub fn new(address: impl Into<String>) -> Endpoint {
        Endpoint { address: address.into(), metadata: Value::Null }
    }

    /// Returns the stored form, for a transaction that changes several endpoints at once.
    #[must_use]
    pub fn encode(&self) -> String {
        format!(r#"{{"Op":0,"Addr":{},"Metadata":{}}}"#, Value::from(self.address.as_str()), self.metadata)
    }

    /// Parses the stored form. Like Go, it ignores unknown fields and the case of names. `None` for other values.
    #[must_use]
    pub fn decode(stored: &[u8]) -> Option<Endpoint> {
        let Value::Object(fields) = serde_json::from_slice(stored).ok()? else { return None };
        let mut endpoint = Endpoint::default();
        for (name, value) in fields {
            match (name.to_ascii_lowercase().as_str(), value) {
                ("addr", Value::String(address)) => endpoint.address = address,
                ("addr", value) if !value.is_null() => return None,
                ("metadata", metadata) => endpoint.metadata = metadata,
                _ => {}
            }
        }
        Some(endpoint)
    }
}

/// The endpoints of one service. Go calls it `endpoints.Manager`.
///
/// Keys below the target that contain no endpoint are ignored.
#[derive(Clone, Debug)]
pub struct Service {
    client: Client,
    /// The target and a slash.
    prefix: String,
}

impl Service {
    /// Selects the service with the keys below `target/`.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty target.
    pub fn new(client: &Client, target: &str) -> Result<Service, Error> {
        if target.is_empty() {
            return Err(Error::Invalid("a service needs a target, such as services/web".to_owned()));
        }
        Ok(Service { client: client.clone(), prefix: format!("{target}/") })
    }

    /// Returns the key of the endpoint `name`.
    #[must_use]
    pub fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Adds or replaces an endpoint. With a lease, the servers delete it when the lease ends.
    ///
    /// # Errors
    /// Those of [`Client::call`].
    pub async fn add(&self, name: &str, endpoint: &Endpoint, lease: Option<&Lease>) -> Result<(), Error> {
        self.client.put(self.key(name), endpoint.encode()).lease(lease.map_or(0, Lease::id)).await.map(drop)
    }

    /// Deletes an endpoint, if it exists.
    ///
    /// # Errors
    /// Those of [`Client::call`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.client.delete(self.key(name)).await.map(drop)
    }

    /// Returns the current endpoints.
    ///
    /// # Errors
    /// Those of [`Client::call`].
    pub async fn list(&self) -> Result<Endpoints, Error> {
        let mut endpoints = Endpoints::new();
        for pair in self.client.get(self.prefix.as_str()).prefix().await?.kvs {
            store(&mut endpoints, &self.prefix, &pair);
        }
        Ok(endpoints)
    }

    /// Creates a resolver that follows the endpoints.
    #[must_use]
    pub fn resolver(&self) -> Resolver {
        Resolver {
            mirror: self.client.mirror(self.prefix.as_str()),
            prefix: self.prefix.clone(),
            endpoints: Endpoints::new(),
        }
    }
}

/// Follows the endpoints of a service. It continues after failures of servers, and after compactions.
#[derive(Debug)]
pub struct Resolver {
    mirror: Mirror,
    prefix: String,
    endpoints: Endpoints,
}

impl Resolver {
    /// Returns all endpoints: at once in the first call, and then after each change. Dropping the future loses no change.
    ///
    /// # Errors
    /// Those of [`Mirror::next`]. The next call continues at the same place.
    pub async fn next(&mut self) -> Result<&Endpoints, Error> {
        loop {
            match self.mirror.next().await? {
                Update::Restart { .. } => self.endpoints.clear(),
                Update::Pairs(pairs) => {
                    pairs.iter().for_each(|pair| store(&mut self.endpoints, &self.prefix, pair))
                }
                Update::Complete => return Ok(&self.endpoints),
                Update::Changes(changes) if changes.events.is_empty() => {}
                Update::Changes(changes) => {
                    for pair in changes.events.iter().filter_map(|event| event.kv.as_ref()) {
                        store(&mut self.endpoints, &self.prefix, pair);
                    }
                    return Ok(&self.endpoints);
                }
            }
        }
    }
}

/// Stores the endpoint in a pair, or removes its name if the pair has none. The pair of a deletion has an empty value.
fn store(endpoints: &mut Endpoints, prefix: &str, pair: &KeyValue) {
    let Some(name) = pair.key.strip_prefix(prefix.as_bytes()) else { return };
    let name = String::from_utf8_lossy(name).into_owned();
    match Endpoint::decode(&pair.value) {
        Some(endpoint) => endpoints.insert(name, endpoint),
        None => endpoints.remove(&name),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_that_of_go() {
        let endpoint = Endpoint::new("[::1]:80");
        assert_eq!(endpoint.encode(), r#"{"Op":0,"Addr":"[::1]:80","Metadata":null}"#);
        assert_eq!(Endpoint::decode(endpoint.encode().as_bytes()), Some(endpoint.clone()));
        assert_eq!(Endpoint::decode(br#"{"addr":"[::1]:80","other":1}"#), Some(endpoint));
        for other in ["", "10.0.0.1:80", "[]", r#"{"Addr":80}"#] {
            assert_eq!(Endpoint::decode(other.as_bytes()), None, "{other}");
        }
    }
}
