//! The `member replace` command: adds a new member, waits until it has all data, and removes the old one.
//!
//! `stanchion_replica::membership::replacement` decides the steps. All later requests use member ids, because the old and
//! the new member may have the same name.

mod command_line;

use std::time::Duration;

use stanchion_checks::data::Data;
use stanchion_checks::survey::{Cluster, Survey};
use stanchion_client::grpc::Call;
use stanchion_client::proto::{
    AlarmRequest, MemberAddRequest, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberRemoveRequest,
};
use stanchion_client::{Client, Reason};
use stanchion_replica::membership::replacement::{Evidence, Plan, Replacement, ReplacementError};

use self::command_line::command_line;
use crate::client::global::Session;
use crate::client::print::Members;
use crate::client::remote::{self, Refusal};
use crate::failure::{Failure, error};
use crate::operations::unsurveyed;
use crate::output::{Format, complain};
use crate::progress::Progress;

/// Time between two attempts to change the members.
const PAUSE: Duration = Duration::from_secs(1);
/// Number of attempts to add or remove a member. Members count as connected after 5 s.
const ATTEMPTS: usize = 15;

/// Errors of a promotion that pass: the learner has not started, is behind, or its connection is new.
const PASSING: [Reason; 4] =
    [Reason::LearnerBehind, Reason::TooFewStarted, Reason::Unhealthy, Reason::TimedOut];

/// Replaces the member `old`, a name or an id, by one with the name `name` and the peer URLs `urls`.
pub(crate) async fn run(session: &Session, old: &str, name: &str, urls: Vec<String>) -> Result<(), Failure> {
    let request = Replacement { old, name, peer_urls: &urls };
    let mut before = survey(&session.client).await?;
    stanchion_checks::waits::explain(&session.client, &mut before).await;
    let (plan, promotes) = plan(&session.client, &before, request).await?;
    let old_id = plan.old();
    let client = avoiding(&session.client, &before, old_id);
    let new = match plan {
        Plan::RemoveFirst { old } => remove_and_add(&client, old, request, promotes).await?,
        Plan::AddFirst { old, runs: false } => match add(&client, request, true).await {
            Err(refusal) if refusal.is(Reason::Unhealthy) || refusal.is(Reason::TooManyLearners) => {
                remove_and_add(&client, old, request, promotes).await?
            }
            added => added.map_err(|refusal| explained(refusal, &before))?,
        },
        Plan::AddFirst { runs: true, .. } => with_retries(|| add(&client, request, true))
            .await
            .map_err(|refusal| explained(refusal, &before))?,
        Plan::Continue { new, .. } => new,
    };
    let members = list(&client).await?.members;
    if members.iter().any(|member| member.id == new && member.name.is_empty()) {
        let former = before.members.iter().map(|seen| &seen.member).find(|member| Some(member.id) == old_id);
        let text = format!(
            "Start the new member with an empty data directory, and with the TLS flags of the other members:\n\n{}\n\n\
             This command waits for it. If you interrupt it, run it again to continue.",
            command_line(&members, former, new, request)
        );
        // The other formats print only the final list on standard output.
        match session.printer.format() {
            Format::Simple => session.printer.say(&text)?,
            _ => complain(&text),
        }
    }
    let awaited = format!("{name} to start{}", if promotes { " and to receive all data" } else { "" });
    Progress::of(&awaited, joined(&client, new, promotes)).await?;
    let mut listed = list(&client).await?;
    if let Some(old) = old_id.filter(|old| listed.members.iter().any(|member| member.id == *old)) {
        let client = avoiding(&client, &survey(&client).await?, Some(old));
        listed = remove(&client, old).await?;
    }
    let MemberListResponse { header, members } = listed;
    let was_done = before.members.iter().any(|seen| seen.member.id == new && !seen.member.is_learner);
    let change = Some(match (promotes, old_id) {
        _ if was_done => format!("{name} is a voting member, and no other member has the name or id {old}"),
        (true, _) => format!("{old} was replaced by {name}"),
        (false, Some(_)) => format!("{old} was replaced by {name}, which is a learner too"),
        (false, None) => format!(
            "{name} stays a learner, because its vote would raise the quorum. Only if it has replaced a voter: \
             member promote {new:x}"
        ),
    });
    session.printer.print(&Members { header, members, added: None, change })?;
    // Alarms outlast the member that has caused them.
    let alarms = quietly(&client, AlarmRequest::default()).await;
    if alarms.is_ok_and(|answer| !answer.alarms.is_empty()) {
        complain("An alarm is still active, and the cluster refuses writes. 'doctor' tells how to end it.");
    }
    Ok(())
}

