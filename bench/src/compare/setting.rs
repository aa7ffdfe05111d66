//! The network and the disks of a measured cluster, and the member that gets the requests.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Members that get the requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum At {
    /// The connections are spread over all members.
    #[default]
    All,
    /// The leader at the start of the run.
    Leader,
    /// One follower.
    Follower,
}

/// Conditions of all runs of a comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
pub(crate) struct Setting {
    /// Milliseconds that a relay adds to each round trip between members
    #[arg(long = "round-trip", value_name = "MS", default_value_t = 0)]
    pub(crate) round_trip_ms: u16,
    /// Milliseconds that are added to each sync of a member
    #[arg(long = "sync", value_name = "MS", default_value_t = 0)]
    pub(crate) sync_ms: u16,
    /// Members that get the requests
    #[arg(long, value_enum, default_value_t = At::All)]
    pub(crate) at: At,
}

impl Setting {
    pub(crate) fn has_delays(self) -> bool {
        self.round_trip_ms > 0 || self.sync_ms > 0
    }

    /// Describes the differences from the default. Each part begins with a comma.
    pub(crate) fn words(self) -> String {
        let Setting { round_trip_ms, sync_ms, at } = self;
        let delays = self.has_delays().then(|| format!(", round trip {round_trip_ms} ms, sync {sync_ms} ms"));
        let place = match at {
            At::All => "",
            At::Leader => ", at the leader",
            At::Follower => ", at a follower",
        };
        delays.unwrap_or_default() + place
    }
}

/// The program `tests/conformance/delay`, which starts each member, with its delays.
#[derive(Clone, Debug)]
pub(crate) struct Delay {
    pub(crate) program: PathBuf,
    pub(crate) setting: Setting,
}

impl Delay {
    /// Arguments for a member that advertises the port `relay` and listens at `port`. Its command follows them.
    pub(crate) fn arguments(&self, relay: u16, port: u16) -> [String; 5] {
        [
            format!("-listen=127.0.0.1:{relay}"),
            format!("-target=127.0.0.1:{port}"),
            format!("-round-trip={}ms", self.setting.round_trip_ms),
            format!("-sync={}ms", self.setting.sync_ms),
            "--".to_owned(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unusual_setting_has_words() {
        assert_eq!(Setting::default().words(), "");
        let setting = Setting { round_trip_ms: 20, sync_ms: 5, at: At::Follower };
        assert_eq!(setting.words(), ", round trip 20 ms, sync 5 ms, at a follower");
    }
}
