//! The check of a peer's certificate against its address.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use stanchion_tls::{Lookup, Names};

use crate::authority::Authority;
use crate::handshake::{acceptor, connector, meet_as};

/// DNS with one name for each address.
struct Table(BTreeMap<&'static str, IpAddr>);

impl Names for Table {
    fn addresses(&self, name: &str) -> Lookup<IpAddr> {
        let found = self.0.get(name).copied();
        Box::pin(
            async move { found.map(|address| vec![address]).ok_or_else(|| io::Error::other("no such host")) },
        )
    }

    fn names(&self, address: IpAddr) -> Lookup<String> {
        let found = self.0.iter().filter(|(_, known)| **known == address);
        let names = found.map(|(name, _)| format!("{name}.")).collect();
        Box::pin(async move { Ok(names) })
    }
}

#[tokio::test]
async fn a_certificate_must_fit_the_address_unless_it_has_no_names() {
    let near: IpAddr = [10, 0, 0, 1].into();
    let far: IpAddr = [10, 0, 0, 9].into();
    let table = Arc::new(Table([("a.example.com", near), ("deep.b.example.com", far)].into()));
    let ours = Authority::new();
    ours.issue("server", &["127.0.0.1"], |_| {});
    let server = acceptor(ours.settings("server")).checking_addresses(table);
    for (hosts, remote, expected) in [
        (&[][..], near, ""),
        (&["10.0.0.1"], near, ""),
        (&["10.0.0.1"], far, "x509: certificate is valid for 10.0.0.1, not 10.0.0.9"),
        (&["a.example.com"], near, ""),
        (&["10.0.0.2", "a.example.com"], near, ""),
        (&["a.example.com"], far, "tls: \"10.0.0.9\" does not match any of DNSNames [\"a.example.com\"]"),
        (&["*.example.com"], far, ""),
        (&["*.example.com"], [10, 0, 0, 3].into(), "tls: \"10.0.0.3\" does not match any of DNSNames"),
        (&["unknown"], near, "does not match any of DNSNames [\"unknown\"] (no such host)"),
    ] {
        ours.issue("peer", hosts, |_| {});
        let peer = connector(ours.settings("peer"));
        let met = meet_as(&server, &peer, "127.0.0.1", Some(remote)).await;
        let error = met.server.map(|_| String::new()).unwrap_or_else(|rejected| {
            assert!(rejected.names.is_some());
            rejected.error
        });
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{hosts:?}: {error}");
    }
}
