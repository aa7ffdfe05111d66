//! Queries the status and metrics of each member of a cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::time::{Duration, Instant};

use stanchion_client::proto::{Member, MemberListRequest, StatusRequest, StatusResponse};
use stanchion_client::{Client, Error};
use stanchion_member::condition::{self, Condition, Sickness};
use stanchion_replica::membership;
use stanchion_replica::space::disk::FreeSpace;
use tokio::task::JoinSet;

use crate::flows::{self, Flows};
use crate::metrics::Metrics;
use crate::rules::sickness_fact;
use crate::waits::has_condition;

/// Time limit for the response of one member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for the search of a sound or a slow member.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Queries a cluster repeatedly. Connections stay open between the rounds.
#[derive(Debug)]
pub struct Survey {
    client: Client,
    /// Makes the calls that concern no particular member.
    preferred: Client,
    clients: HashMap<String, Client>,
}

/// Results of one round.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// All members, sorted by name.
    pub members: Vec<Seen>,
    /// Configured endpoints at which no member of the cluster answers, with the reason.
    pub unusable: Vec<(String, Silence)>,
    /// End of the round.
    pub at: Instant,
}

/// A member from the cluster's member list, with its own response.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The entry of the member list.
    pub member: Member,
    /// The response, or the reason why there is none.
    pub answer: Result<Answer, Silence>,
}

/// The reason why a member or an endpoint has no usable answer.
#[derive(Clone, Debug)]
pub enum Silence {
    /// The call has failed.
    Failed(Error),
    /// A member of the cluster with this id answers.
    OtherCluster(u64),
    /// The process has the id of this cluster, but another leader and other members, as after `--force-new-cluster`.
    Forked,
    /// A member with this id answers, which the cluster does not list.
    Unlisted(u64),
    /// A gRPC proxy answers, which lists itself instead of the members.
    Proxy,
    /// The member votes without its database.
    OnlyVotes {
        /// Members had different data before.
        is_disputed: bool,
    },
    /// The process runs, and serves no clients yet.
    Starts,
    /// The member has no leader, which it needs to finish its start or to learn of a login.
    WaitsForLeader,
    /// The process is no member yet. The text names what it waits for.
    Waits(String),
    /// The member's metrics show this sickness. It may not know the token of a recent login.
    Sick(Sickness),
    /// A reason without a remedy of its own.
    Other(&'static str),
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Silence::Failed(error) => write!(f, "{error}"),
            Silence::OtherCluster(id) => write!(f, "belongs to another cluster, {id:x}"),
            Silence::Forked => f.write_str("belongs to a second cluster with the same id and another leader"),
            Silence::Unlisted(id) => write!(f, "belongs to {id:x}, which is no longer a member"),
            Silence::Proxy => f.write_str("the endpoint is a gRPC proxy, which does not list the members"),
            Silence::OnlyVotes { .. } => {
                f.write_str("the member has found its database damaged, and only votes")
            }
            Silence::Starts => f.write_str("the process runs, and serves no clients yet"),
            Silence::WaitsForLeader => f.write_str("the member runs, and waits for a leader"),
            Silence::Waits(awaited) => write!(f, "the process runs, and waits for {awaited}"),
            Silence::Sick(sickness) => write!(f, "the member {}", sickness_fact(*sickness)),
            Silence::Other(reason) => f.write_str(reason),
        }
    }
}

/// The response of one member.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The endpoint that has answered.
    pub endpoint: String,
    /// Status of the member, with its header.
    pub status: StatusResponse,
    /// Its metrics, or the reason why they are unavailable.
    pub metrics: Result<Metrics, String>,
}

impl Answer {
    /// Returns the id of the member that has answered.
    pub fn member_id(&self) -> u64 {
        self.status.header.as_ref().map_or(0, |header| header.member_id)
    }

    fn cluster_id(&self) -> u64 {
        self.status.header.as_ref().map_or(0, |header| header.cluster_id)
    }

