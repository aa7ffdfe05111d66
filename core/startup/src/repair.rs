//! The way of a damaged member to a new id.

use anyhow::{Result, anyhow};
use stanchion_config::Config;
use stanchion_node::runtime;
use stanchion_peer::Asker;
use stanchion_replica::boot::Layout;
use stanchion_replica::repair::RepairError;

use crate::auto_join::AutoJoin;

/// Waits until the member may set its files aside and join again: the others must have a quorum without it.
///
/// # Errors
/// The steps for an operator, without `--auto-join` or without other members.
pub async fn await_new_id(
    cause: &RepairError,
    config: &Config,
    auto_join: Option<&AutoJoin<'_>>,
    asker: &Asker,
) -> Result<()> {
    let manual = || anyhow!("{cause}. {}", replacement(config));
    let auto_join = auto_join.ok_or_else(manual)?;
    tracing::warn!(%cause, "the member takes a new id as soon as the others have a quorum");
    let others = || auto_join.other_urls().unwrap_or_default().into_iter().collect();
    tokio::select! {
        () = auto_join.until_alone() => Err(manual()),
        () = runtime::await_new_id(asker, config.election_timeout, others) => Ok(()),
    }
}

/// Describes the steps that give the member a new id.
fn replacement(config: &Config) -> String {
    let urls: Vec<String> = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    let Layout { member, log_end, repairs, .. } = Layout::new(&config.data_dir, None);
    let mut directories = vec![member];
    directories.extend(config.dedicated_wal_dir.then(|| config.wal_dir.clone()));
    let moves: Vec<String> =
        directories.iter().map(|dir| format!("mv {0} {0}.damaged", dir.display())).collect();
    format!(
        "Run `{moves}`, then `stanchion ctl member replace {name} --name={name} --peer-urls={urls}` with the --endpoints of \
         another member, and start this one as the command says. A cluster without other members needs a backup: \
         `stanchion util restore` or `stanchion util snapshot restore`. If you have put an older copy of the log there on \
         purpose, remove {end} and {journal}",
        moves = moves.join(" && "),
        name = config.name,
        urls = urls.join(","),
        end = log_end.display(),
        journal = repairs.display(),
    )
}
