//! Configuration of the server from command line, environment and config file, with etcd's names, precedence and
//! errors.
//!
//! With a config file, all other flags and variables are ignored, except `--hold-cluster-version`. Otherwise, a flag and its
//! variable are alternatives, and setting both is an error. The result is a typed [`Config`]; no other crate reads flags.
//! [`load`] depends only on its arguments, not on the environment of the process.
//!
//! The build script writes a typed setter for each flag, for the builder of an embedded member. `former.rs` translates the
//! flags of earlier releases.

mod advertise;
mod args;
mod auto_join;
mod directory;
mod env;
mod file;
mod flags;
mod former;
mod gates;
mod help;
pub mod initial;
mod machine;
mod members;
mod reference;
mod setters;
mod settings;
mod similar;
mod stray;
#[cfg(test)]
mod table;
#[cfg(test)]
mod testing;
mod text;
mod tls;
mod typed;
mod validate;
mod value;

use std::fmt;
use std::path::Path;

pub use auto_join::read_member_list;
pub use gates::{FeatureGates, GATES, Stage};
pub use help::USAGE;
pub use members::confirm_advertised;
pub use reference::{Described, described, reference};
pub use setters::{Flags, words};
pub use stanchion_member::ETCD_VERSION;
pub use stanchion_observe::duration::format as format_duration;
pub use stanchion_replica::membership::Endpoint;
pub use text::Invocation;
pub use typed::{AutoCompaction, Backup, Config, Discovery};

use settings::Settings;
use value::Value;

/// Version and commit of this program, for example `stanchion-0.1.0-49cb337d1f00`. Debug builds name no commit.
pub const VERSION: &str = env!("STANCHION_VERSION");

const HOLD: &str = "hold-cluster-version";

/// Error that prevents the process from starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidConfig {
    /// etcd's error message.
    pub message: String,
    /// Additional fields of the log line.
    pub fields: Vec<(&'static str, String)>,
    /// Exit code: 2 for an invalid command line, otherwise 1.
    pub exit_code: i32,
    /// Whether to print the error and the usage to stderr instead of logging it.
    pub show_usage: bool,
}

impl InvalidConfig {
    fn usage(message: impl Into<String>) -> Self {
        Self { message: message.into(), fields: Vec::new(), exit_code: 2, show_usage: true }
    }

    fn fatal(message: impl Into<String>) -> Self {
        Self { message: message.into(), fields: Vec::new(), exit_code: 1, show_usage: false }
    }

    /// Creates the error for a failed check of the complete configuration.
    fn verify(error: impl Into<String>) -> Self {
        Self::fatal("failed to verify flags").with("error", error.into())
    }

    fn with(mut self, key: &'static str, value: impl Into<String>) -> Self {
        self.fields.push((key, value.into()));
        self
    }
}

impl fmt::Display for InvalidConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        for (key, value) in &self.fields {
            write!(f, "; {key}: {value}")?;
        }
        if self.show_usage { write!(f, "\n{USAGE}") } else { Ok(()) }
    }
}

impl std::error::Error for InvalidConfig {}

/// Message to log once logging has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Whether the level is warning instead of info.
    pub warning: bool,
    /// etcd's message.
    pub message: String,
    /// Fields of the log line in order.
    pub fields: Vec<(&'static str, String)>,
}

impl Notice {
    fn info(message: impl Into<String>) -> Self {
        Self { warning: false, message: message.into(), fields: Vec::new() }
    }

    fn warn(message: impl Into<String>) -> Self {
        Self { warning: true, message: message.into(), fields: Vec::new() }
    }

    fn with(mut self, key: &'static str, value: impl Into<String>) -> Self {
        self.fields.push((key, value.into()));
        self
    }
}

/// Action requested by the command line.
#[derive(Debug)]
pub enum Command {
    /// Start a member.
    Serve {
        /// Validated configuration.
        config: Box<Config>,
        /// Messages to log first.
        notices: Vec<Notice>,
    },
    /// Print this text to stdout and exit with code 0.
    Print(String),
}

/// Loads the configuration from `args` (without the program name) and the environment variables `vars`.
///
/// # Errors
/// A [`InvalidConfig`] with etcd's message and exit code.
pub fn load(args: &[String], vars: &[(String, String)]) -> Result<Command, InvalidConfig> {
    let parsed = args::parse(args)?;
    if parsed.help {
        return Ok(Command::Print(help::text()));
    }
    if parsed.set.contains(&("version", Value::Bool(true))) {
        return Ok(Command::Print(help::version()));
    }
    let mut notices = Vec::new();
    let settings = match config_file(&parsed, vars) {
        Some(path) => {
            notices.push(
                Notice::info(
                    "loaded server configuration, other configuration command line flags and environment variables \
                     will be ignored if provided",
                )
                .with("path", path.clone()),
            );
            let file = read_file(Path::new(&path))?;
            if file.set.is_empty() {
                notices.push(Notice::warn("the config file sets nothing; all settings have their defaults"));
            }
            if !file.unknown.is_empty() {
                notices.push(
                    Notice::warn("unknown keys in the config file are ignored")
                        .with("keys", file.unknown.join(", ")),
                );
            }
            let given = held(&parsed, vars, &mut notices)?.into_iter().chain(file.set).collect();
            Settings::new(as_in_etcd(given, &mut notices), true)
        }
        None => {
            let is_given = |flag: &str| parsed.set.iter().any(|(set, _)| *set == flag);
            let mut vars = vars.to_vec();
            // Packages and images set this variable, so the flag overrides it.
            if is_given(HOLD) {
                vars.retain(|(name, _)| *name != flags::env_name(HOLD));
            }
            let from_env = env::apply(&vars, is_given, &mut notices)?;
            let given = parsed.set.into_iter().chain(from_env).collect();
            Settings::new(as_in_etcd(given, &mut notices), false)
        }
    };
    if let Some(word) = parsed.positional.first() {
        return Err(InvalidConfig::verify(format!("{word:?} is not a valid flag")));
    }
    let config = Config::from_settings(&settings, &mut notices)?;
    validate::check(&config, &settings, &mut notices)?;
    Ok(Command::Serve { config: Box::new(config), notices })
}