    /// Returns the quota of the database in bytes. etcd 3.5 reports it only in its metrics.
    pub fn quota(&self) -> Option<i64> {
        let measured = || Some(self.metrics.as_ref().ok()?.value("etcd_server_quota_backend_bytes")? as i64);
        Some(self.status.db_size_quota)
            .filter(|quota| *quota != 0)
            .or_else(measured)
            .filter(|quota| *quota > 0)
    }

    /// Returns the free bytes on the member's disk. etcd and standbys do not report them.
    pub fn disk_free(&self) -> Option<u64> {
        let free = self.metrics.as_ref().ok()?.value("stanchion_disk_free_bytes")? as u64;
        (free > 0 || self.condition().has_full_disk()).then_some(free)
    }

    /// Returns the state of the member's disk, as far as it is known.
    pub fn space(&self) -> FreeSpace {
        match self.disk_free() {
            _ if self.condition().has_full_disk() => FreeSpace::Full,
            Some(free) => FreeSpace::Enough.after(free, self.status.db_size.unsigned_abs()),
            None => FreeSpace::Enough,
        }
    }

    /// Returns the condition that the member reports.
    pub fn condition(&self) -> Condition {
        condition::of_status(&self.status)
    }

    /// Returns the alarms that this member reports, such as `NOSPACE` or `CORRUPT`, with the ids of the
    /// members that raised them. The id is 0 if the cluster does not know which member is wrong.
    pub fn alarms(&self) -> impl Iterator<Item = (u64, &str)> {
        self.condition().alarms.into_iter().map(|alarm| (alarm.member_id, condition::alarm_name(&alarm)))
    }
}

impl Cluster {
    /// Returns the members that have answered.
    pub fn answers(&self) -> impl Iterator<Item = (&Seen, &Answer)> {
        self.members.iter().filter_map(|seen| Some((seen, seen.answer.as_ref().ok()?)))
    }

    /// Tells whether a member answers, or is connected to one that answers. Its client URL may be out of reach, for
    /// example behind a forwarded port.
    pub fn runs(&self, seen: &Seen) -> bool {
        seen.answer.is_ok() || self.members.iter().any(|it| it.is_connected_to(seen) == Some(true))
    }

    /// Returns the ids of two voters that serve and have no connection to each other, as after a swap of their volumes.
    pub fn unconnected_voters(&self) -> Option<[u64; 2]> {
        let serving = self.answers().filter(|(seen, answer)| {
            !seen.member.is_learner && answer.status.leader != 0 && seen.sickness().is_none()
        });
        let voters: Vec<&Seen> = serving.map(|(seen, _)| seen).collect();
        let lacks = |from: &Seen, to: &Seen| from.is_connected_to(to) == Some(false);
        voters.iter().find_map(|&a| {
            let b = voters.iter().find(|&&b| a.member.id < b.member.id && lacks(a, b) && lacks(b, a))?;
            Some([a.member.id, b.member.id])
        })
    }

    /// Returns the members and endpoints at which a second cluster runs.
    pub fn second_cluster(&self) -> Vec<String> {
        let is_other = |reason: &Silence| matches!(reason, Silence::Forked | Silence::OtherCluster(_));
        let members: Vec<&Seen> = self.members.iter().filter(|seen| self.has_left(seen)).collect();
        let is_named = |url: &String| members.iter().any(|seen| seen.member.client_ur_ls.contains(url));
        let endpoints = self.unusable.iter().filter(|(url, reason)| is_other(reason) && !is_named(url));
        let metrics = self.members.iter().filter_map(Seen::metrics);
        let rivals = metrics.flat_map(|it| it.by_label("stanchion_second_cluster_member", "name"));
        let rivals = rivals.map(|(name, _)| name.to_owned());
        let names = members.iter().map(|seen| seen.name());
        let places: BTreeSet<String> =
            names.chain(endpoints.map(|(url, _)| url.clone())).chain(rivals).collect();
        places.into_iter().collect()
    }