/// Asks all members. Fails without a quorum.
async fn survey(client: &Client) -> Result<Cluster, Failure> {
    let quorum = quietly(client, MemberListRequest { linearizable: true }).await;
    let cluster = Survey::new(client).ask().await.map_err(unsurveyed)?;
    match quorum {
        Ok(_) => Ok(cluster),
        Err(refusal) if refusal.is_unanswered() => Err(error(format_args!(
            "{refusal}\nA replacement needs a majority of the members. Start the missing ones; if they are lost, see \
             \"No quorum\" in docs/troubleshooting.md."
        ))),
        Err(refusal) => Err(refusal.into()),
    }
}

/// Returns the remaining steps, and whether the new member becomes a voter.
async fn plan(client: &Client, cluster: &Cluster, request: Replacement<'_>) -> Result<(Plan, bool), Failure> {
    let running = cluster.members.iter().filter(|seen| cluster.runs(seen)).map(|seen| seen.member.id);
    let alarms = cluster.answers().flat_map(|(_, answer)| answer.alarms());
    let evidence = Evidence {
        running: running.collect(),
        alarmed: alarms.filter(|(_, alarm)| *alarm == "CORRUPT").map(|(id, _)| id).collect(),
        data: Progress::of("the hashes of the members", Data::compare(client, cluster)).await.compared,
    };
    let members: Vec<_> = cluster.membership().members().cloned().collect();
    let plan = request.plan(&members, &evidence).map_err(|refused| match refused {
        ReplacementError::Unknown(_) => error(format_args!(
            "{refused}\nIf an interrupted replacement has removed it: {}",
            resumption(request)
        )),
        _ => error(refused),
    })?;
    Ok((plan, request.promotes(plan, &members).map_err(error)?))
}

/// Returns how to continue when the old member is removed and the new one is not added.
fn resumption(request: Replacement<'_>) -> String {
    let urls = request.peer_urls.join(",");
    format!("member add {} --learner --peer-urls={urls}, then repeat this command.", request.name)
}

/// Returns a client that does not depend on the member `old`, if another voter answers. A removed member stops.
fn avoiding(client: &Client, cluster: &Cluster, old: Option<u64>) -> Client {
    let old_answers = cluster.answers().any(|(seen, _)| Some(seen.member.id) == old);
    let others = cluster.answers().filter(|(seen, answer)| {
        old_answers && Some(seen.member.id) != old && !seen.member.is_learner && answer.status.leader != 0
    });
    let other = others.min_by_key(|(_, answer)| answer.condition().damage.is_some());
    other.and_then(|(_, answer)| client.at(&answer.endpoint).ok()).unwrap_or_else(|| client.clone())
}

/// Removes the old member, adds the new one, and returns its id.
async fn remove_and_add(
    client: &Client,
    old: u64,
    request: Replacement<'_>,
    promotes: bool,
) -> Result<u64, Failure> {
    let voters = remove(client, old).await?.members.iter().filter(|member| !member.is_learner).count();
    let mut added = with_retries(|| add(client, request, true)).await;
    // A leader drops a change without an answer until it has applied the removal itself.
    if added.as_ref().is_err_and(|refusal| refusal.is(Reason::TimedOut)) {
        added = with_retries(|| add(client, request, true)).await;
    }
    let added = match added {
        // Two voters keep their majority while a third one starts.
        Err(refusal) if refusal.is(Reason::TooManyLearners) && promotes && voters >= 2 => {
            with_retries(|| add(client, request, false)).await
        }
        added => added,
    };
    added.map_err(|refusal| {
        error(format_args!("{refusal}\nThe old member is removed. Continue with: {}", resumption(request)))
    })
}

async fn add(client: &Client, request: Replacement<'_>, is_learner: bool) -> Result<u64, Refusal> {
    let addition = MemberAddRequest { peer_ur_ls: request.peer_urls.to_vec(), is_learner };
    Ok(quietly(client, addition).await?.member.unwrap_or_default().id)
}

