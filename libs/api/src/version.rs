//! Versions of the cluster and of the database file, as in `ClusterVersionSetRequest` and `DowngradeRequest`.

use std::fmt;

/// A minor release. Patch versions are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// Major version.
    pub major: u64,
    /// Minor version.
    pub minor: u64,
}

impl Version {
    /// Lowest possible cluster version. It applies while a member's version is unknown.
    pub const LOWEST: Version = Version { major: 3, minor: 0 };
    /// First version that stores its number in the database file.
    pub const NAMED_STORAGE: Version = Version { major: 3, minor: 6 };

    /// Parses `3.7` or `3.7.1` and ignores the patch version. `None` if the text is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Version> {
        let number = |part: &str| -> Option<u64> {
            // `parse` alone would accept a sign.
            part.bytes().all(|byte| byte.is_ascii_digit()).then(|| part.parse().ok()).flatten()
        };
        let mut parts = text.split('.');
        let version = Version { major: number(parts.next()?)?, minor: number(parts.next()?)? };
        if let Some(patch) = parts.next() {
            number(patch)?;
        }
        parts.next().is_none().then_some(version)
    }

    /// Stored and proposed form, such as `3.7.0`.
    #[must_use]
    pub fn full(self) -> String {
        format!("{self}.0")
    }

    /// Previous minor release with the same major version.
    #[must_use]
    pub fn one_below(self) -> Option<Version> {
        self.minor.checked_sub(1).map(|minor| Version { minor, ..self })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
