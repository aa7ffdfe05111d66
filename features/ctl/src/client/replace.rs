//! The `member replace` command: adds a new member, waits until it has all data, and removes the old one.
//!
//! Each step begins with the current member list. So the same command continues after an interruption.

use std::time::Duration;

use stanchion_client::proto::{
    AlarmRequest, AlarmType, Member, MemberAddRequest, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberRemoveRequest, StatusRequest,
};

use crate::client::complain;
use crate::client::global::Session;
use crate::client::print::Members;
use crate::client::remote::Refusal;
use crate::client::terminal::Progress;
use crate::failure::{Failure, error};
use crate::output::Format;

/// Time between two attempts to add or promote the new member.
const PAUSE: Duration = Duration::from_secs(1);
/// Number of attempts to add it. Members count as connected after 5 s.
const ATTEMPTS: usize = 10;
/// Time limit for the answer of the old member.
const ANSWER: Duration = Duration::from_secs(3);

/// Errors of a promotion that pass: the learner has not started, is behind, or its connection is new.
const PASSING: [&str; 4] =
    ["in sync with leader", "not enough started members", "unhealthy cluster", "request timed out"];

/// Replaces the member `old`, a name or an id, by one with the name `name` and the peer URLs `urls`.
pub(crate) async fn run(session: &Session, old: &str, name: &str, urls: Vec<String>) -> Result<(), Failure> {
    let members = list(session).await?.members;
    let is_old = |member: &&Member| member.name == old || format!("{:x}", member.id) == old.to_lowercase();
    let is_new = |member: &&Member| same_urls(&member.peer_ur_ls, &urls);
    let (old_member, new_member) = (members.iter().find(is_old), members.iter().find(is_new));
    let new = match (old_member, new_member) {
        (Some(old), Some(new)) if old.id == new.id => {
            return Err(error(format_args!(
                "{old_name} has these peer URLs; give those of a new member",
                old_name = called(old)
            )));
        }
        (_, Some(new)) => new.id,
        (Some(old), None) => add(session, old, &urls).await?,
        (None, None) => {
            return Err(error(format_args!(
                "no member has the name or id {old}; see 'member list'\nIf an interrupted replacement has removed it: \
                 member add {name} --learner --peer-urls={}, then repeat this command.",
                urls.join(",")
            )));
        }
    };
    let members = list(session).await?.members;
    if members.iter().any(|member| member.id == new && member.name.is_empty()) {
        let text = format!(
            "Start the new member with an empty data directory, and with the TLS flags of the other members:\n\n{}\n\n\
             This command waits for it. If you interrupt it, run it again to continue.",
            command_line(&members, new, name, &urls)
        );
        // The other formats print only the final list on standard output.
        match session.printer.format() {
            Format::Simple => session.printer.say(&text)?,
            _ => complain(&text),
        }
    }
    Progress::of(&format!("{name} to start and to receive all data"), promoted(session, new)).await?;
    // A member that does not answer was removed before.
    if let Some(old) = list(session).await?.members.iter().find(is_old) {
        session.call(&MemberRemoveRequest { id: old.id }).await?;
    }
    let MemberListResponse { header, members } = list(session).await?;
    let change = Some(format!("{old} was replaced by {name}"));
    session.printer.print(&Members { header, members, added: None, change })
}

/// Adds the new member as a learner and returns its id. The old member is removed first in two cases:
/// - It does not answer. A cluster with a failed member accepts no other one.
/// - An alarm says that its data is wrong. As the leader, it would send this data to the new member.
async fn add(session: &Session, old: &Member, urls: &[String]) -> Result<u64, Failure> {
    let addition = MemberAddRequest { peer_ur_ls: urls.to_vec(), is_learner: true };
    let removal = MemberRemoveRequest { id: old.id };
    let is_corrupt = is_corrupt(session, old).await?;
    let mut is_removed = false;
    for _ in 0..ATTEMPTS {
        let attempt = if is_corrupt && !is_removed {
            session.client.call(&removal).await.map(|_| None)
        } else {
            session.client.call(&addition).await.map(|answer| answer.member)
        };
        match attempt.map_err(Refusal::new) {
            Ok(Some(member)) => return Ok(member.id),
            Ok(None) => is_removed = true,
            Err(refusal) if !refusal.says("unhealthy cluster") => return Err(refusal.into()),
            // The members have been connected for a short time only.
            Err(_) if is_removed || is_corrupt || answers(session, old).await => {
                tokio::time::sleep(PAUSE).await
            }
            Err(_) => {
                session.call(&removal).await?;
                is_removed = true;
            }
        }
    }
    Err(error(
        "the cluster accepts no new member while another one has failed; see 'endpoint health --cluster'",
    ))
}

