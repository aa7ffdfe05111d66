//! The extension `nameConstraints`: names for which an authority, and those below it, may sign certificates.

use std::net::IpAddr;

use der::Tag;

use super::certificate::Certificate;
use super::domains::{authority, is_domain, is_within, mailbox};
use super::extensions::{Names, ip_address};
use super::refusal::Refusal;
use super::strings::ia5;
use super::values::{DNS, EMAIL, IP, Malformed, URI, Values, field};

/// Largest number of comparisons between a name and a constraint for one chain. They take a few milliseconds. Chains of
/// public authorities need some hundreds.
const COMPARISONS_MAX: usize = 250_000;

/// The constraints of an authority.
#[derive(Clone, Debug, Default)]
pub(super) struct Constraints {
    permitted: Subtrees,
    excluded: Subtrees,
}

#[derive(Clone, Debug, Default)]
struct Subtrees {
    dns: Vec<String>,
    networks: Vec<Network>,
    emails: Vec<String>,
    uris: Vec<String>,
}

#[derive(Clone, Debug)]
struct Network {
    address: IpAddr,
    prefix_bits: u32,
}

impl Constraints {
    /// Reads the extension. Tells whether all its types of names are known.
    pub(super) fn decode(value: &[u8]) -> Result<(Constraints, bool), Malformed> {
        let mut outer = Values::new(value, "name constraints")?;
        let mut fields = outer.inside(Tag::Sequence)?;
        let (mut constraints, mut is_complete) = (Constraints::default(), true);
        let mut is_empty = true;
        for (number, subtrees) in [(0, &mut constraints.permitted), (1, &mut constraints.excluded)] {
            if let Some(content) = fields.take_if(field(number, true))? {
                is_complete &= subtrees.read(Values::new(content, "name constraints")?)?;
                is_empty &= content.is_empty();
            }
        }
        fields.end()?;
        outer.end()?;
        if is_empty { Err(outer.error()) } else { Ok((constraints, is_complete)) }
    }

    fn len(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// Refuses names that are not permitted.
    fn check(&self, names: &Names) -> Result<(), Refusal> {
        let (permitted, excluded) = (&self.permitted, &self.excluded);
        for address in &names.ip_addresses {
            let contains = |network: &Network| network.contains(*address);
            decide(address, &permitted.networks, &excluded.networks, contains, contains)?;
        }
        for name in &names.dns {
            let permits = |domain: &String| is_within(name, domain);
            let excludes = |domain: &String| is_within(name, domain) || is_sibling(name, domain);
            if !is_domain(name) {
                return Err(Refusal::ForeignName(name.clone()));
            }
            decide(name, &permitted.dns, &excluded.dns, permits, excludes)?;
        }
        for uri in &names.uris {
            let host = host(uri).ok_or_else(|| Refusal::ForeignName(uri.clone()))?;
            let contains = |domain: &String| is_within(host, domain);
            decide(uri, &permitted.uris, &excluded.uris, contains, contains)?;
        }
        for email in &names.emails {
            let (local, domain) = mailbox(email).ok_or_else(|| Refusal::ForeignName(email.clone()))?;
            let contains = |constraint: &String| match mailbox(constraint) {
                Some((only, at)) => only == local && at.eq_ignore_ascii_case(domain),
                None => is_within(domain, constraint),
            };
            decide(email, &permitted.emails, &excluded.emails, contains, contains)?;
        }
        Ok(())
    }
}

/// Refuses a name outside of all permitted subtrees, if there are any, and a name in an excluded one.
fn decide<T>(
    name: &(impl ToString + ?Sized),
    permitted: &[T],
    excluded: &[T],
    permits: impl Fn(&T) -> bool,
    excludes: impl Fn(&T) -> bool,
) -> Result<(), Refusal> {
    let is_permitted = permitted.is_empty() || permitted.iter().any(permits);
    if is_permitted && !excluded.iter().any(excludes) {
        return Ok(());
    }
    Err(Refusal::ForeignName(name.to_string()))
}

/// Whether the name is a wildcard that also stands for the excluded domain.
fn is_sibling(name: &str, domain: &str) -> bool {
    let parents = (name.strip_prefix("*."), domain.split_once('.'));
    matches!(parents, (Some(above), Some((_, other))) if above.eq_ignore_ascii_case(other))
}

/// The host of a URI. Absent if there is none, or if it is an address: neither can be compared with domains.
fn host(uri: &str) -> Option<&str> {
    let authority = authority(uri);
    let (host, _port) = authority.split_once(':').unwrap_or((authority, ""));
    let is_name = !host.is_empty() && !host.starts_with('[') && host.parse::<IpAddr>().is_err();
    is_name.then_some(host)
}

impl Subtrees {
    /// Reads `GeneralSubtrees`. Tells whether all types of names are known.
    fn read(&mut self, mut list: Values<'_>) -> Result<bool, Malformed> {
        let mut is_complete = true;
        while !list.is_empty() {
            let base = list.inside(Tag::Sequence)?.any()?;
            let domain = || {
                let name = ia5(base.value()).filter(|name| is_domain(name.strip_prefix('.').unwrap_or(name)));
                name.ok_or(list.error())
            };
            match base.header().tag() {
                DNS => self.dns.push(domain()?),
                URI => self.uris.push(domain()?),
                EMAIL if base.value().contains(&b'@') => {
                    let address = ia5(base.value()).filter(|address| mailbox(address).is_some());
                    self.emails.push(address.ok_or(list.error())?);
                }
                EMAIL => self.emails.push(domain()?),
                IP => self.networks.push(Network::decode(base.value()).ok_or(list.error())?),
                _ => is_complete = false,
            }
        }
        Ok(is_complete)
    }