    /// Tells whether a second cluster runs in the place of a member. The client URL of a connected one may just mean another
    /// machine here, as `localhost` does.
    fn has_left(&self, seen: &Seen) -> bool {
        match seen.answer {
            Err(Silence::Forked) => true,
            Err(Silence::OtherCluster(_)) => !self.runs(seen),
            _ => false,
        }
    }

    /// Returns the members in the form that the rules of `stanchion_replica` take.
    pub fn membership(&self) -> membership::Cluster {
        let record = |Seen { member, .. }: &Seen| membership::Member {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_ur_ls.clone(),
            client_urls: member.client_ur_ls.clone(),
            is_learner: member.is_learner,
        };
        membership::Cluster::new(self.members.iter().map(record), [])
    }

    /// Returns the names of members as a phrase, such as `a and b`.
    pub fn names(&self, ids: &[u64]) -> String {
        ids.iter().map(|id| self.name(*id)).collect::<Vec<_>>().join(" and ")
    }

    /// Returns the name of a member, or its id if it is not in the list.
    pub fn name(&self, id: u64) -> String {
        self.members.iter().find(|seen| seen.member.id == id).map_or(format!("{id:x}"), Seen::name)
    }

    /// Returns a text for each active alarm, such as `NOSPACE of m1`.
    pub fn alarms(&self) -> Vec<String> {
        let text = |(id, alarm): (u64, &str)| match id {
            0 => alarm.to_owned(),
            _ => format!("{alarm} of {}", self.name(id)),
        };
        let alarms: BTreeSet<String> =
            self.answers().flat_map(|(_, answer)| answer.alarms()).map(text).collect();
        alarms.into_iter().collect()
    }
}

impl Seen {
    /// Returns `leader`, `follower`, `learner`, `no leader` or `down`.
    pub fn role(&self) -> &'static str {
        match self.answer.as_ref().map(|answer| answer.status.leader) {
            Err(_) => "down",
            Ok(0) => "no leader",
            Ok(id) if id == self.member.id => "leader",
            Ok(_) if self.member.is_learner => "learner",
            Ok(_) => "follower",
        }
    }

    /// Returns the member's name, or its id if it has not started yet.
    pub fn name(&self) -> String {
        match self.member.name.as_str() {
            "" => format!("{:x}", self.member.id),
            name => name.to_owned(),
        }
    }

    /// Tells whether the member reports a full disk.
    pub fn has_full_disk(&self) -> bool {
        self.answer.as_ref().is_ok_and(|answer| answer.space() == FreeSpace::Full)
    }

    /// Returns the sickness that the member reports.
    pub fn sickness(&self) -> Option<Sickness> {
        match &self.answer {
            Ok(answer) => answer.condition().sickness,
            Err(Silence::Sick(sickness)) => Some(*sickness),
            Err(_) => None,
        }
    }

    /// Tells whether the member's disk hangs or it is cut off, so that a request may wait without end.
    pub fn is_stuck(&self) -> bool {
        self.sickness().is_some_and(|sickness| sickness != Sickness::SlowLog)
    }

    /// Tells whether the member has set a database aside as `db.disputed`.
    pub fn has_disputed_file(&self) -> bool {
        self.metrics()
            .and_then(|it| it.value("stanchion_disputed_databases"))
            .is_some_and(|count| count > 0.0)
    }

    /// Tells whether raft has a connection to `other`. Returns `None` if the metrics do not say.
    pub(crate) fn is_connected_to(&self, other: &Seen) -> Option<bool> {
        let id = format!("{:x}", other.member.id);
        Some(self.metrics()?.sum("etcd_network_active_peers", ("Remote", &id))? > 0.0)
    }

    /// Returns the metrics, if they could be read.
    pub fn metrics(&self) -> Option<&Metrics> {
        self.answer.as_ref().ok()?.metrics.as_ref().ok()
    }
}

impl Survey {
    /// Creates a survey with the endpoints and credentials of `client`.
    pub fn new(client: &Client) -> Survey {
        let preferred = client.clone();
        Survey { client: client.with_timeout(REQUEST_TIMEOUT), preferred, clients: HashMap::new() }
    }

