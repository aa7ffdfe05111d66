//! Versions of the cluster and of the database file, and the rules for changing them.
//!
//! The rules are pure functions. The [supervisor](crate::supervisor) applies them.

pub use stanchion_api::version::Version;

/// Versions that a leader knows.
#[derive(Clone, Copy, Debug)]
pub struct Known {
    /// Agreed cluster version.
    pub cluster: Option<Version>,
    /// Lowest version of all members; `None` if one of them is unknown.
    pub lowest_member: Option<Version>,
    /// Highest version of all members; `None` if one of them is unknown.
    pub highest_member: Option<Version>,
    /// Target of the current downgrade.
    pub downgrade: Option<Version>,
}

/// Cluster version that the leader should propose; `None` for no change. It rises to the lowest member's
/// version. During a downgrade it falls by one minor version, to the target.
#[must_use]
pub fn next_cluster_version(known: Known) -> Option<Version> {
    let Known { cluster, lowest_member, downgrade, .. } = known;
    match (cluster, downgrade) {
        (None, _) => Some(lowest_member.unwrap_or(Version::LOWEST)),
        (Some(now), Some(target)) => (now.one_below() == Some(target)).then_some(target),
        (Some(now), None) => lowest_member.filter(|lowest| lowest.major == now.major && *lowest > now),
    }
}

/// Whether a downgrade is complete: the cluster version and all members are at the target.
#[must_use]
pub fn downgrade_is_over(known: Known) -> bool {
    let Known { cluster, lowest_member, highest_member, downgrade } = known;
    downgrade.is_some()
        && [cluster, lowest_member, highest_member].iter().all(|version| *version == downgrade)
}

/// Storage version that fits the cluster version; `None` for no change. `Some(None)` removes the version,
/// because files of 3.5 have none.
#[must_use]
pub fn next_storage_version(cluster: Option<Version>, stored: Option<Version>) -> Option<Option<Version>> {
    let cluster = cluster?;
    if cluster < Version::NAMED_STORAGE {
        // Only a downgrade from 3.6 returns the file to the form of 3.5.
        return (stored.is_some() && Version::NAMED_STORAGE.one_below() == Some(cluster)).then_some(None);
    }
    (stored != Some(cluster)).then_some(Some(cluster))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v(text: &str) -> Version {
        Version::parse(text).unwrap()
    }

    fn known(cluster: &str, lowest: &str, downgrade: &str) -> Known {
        let read = Version::parse;
        Known {
            cluster: read(cluster),
            lowest_member: read(lowest),
            highest_member: read(lowest),
            downgrade: read(downgrade),
        }
    }

    #[test]
    fn the_cluster_follows_its_lowest_member_upwards() {
        assert_eq!(next_cluster_version(known("", "3.7", "")), Some(v("3.7")));
        assert_eq!(next_cluster_version(known("", "", "")), Some(Version::LOWEST));
        assert_eq!(next_cluster_version(known("3.5", "3.7", "")), Some(v("3.7")));
        for stays in
            [known("3.7", "3.7", ""), known("3.7", "3.6", ""), known("3.6", "", ""), known("3.7", "4.0", "")]
        {
            assert_eq!(next_cluster_version(stays), None, "{stays:?}");
        }
    }

    #[test]
    fn a_downgrade_lowers_by_one_and_ends_when_all_run_the_target() {
        assert_eq!(next_cluster_version(known("3.7", "3.7", "3.6")), Some(v("3.6")));
        assert_eq!(next_cluster_version(known("3.6", "3.7", "3.6")), None);
        assert_eq!(next_cluster_version(known("3.7", "3.7", "3.5")), None);
        assert!(!downgrade_is_over(known("3.6", "3.7", "3.6")));
        assert!(downgrade_is_over(known("3.6", "3.6", "3.6")));
        assert!(!downgrade_is_over(known("3.6", "3.6", "")));
        let first_of_several = Known { highest_member: Some(v("3.7")), ..known("3.6", "3.6", "3.6") };
        assert!(!downgrade_is_over(first_of_several));
        assert_eq!(next_cluster_version(first_of_several), None);
    }

    #[test]
    fn storage_follows_the_cluster_and_3_5_has_no_name() {
        assert_eq!(next_storage_version(None, None), None);
        assert_eq!(next_storage_version(Some(v("3.7")), None), Some(Some(v("3.7"))));
        assert_eq!(next_storage_version(Some(v("3.6")), Some(v("3.7"))), Some(Some(v("3.6"))));
        assert_eq!(next_storage_version(Some(v("3.7")), Some(v("3.7"))), None);
        assert_eq!(next_storage_version(Some(v("3.5")), Some(v("3.6"))), Some(None));
        assert_eq!(next_storage_version(Some(v("3.5")), None), None);
        assert_eq!(next_storage_version(Some(v("3.0")), Some(v("3.7"))), None);
    }
}
