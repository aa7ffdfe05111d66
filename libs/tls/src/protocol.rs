//! Versions and cipher suites by the names that Go gives them, and the algorithms behind them.

use std::sync::Arc;

use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, ring};
use rustls::{CipherSuite, NamedGroup, SupportedCipherSuite, SupportedProtocolVersion, version};

use crate::error::ConfigError;

/// Suites of TLS 1.2 that the library offers: Go's name and, where there is one, its alias.
const AVAILABLE: [(&str, Option<&str>); 6] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", None),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", Some("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305")),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", None),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", None),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", Some("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305")),
];

/// Suites of TLS 1.3. Their names are accepted, but TLS 1.3 always has all of them.
const ALWAYS_ON: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// Suites that etcd accepts and the library lacks: they have no forward secrecy, or are prone to padding attacks.
const WEAK: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// Suites of which HTTP/2 needs one.
const HTTP2: [CipherSuite; 2] = [
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
];

/// Groups for the key exchange, in Go's order. The library prefers P-384, with which a handshake takes several times as long.
const KEY_EXCHANGES: [&dyn SupportedKxGroup; 3] = [X25519, SECP256R1, SECP384R1];

/// The groups among them that are fast.
const FAST: [&dyn SupportedKxGroup; 2] = [X25519, SECP256R1];

/// The library's algorithms as ring has them. The function is marked as deprecated because ring lacks post-quantum key exchange; the
/// other provider is a large C library.
#[expect(deprecated, reason = "there is no other way to them")]
pub(crate) fn library() -> CryptoProvider {
    CryptoProvider { kx_groups: KEY_EXCHANGES.to_vec(), ..ring::default_provider() }
}

/// Permitted TLS versions and cipher suites.
#[derive(Clone, Debug)]
pub struct Protocol {
    pub(crate) provider: Arc<CryptoProvider>,
    /// Without slow key exchanges. A server has no other way to choose a fast one.
    fast: Arc<CryptoProvider>,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    skipped_suites: Vec<String>,
}

impl Default for Protocol {
    fn default() -> Self {
        Self::with(library().cipher_suites, vec![&version::TLS12, &version::TLS13])
    }
}

impl Protocol {
    fn with(
        cipher_suites: Vec<SupportedCipherSuite>,
        versions: Vec<&'static SupportedProtocolVersion>,
    ) -> Self {
        let provider = CryptoProvider { cipher_suites, ..library() };
        let fast = CryptoProvider { kx_groups: FAST.to_vec(), ..provider.clone() };
        Self { provider: Arc::new(provider), fast: Arc::new(fast), versions, skipped_suites: Vec::new() }
    }

    /// Reads `--cipher-suites`, `--tls-min-version` and `--tls-max-version`. Nothing means the library's choice.
    /// Weak suites are skipped if the list has others for TLS 1.2; see [`skipped_suites`](Self::skipped_suites).
    ///
    /// # Errors
    /// [`ConfigError`]: a name is unknown, no suite is available, or nothing is left.
    pub fn new(suites: &[String], min: &str, max: &str) -> Result<Self, ConfigError> {
        let (lowest, highest) = (number(min)?.unwrap_or(2), number(max)?.unwrap_or(3));
        if lowest > highest {
            return Err(ConfigError::EmptyRange { min: min.to_owned(), max: max.to_owned() });
        }
        if lowest == 3 && !suites.is_empty() {
            return Err(ConfigError::SuitesOfTls13);
        }
        let (weak, others): (Vec<String>, Vec<String>) =
            suites.iter().cloned().partition(|name| WEAK.contains(&name.as_str()));
        let wanted: Vec<String> = others.iter().map(|name| canonical(name)).collect::<Result<_, _>>()?;
        if let Some(name) = weak.first()
            && wanted.iter().all(|name| ALWAYS_ON.contains(&name.as_str()))
        {
            return Err(ConfigError::WeakSuite { name: name.clone(), available: available() });
        }
        let is_wanted = |suite: &SupportedCipherSuite| {
            suite.tls13().is_some() || wanted.is_empty() || wanted.contains(&format!("{:?}", suite.suite()))
        };
        let versions = [(2, &version::TLS12), (3, &version::TLS13)].into_iter();
        let protocol = Self::with(
            library().cipher_suites.into_iter().filter(is_wanted).collect(),
            versions.filter(|(n, _)| (lowest..=highest).contains(n)).map(|(_, version)| version).collect(),
        );
        Ok(Self { skipped_suites: weak, ..protocol })
    }

    /// The names in the list of suites that are not available because they are weak. The caller should log them.
    #[must_use]
    pub fn skipped_suites(&self) -> &[String] {
        &self.skipped_suites
    }
}

impl Protocol {
    /// Refuses a choice of suites with which HTTP/2 is not possible: RFC 9113 demands one of them for TLS 1.2.
    pub(crate) fn check_http2(&self) -> Result<(), ConfigError> {
        let has_tls12 = self.versions.contains(&&version::TLS12);
        let is_demanded = |suite: &SupportedCipherSuite| HTTP2.contains(&suite.suite());
        if has_tls12 && !self.provider.cipher_suites.iter().any(is_demanded) {
            return Err(ConfigError::NoHttp2Suite);
        }
        Ok(())
    }
}

/// One value for clients that support a fast key exchange, and one for the others.
pub(crate) struct ByKeyExchange<T> {
    fast: T,
    any: T,
}

impl<T> ByKeyExchange<T> {
    pub(crate) fn new(
        protocol: &Protocol,
        make: impl Fn(&Arc<CryptoProvider>) -> Result<T, ConfigError>,
    ) -> Result<Self, ConfigError> {
        Ok(Self { fast: make(&protocol.fast)?, any: make(&protocol.provider)? })
    }