    /// Creates a survey for one round. It logs in and lists the members at a sound member, if the metrics show one.
    /// All calls wait for the same login, so one member without a leader could otherwise hide the others.
    pub async fn at_sound_member(client: &Client) -> Survey {
        let Some(preferred) = sound_member(client).await else { return Survey::new(client) };
        // A login is a write, so it gets the caller's time limit. After a failure, `ask` repeats it and reports the error.
        drop(preferred.sign_in().await);
        Survey { preferred, ..Survey::new(client) }
    }

    /// Returns the client for calls that concern no particular member.
    pub(crate) fn preferred(&self) -> &Client {
        &self.preferred
    }

    /// Queries all members concurrently. Each is reached at a configured endpoint, or else at its advertised
    /// client URLs.
    pub async fn ask(&mut self) -> Result<Cluster, Silence> {
        let lister = self.preferred.with_timeout(REQUEST_TIMEOUT);
        // A serializable request works even if the cluster has no leader.
        let listed =
            lister.call(&MemberListRequest { linearizable: false }).await.map_err(Silence::Failed)?;
        // No member has the id 0.
        if listed.members.first().is_some_and(|member| member.id == 0) {
            return Err(Silence::Proxy);
        }
        let cluster_id = listed.header.map_or(0, |header| header.cluster_id);
        let endpoints = self.client.endpoints();
        let mut asked = self.ask_at(endpoints.clone(), cluster_id).await;
        let has_answered = |id| asked.iter().any(|(_, it)| it.as_ref().is_ok_and(|it| it.member_id() == id));
        let missing = listed.members.iter().filter(|member| !has_answered(member.id));
        let urls = missing.flat_map(|member| &member.client_ur_ls).filter(|url| !endpoints.contains(url));
        let urls: Vec<String> = urls.cloned().collect();
        let mut untried = Vec::new();
        for url in urls {
            match known_silence(&asked, &url) {
                Some(reason) => asked.push((url, Err(reason))),
                None => untried.push(url),
            }
        }
        asked.extend(self.ask_at(untried, cluster_id).await);
        let ids: Ids = listed.members.iter().map(|member| member.id).collect();
        let of_cluster: Vec<&Answer> = asked.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
        let lists = self.lists_in_doubt(&ids, &of_cluster).await;

        let (mut answers, mut reasons) = (HashMap::new(), HashMap::new());
        for (endpoint, answer) in asked {
            let answer = answer.and_then(|answer| {
                let id = answer.member_id();
                let answer = lists.objection(&ids, id, answer.status.leader).map_or(Ok(answer), Err);
                answers.entry(id).or_insert(answer).as_ref().map(drop).map_err(Silence::clone)
            });
            reasons.extend(answer.err().map(|reason| (endpoint, reason)));
        }
        let unusable =
            endpoints.iter().filter_map(|url| Some((url.clone(), reasons.get(url)?.clone()))).collect();
        let mut listed = listed.members;
        listed.sort_by(|a, b| a.name.cmp(&b.name));
        let members = listed.into_iter().map(|member| {
            let answer = answers.remove(&member.id).unwrap_or_else(|| Err(silence(&member, &reasons)));
            Seen { member, answer }
        });
        Ok(Cluster { members: members.collect(), unusable, at: Instant::now() })
    }

    /// Reads the current members if the answers name several leaders, or come from a member that is not listed. An election or a
    /// change of the members has these effects too, so they prove nothing.
    async fn lists_in_doubt(&mut self, listed: &Ids, answers: &[&Answer]) -> Lists {
        let known: Ids =
            answers.iter().map(|answer| answer.member_id()).chain(listed.iter().copied()).collect();
        let mut endpoints = BTreeMap::new();
        for answer in answers.iter().filter(|it| it.status.leader != 0 && !it.status.is_learner) {
            let endpoint = endpoints.entry(answer.status.leader).or_insert(answer.endpoint.as_str());
            if listed.contains(&answer.member_id()) {
                *endpoint = answer.endpoint.as_str();
            }
        }
        if endpoints.len() < 2 && known == *listed {
            return Lists::default();
        }
        let first = self.lists(&endpoints).await;
        let second = if first.len() < 2 { BTreeMap::new() } else { self.lists(&endpoints).await };
        Lists::new(&known, first, &second)
    }

