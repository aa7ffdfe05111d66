//! Output of `--help` and `--version`.

use std::fmt::Write as _;

use super::flags::{Flag, Kind, Support, sections};
use super::{ETCD_VERSION, VERSION};

/// Usage text, printed to stderr after an error in the command line.
pub const USAGE: &str = "Usage:

  stanchion [flags]
    Start a member. Every flag of etcd's server is taken, with one dash or two,
    and as an environment variable ETCD_<FLAG>.

  stanchion --version
    Show the version.

  stanchion -h | --help | help [COMMAND]
    Show all flags, or the help of a command.

  stanchion --config-file
    Path to the server configuration file. Note that if a configuration file is
    provided, other command line flags and environment variables will be ignored.

  stanchion init NAME=HOST...
    Write the certificates, secrets and settings of a cluster for production.

  stanchion demo-cluster
    Start three members on this machine, for a first look or for tests. With
    --help it shows its own flags.

  stanchion standby --from URL
    Keep a copy of a cluster up to date from its backup, and serve reads from
    it. With --help it shows its own flags.

  stanchion gateway start
    Forward TCP connections to the members of a cluster. With --help it shows
    its own flags.

  stanchion grpc-proxy start
    Serve many clients with shared watches and cached reads. With --help it
    shows its own flags.

  stanchion ctl COMMAND
    Run a client command, as etcdctl does.

  stanchion util COMMAND
    Run a command on the files of a stopped member, as etcdutl does.
";

/// Returns the usage text and all flags with their defaults.
pub(crate) fn text() -> String {
    let mut out = String::from(USAGE);
    for section in sections() {
        let _ = write!(out, "\n{}:\n", section.title);
        for flag in section.flags {
            let _ = write!(out, "  --{}\n    {}{}\n", heading(flag), flag.help, remark(flag));
        }
    }
    out
}

fn heading(flag: &Flag) -> String {
    match (flag.kind, flag.default) {
        (Kind::Text | Kind::Word(_) | Kind::List | Kind::Urls | Kind::Gates, default) => {
            format!("{} '{default}'", flag.name)
        }
        (_, default) => format!("{} {default}", flag.name),
    }
}

/// Returns the note that `--help` adds for a flag without full support.
pub(crate) fn remark(flag: &Flag) -> String {
    match flag.support {
        Support::Full => String::new(),
        Support::Renamed(successor) => format!("Former name of --{successor}."),
        Support::Gate(gate) => format!("Former name of the feature gate {gate}."),
        Support::Implies(successor, value) => format!("Former form of --{successor}={value}."),
        Support::OnlyWithData(_) => " (no effect on a member with data; a new member refuses it)".to_owned(),
        Support::NoEffect(reason) => format!(" (no effect: {reason})"),
    }
}

/// Returns the version and commit of this program, then etcd's four lines. Tools search for `etcd Version: `.
pub(crate) fn version() -> String {
    format!(
        "{VERSION}\netcd Version: {ETCD_VERSION}\nGit SHA: {VERSION}\nGo Version: none (Rust)\nGo OS/Arch: {}/{}\n",
        std::env::consts::OS,
        match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_names_this_program_and_then_etcd() {
        assert!(version().starts_with(&format!("{VERSION}\netcd Version: {ETCD_VERSION}\n")));
    }

    #[test]
    fn flags_without_full_support_are_marked() {
        let text = text();
        let help_of = |flag: &str| {
            let at = text.find(&format!("  --{flag} ")).unwrap_or_else(|| panic!("{flag} is missing"));
            text[at..].lines().nth(1).unwrap().to_owned()
        };
        assert_eq!(help_of("experimental-memory-mlock"), "    Former name of --memory-mlock.");
        assert!(help_of("proxy-dial-timeout").ends_with("(no effect: the v2 proxy is not available)"));
        assert!(!help_of("data-dir").contains("no effect"));
        assert!(
            ["init", "demo-cluster", "standby", "gateway", "grpc-proxy", "ctl", "util"]
                .iter()
                .all(|tool| text.contains(&format!("stanchion {tool}")))
        );
    }
}
