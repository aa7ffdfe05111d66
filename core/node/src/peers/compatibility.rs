//! Version check before a member joins a running cluster.
//!
//! This module asks the members for the cluster version and compares it with this release. The list of
//! members comes from `joining`.

use std::time::Duration;

use stanchion_peer::{Asker, MemberInfo};
use stanchion_replica::version::Version;

use super::join_error::{JoinError, Joinable};

/// Timeout for a version request to one member.
const VERSION_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests the cluster version from the other members and checks that this release can join.
///
/// # Errors
/// [`JoinError::Version`], [`JoinError::NoVersion`].
pub(super) async fn check(asker: &Asker, others: &[&MemberInfo]) -> Result<(), JoinError> {
    let asker = asker.within(VERSION_TIMEOUT);
    let joinable = Joinable::new(downgrade_is_on(&asker, others).await);
    let mut reported = Vec::new();
    for member in others {
        if let Some(version) = version_of(&asker, member).await {
            reported.push((member.id, version));
        }
    }
    judge(joinable, &reported)
}

/// Asks the members one after the other whether a downgrade is enabled. The first response counts; without
/// any, the result is `false`.
async fn downgrade_is_on(asker: &Asker, others: &[&MemberInfo]) -> bool {
    for url in others.iter().flat_map(|member| &member.peer_urls) {
        match asker.downgrade_enabled(url).await {
            Ok(on) => return on,
            Err(error) => tracing::debug!(url, %error, "failed to ask about a downgrade"),
        }
    }
    false
}

/// Requests the cluster version from a member. Tries its peer URLs in order.
async fn version_of(asker: &Asker, member: &MemberInfo) -> Option<String> {
    for url in &member.peer_urls {
        match asker.version(url).await {
            Ok(info) => return Some(info.etcdcluster),
            Err(error) => tracing::debug!(url, %error, "failed to get the version of a member"),
        }
    }
    None
}

/// Checks the reported cluster versions. At least one member must report a valid version, and no version may
/// be outside the range. Members that are down or do not know the version yet are skipped.
fn judge(joinable: Joinable, reported: &[(u64, String)]) -> Result<(), JoinError> {
    let mut known = false;
    for (id, text) in reported {
        let id = format!("{id:x}");
        let Some(cluster) = Version::parse(text) else {
            tracing::warn!(
                "remote-member-id" = id,
                "remote-member-cluster-version" = text,
                "failed to parse cluster version of remote member"
            );
            continue;
        };
        let range = joinable.range();
        if cluster < *range.start() {
            tracing::warn!(
                "remote-member-id" = id,
                "remote-member-cluster-version" = text,
                "minimum-cluster-version-supported" = range.start().full(),
                "cluster version of remote member is not compatible; too low"
            );
        } else if cluster > *range.end() {
            tracing::warn!(
                "remote-member-id" = id,
                "remote-member-cluster-version" = text,
                "maximum-cluster-version-supported" = range.end().full(),
                "cluster version of remote member is not compatible; too high"
            );
        } else {
            known = true;
            continue;
        }
        return Err(JoinError::Version { cluster, joinable });
    }
    if known { Ok(()) } else { Err(JoinError::NoVersion) }
}

#[cfg(test)]
mod tests {
    use stanchion_member::ETCD_VERSION;

    use super::*;

    fn reported(versions: &[&str]) -> Vec<(u64, String)> {
        versions.iter().zip(1..).map(|(version, id)| (id, (*version).to_owned())).collect()
    }

    fn judged(downgrading: bool, versions: &[&str]) -> Result<(), JoinError> {
        judge(Joinable::new(downgrading), &reported(versions))
    }

    fn own() -> Version {
        Version::parse(ETCD_VERSION).unwrap()
    }

    fn above() -> String {
        Version { minor: own().minor + 1, ..own() }.full()
    }

    fn refused(downgrading: bool, versions: &[&str]) -> String {
        match judged(downgrading, versions) {
            Err(error @ JoinError::Version { .. }) => error.to_string(),
            other => panic!("{versions:?}: {other:?}"),
        }
    }

    #[test]
    fn a_member_joins_clusters_from_3_0_to_its_own_version() {
        for version in ["3.0.0", "3.4.0", "3.6.0", &own().full()] {
            assert!(judged(false, &[version]).is_ok(), "{version}");
        }
        for (version, advice) in [
            ("2.3.0", "upgrade the members of the cluster first"),
            (above().as_str(), "start a release that is at least as new as the cluster"),
            ("4.0.0", "start a release that is at least as new as the cluster"),
        ] {
            let said = refused(false, &[version]);
            assert!(said.starts_with("incompatible with current running cluster: "), "{said}");
            assert!(said.ends_with(advice), "{said}");
        }
        let said = refused(false, &["4.0.0"]);
        assert!(
            said.contains(&format!("its version is 4.0, this member can join 3.0 to {}", own())),
            "{said}"
        );
    }

    #[test]
    fn one_incompatible_member_prevents_joining() {
        let own = own().full();
        assert!(
            judged(false, &["not_decided", &own, "no version"]).is_ok(),
            "who does not know is passed over"
        );
        for versions in [[&own, "4.0.0"], ["4.0.0", &own], [&own, "2.3.0"]] {
            refused(false, &versions);
        }
    }

    #[test]
    fn joining_requires_a_known_cluster_version() {
        for versions in [&[][..], &["not_decided"], &["", "v3.7.0", "3"]] {
            let judged = judged(false, versions);
            assert!(matches!(judged, Err(JoinError::NoVersion)), "{versions:?}: {judged:?}");
        }
    }

    #[test]
    fn only_the_target_release_joins_during_a_downgrade() {
        assert!(judged(true, &[&above()]).is_ok());
        for version in [own().full(), own().one_below().unwrap().full(), "4.0.0".to_owned()] {
            let said = refused(true, &[&version]);
            assert!(said.contains("a downgrade is under way"), "{said}");
        }
    }
}