/// Removes a member and returns the remaining ones.
async fn remove(client: &Client, id: u64) -> Result<MemberListResponse, Failure> {
    let removed = with_retries(|| quietly(client, MemberRemoveRequest { id })).await.map_err(|refusal| {
        error(format_args!(
            "{refusal}\nIf 'member list' still has the old member, see 'doctor', then: member remove {id:x}"
        ))
    })?;
    Ok(MemberListResponse { header: removed.header, members: removed.members })
}

/// Sends a request whose refusal is expected, and therefore not logged.
async fn quietly<C: Call + Sync>(client: &Client, request: C) -> Result<C::Answer, Refusal> {
    client.call(&request).await.map_err(Refusal::new)
}

/// Repeats a change while the cluster calls itself unhealthy.
async fn with_retries<T, F: Future<Output = Result<T, Refusal>>>(
    change: impl Fn() -> F,
) -> Result<T, Refusal> {
    for _ in 1..ATTEMPTS {
        match change().await {
            Err(refusal) if refusal.is(Reason::Unhealthy) => tokio::time::sleep(PAUSE).await,
            changed => return changed,
        }
    }
    change().await
}

/// Adds the remedy to the refusal of a new member.
fn explained(refusal: Refusal, cluster: &Cluster) -> Failure {
    if refusal.is(Reason::Unhealthy) {
        error("the cluster accepts no new member while another one has failed; see 'doctor'")
    } else if refusal.is(Reason::TooManyLearners) {
        let learners = cluster.members.iter().filter(|seen| seen.member.is_learner).map(|seen| {
            let state = if seen.member.name.is_empty() { "has never started" } else { "is a learner" };
            format!("\n{:x} at {} {state}", seen.member.id, seen.member.peer_ur_ls.join(","))
        });
        error(format_args!(
            "the cluster accepts no further learner: wait until one votes, remove one, or raise --max-learners{}",
            learners.collect::<String>()
        ))
    } else if refusal.is(Reason::PermissionDenied) {
        error(format_args!("{refusal}\nRun the command as root of the cluster: --user root"))
    } else {
        refusal.into()
    }
}

async fn list(client: &Client) -> Result<MemberListResponse, Refusal> {
    remote::call(client, &MemberListRequest { linearizable: true }).await
}

/// Waits until a member has started. With `promotes`, it also gets a vote as soon as the cluster accepts that.
async fn joined(client: &Client, id: u64, promotes: bool) -> Result<(), Failure> {
    let mut unanswered = 0;
    loop {
        match joining_step(client, id, promotes).await {
            Ok(Some(true)) => return Ok(()),
            Ok(Some(false)) => unanswered = 0,
            Ok(None) => {
                return Err(error(
                    "the new member was removed meanwhile. If the members have --auto-join, change their list instead",
                ));
            }
            // A long copy may outlast a leader or a connection.
            Err(refusal) if refusal.is_unanswered() && unanswered < ATTEMPTS => unanswered += 1,
            Err(refusal) => return Err(refusal.into()),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Promotes a learner. A follower cannot pass the user of a certificate to the leader, and times out. The leader then gets the call.
async fn promote(client: &Client, id: u64) -> Result<(), Refusal> {
    let promoted = quietly(client, MemberPromoteRequest { id }).await;
    if promoted.as_ref().is_err_and(|it| it.is(Reason::TimedOut) || it.is_unanswered())
        && let Ok(cluster) = Survey::new(client).ask().await
        && let Some((_, answer)) = cluster.answers().find(|(seen, it)| it.status.leader == seen.member.id)
        && let Ok(leader) = client.at(&answer.endpoint)
    {
        return quietly(&leader, MemberPromoteRequest { id }).await.map(drop);
    }
    promoted.map(drop)
}

/// Tries the promotion once, if it is wanted. Returns whether the member has joined, or `None` if it does not exist.
async fn joining_step(client: &Client, id: u64, promotes: bool) -> Result<Option<bool>, Refusal> {
    let members = quietly(client, MemberListRequest { linearizable: true }).await?.members;
    let Some(member) = members.iter().find(|member| member.id == id) else { return Ok(None) };
    if member.is_learner && promotes {
        match promote(client, id).await {
            Err(refusal) if PASSING.iter().any(|reason| refusal.is(*reason)) => return Ok(Some(false)),
            promoted => promoted?,
        }
    }
    // A member publishes its name when it starts.
    Ok(Some(!member.name.is_empty()))
}
