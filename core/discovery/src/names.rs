//! Names and addresses of peers, from the hosts file and DNS.

use std::io;
use std::net::{IpAddr, SocketAddr};

use hickory_resolver::proto::rr::RData;
use stanchion_tls::{Lookup, Names};

use super::srv::system_resolver;

/// Resolver with the system's configuration.
#[derive(Clone, Copy, Debug)]
pub struct SystemNames;

impl Names for SystemNames {
    fn addresses(&self, name: &str) -> Lookup<IpAddr> {
        let name = name.to_owned();
        Box::pin(
            async move { Ok(stanchion_net::resolve(&name, 0).await?.iter().map(SocketAddr::ip).collect()) },
        )
    }

    fn names(&self, address: IpAddr) -> Lookup<String> {
        Box::pin(async move {
            // Only this lookup needs `/etc/resolv.conf`, which a container may lack.
            let resolver = system_resolver().map_err(io::Error::other)?;
            let found = resolver.reverse_lookup(address).await.map_err(io::Error::other)?;
            let names = found.answers().iter().filter_map(|record| match &record.data {
                RData::PTR(name) => Some(name.to_string()),
                _ => None,
            });
            Ok(names.collect())
        })
    }
}
