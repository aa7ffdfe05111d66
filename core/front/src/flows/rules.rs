//! The content of the limits file.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};
use stanchion_observe::size;

use super::rates::Rate;

/// Name in the file that stands for each client without an entry.
const EACH_CLIENT: &str = "*";
/// Words of the YAML library for common mistakes, each with its replacement.
const PLAIN_WORDS: [(&str, &str); 3] = [
    ("expected mapping start", "expected names with values, such as {size: 1GB}, or {} for none"),
    ("alias references unknown anchor", "a name that begins with * needs quotes, such as \"*\""),
    (", set DuplicateKeyPolicy in Options if acceptable", ""),
];

/// Rates of clients and sizes of prefixes.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Rules {
    pub(crate) mode: Mode,
    /// `None` is a name without a value, which is refused.
    clients: BTreeMap<String, Option<ClientRule>>,
    prefixes: BTreeMap<String, PrefixRule>,
}

/// Effect of an exceeded limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    /// The request waits or fails.
    #[default]
    Enforce,
    /// The request is only counted.
    Count,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct ClientRule {
    #[serde(deserialize_with = "with_value")]
    requests_per_second: Option<Amount>,
    #[serde(deserialize_with = "with_value")]
    bytes_per_second: Option<Amount>,
}

/// Reads an optional limit. `Option` alone would take a missing value for no limit.
fn with_value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Amount>, D::Error> {
    Amount::deserialize(deserializer).map(Some)
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct PrefixRule {
    size: Amount,
}

/// A positive number, which may have a unit of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Amount(u64);

impl Rules {
    /// Parses the file. The error has the cause and its place.
    pub(crate) fn parse(text: &str) -> Result<Rules, String> {
        let rules: Option<Rules> = serde_saphyr::from_str(text).map_err(|error| {
            // The further lines quote the file.
            let error = error.to_string();
            let line = error.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned();
            PLAIN_WORDS.iter().fold(line, |line, (words, plain)| line.replace(words, plain))
        })?;
        // An editor empties a file before it writes it, and that must not end the limits.
        let rules = rules.filter(|_| !text.trim().is_empty()).ok_or("it is empty; write {} for no limits")?;
        rules.check_names()?;
        if let Some((name, _)) = rules.clients.iter().find(|(_, rule)| rule.is_none()) {
            return Err(format!("client {name:?} has no value; write its limits, or {{}} for none"));
        }
        Ok(rules)
    }

    /// Refuses patterns and ports. Names are compared literally, so these entries would limit nothing.
    fn check_names(&self) -> Result<(), String> {
        for name in self.clients.keys().filter(|name| *name != EACH_CLIENT) {
            let is_network = name.split_once('/').is_some_and(|(host, _)| host.parse::<IpAddr>().is_ok());
            if is_network || name.contains('*') || name.parse::<SocketAddr>().is_ok() {
                return Err(format!(
                    "client {name:?}: write one name or one address without a port, or \"*\" for each other client"
                ));
            }
        }
        match self.prefixes.keys().find(|prefix| prefix.contains('*')) {
            Some(prefix) => Err(format!("prefix {prefix:?}: write the beginning of the keys without *")),
            None => Ok(()),
        }
    }

    /// Returns the rate of a client, if it has one.
    pub(crate) fn rate(&self, client: &str) -> Option<Rate> {
        let rule = self.clients.get(client).or_else(|| self.clients.get(EACH_CLIENT))?.as_ref()?;
        let number = |amount: Option<Amount>| amount.map(|Amount(number)| number);
        Some(Rate { requests: number(rule.requests_per_second), bytes: number(rule.bytes_per_second) })
            .filter(|rate| *rate != Rate::default())
    }

    /// Returns the prefixes with their limits in bytes.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (&str, u64)> {
        self.prefixes.iter().map(|(prefix, rule)| (prefix.as_str(), rule.size.0))
    }
}

impl<'de> Deserialize<'de> for Amount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Amount, D::Error> {
        deserializer.deserialize_any(Amounts)
    }
}

struct Amounts;

impl Visitor<'_> for Amounts {
    type Value = Amount;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(size::FORMS)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Amount, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Amount, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Amount, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_unit<E: Error>(self) -> Result<Amount, E> {
        Err(E::custom("a limit has no value; write one, or omit the limit"))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Amount, E> {
        match size::parse(text).map_err(E::custom)? {
            0 => Err(E::custom("a limit must be above 0; omit it for none")),
            number => Ok(Amount(number)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_has_its_own_rate_or_that_of_each() {
        let rules = Rules::parse(
            "mode: count\nclients:\n  '*': {requests-per-second: 100}\n  root: {}\n  \
             10.0.0.1: {bytes-per-second: 2 MiB}\nprefixes:\n  /a/: {size: 1.5gb}\n  /b/: {size: 17}\n",
        )
        .unwrap();
        assert_eq!(rules.mode, Mode::Count);
        assert_eq!(rules.rate("ann"), Some(Rate { requests: Some(100), bytes: None }));
        assert_eq!(rules.rate("10.0.0.1"), Some(Rate { requests: None, bytes: Some(2 << 20) }));
        assert_eq!(rules.rate("root"), None);
        assert_eq!(rules.sizes().collect::<Vec<_>>(), [("/a/", 1_500_000_000), ("/b/", 17)]);
        assert_eq!(Rules::parse("{}"), Ok(Rules::default()));
    }

    #[test]
    fn a_mistake_is_reported_with_its_place() {
        for (text, words) in [
            ("mode: counting", &["counting", "line 1"][..]),
            ("clients:\n  a: {request-per-second: 1}", &["request-per-second", "line 2"]),
            ("clients:\n  a: {requests-per-second: 0}", &["above 0", "line 2"]),
            ("prefixes:\n  /a/: {size: 1 gig}", &["GiB", "line 2"]),
            ("clients:\n  a:\n    requests-per-second:\n", &["no value", "line 3"]),
            ("clients:\n  a: {bytes-per-second: }", &["no value", "line 2"]),
            ("clients:\n  a:\n", &["\"a\" has no value"]),
            ("prefixes:\n  /a/: {size: }", &["no value", "line 2"]),
            ("prefixes:\n  /a/: {size: 99999999999TB}", &["too large"]),
            ("prefixes:\n  /a/: {size: -1}", &["whole number"]),
            ("prefixes:\n  /a/: {size: 1.5}", &["whole number"]),
            ("prefixes:\n  /a/: {}", &["size"]),
            ("\n", &["empty"]),
            ("prefixes:\n  /a/: 1MB", &["{size: 1GB}", "line 2"]),
            ("clients:\n  *: {}", &["quotes", "line 2"]),
            ("clients:\n  10.0.0.1:2379: {}", &["10.0.0.1:2379", "without a port"]),
            ("clients:\n  10.0.0.0/8: {}", &["10.0.0.0/8", "one address"]),
            ("clients:\n  batch-*: {}", &["batch-*", "one name"]),
            ("prefixes:\n  /a/*: {size: 1}", &["/a/*", "without *"]),
        ] {
            let error = Rules::parse(text).unwrap_err();
            assert!(words.iter().all(|word| error.contains(word)), "{text}: {error}");
        }
    }
}