async fn is_corrupt(session: &Session, member: &Member) -> Result<bool, Refusal> {
    let request = AlarmRequest { alarm: AlarmType::Corrupt as i32, ..Default::default() };
    Ok(session.call(&request).await?.alarms.iter().any(|alarm| alarm.member_id == member.id))
}

/// Tells whether a member answers at one of its client URLs.
async fn answers(session: &Session, member: &Member) -> bool {
    for url in &member.client_ur_ls {
        if let Ok(client) = session.client.at(url)
            && client.with_timeout(ANSWER).call(&StatusRequest {}).await.is_ok()
        {
            return true;
        }
    }
    false
}

async fn list(session: &Session) -> Result<MemberListResponse, Refusal> {
    session.call(&MemberListRequest { linearizable: true }).await
}

/// Promotes a learner as soon as the cluster accepts it.
async fn promoted(session: &Session, id: u64) -> Result<(), Failure> {
    loop {
        // An earlier promotion without an answer may have succeeded.
        let members = list(session).await?.members;
        match members.iter().find(|member| member.id == id) {
            Some(member) if !member.is_learner => return Ok(()),
            Some(_) => {}
            None => return Err(error("the new member was removed meanwhile")),
        }
        match session.client.call(&MemberPromoteRequest { id }).await.map_err(Refusal::new) {
            Ok(_) => return Ok(()),
            Err(refusal) if PASSING.iter().any(|text| refusal.says(text)) => tokio::time::sleep(PAUSE).await,
            Err(refusal) => return Err(refusal.into()),
        }
    }
}

fn called(member: &Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

fn same_urls(one: &[String], other: &[String]) -> bool {
    let sorted = |urls: &[String]| {
        let mut urls: Vec<String> = urls.iter().map(|url| url.trim_end_matches('/').to_lowercase()).collect();
        urls.sort();
        urls
    };
    sorted(one) == sorted(other)
}

/// Returns the command that starts the new member. Its client URLs are those of another member on the new host.
fn command_line(members: &[Member], new: u64, name: &str, urls: &[String]) -> String {
    let peers = members.iter().flat_map(|member| {
        let name = if member.id == new { name } else { &member.name };
        member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    let client = members.iter().find_map(|member| member.client_ur_ls.first());
    let client = client.map_or("http://HOST:2379", String::as_str);
    let (scheme, port) = (
        client.split("://").next().unwrap_or("http"),
        client.trim_end_matches('/').rsplit(':').next().unwrap_or("2379"),
    );
    let place = urls[0].split("://").nth(1).unwrap_or("HOST:2380");
    let host = place.rsplit_once(':').map_or("HOST", |(host, _)| host);
    let client = format!("{scheme}://{host}:{port}");
    [
        format!("stanchion --name={name}"),
        "--initial-cluster-state=existing".to_owned(),
        format!("--initial-cluster={}", peers.collect::<Vec<_>>().join(",")),
        format!("--initial-advertise-peer-urls={0} --listen-peer-urls={0}", urls.join(",")),
        format!("--advertise-client-urls={client} --listen-client-urls={client}"),
    ]
    .join(" \\\n    ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_lists_all_members() {
        let member = |id, name: &str| Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec![format!("https://10.0.0.{id}:2380")],
            client_ur_ls: vec![format!("https://10.0.0.{id}:2379")],
            ..Default::default()
        };
        let members = [member(1, "a"), member(2, "b"), member(4, "")];
        let urls = ["https://10.0.0.4:2380".to_owned()];
        assert_eq!(
            command_line(&members, 4, "d", &urls),
            "stanchion --name=d \\\n    --initial-cluster-state=existing \\\n    \
             --initial-cluster=a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,d=https://10.0.0.4:2380 \\\n    \
             --initial-advertise-peer-urls=https://10.0.0.4:2380 --listen-peer-urls=https://10.0.0.4:2380 \\\n    \
             --advertise-client-urls=https://10.0.0.4:2379 --listen-client-urls=https://10.0.0.4:2379"
        );
        assert!(same_urls(
            &["http://B:1/".to_owned(), "http://a:1".to_owned()],
            &["http://a:1".to_owned(), "http://b:1".to_owned()]
        ));
    }
}