    /// Reads the members linearizably at one endpoint for each leader.
    async fn lists(&mut self, endpoints: &BTreeMap<u64, &str>) -> BTreeMap<u64, Ids> {
        let mut asked = JoinSet::new();
        for (&leader, endpoint) in endpoints {
            let client = self.client_at(endpoint);
            asked.spawn(async move {
                let listed = client.ok()?.call(&MemberListRequest { linearizable: true }).await.ok()?;
                Some((leader, listed.members.iter().map(|member| member.id).collect::<Ids>()))
            });
        }
        asked.join_all().await.into_iter().flatten().collect()
    }

    /// Measures the mean time of a few linearizable reads at each voter that has a leader and reports no sickness.
    pub(crate) async fn read_times(&mut self, cluster: &Cluster) -> BTreeMap<u64, Duration> {
        const READS: u32 = 4;
        let mut asked = JoinSet::new();
        for (seen, answer) in
            cluster.answers().filter(|(seen, it)| it.status.leader != 0 && seen.sickness().is_none())
        {
            let (id, client) = (seen.member.id, self.client_at(&answer.endpoint));
            let reads = async move {
                for _ in 0..READS {
                    client.as_ref().ok()?.call(&MemberListRequest { linearizable: true }).await.ok()?;
                }
                Some(())
            };
            if !seen.member.is_learner && !answer.condition().refuses_keys() {
                asked.spawn(async move {
                    let began = Instant::now();
                    let is_refused = tokio::time::timeout(SEARCH_TIMEOUT, reads).await == Ok(None);
                    (!is_refused).then(|| (id, began.elapsed() / READS))
                });
            }
        }
        asked.join_all().await.into_iter().flatten().collect()
    }

    /// Asks the members that have answered in a round for the load of their clients.
    pub async fn flows(&mut self, cluster: &Cluster) -> Flows {
        let mut asked = JoinSet::new();
        for seen in &cluster.members {
            let client = match &seen.answer {
                Ok(answer) => self.client_at(&answer.endpoint).map_err(|error| error.to_string()),
                Err(_) => Err("it does not answer".to_owned()),
            };
            let name = seen.name();
            asked.spawn(async move { (name, async { flows::ask(&client?).await }.await) });
        }
        Flows::of(asked.join_all().await)
    }

    async fn ask_at(
        &mut self,
        endpoints: Vec<String>,
        cluster_id: u64,
    ) -> Vec<(String, Result<Answer, Silence>)> {
        let mut asked = JoinSet::new();
        for endpoint in endpoints {
            let client = self.client_at(&endpoint);
            asked.spawn(async move {
                let answer = match client {
                    Ok(client) => ask_one(&endpoint, &client).await,
                    Err(error) => Err(Silence::Failed(error)),
                };
                let answer = answer.and_then(|answer| match answer.cluster_id() {
                    id if id == cluster_id => Ok(answer),
                    _ if condition::standby_lag(&answer.status).is_some() => {
                        Err(Silence::Other("it is a standby"))
                    }
                    id => Err(Silence::OtherCluster(id)),
                });
                (endpoint, answer)
            });
        }
        asked.join_all().await
    }

    fn client_at(&mut self, endpoint: &str) -> Result<Client, Error> {
        if let Some(client) = self.clients.get(endpoint) {
            return Ok(client.clone());
        }
        let client = self.client.at(endpoint)?;
        self.clients.insert(endpoint.to_owned(), client.clone());
        Ok(client)
    }
}

type Ids = BTreeSet<u64>;