/// Returns `--hold-cluster-version` from the command line or the environment. Packages and images set it for a config file that
/// was written for etcd. The file can override it.
fn held(
    parsed: &args::Args,
    vars: &[(String, String)],
    notices: &mut Vec<Notice>,
) -> Result<Vec<(&'static str, Value)>, InvalidConfig> {
    let variable: Vec<_> = vars.iter().filter(|(name, _)| *name == flags::env_name(HOLD)).cloned().collect();
    let mut set = env::apply(&variable, |_| false, notices)?;
    set.extend(parsed.set.iter().filter(|(name, _)| *name == HOLD).cloned());
    Ok(set)
}

/// Translates former flags, and replaces empty lists of URLs by their defaults.
fn as_in_etcd(given: Vec<(&'static str, Value)>, notices: &mut Vec<Notice>) -> Vec<(&'static str, Value)> {
    let mut set = former::translate(given, notices);
    for (name, value) in &mut set {
        let urls =
            flags::find(name).filter(|flag| flag.kind == flags::Kind::Urls && !flag.default.is_empty());
        if let (Some(flag), Value::List(list)) = (urls, value)
            && list.is_empty()
        {
            list.push(flag.default.to_owned());
        }
    }
    set
}

fn config_file(parsed: &args::Args, vars: &[(String, String)]) -> Option<String> {
    let from_flag = parsed.set.iter().find_map(|(name, value)| match value {
        Value::Text(path) if *name == "config-file" => Some(path.clone()),
        _ => None,
    });
    let from_env = || vars.iter().find(|(var, _)| var == "ETCD_CONFIG_FILE").map(|(_, path)| path.clone());
    from_flag.or_else(from_env).filter(|path| !path.is_empty())
}

fn read_file(path: &Path) -> Result<file::File, InvalidConfig> {
    /// Maximum size of the config file in bytes.
    const BYTES_MAX: u64 = 16 << 20;
    let place = path.display();
    let parsed = match stanchion_text::read(path, BYTES_MAX) {
        Err(stanchion_text::Error::Io(e)) => return Err(InvalidConfig::verify(format!("open {place}: {e}"))),
        read => read.map_err(|e| e.to_string()).and_then(|text| file::parse(&text)),
    };
    parsed.map_err(|e| InvalidConfig::verify(format!("{place}: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_held_also_with_a_config_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let is_held = |text: &str, args: &[String], variable: &str| {
            std::fs::write(&file, text).unwrap();
            let vars = [
                ("ETCD_CONFIG_FILE", file.path().to_str().unwrap()),
                ("ETCD_HOLD_CLUSTER_VERSION", variable),
            ];
            let loaded = load(args, &vars.map(|(name, value)| (name.to_owned(), value.to_owned())));
            matches!(loaded.unwrap(), Command::Serve { config, .. } if config.hold_cluster_version)
        };
        assert!(!is_held("name: a", &[], ""));
        assert!(is_held("name: a", &[], "true"));
        assert!(is_held("name: a", &["--hold-cluster-version".to_owned()], ""));
        assert!(!is_held("hold-cluster-version: false", &[], "true"));
    }

    #[test]
    fn the_flag_that_holds_the_version_overrides_its_variable() {
        for is_held in [true, false] {
            let flag = format!("--hold-cluster-version={is_held}");
            let (config, _) = testing::run_with(&[&flag], &[("ETCD_HOLD_CLUSTER_VERSION", "true")]).unwrap();
            assert_eq!(config.hold_cluster_version, is_held);
        }
    }

    #[test]
    fn a_refusal_says_what_is_wrong() {
        let refusal = InvalidConfig::verify("--heartbeat-interval must be >0 (set to 0ms)");
        assert_eq!(
            refusal.to_string(),
            "failed to verify flags; error: --heartbeat-interval must be >0 (set to 0ms)"
        );
        let usage = InvalidConfig::usage("flag provided but not defined: -x").to_string();
        assert!(usage.starts_with("flag provided but not defined: -x\nUsage:"), "{usage}");
    }
}
