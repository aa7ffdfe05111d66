//! Queries the status and metrics of each member of a cluster.

use std::collections::BTreeSet;
use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant};

use stanchion_client::proto::{Member, MemberListRequest, StatusRequest, StatusResponse};
use stanchion_client::{Client, Error};
use stanchion_member::condition::{self, Condition};
use stanchion_replica::membership;
use stanchion_replica::space::disk::FreeSpace;
use tokio::task::JoinSet;

use crate::flows::{self, Flows};
use crate::metrics::Metrics;

/// Time limit for the response of one member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Error for an endpoint that lists itself instead of the members.
pub(crate) const IS_PROXY: &str = "the endpoint is a gRPC proxy, which does not list the members";

/// Queries a cluster repeatedly. Connections stay open between the rounds.
#[derive(Debug)]
pub struct Survey {
    client: Client,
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
    /// The member votes without its database.
    OnlyVotes,
    /// The process is no member yet. The text names what it waits for.
    Waits(String),
    /// A reason without a remedy of its own.
    Other(&'static str),
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Silence::Failed(error) => write!(f, "{error}"),
            Silence::OtherCluster(id) => write!(f, "belongs to another cluster, {id:x}"),
            Silence::OnlyVotes => f.write_str("the member has found its database damaged, and only votes"),
            Silence::Waits(awaited) => write!(f, "the process runs, and waits for {awaited}"),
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
        let id = format!("{:x}", seen.member.id);
        let connections = |metrics: &Metrics| metrics.sum("etcd_network_active_peers", ("Remote", &id));
        seen.answer.is_ok()
            || self.members.iter().filter_map(Seen::metrics).filter_map(connections).any(|count| count > 0.0)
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

    /// Returns the metrics, if they could be read.
    pub fn metrics(&self) -> Option<&Metrics> {
        self.answer.as_ref().ok()?.metrics.as_ref().ok()
    }
}

impl Survey {
    /// Creates a survey with the endpoints and credentials of `client`.
    pub fn new(client: &Client) -> Survey {
        Survey { client: client.with_timeout(REQUEST_TIMEOUT), clients: HashMap::new() }
    }

    /// Queries all members concurrently. Each is reached at a configured endpoint, or else at its advertised
    /// client URLs.
    pub async fn ask(&mut self) -> Result<Cluster, Error> {
        // A serializable request works even if the cluster has no leader.
        let listed = self.client.call(&MemberListRequest { linearizable: false }).await?;
        // No member has the id 0.
        if listed.members.first().is_some_and(|member| member.id == 0) {
            return Err(Error::Invalid(IS_PROXY.to_owned()));
        }
        let cluster_id = listed.header.map_or(0, |header| header.cluster_id);
        let mut answers = HashMap::new();
        let mut unusable = Vec::new();
        for (endpoint, answer) in self.ask_at(self.client.endpoints()).await {
            match answer {
                Ok(answer) if answer.cluster_id() == cluster_id => {
                    answers.entry(answer.member_id()).or_insert(answer);
                }
                Ok(answer) => unusable.push((endpoint, Silence::OtherCluster(answer.cluster_id()))),
                Err(reason) => unusable.push((endpoint, reason)),
            }
        }
        let missing = listed.members.iter().filter(|member| !answers.contains_key(&member.id));
        let known: Vec<&String> = unusable.iter().map(|(endpoint, _)| endpoint).collect();
        let urls = missing.flat_map(|member| &member.client_ur_ls).filter(|url| !known.contains(url));
        let mut reasons: HashMap<String, Silence> = unusable.iter().cloned().collect();
        for (endpoint, answer) in self.ask_at(urls.cloned().collect()).await {
            match answer {
                Ok(answer) => drop(answers.entry(answer.member_id()).or_insert(answer)),
                Err(reason) => drop(reasons.insert(endpoint, reason)),
            }
        }
        let mut listed = listed.members;
        listed.sort_by(|a, b| a.name.cmp(&b.name));
        let members = listed.into_iter().map(|member| {
            let answer = answers.remove(&member.id).ok_or_else(|| silence(&member, &reasons));
            Seen { member, answer }
        });
        Ok(Cluster { members: members.collect(), unusable, at: Instant::now() })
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

    async fn ask_at(&mut self, endpoints: Vec<String>) -> Vec<(String, Result<Answer, Silence>)> {
        let mut asked = JoinSet::new();
        for endpoint in endpoints {
            let client = self.client_at(&endpoint);
            asked.spawn(async move {
                let answer = match client {
                    Ok(client) => ask_one(&endpoint, &client).await,
                    Err(error) => Err(error),
                };
                (endpoint, answer.map_err(Silence::Failed))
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

async fn ask_one(endpoint: &str, client: &Client) -> Result<Answer, Error> {
    let status = client.call(&StatusRequest {}).await?;
    let metrics = Metrics::fetch(client, endpoint, REQUEST_TIMEOUT).await;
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
