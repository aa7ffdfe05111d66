//! Ranges of addresses in name constraints.
//!
//! An address counts as permitted only if Go's search finds its network. That search can miss networks whose address has bits
//! outside the mask, and those around the IPv4 addresses within IPv6. Exclusions are never missed.

use std::net::IpAddr;

use super::extensions::ip_address;

/// The order of the fields is that of Go's search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Network {
    address: IpAddr,
    prefix_bits: u32,
}

impl Network {
    /// Reads an address and a mask of the same length.
    pub(super) fn decode(octets: &[u8]) -> Option<Network> {
        let (address, mask) = octets.split_at(octets.len() / 2);
        let address = ip_address(address).filter(|_| address.len() == mask.len())?;
        let width = if address.is_ipv4() { u32::BITS } else { u128::BITS };
        let mask = mask.iter().fold(0, |bits, octet| bits << 8 | u128::from(*octet));
        let prefix_bits = mask.count_ones();
        let is_prefix = mask.trailing_zeros().min(width) == width - prefix_bits;
        is_prefix.then_some(Network { address, prefix_bits })
    }

    /// Whether the address has the prefix of the network.
    fn covers(&self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => {
                (network.to_bits() ^ address.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }

    /// As [`covers`](Self::covers), but an IPv4 address in the form of IPv6 is only in networks of that form.
    fn contains(&self, address: IpAddr) -> bool {
        self.covers(address) && self.address.to_canonical().is_ipv4() == address.to_canonical().is_ipv4()
    }

    /// The highest address.
    fn last(&self) -> IpAddr {
        match self.address {
            IpAddr::V4(address) => {
                IpAddr::V4((address.to_bits() | u32::MAX.unbounded_shr(self.prefix_bits)).into())
            }
            IpAddr::V6(address) => {
                IpAddr::V6((address.to_bits() | u128::MAX.unbounded_shr(self.prefix_bits)).into())
            }
        }
    }
}

/// Prepares networks for [`permit`]: sorts them, and removes those within their predecessor.
pub(super) fn sort_and_prune(networks: &mut Vec<Network>) {
    networks.sort_unstable();
    networks.dedup_by(|next, kept| kept.contains(next.address) && kept.contains(next.last()));
}

/// Whether the nearest network below the address, or else the first one of its family, contains it.
pub(super) fn permit(sorted: &[Network], address: IpAddr) -> bool {
    let mut family = sorted.iter().filter(|network| network.address.is_ipv4() == address.is_ipv4());
    let nearest = family.clone().rfind(|network| network.address <= address).or_else(|| family.next());
    nearest.is_some_and(|network| network.contains(address))
}

/// Whether a network has the address. A certificate for `::ffff:10.0.0.1` is valid for 10.0.0.1, so both forms count.
pub(super) fn exclude(networks: &[Network], address: IpAddr) -> bool {
    networks.iter().any(|network| network.covers(address) || network.covers(address.to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv4_address_in_the_form_of_ipv6_escapes_no_constraint() {
        let address = "::ffff:10.0.0.1".parse().unwrap();
        let ten = [Network::decode(&[10, 0, 0, 0, 255, 0, 0, 0]).unwrap()];
        let all_of_ipv6 = [Network::decode(&[0; 32]).unwrap()];
        assert!(exclude(&ten, address) && !permit(&ten, address) && !permit(&all_of_ipv6, address));
        assert!(permit(&all_of_ipv6, "::1".parse().unwrap()));
    }

    #[test]
    fn a_network_within_another_hides_no_address() {
        let networks = [[10, 1, 0, 0, 255, 255, 0, 0], [10, 0, 0, 5, 255, 0, 0, 0]];
        let mut networks = networks.map(|octets| Network::decode(&octets).unwrap()).to_vec();
        sort_and_prune(&mut networks);
        let permits = |address: &str| permit(&networks, address.parse().unwrap());
        assert_eq!(["10.0.0.1", "10.2.0.1", "11.0.0.1"].map(permits), [true, true, false]);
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