    fn len(&self) -> usize {
        self.dns.len() + self.networks.len() + self.emails.len() + self.uris.len()
    }
}

impl Network {
    /// Reads an address and a mask of the same length.
    fn decode(octets: &[u8]) -> Option<Network> {
        let (address, mask) = octets.split_at(octets.len() / 2);
        let address = ip_address(address).filter(|_| address.len() == mask.len())?;
        let width = if address.is_ipv4() { u32::BITS } else { u128::BITS };
        let mask = mask.iter().fold(0, |bits, octet| bits << 8 | u128::from(*octet));
        let prefix_bits = mask.count_ones();
        let is_prefix = mask.trailing_zeros().min(width) == width - prefix_bits;
        is_prefix.then_some(Network { address, prefix_bits })
    }

    fn contains(&self, address: IpAddr) -> bool {
        let differing = match (self.address, address) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        differing >= self.prefix_bits
    }
}

/// Checks the names of each certificate of a chain against the constraints of all authorities above it. The first
/// certificate is the one that is verified.
pub(super) fn check(chain: &[&Certificate]) -> Result<(), Refusal> {
    let mut comparisons = 0;
    for (at, certificate) in chain.iter().enumerate() {
        let names = certificate.names();
        for constraints in chain[at + 1..].iter().filter_map(|above| above.extensions.constraints.as_ref()) {
            comparisons += names.len() * constraints.len();
            if comparisons > COMPARISONS_MAX {
                return Err(Refusal::ForeignName("too many names and constraints".to_owned()));
            }
            constraints.check(names)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dns: &str, address: [u8; 4]) -> Names {
        Names { dns: vec![dns.to_owned()], ip_addresses: vec![address.into()], ..Names::default() }
    }

    #[test]
    fn names_must_be_permitted_and_not_excluded() {
        let ten = Network::decode(&[10, 0, 0, 0, 255, 0, 0, 0]).unwrap();
        let domains = |dns: &str| Subtrees { dns: vec![dns.to_owned()], ..Subtrees::default() };
        let permitted = Subtrees { networks: vec![ten], ..domains("example.com") };
        let constraints = Constraints { permitted, excluded: domains("secret.example.com") };
        for (dns, address, is_valid) in [
            ("a.example.com", [10, 1, 2, 3], true),
            ("a.example.org", [10, 1, 2, 3], false),
            ("a.example.com", [11, 1, 2, 3], false),
            ("a.secret.example.com", [10, 1, 2, 3], false),
            // The wildcard also stands for the excluded name.
            ("*.example.com", [10, 1, 2, 3], false),
            ("*.a.example.com", [10, 1, 2, 3], true),
        ] {
            assert_eq!(constraints.check(&names(dns, address)).is_ok(), is_valid, "{dns} {address:?}");
        }
    }

    #[test]
    fn masks_are_prefixes() {
        for (octets, prefix_bits) in [
            (&[0; 8][..], Some(0)),
            (&[10, 0, 0, 1, 255, 255, 255, 255], Some(32)),
            (&[10, 0, 0, 0, 255, 0, 255, 0], None),
            (&[10, 0, 0, 0, 255, 0, 0], None),
            (&[10, 0, 0, 0, 255, 255, 255, 255, 255], None),
            (&[], None),
        ] {
            assert_eq!(Network::decode(octets).map(|network| network.prefix_bits), prefix_bits, "{octets:?}");
        }
    }
}
