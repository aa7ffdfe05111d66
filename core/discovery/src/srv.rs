//! Discovery by DNS SRV records of `_etcd-server-ssl._tcp.DOMAIN` and `_etcd-server._tcp.DOMAIN`.

use std::io;

use hickory_resolver::TokioResolver;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::rr::{RData, RecordType};
use stanchion_config::{Config, Endpoint};
use stanchion_net::{Place, place_of, resolve};
use stanchion_replica::membership::auto::List;

/// Parameters of the search.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    /// Domain with the records.
    pub domain: &'a str,
    /// Suffix of the service names (`--discovery-srv-name`); may be empty.
    pub service_suffix: &'a str,
    /// Name of this member.
    pub name: &'a str,
    /// Peer URLs that this member advertises.
    pub advertised: &'a [Endpoint],
}

impl<'a> Wanted<'a> {
    /// Takes the parameters from the flags.
    #[must_use]
    pub fn of(config: &'a Config, domain: &'a str) -> Wanted<'a> {
        let (service_suffix, name) = (&config.discovery_srv_name, &config.name);
        Wanted { domain, service_suffix, name, advertised: &config.initial_advertise_peer_urls }
    }

    /// Returns the scheme and the name of both services.
    fn services(&self) -> [(&'static str, String); 2] {
        let dash = if self.service_suffix.is_empty() { "" } else { "-" };
        [("https", "etcd-server-ssl"), ("http", "etcd-server")]
            .map(|(scheme, service)| (scheme, format!("{service}{dash}{}", self.service_suffix)))
    }
}

/// Reason why the members are unknown.
#[derive(Debug, thiserror::Error)]
pub enum SrvError {
    /// The resolver has no valid configuration.
    #[error("the DNS resolver cannot be set up: {0}")]
    Resolver(#[source] NetError),
    /// An advertised URL of this member cannot be resolved.
    #[error("the advertised peer URL {url} cannot be resolved: {source}")]
    Advertised {
        /// The URL.
        url: String,
        /// Cause.
        source: io::Error,
    },
    /// Neither service has a usable record.
    #[error("error setting up initial cluster: {}", .0.join("; "))]
    NoRecords(Vec<String>),
    /// This member is not in the records.
    #[error("error setting up initial cluster: cannot find local etcd member {name:?} in SRV records")]
    NotAmong {
        /// Name of this member.
        name: String,
    },
}

/// Creates a resolver with the system's configuration.
///
/// # Errors
/// [`SrvError::Resolver`].
pub fn system_resolver() -> Result<TokioResolver, SrvError> {
    TokioResolver::builder_tokio().and_then(|builder| builder.build()).map_err(SrvError::Resolver)
}

/// Returns `name=url` for each initial member. This member is recognized by any of its addresses and gets its own
/// name. The others get numbers, because only a member's own name matters.
///
/// # Errors
/// [`SrvError`].
pub async fn find(resolver: &TokioResolver, wanted: &Wanted<'_>) -> Result<Vec<String>, SrvError> {
    let mut own = Vec::new();
    for url in wanted.advertised {
        let failed = |source| SrvError::Advertised { url: url.to_string(), source };
        own.push(place_of(url).await.map_err(failed)?);
    }
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for (scheme, service) in wanted.services() {
        match of_service(resolver, wanted, &service, scheme, &own).await {
            Ok(entries) => found.extend(entries),
            Err(error) => errors.push(format!("error querying DNS SRV records for _{service} {error}")),
        }
    }
    if found.is_empty() {
        return Err(SrvError::NoRecords(errors));
    }
    for error in errors {
        tracing::warn!(error, "failed to resolve during SRV discovery");
    }
    let own_entry = format!("{}=", wanted.name);
    if !found.iter().any(|entry| entry.starts_with(&own_entry)) {
        return Err(SrvError::NotAmong { name: wanted.name.to_owned() });
    }
    Ok(found)
}

/// Returns the list for `--auto-join`. It has every record, also if its host has no address now. A member that is down
/// must not seem to have left the list.
///
/// # Errors
/// A request has failed, or the list is empty.
pub async fn listed(resolver: &TokioResolver, wanted: &Wanted<'_>) -> Result<List, String> {
    let mut entries = Vec::new();
    for (scheme, service) in wanted.services() {
        let records = match records(resolver, wanted, &service).await {
            Err(error) if error.is_no_records_found() => continue,
            found => {
                found.map_err(|error| format!("the DNS records of _{service} cannot be read: {error}"))?
            }
        };
        for (_, target, port) in records {
            let url = format!("{scheme}://{}:{port}", target.trim_end_matches('.'));
            let is_own = is_advertised(wanted, &url).await;
            entries.push((if is_own { wanted.name.to_owned() } else { String::new() }, url));
        }
    }
    List::new(entries).map_err(|cause| format!("the DNS records of {} are no list: {cause}", wanted.domain))
}

/// Whether a record has a URL or an address of this member.
async fn is_advertised(wanted: &Wanted<'_>, url: &str) -> bool {
    if wanted.advertised.iter().any(|own| own.to_string().eq_ignore_ascii_case(url)) {
        return true;
    }
    let Ok(url) = Endpoint::parse(url) else { return false };
    let Ok((_, recorded)) = place_of(&url).await else { return false };
    for own in wanted.advertised {
        if place_of(own).await.is_ok_and(|(_, own)| own.iter().any(|address| recorded.contains(address))) {
            return true;
        }
    }
    false
}

/// Priority, target and port of the records of one service.
async fn records(
    resolver: &TokioResolver,
    wanted: &Wanted<'_>,
    service: &str,
) -> Result<Vec<(u16, String, u16)>, NetError> {
    let name = format!("_{service}._tcp.{}.", wanted.domain.trim_end_matches('.'));
    let answer = resolver.lookup(name, RecordType::SRV).await?;
    let mut records: Vec<_> = answer
        .answers()
        .iter()
        .filter_map(|record| match &record.data {
            RData::SRV(srv) => Some((srv.priority, srv.target.to_ascii(), srv.port)),
            _ => None,
        })
        .collect();
    // Name servers vary the order of records. Sorting gives the members the same numbers everywhere.
    records.sort();
    Ok(records)
}

/// Members in the records of one service.
async fn of_service(
    resolver: &TokioResolver,
    wanted: &Wanted<'_>,
    service: &str,
    scheme: &str,
    own: &[Place],
) -> Result<Vec<String>, String> {
    let records = records(resolver, wanted, service).await.map_err(|error| error.to_string())?;
    let (mut entries, mut unusable) = (Vec::new(), None);
    let mut number = 0;
    for (_, target, port) in records {
        // The member is dialled by this name, so it is resolved in the same way.
        let host = target.trim_end_matches('.');
        let addresses = match resolve(host, port).await {
            Ok(addresses) => addresses,
            Err(error) => {
                unusable = Some(format!("{target}: {error}"));
                continue;
            }
        };
        let url = format!("{scheme}://{host}:{port}");
        match own.iter().find(|(_, own)| own.iter().any(|address| addresses.contains(address))) {
            Some((expected, _)) if expected.scheme != scheme => {
                unusable = Some(format!(
                    "bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {expected}"
                ));
            }
            Some(_) => entries.push(format!("{}={url}", wanted.name)),
            None => {
                entries.push(format!("{number}={url}"));
                number += 1;
            }
        }
    }
    match unusable {
        Some(error) if entries.is_empty() => Err(error),
        Some(error) => {
            tracing::warn!(service, error, "an SRV record cannot be used");
            Ok(entries)
        }
        None => Ok(entries),
    }
}
