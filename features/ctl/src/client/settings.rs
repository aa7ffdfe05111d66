//! Settings of a command. Flags take precedence over environment variables and defaults.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use serde_json::Value;
use stanchion_observe::duration;

use crate::args;
use crate::client::log::{self, Level};
use crate::failure::Failure;
use crate::numbers;

const PREFIX: &str = "ETCDCTL_";
/// Environment variables that other modules read.
const OTHERS: [&str; 2] = ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

/// Type of a flag's value.
pub(crate) trait Setting: Clone {
    /// Parses the value. Returns `None` if `text` is invalid.
    fn read(text: &str) -> Option<Self>;
    /// Parses the value of an environment variable.
    fn of_variable(value: &OsStr) -> Result<Option<Self>, NotText> {
        value.to_str().map(Self::read).ok_or(NotText)
    }
    /// Formats the value like Go.
    fn shown(&self) -> String;
}

/// Error: the value is not UTF-8.
#[derive(Debug)]
pub(crate) struct NotText;

/// A path.
impl Setting for OsString {
    fn read(text: &str) -> Option<OsString> {
        Some(text.into())
    }
    fn of_variable(value: &OsStr) -> Result<Option<OsString>, NotText> {
        Ok(Some(value.to_owned()))
    }
    fn shown(&self) -> String {
        self.display().to_string()
    }
}

impl Setting for String {
    fn read(text: &str) -> Option<String> {
        Some(text.to_owned())
    }
    fn shown(&self) -> String {
        self.clone()
    }
}

impl Setting for bool {
    fn read(text: &str) -> Option<bool> {
        crate::args::go_bool(text).ok()
    }
    fn shown(&self) -> String {
        self.to_string()
    }
}

/// A number of bytes.
impl Setting for i64 {
    fn read(text: &str) -> Option<i64> {
        numbers::size(text).ok()
    }
    fn shown(&self) -> String {
        self.to_string()
    }
}

impl Setting for Duration {
    fn read(text: &str) -> Option<Duration> {
        time(text).ok()
    }
    fn shown(&self) -> String {
        format_time(*self)
    }
}

impl Setting for Vec<String> {
    fn read(text: &str) -> Option<Vec<String>> {
        Some(text.split(',').map(str::to_owned).collect())
    }
    fn shown(&self) -> String {
        format!("[{}]", self.join(","))
    }
}

/// Parses a duration such as `1m30s`. Negative durations become zero.
pub(crate) fn time(text: &str) -> Result<Duration, String> {
    duration::parse(text).map(|nanos| Duration::from_nanos(nanos.try_into().unwrap_or_default()))
}

/// Formats a duration like Go: `1m30s`, `2.054344ms`.
pub(crate) fn format_time(duration: Duration) -> String {
    duration::format(duration.as_nanos().try_into().unwrap_or(i64::MAX))
}

/// Reads settings from flags and environment variables.
#[derive(Debug)]
pub(crate) struct Sources {
    variables: BTreeMap<String, OsString>,
    /// The error about a variable that is not UTF-8.
    undecodable: Option<Failure>,
    /// All effective settings, for `--debug`.
    effective: Vec<String>,
}

impl Sources {
    /// Creates the sources. `variables` is the environment; variables of other programs are ignored.
    pub(crate) fn new(variables: impl Iterator<Item = (OsString, OsString)>) -> Sources {
        let named = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let own = named.filter(|(name, _)| name.starts_with(PREFIX) && !OTHERS.contains(&name.as_str()));
        Sources { variables: own.collect(), undecodable: None, effective: Vec::new() }
    }

    /// Returns the value of the setting `name`.
    pub(crate) fn take<T: Setting>(&mut self, name: &str, flag: Option<&T>, default: T) -> T {
        let variable = format!("{PREFIX}{}", name.to_uppercase().replace('-', "_"));
        let value = match (flag, self.variables.remove(&variable)) {
            (Some(flag), _) => flag.clone(),
            // As in etcd's client, an empty or invalid variable is ignored.
            (None, Some(text)) if !text.is_empty() => {
                let read = T::of_variable(&text).unwrap_or_else(|NotText| {
                    self.undecodable = self.undecodable.take().or(args::text(&variable, &text).err());
                    None
                });
                read.unwrap_or(default)
            }
            (None, _) => default,
        };
        self.effective.push(format!("{variable}={}", value.shown()));
        value
    }

    /// Reports unknown variables. Returns the effective settings, one per line.
    pub(crate) fn finish(self) -> Result<Vec<String>, Failure> {
        if let Some(failure) = self.undecodable {
            return Err(failure);
        }
        for (name, value) in self.variables {
            let text = format!("{name}={}", value.display());
            let field = ("environment-variable", Value::from(text));
            log::line(Level::Warn, "", "flags/flag.go:94", "unrecognized environment variable", &[field]);
        }
        Ok(self.effective)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    fn sources(variables: &[(&str, &str)]) -> Sources {
        Sources::new(variables.iter().map(|&(name, value)| (name.into(), value.into())))
    }

    #[test]
    fn a_flag_is_taken_before_the_default_and_a_variable_between() {
        let mut from = sources(&[("ETCDCTL_DIAL_TIMEOUT", "7s"), ("ETCDCTL_HEX", "nonsense"), ("HOME", "/")]);
        assert_eq!(from.take("dial-timeout", None, Duration::ZERO), Duration::from_secs(7));
        assert!(!from.take("hex", None, false));
        assert_eq!(from.take("user", Some(&"a".to_owned()), String::new()), "a");
        assert_eq!(from.take("max-request-bytes", None, 3), 3);
        let effective =
            ["ETCDCTL_DIAL_TIMEOUT=7s", "ETCDCTL_HEX=false", "ETCDCTL_USER=a", "ETCDCTL_MAX_REQUEST_BYTES=3"];
        assert_eq!(from.finish().unwrap(), effective);
    }

    #[test]
    fn a_flag_overrides_its_variable() {
        let mut from = sources(&[("ETCDCTL_USER", "a")]);
        assert_eq!(from.take("user", Some(&"b".to_owned()), String::new()), "b");
        assert_eq!(from.finish().unwrap(), ["ETCDCTL_USER=b"]);
    }

    #[test]
    fn paths_are_bytes_and_other_variables_are_text() {
        let name = OsStr::from_bytes(b"caf\xe9");
        let variables =
            || [("ETCDCTL_CERT", name), ("TITLE", name)].map(|(key, value)| (key.into(), value.into()));
        let mut from = Sources::new(variables().into_iter());
        assert_eq!(from.take("cert", None, OsString::new()), name);
        assert!(from.finish().is_ok());

        let mut from = Sources::new(variables().into_iter());
        from.take("cert", None, String::new());
        let reason = "Error: ETCDCTL_CERT must be UTF-8, but is \"caf\\xe9\"; convert it to UTF-8\n";
        assert_eq!(from.finish().unwrap_err().to_string(), reason);
    }
}