/// The results of linearizable reads of the members.
#[derive(Debug, Default)]
struct Lists {
    by_leader: BTreeMap<u64, Ids>,
    is_forked: bool,
}

impl Lists {
    /// `known` were members before the `first` reads, and the `second` ones have begun after those. A removed id never returns,
    /// so one that returns proves two clusters.
    fn new(known: &Ids, first: BTreeMap<u64, Ids>, second: &BTreeMap<u64, Ids>) -> Lists {
        let returns =
            |id| first.values().any(|it| !it.contains(id)) && second.values().any(|it| it.contains(id));
        Lists { is_forked: known.iter().any(returns), by_leader: first }
    }

    /// Returns why the member `id` with this leader does not belong to the cluster of the `listed` members.
    fn objection(&self, listed: &Ids, id: u64, leader: u64) -> Option<Silence> {
        if self.is_forked && self.by_leader.get(&leader).is_some_and(|list| list != listed) {
            return Some(Silence::Forked);
        }
        let is_removed = !listed.contains(&id) && self.by_leader.values().any(|list| !list.contains(&id));
        is_removed.then_some(Silence::Unlisted(id))
    }
}

/// Returns a client of the first endpoint whose metrics show a sound voter. The metrics need no login.
async fn sound_member(client: &Client) -> Option<Client> {
    let mut asked = JoinSet::new();
    for endpoint in client.endpoints() {
        let client = client.at(&endpoint).ok()?;
        asked.spawn(async move {
            let metrics = Metrics::fetch(&client, &endpoint, SEARCH_TIMEOUT).await.ok()?;
            is_sound(&metrics).then_some(client)
        });
    }
    while let Some(answer) = asked.join_next().await {
        if let Ok(Some(client)) = answer {
            return Some(client);
        }
    }
    None
}

fn is_sound(metrics: &Metrics) -> bool {
    let is_set = |name: &str| metrics.value(name).is_some_and(|value| value > 0.0);
    is_set("etcd_server_has_leader")
        && !is_set("etcd_server_is_learner")
        && metrics.by_label("stanchion_member_condition", "cause").all(|(cause, _)| cause == "alarm")
}

/// Returns why the address of `url` has not answered as an endpoint without a scheme, unless the scheme may help.
fn known_silence(asked: &[(String, Result<Answer, Silence>)], url: &str) -> Option<Silence> {
    let (_, address) = url.split_once("://")?;
    let (_, answer) = asked.iter().find(|(endpoint, _)| endpoint == address)?;
    match answer.as_ref().err()? {
        Silence::Failed(error) if error.diagnosis().is_some() => None,
        reason => Some(reason.clone()),
    }
}

/// Returns the cause of a failed status call, as far as the member's metrics show it.
fn explained(error: Error, metrics: Option<&Metrics>) -> Silence {
    let shows = |name: &str| metrics.is_some_and(|it| has_condition(it, name));
    match Sickness::ALL.into_iter().find(|sickness| shows(sickness.name())) {
        Some(sickness) => Silence::Sick(sickness),
        None if matches!(error, Error::TimedOut { .. }) && shows("no-leader") => Silence::WaitsForLeader,
        None => Silence::Failed(error),
    }
}

async fn ask_one(endpoint: &str, client: &Client) -> Result<Answer, Silence> {
    let fetch = || Metrics::fetch(client, endpoint, REQUEST_TIMEOUT);
    let ((status, answered), (metrics, fetched)) =
        tokio::join!(async { (client.call(&StatusRequest {}).await, Instant::now()) }, async {
            (fetch().await, Instant::now())
        },);
    let status = status.map_err(|error| explained(error, metrics.as_ref().ok()))?;
    // The status may have waited for the member's start, and earlier metrics lack the result of a repair.
    let metrics = if fetched < answered { fetch().await } else { metrics };
    Ok(Answer { endpoint: endpoint.to_owned(), status, metrics })
}

