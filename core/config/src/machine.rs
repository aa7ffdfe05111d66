//! Detects the machine's address. It replaces wildcards such as `0.0.0.0` in advertised URLs.

use std::net::IpAddr;

/// Returns the address of the interface with the default route, preferably IPv4. Returns `None` without a
/// default route.
pub(super) fn address() -> Option<IpAddr> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let interfaces = if_addrs::get_if_addrs().ok()?;
    let on = |interface: Option<String>, usable: fn(&IpAddr) -> bool| {
        let interface = interface?;
        interfaces.iter().filter(|one| one.name == interface).map(|one| one.ip()).find(usable)
    };
    let v4 = on(default_v4(&read("/proc/net/route")), IpAddr::is_ipv4);
    v4.or_else(|| on(default_v6(&read("/proc/net/ipv6_route")), is_routable_v6))
}

/// Returns whether other machines can use the address. Link-local addresses need an interface name on the
/// other side.
fn is_routable_v6(ip: &IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if !ip.is_unicast_link_local() && !ip.is_loopback())
}

/// Returns the interface of the default route in `/proc/net/route` with the lowest metric.
fn default_v4(table: &str) -> Option<String> {
    let routes = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [interface, destination, _, _, _, _, metric, mask, ..] = fields[..] else { return None };
        let is_default = destination == "00000000" && mask == "00000000";
        is_default.then_some((metric.parse::<u32>().ok()?, interface.to_owned()))
    });
    routes.min_by_key(|(metric, _)| *metric).map(|(_, interface)| interface)
}

/// Returns the interface of the default route in `/proc/net/ipv6_route`. Routes on `lo` are skipped, because
/// the kernel lists a default route there that rejects all packets.
fn default_v6(table: &str) -> Option<String> {
    let routes = table.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [destination, length, _, _, _, metric, _, _, _, interface] = fields[..] else { return None };
        let is_default =
            destination.bytes().all(|digit| digit == b'0') && length == "00" && interface != "lo";
        is_default.then_some((u32::from_str_radix(metric, 16).ok()?, interface.to_owned()))
    });
    routes.min_by_key(|(metric, _)| *metric).map(|(_, interface)| interface)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_names_the_interface() {
        let table = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n\
                     docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n\
                     wlan0\t00000000\t0101A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                     eth0\t00000000\t0101A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n";
        assert_eq!(default_v4(table).as_deref(), Some("eth0"));
        assert_eq!(default_v4("Iface\tDestination\n"), None);
        assert_eq!(default_v4(""), None);
    }

    #[test]
    fn the_refusing_route_of_ipv6_does_not_count() {
        let zeros = "0".repeat(32);
        let refusing =
            format!("{zeros} 00 {zeros} 00 {zeros} ffffffff 00000001 00000000 00200200       lo\n");
        assert_eq!(default_v6(&refusing), None);
        let gateway = format!(
            "{zeros} 00 {zeros} 00 fe80{} 00000400 00000001 00000000 00450003     eth0\n",
            &zeros[4..]
        );
        assert_eq!(default_v6(&format!("{refusing}{gateway}")).as_deref(), Some("eth0"));
    }
}
