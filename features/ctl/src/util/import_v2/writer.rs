//! Writes the nodes of an old v2 store to a cluster. Each write creates a node that does not exist, so that a repetition
//! continues an interrupted import.

use std::sync::Arc;
use std::time::SystemTime;

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tokio::task::{JoinError, JoinSet};

use super::log::text;
use super::tree::{Content, Id, Node, Tree};
use crate::output::complain;
use crate::progress::Progress;
use crate::v2_target::{Found, Target};

/// Number of requests at the same time. The members write many of them to the disk together.
const REQUESTS: usize = 32;
/// Difference in seconds between two equal TTLs: both are rounded, and requests take time.
const TTL_TOLERANCE: u64 = 5;

/// A node of the old store.
struct Item {
    path: String,
    /// `None` for a directory.
    value: Option<Vec<u8>>,
    expires: Option<i64>,
}

/// Result of one node.
enum Outcome {
    Written,
    Present,
    /// The time of the node is over.
    Expired,
    Left(String),
}

type Done = (Item, Result<Outcome, String>);

/// Numbers of nodes.
#[derive(Default)]
pub(super) struct Counts {
    files: usize,
    directories: usize,
    with_ttl: usize,
    present: usize,
    expired: usize,
    /// Nodes that the cluster has in another form, or refuses.
    pub(super) left: usize,
}

impl std::fmt::Display for Counts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Counts { files, directories, with_ttl, present, expired, left } = self;
        write!(f, "{files} files and {directories} directories written, {with_ttl} of them with a TTL; ")?;
        write!(
            f,
            "{present} existed already; left out: {expired} expired, {left} that differ or were refused"
        )
    }
}

/// The import of one store.
pub(super) struct Writer {
    pub(super) target: Arc<Target>,
    pub(super) overwrites: bool,
    pub(super) counts: Counts,
    pub(super) progress: Progress,
}

impl Writer {
    /// Writes everything below `root`, level by level: a file would create its directory without a TTL.
    pub(super) async fn write(&mut self, tree: &Tree, root: Id) -> Result<(), String> {
        let mut running = JoinSet::new();
        let mut level = vec![root];
        while !level.is_empty() {
            let parents = level.iter().map(|id| tree.node(*id));
            // The directory goes with everything below it.
            let parents = parents.filter(|parent| parent.expires.is_none_or(|expires| expires > now()));
            level = parents.flat_map(Node::children).collect();
            for id in &level {
                if running.len() >= REQUESTS
                    && let Some(done) = running.join_next().await
                {
                    self.take(done)?;
                }
                let item = Item::new(tree, root, *id);
                let (target, overwrites) = (self.target.clone(), self.overwrites);
                running.spawn(async move {
                    let outcome = store(&target, &item, overwrites).await;
                    (item, outcome)
                });
            }
            while let Some(done) = running.join_next().await {
                self.take(done)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, done: Result<Done, JoinError>) -> Result<(), String> {
        let (item, outcome) = done.map_err(|error| error.to_string())?;
        self.count(&item, outcome?);
        Ok(())
    }

    fn count(&mut self, item: &Item, outcome: Outcome) {
        let counts = &mut self.counts;
        match outcome {
            Outcome::Written => {
                *if item.value.is_some() { &mut counts.files } else { &mut counts.directories } += 1;
                counts.with_ttl += usize::from(item.expires.is_some());
            }
            Outcome::Present => counts.present += 1,
            Outcome::Expired => counts.expired += 1,
            Outcome::Left(reason) => {
                counts.left += 1;
                complain(&format!("{}: {reason}", item.path));
            }
        }
        let done = counts.files + counts.directories + counts.present;
        self.progress.show(|| format!("{done} nodes, now {}", item.path));
    }
}

impl Item {
    fn new(tree: &Tree, root: Id, id: Id) -> Item {
        let node = tree.node(id);
        let value = match &node.content {
            Content::File(value) => Some(value.clone()),
            Content::Directory(_) => None,
        };
        Item { path: tree.path(root, id), value, expires: node.expires }
    }
}

/// Nanoseconds since 1970.
fn now() -> i64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

async fn store(target: &Target, item: &Item, overwrites: bool) -> Result<Outcome, String> {
    let ttl = item.expires.map(|expires| expires.saturating_sub(now()));
    if ttl.is_some_and(|rest| rest <= 0) {
        return Ok(Outcome::Expired);
    }
    let ttl = ttl.map(|rest| rest / 1_000_000_000 + i64::from(rest % 1_000_000_000 > 0));
    let mut form = match &item.value {
        Some(value) => format!("value={}", percent_encode(value, NON_ALPHANUMERIC)),
        None => "dir=true".to_owned(),
    };
    form.extend(ttl.map(|ttl| format!("&ttl={ttl}")));
    let answer = target.call(Method::PUT, &item.path, &format!("{form}&prevExist=false")).await?;
    match answer.error_code {
        0 => return Ok(Outcome::Written),
        105 => {}
        _ => return Ok(Outcome::Left(answer.reason())),
    }
    let found = target.call(Method::GET, &item.path, "quorum=true").await?;
    let Some(found) = found.node else {
        return Ok(Outcome::Left(format!("cannot be read: {}", found.reason())));
    };
    let Some(difference) = difference(item, ttl, &found) else { return Ok(Outcome::Present) };
    if !overwrites {
        return Ok(Outcome::Left(format!("{difference}; --overwrite replaces it")));
    }
    if item.value.is_none() && found.is_directory {
        form += "&prevExist=true";
    }
    let answer = target.call(Method::PUT, &item.path, &form).await?;
    Ok(if answer.error_code == 0 { Outcome::Written } else { Outcome::Left(answer.reason()) })
}

/// Compares a node with that of the cluster.
fn difference(item: &Item, ttl: Option<i64>, found: &Found) -> Option<&'static str> {
    let has_ttl = match (ttl, found.ttl) {
        (Some(wanted), Some(found)) => wanted.abs_diff(found) <= TTL_TOLERANCE,
        (wanted, found) => wanted.is_none() && found.is_none(),
    };
    match &item.value {
        None if !found.is_directory => Some("the cluster has a file of this name"),
        Some(_) if found.is_directory => Some("the cluster has a directory of this name"),
        Some(value) if text(value) != found.value => Some("the cluster has another value"),
        _ if !has_ttl => Some("the cluster has another TTL"),
        _ => None,
    }
}
