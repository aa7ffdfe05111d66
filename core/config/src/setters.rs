//! Flags that a program sets with typed methods. `build/setters.rs` writes these methods from the table of flags.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::{self, Display};
use std::time::Duration;

use super::settings::Settings;
use super::{Config, InvalidConfig, Notice, args, validate};

include!(concat!(env!("OUT_DIR"), "/setters.rs"));

/// Types of the settings that take one of several words.
pub mod words {
    include!(concat!(env!("OUT_DIR"), "/words.rs"));
}

/// Flags in the syntax of the command line. [`load`](Self::load) reports values that have no such form.
#[derive(Clone, Default)]
pub struct Flags(BTreeMap<&'static str, Result<String, String>>);

/// Omits the values, because one may be a password.
impl fmt::Debug for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Flags {
    /// Whether no flag is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the value of a flag that is set.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_deref().ok()
    }

    /// Sets a flag, or replaces its value.
    pub fn set(&mut self, name: &'static str, value: impl Display) {
        self.0.insert(name, Ok(value.to_string()));
    }

    /// Sets a flag unless it is set. Returns whether it has done so.
    pub fn set_default(&mut self, name: &'static str, value: impl Display) -> bool {
        let is_new = !self.0.contains_key(name);
        if is_new {
            self.set(name, value);
        }
        is_new
    }

    /// Sets a flag to a text or a path.
    pub fn set_text(&mut self, name: &'static str, value: &OsStr) {
        self.0
            .insert(name, value.to_str().map(str::to_owned).ok_or_else(|| format!("{value:?} is not UTF-8")));
    }

    /// Sets a flag to a list.
    pub fn set_list(&mut self, name: &'static str, items: impl IntoIterator<Item = impl AsRef<str>>) {
        let items: Vec<String> = items.into_iter().map(|item| item.as_ref().to_owned()).collect();
        let list = match items.iter().find(|item| item.contains(',')) {
            Some(item) => {
                Err(format!("the item {item:?} contains a comma; give its parts as separate items"))
            }
            None => Ok(items.join(",")),
        };
        self.0.insert(name, list);
    }

    /// Sets a flag to a list of `key=value`.
    pub fn set_pairs(
        &mut self,
        name: &'static str,
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        self.set_list(name, pairs.into_iter().map(|(key, value)| format!("{}={value}", key.as_ref())));
    }

    /// Sets a flag that counts `unit`s of time.
    pub fn set_in_units(&mut self, name: &'static str, value: Duration, unit: Duration) {
        let count = match value.as_nanos() % unit.as_nanos() {
            0 => Ok((value.as_nanos() / unit.as_nanos()).to_string()),
            _ => Err(format!("{value:?} is no multiple of {unit:?}")),
        };
        self.0.insert(name, count);
    }

    /// Checks the flags like the keys of a config file. The environment has no effect.
    ///
    /// # Errors
    /// The flag that is invalid, and the reason.
    pub fn load(&self) -> Result<(Config, Vec<Notice>), InvalidConfig> {
        let word = |(name, value): (&&str, &Result<String, String>)| match value {
            Ok(value) => Ok(format!("--{name}={value}")),
            Err(reason) => Err(InvalidConfig::verify(format!("--{name}: {reason}"))),
        };
        let words: Vec<String> = self.0.iter().map(word).collect::<Result<_, _>>()?;
        let parsed = args::parse(&words).map_err(|error| InvalidConfig { show_usage: false, ..error })?;
        let (settings, mut notices) = (Settings::new(parsed.set, true), Vec::new());
        let config = Config::from_settings(&settings, &mut notices)?;
        validate::check(&config, &settings, &mut notices)?;
        Ok((config, notices))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    #[derive(Default)]
    struct Typed {
        flags: Flags,
    }

    #[allow(dead_code, unreachable_pub, reason = "the tests call one setter of each type")]
    impl Typed {
        setters!();
    }

    #[test]
    fn each_type_reaches_the_configuration() {
        let typed = Typed::default()
            .name("a")
            .data_dir(std::path::Path::new("/no/such, directory"))
            .election_timeout(Duration::from_secs(2))
            .auth_token_ttl(Duration::from_secs(7))
            .backend_batch_interval(Duration::from_micros(1500))
            .backup_to("/backup")
            .backup_retention(Duration::from_secs(7200))
            .pre_vote(false)
            .max_concurrent_streams(9)
            .snapshot_count(11)
            .quota_backend_bytes(-1)
            .cors(["http://a", "http://b"])
            .listen_peer_urls(["http://127.0.0.1:1"])
            .initial_cluster([("a", "http://127.0.0.1:1"), ("b", "http://127.0.0.1:2")])
            .initial_cluster_state(words::InitialClusterState::Existing)
            .feature_gates([("LeaseCheckpoint", true)]);
        let (c, _) = typed.flags.load().unwrap();
        assert_eq!(c.wal_dir.to_str(), Some("/no/such, directory/member/wal"));
        assert_eq!((c.election_timeout.as_millis(), c.auth_token_ttl.as_secs()), (2000, 7));
        assert_eq!(
            (c.backend_batch_interval.as_micros(), c.backup.unwrap().retention.as_secs()),
            (1500, 7200)
        );
        assert_eq!((c.max_concurrent_streams, c.snapshot_count, c.quota_backend_bytes), (9, 11, None));
        assert_eq!(c.cors, ["http://a", "http://b"]);
        assert_eq!(c.initial_cluster, "a=http://127.0.0.1:1,b=http://127.0.0.1:2");
        assert!(!c.pre_vote && c.join_existing && c.feature_gates.enabled("LeaseCheckpoint"));
    }

    #[test]
    fn an_invalid_value_names_its_flag() {
        let new = Typed::default;
        for (typed, expected) in [
            (new().data_dir(OsStr::from_bytes(b"\xff")), r#"--data-dir: "\xFF" is not UTF-8"#),
            (new().cors(["a,b"]), r#"--cors: the item "a,b" contains a comma"#),
            (
                new().heartbeat_interval(Duration::from_micros(1500)),
                "--heartbeat-interval: 1.5ms is no multiple of 1ms",
            ),
            (new().corrupt_check_time(Duration::MAX), "for flag -corrupt-check-time"),
            (new().listen_peer_urls(["a:1"]), "for flag -listen-peer-urls: URL scheme must be"),
            (
                new().election_timeout(Duration::from_millis(200)),
                "--election-timeout[200ms] should be at least",
            ),
        ] {
            let error = typed.flags.load().unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("Usage"), "{error}");
        }
    }
}
