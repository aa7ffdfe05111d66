//! The `member` commands: list, add, update, promote, remove and replace members.

use clap::Subcommand;
use stanchion_client::proto::{
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
};

use crate::client::arguments::{Surplus, bad_arguments, only};
use crate::client::global::{Global, SignIn};
use crate::client::kv::is_serializable;
use crate::client::print::Members;
use crate::client::replace;
use crate::failure::{Failure, exit_code};
use crate::numbers;
use crate::output::{Format, quoted};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Member {
    /// Add a member. Run this before its server starts
    #[command(after_help = "Example: member add m4 --peer-urls=http://10.0.0.4:2380")]
    Add {
        /// Name of the member
        #[arg(value_name = "NAME")]
        words: Vec<String>,
        /// Peer URLs of the member, separated by commas
        #[arg(long, default_value = "", hide_default_value = true)]
        peer_urls: String,
        /// Add the member as a learner, which has no vote until it is promoted
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member
    #[command(after_help = "Example: member remove 4c1ea65146bfa19e")]
    Remove {
        /// Id of the member, as in `member list`
        #[arg(value_name = "ID")]
        words: Vec<String>,
    },
    /// Change the peer URLs of a member
    #[command(after_help = "Example: member update 4c1ea65146bfa19e --peer-urls=http://10.0.0.5:2380")]
    Update {
        /// Id of the member, as in `member list`
        #[arg(value_name = "ID")]
        words: Vec<String>,
        /// Peer URLs of the member, separated by commas
        #[arg(long, default_value = "", hide_default_value = true)]
        peer_urls: String,
    },
    /// Show all members: id, status, name, peer URLs, client URLs, whether it is a learner
    #[command(after_help = "Example: member list -w table")]
    List {
        #[command(flatten)]
        surplus: Surplus,
        /// Consistency. l: linearizable. s: serializable, a local read of one member that may return older
        /// data
        #[arg(long, default_value = "l", value_name = "l|s")]
        consistency: String,
    },
    /// Replace a member: add a new one, wait until it has all data, and remove the old one
    ///
    /// The new member may have the name of the old one, and its peer URLs if the old one is stopped.
    /// The successor of a learner stays a learner.
    /// The command prints how to start the new member. After an interruption, the same command continues.
    #[command(after_help = "Example: member replace m2 --name=m4 --peer-urls=http://10.0.0.4:2380")]
    Replace {
        /// Name or id of the old member, as in `member list`
        #[arg(value_name = "OLD")]
        words: Vec<String>,
        /// Name of the new member
        #[arg(long, required = true)]
        name: String,
        /// Peer URLs of the new member, separated by commas
        #[arg(long, required = true)]
        peer_urls: String,
    },
    /// Promote a learner to a voting member
    #[command(after_help = "Example: member promote 4c1ea65146bfa19e")]
    Promote {
        /// Id of the member, as in `member list`
        #[arg(value_name = "ID")]
        words: Vec<String>,
    },
}

fn member_id(words: &[String]) -> Result<u64, Failure> {
    numbers::unsigned(only(words, "member ID is not provided")?, 16)
        .map_err(|error| bad_arguments(format!("bad member ID arg ({error}), expecting ID in Hex")))
}

fn urls(text: &str) -> Result<Vec<String>, Failure> {
    if text.is_empty() {
        return Err(bad_arguments("member peer urls not provided"));
    }
    let urls: Vec<String> = text.split(',').map(|url| url.trim().to_owned()).collect();
    match urls.iter().find_map(|url| stanchion_api::url::Endpoint::parse(url).err()) {
        Some(fault) => Err(Failure::new(exit_code::ERROR, fault)),
        None => Ok(urls),
    }
}

impl Member {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let changed = match self {
            Member::Add { words, peer_urls, learner } => {
                return add(global, words, peer_urls, *learner).await;
            }
            Member::Replace { words, name, peer_urls } => {
                let old = only(words, "name or ID of the old member is not provided")?;
                let urls = urls(peer_urls)?;
                return replace::run(&global.open_with(SignIn::MayWait).await?, old, name, urls).await;
            }
            Member::List { consistency, .. } => {
                let linearizable = !is_serializable(consistency)?;
                let session = global.open().await?;
                let answer = session.call(&MemberListRequest { linearizable }).await?;
                let (header, members) = (answer.header, answer.members);
                return session.printer.print(&Members { header, members, added: None, change: None });
            }
            Member::Remove { words } => {
                let id = member_id(words)?;
                let session = global.open().await?;
                let answer = session.call(&MemberRemoveRequest { id }).await?;
                (session, id, "removed from", answer.header, answer.members)
            }
            Member::Update { words, peer_urls } => {
                let id = member_id(words)?;
                let urls = urls(peer_urls)?;
                let session = global.open().await?;
                let answer = session.call(&MemberUpdateRequest { id, peer_ur_ls: urls }).await?;
                (session, id, "updated in", answer.header, answer.members)
            }
            Member::Promote { words } => {
                let id = member_id(words)?;
                let session = global.open().await?;
                let answer = session.call(&MemberPromoteRequest { id }).await?;
                (session, id, "promoted in", answer.header, answer.members)
            }
        };
        let (session, id, action, header, members) = changed;
        let cluster = header.unwrap_or_default().cluster_id;
        let change = Some(format!("Member {id:16x} {action} cluster {cluster:16x}"));
        session.printer.print(&Members { header, members, added: None, change })
    }
}

async fn add(global: &Global, words: &[String], peer_urls: &str, learner: bool) -> Result<(), Failure> {
    let name = match words {
        [] => return Err(bad_arguments("member name not provided")),
        [name] => name,
        _ => {
            let is_url = |word: &&String| word.to_lowercase().starts_with("http");
            let hints = words.iter().filter(is_url);
            let hints: String = hints.map(|url| format!(", did you mean --peer-urls={url}")).collect();
            return Err(bad_arguments(format!("too many arguments{hints}")));
        }
    };
    let urls = urls(peer_urls)?;
    let session = global.open().await?;
    let answer = session.call(&MemberAddRequest { peer_ur_ls: urls, is_learner: learner }).await?;
    let cluster = answer.header.unwrap_or_default().cluster_id;
    let added = answer.member.clone().unwrap_or_default();
    let role = if added.is_learner { " as learner " } else { " " };
    let mut change = format!("Member {:16x} added{role}to cluster {cluster:16x}", added.id);
    if session.printer.format() == Format::Simple {
        let name_of = |id: u64, known: &str| if id == added.id { name.clone() } else { known.to_owned() };
        let cluster: Vec<String> = answer
            .members
            .iter()
            .flat_map(|member| {
                member.peer_ur_ls.iter().map(|url| format!("{}={url}", name_of(member.id, &member.name)))
            })
            .collect();
        change += &format!(
            "\n\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"",
            quoted(name.as_bytes()),
            quoted(cluster.join(",").as_bytes()),
            quoted(peer_urls.as_bytes()),
        );
    }
    session.printer.print(&Members {
        header: answer.header,
        added: answer.member,
        members: answer.members,
        change: Some(change),
    })
}