    /// Selects the value for a client that supports `groups`.
    pub(crate) fn select(&self, groups: &[NamedGroup]) -> &T {
        let is_fast = FAST.iter().any(|fast| groups.contains(&fast.name()));
        if is_fast { &self.fast } else { &self.any }
    }
}

/// The minor number of a TLS version.
fn number(version: &str) -> Result<Option<u8>, ConfigError> {
    match version {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(2)),
        "TLS1.3" => Ok(Some(3)),
        _ => Err(ConfigError::UnknownVersion(version.to_owned())),
    }
}

fn available() -> String {
    AVAILABLE.map(|(name, _)| name).join(", ")
}

/// The name of a suite without aliases.
fn canonical(name: &str) -> Result<String, ConfigError> {
    if let Some((known, _)) = AVAILABLE.iter().find(|(known, alias)| *known == name || *alias == Some(name)) {
        Ok((*known).to_owned())
    } else if ALWAYS_ON.contains(&name) {
        Ok(name.to_owned())
    } else {
        Err(ConfigError::UnknownSuite { name: name.to_owned(), available: available() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls12(protocol: &Protocol) -> Vec<String> {
        let suites = protocol.provider.cipher_suites.iter().filter(|suite| suite.tls13().is_none());
        suites.map(|suite| format!("{:?}", suite.suite())).collect()
    }

    #[test]
    fn each_available_suite_can_be_chosen_alone() {
        for (name, alias) in AVAILABLE {
            for name in [Some(name), alias].into_iter().flatten() {
                let chosen = Protocol::new(&[name.to_owned()], "", "").unwrap();
                assert_eq!(tls12(&chosen).len(), 1, "{name}");
                assert_eq!(chosen.provider.cipher_suites.len(), 4);
            }
        }
        assert_eq!(tls12(&Protocol::new(&[], "TLS1.2", "").unwrap()).len(), AVAILABLE.len());
        assert_eq!(tls12(&Protocol::new(&[ALWAYS_ON[0].to_owned()], "", "").unwrap()), [""; 0]);
    }

    #[test]
    fn weak_suites_are_skipped_if_another_one_remains() {
        let with = |other: &str| Protocol::new(&[WEAK[6].to_owned(), other.to_owned()], "", "");
        let chosen = with(AVAILABLE[3].0).unwrap();
        assert_eq!(tls12(&chosen), [AVAILABLE[3].0]);
        assert_eq!(chosen.skipped_suites(), [WEAK[6]]);
        for other in [WEAK[0], ALWAYS_ON[0]] {
            assert!(matches!(with(other), Err(ConfigError::WeakSuite { .. })), "{other}");
        }
    }

    #[test]
    fn http2_needs_a_suite_with_aes_128_gcm() {
        let check = |suites: &[&str], min| {
            let suites: Vec<String> = suites.iter().map(|name| (*name).to_owned()).collect();
            Protocol::new(&suites, min, "").unwrap().check_http2()
        };
        assert_eq!(check(&[], ""), Ok(()));
        assert_eq!(check(&[], "TLS1.3"), Ok(()));
        assert_eq!(check(&[AVAILABLE[3].0, AVAILABLE[4].0], ""), Ok(()));
        for lacking in [&[AVAILABLE[1].0, AVAILABLE[5].0][..], &[ALWAYS_ON[0]]] {
            assert_eq!(check(lacking, ""), Err(ConfigError::NoHttp2Suite));
        }
    }

    #[test]
    fn only_clients_without_a_fast_key_exchange_get_a_slow_one() {
        let groups = |provider: &Arc<CryptoProvider>| {
            Ok(provider.kx_groups.iter().map(|group| group.name()).collect::<Vec<_>>())
        };
        let by_client = ByKeyExchange::new(&Protocol::default(), groups).unwrap();
        let (fast, slow) = ([NamedGroup::X25519, NamedGroup::secp256r1], NamedGroup::secp384r1);
        for client in fast {
            assert_eq!(by_client.select(&[slow, client])[..], fast);
        }
        for client in [&[slow][..], &[]] {
            assert_eq!(by_client.select(client).len(), ring::ALL_KX_GROUPS.len());
        }
    }

    #[test]
    fn refused_suites_are_named_with_the_available_ones() {
        for (suite, begin) in [
            (WEAK[0], "TLS cipher suite \"TLS_RSA_WITH_RC4_128_SHA\" is not available"),
            ("FOO", "unexpected TLS cipher suite \"FOO\""),
        ] {
            let error = Protocol::new(&[suite.to_owned()], "", "").unwrap_err().to_string();
            assert!(error.starts_with(begin) && error.contains(AVAILABLE[5].0), "{error}");
        }
        let versions = |min, max| Protocol::new(&[], min, max).map(|protocol| protocol.versions.len());
        assert_eq!(versions("TLS1.2", ""), Ok(2));
        assert_eq!(versions("TLS1.3", ""), Ok(1));
        assert_eq!(versions("", "TLS1.2"), Ok(1));
        assert_eq!(versions("TLS1.1", ""), Err(ConfigError::UnknownVersion("TLS1.1".to_owned())));
        assert!(matches!(versions("TLS1.3", "TLS1.2"), Err(ConfigError::EmptyRange { .. })));
        let suites = [AVAILABLE[0].0.to_owned()];
        assert_eq!(Protocol::new(&suites, "TLS1.3", "").unwrap_err(), ConfigError::SuitesOfTls13);
    }
}