/// Returns the reason why a member did not answer.
fn silence(member: &Member, reasons: &HashMap<String, Silence>) -> Silence {
    if member.client_ur_ls.is_empty() {
        return Silence::Other("it has not started yet, or advertises no client URL");
    }
    let reason = member.client_ur_ls.iter().find_map(|url| reasons.get(url));
    reason.cloned().unwrap_or(Silence::Other("another member answers at its client URL"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the objections to the members 1 to 3. The first leads itself, and the second leads the others.
    fn objections(listed: &[u64], first: &[&[u64]], second: &[&[u64]]) -> [char; 3] {
        let ids = |ids: &[u64]| ids.iter().copied().collect::<Ids>();
        let by_leader =
            |lists: &[&[u64]]| (1..).zip(lists.iter().map(|it| ids(it))).collect::<BTreeMap<u64, Ids>>();
        let lists = Lists::new(&ids(&[1, 2, 3]), by_leader(first), &by_leader(second));
        [1, 2, 3].map(|id| match lists.objection(&ids(listed), id, id.min(2)) {
            None => '-',
            Some(Silence::Forked) => 'f',
            Some(_) => 'u',
        })
    }

    #[test]
    fn only_a_voter_that_serves_gets_the_login() {
        for (leader, other, expected) in [
            (1, "etcd_server_is_learner 0", true),
            (1, "stanchion_member_condition{cause=\"alarm\"} 1", true),
            (0, "etcd_server_is_learner 0", false),
            (1, "etcd_server_is_learner 1", false),
            (1, "stanchion_member_condition{cause=\"hung-log\"} 1", false),
        ] {
            let text = format!("etcd_server_has_leader {leader}\n{other}\n");
            assert_eq!(is_sound(&Metrics::parse(&text)), expected, "{text}");
        }
    }

    #[test]
    fn the_metrics_explain_a_status_that_times_out() {
        let reason = |cause: &str| {
            let metrics = Metrics::parse(&format!("stanchion_member_condition{{cause=\"{cause}\"}} 1\n"));
            explained(Error::TimedOut { limit: REQUEST_TIMEOUT, cause: None }, Some(&metrics))
        };
        assert!(matches!(reason("no-leader"), Silence::WaitsForLeader));
        assert!(matches!(reason("hung-log"), Silence::Sick(Sickness::HungLog)));
        assert!(matches!(reason("alarm"), Silence::Failed(_)));
    }

    #[test]
    fn a_silent_address_is_asked_again_only_if_its_scheme_may_help() {
        let is_known = |reason: &str, url: &str| {
            let error = Error::Unreachable { reason: reason.to_owned() };
            known_silence(&[("a:1".to_owned(), Err(Silence::Failed(error)))], url).is_some()
        };
        assert!(is_known("a:1: no answer within 2s", "http://a:1"));
        assert!(!is_known("a:1: no answer within 2s", "http://a:2"));
        assert!(!is_known("a:1: Connection reset by peer (os error 104)", "https://a:1"));
    }

    #[test]
    fn only_a_removed_id_that_returns_proves_a_fork() {
        let [one, two, all, more]: [&[u64]; 4] = [&[1], &[1, 2], &[1, 2, 3], &[1, 2, 3, 4]];
        assert_eq!(objections(all, &[one, all], &[one, all]), ['f', '-', '-']);
        assert_eq!(objections(one, &[one, all], &[one, all]), ['-', 'f', 'f']);
        assert_eq!(objections(one, &[one], &[]), ['-', 'u', 'u'], "the former members have no quorum");
        assert_eq!(objections(all, &[all, all], &[all, all]), ['-'; 3], "an election");
        assert_eq!(objections(all, &[all, two], &[two, two]), ['-'; 3], "a removal between the reads");
        assert_eq!(objections(all, &[all, more], &[more, more]), ['-'; 3], "an addition between the reads");
        assert_eq!(objections(two, &[all], &[]), ['-'; 3], "the list is from a member that lags");
        assert_eq!(objections(two, &[], &[]), ['-'; 3], "no evidence");
    }
}
