//! Checks before a member joins or founds a cluster: membership, versions, and whether the member has run
//! before.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use stanchion_api::url::Endpoint;
use stanchion_net::{Place, are_same_places, place_of};
use stanchion_peer::{Asker, MemberInfo};
use stanchion_replica::boot::{Identity, NewCluster};

use super::compatibility;
use super::join_error::JoinError;

/// Timeout for requesting the member list from one URL.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The same timeout when this member founds a new cluster.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(1);

/// Identity and peers of a member that joins, as reported by the running cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// Ids of this member and of the cluster.
    pub identity: Identity,
    /// The other members: id and peer URLs.
    pub others: Vec<(u64, Vec<String>)>,
}

/// Requests the member list from the running cluster with `asker`, and finds this member in it.
///
/// # Errors
/// [`JoinError`].
pub async fn join(asker: &Asker, given: &NewCluster, max_learners: usize) -> Result<Joined, JoinError> {
    let (urls, mut refusal) = (urls_of_others(given), None);
    // A member that cannot apply entries has an old list, so each one is asked.
    for url in &urls {
        let Some((cluster_id, members)) = list(&asker.within(LIST_TIMEOUT), url).await else { continue };
        match find_in(asker, given, max_learners, cluster_id, &members).await {
            Err(error @ (JoinError::Count { .. } | JoinError::Unmatched { .. })) => {
                refusal.get_or_insert(error);
            }
            found => return found,
        }
    }
    Err(refusal.unwrap_or_else(|| JoinError::Silent { urls: Vec::from_iter(urls).join(", ") }))
}

/// Finds this member in the list of a running one.
async fn find_in(
    asker: &Asker,
    given: &NewCluster,
    max_learners: usize,
    cluster_id: u64,
    members: &[MemberInfo],
) -> Result<Joined, JoinError> {
    if members.len() != given.members.len() {
        return Err(JoinError::Count { running: members.len(), given: given.members.len() });
    }
    let mut own = None;
    for member in members {
        let unmatched = || JoinError::Unmatched { id: member.id, urls: member.peer_urls.join(", ") };
        let name = name_in(given, &member.peer_urls).await.ok_or_else(unmatched)?;
        if name == given.name {
            own = Some(member.id);
        }
    }
    let Some(member_id) = own else {
        return Err(JoinError::Unmatched { id: 0, urls: own_urls(given).join(", ") });
    };
    let others: Vec<&MemberInfo> = members.iter().filter(|member| member.id != member_id).collect();
    compatibility::check(asker, &others).await?;
    let learners = members.iter().filter(|member| member.is_learner).count();
    if learners > max_learners {
        return Err(JoinError::Learners { learners, max: max_learners });
    }
    let others = others.into_iter().map(|member| (member.id, member.peer_urls.clone())).collect();
    Ok(Joined { identity: Identity { member_id, cluster_id }, others })
}

/// Checks that a founding member has not run in the cluster before. If it has, its log is lost, and it must
/// not vote again.
///
/// # Errors
/// [`JoinError::AlreadyBootstrapped`]. Members that do not respond are ignored.
pub async fn check_new(asker: &Asker, given: &NewCluster, member_id: u64) -> Result<(), JoinError> {
    // All at the same time, because members that do not run cost the whole timeout.
    let asker = asker.within(FOUNDING_TIMEOUT);
    let urls = urls_of_others(given);
    let mut lists: FuturesUnordered<_> = urls.iter().map(|url| list(&asker, url)).collect();
    let first = lists.by_ref().filter_map(std::future::ready).next().await;
    match first {
        Some((_, members))
            if members.iter().any(|member| member.id == member_id && !member.client_urls.is_empty()) =>
        {
            Err(JoinError::AlreadyBootstrapped { id: member_id })
        }
        _ => Ok(()),
    }
}

fn own_urls(given: &NewCluster) -> Vec<String> {
    let own = given.members.iter().filter(|(name, _)| *name == given.name);
    own.flat_map(|(_, urls)| urls.clone()).collect()
}

fn urls_of_others(given: &NewCluster) -> BTreeSet<String> {
    let own = own_urls(given);
    let all = given.members.iter().flat_map(|(_, urls)| urls.clone());
    all.filter(|url| !own.contains(url)).collect()
}

/// Requests the member list from one URL.
async fn list(asker: &Asker, url: &str) -> Option<(u64, Vec<MemberInfo>)> {
    match asker.members(url).await {
        Ok((cluster_id, members)) if !members.is_empty() => return Some((cluster_id, members)),
        Ok(_) => tracing::warn!(url, "a member knows no members"),
        Err(error) => tracing::debug!(url, %error, "failed to get the members of the cluster"),
    }
    None
}

/// Finds the name that `--initial-cluster` gives to a member with these URLs. URLs match by text or by
/// resolved address.
async fn name_in(given: &NewCluster, urls: &[String]) -> Option<String> {
    let sorted = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<String>>();
    if let Some((name, _)) = given.members.iter().find(|(_, known)| sorted(known) == sorted(urls)) {
        return Some(name.clone());
    }
    let wanted = resolved(urls).await?;
    for (name, known) in &given.members {
        if resolved(known).await.is_some_and(|known| are_same_places(&known, &wanted)) {
            return Some(name.clone());
        }
    }
    None
}

async fn resolved(urls: &[String]) -> Option<Vec<Place>> {
    let mut places = Vec::new();
    for url in urls {
        places.push(place_of(&Endpoint::parse(url).ok()?).await.ok()?);
    }
    Some(places)
}
