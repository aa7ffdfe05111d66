//! The way of a damaged member to a new id.

use anyhow::{Result, anyhow};
use stanchion_config::Config;
use stanchion_node::runtime;
use stanchion_peer::Asker;
use stanchion_replica::repair::RepairError;

use crate::auto_join::AutoJoin;
use crate::recovery::{remedy_for_log, remedy_without_quorum};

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
    let manual = || anyhow!("{cause}. {}", remedy_for_log(config));
    let auto_join = auto_join.ok_or_else(manual)?;
    let remedy = remedy_without_quorum(config);
    tracing::warn!(%cause, remedy, "the member takes a new id as soon as the others have a quorum");
    let others = || auto_join.other_urls().unwrap_or_default().into_iter().collect();
    tokio::select! {
        () = auto_join.until_alone() => Err(manual()),
        () = runtime::await_new_id(asker, config.election_timeout, others) => Ok(()),
    }
}
