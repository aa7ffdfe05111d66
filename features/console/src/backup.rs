//! State of the continuous backup: a listing of its archive, and the result of this member's checks.

use std::path::{self, Path};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use stanchion_backup::archive::{Archive, Period};
use stanchion_backup::archiver::Refusal;
use stanchion_backup::lineage::{Lineage, LineageFile};
use stanchion_backup::name::History;
use stanchion_backup::note::Descent;
use stanchion_backup::objects::Objects;
use stanchion_member::refusal::RpcError;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::{Shared, unix_seconds};

/// Shortest pause between two listings. A slow listing makes it ten times as long as itself.
const PAUSE: Duration = Duration::from_secs(10);
/// Longest wait for a listing. A later result is there for the next request.
const WAIT: Duration = Duration::from_secs(1);
/// Number of concurrent requests to the target.
const REQUESTS: usize = 8;
/// Most unusable objects that are named.
const PROBLEMS_MAX: usize = 20;

/// The archive that the console shows. It is listed only while a user looks at it.
#[derive(Debug)]
pub struct Backup {
    address: String,
    key_file: Option<String>,
    credentials_file: Option<String>,
    /// Flags with which `ctl` reaches the member from its own machine.
    connection: Map<String, Value>,
    objects: Objects,
    lineage: LineageFile,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// Start of the running listing.
    running: Option<Instant>,
    /// The last listing, and the time at which the next one is due.
    last: Option<(Value, Instant)>,
}

impl Backup {
    /// Takes the value of `--backup-to`, the access to its objects, and the member's file about them.
    #[must_use]
    pub fn new(address: String, objects: Objects, lineage: LineageFile) -> Backup {
        let address = if address.contains("://") { address } else { absolute(Path::new(&address)) };
        let objects = objects.with_requests(REQUESTS);
        Backup {
            address,
            key_file: None,
            credentials_file: None,
            connection: Map::new(),
            objects,
            lineage,
            state: Arc::default(),
        }
    }

    /// Names the files with keys and credentials, for the commands that the console offers.
    #[must_use]
    pub fn with_files(self, keys: Option<&Path>, credentials: Option<&Path>) -> Backup {
        Backup { key_file: keys.map(absolute), credentials_file: credentials.map(absolute), ..self }
    }

    /// Names a client URL of the member, and its trusted authority, certificate and key. The command that searches the archive runs on
    /// the member's machine, which lacks the user's address and files. Without a trusted authority, clients need no certificate.
    #[must_use]
    pub fn with_connection(mut self, url: Option<String>, files: [&Path; 3]) -> Backup {
        self.connection.extend(url.map(|url| ("endpoints".to_owned(), url.into())));
        if files.iter().all(|file| !file.as_os_str().is_empty()) {
            let flags = ["cacert", "cert", "key"].into_iter().zip(files);
            self.connection.extend(flags.map(|(flag, file)| (flag.to_owned(), absolute(file).into())));
        }
        self
    }

    /// Begins a listing if one is due. Returns a receiver that is closed at its end.
    fn begin(&self, cluster_id: u64) -> Result<Option<oneshot::Receiver<()>>, RpcError> {
        let (mut state, began) = (self.state.lock(), Instant::now());
        if state.running.is_some() || state.last.as_ref().is_some_and(|(_, due)| began < *due) {
            return Ok(None);
        }
        // The listing of an earlier visit says nothing about the present.
        state.last.take_if(|(_, due)| *due + PAUSE < began);
        let (objects, shared, (done, is_done)) =
            (self.objects.clone(), self.state.clone(), oneshot::channel());
        let lineage = self.lineage.clone();
        let list = move || {
            let listing = list(&objects, cluster_id, &lineage);
            let due = Instant::now() + PAUSE.max(10 * began.elapsed());
            *shared.lock() = State { running: None, last: Some((listing, due)) };
            drop(done);
        };
        // A target can hang, and a blocking task of tokio would then delay the end of the process.
        stanchion_pool::spawn(list).map_err(RpcError::unknown)?;
        state.running = Some(began);
        Ok(Some(is_done))
    }
}

/// Returns a path that a command can use in any working directory.
fn absolute(path: &Path) -> String {
    path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}

/// Whether a history has this member's log; `None` without a proof. A cluster that has started empty has its old id.
fn is_own(history: History, descent: Descent, cluster_id: u64, lineage: Option<Lineage>) -> Option<bool> {
    match lineage {
        // The restored cluster is about to begin its own history.
        Some(Lineage::Restored(from)) if from == descent => None,
        _ if history.cluster_id != cluster_id => Some(false),
        Some(Lineage::Member(own)) if own == descent => Some(true),
        Some(Lineage::Foreign(other)) if other == descent => Some(false),
        _ => None,
    }
}

fn list(objects: &Objects, cluster_id: u64, lineage: &LineageFile) -> Value {
    let at_ms = 1000.0 * unix_seconds();
    let archive = match Archive::read(objects) {
        Ok(archive) => archive,
        Err(error) => return json!({"error": error.to_string()}),
    };
    // The backup's thread logs a file that cannot be read.
    let lineage = lineage.read().ok().flatten();
    let describe = |period: &Period| {
        json!({
            "history": period.history.to_string(),
            "origin": archive.origin(period.history).map_or("unknown", |(cause, _)| cause.word()),
            "is_own": is_own(period.history, archive.descent(period.history), cluster_id, lineage),
            "from_ms": period.from.time_ms,
            "to_ms": period.to.time_ms,
            "first_revision": period.from.revision,
            "last_revision": period.to.revision,
            "bases": period.bases,
            "segments": period.segments,
        })
    };
    json!({
        "at_ms": at_ms,
        "periods": archive.periods().iter().map(describe).collect::<Vec<_>>(),
        "problems": archive.problems().take(PROBLEMS_MAX).collect::<Vec<_>>(),
    })
}

impl Shared {
    /// Returns the facts about the backup that need no listing, or null if this member has no backup.
    pub(crate) fn backup_outline(&self) -> Value {
        json!(self.settings.backup.as_ref().map(|_| json!({
            "verified_seconds": self.verified_seconds(),
            "is_elsewhere": self.metrics.server.backup_elsewhere.get() == 1,
        })))
    }

    /// Returns the age of the newest state that this member has verified as the leader.
    fn verified_seconds(&self) -> Option<f64> {
        // The value 1 means that no state is verified.
        let verified = Some(self.metrics.server.backup_archived.get()).filter(|time| *time > 1);
        verified.map(|time| (unix_seconds() - time as f64).max(0.0))
    }

    /// Returns the state of the backup. Waits only a moment for its target.
    pub(crate) async fn backup(&self) -> Result<Value, RpcError> {
        let Some(backup) = &self.settings.backup else { return Ok(json!({"to": null})) };
        let standing = self.member.standing();
        if let Some(is_done) = backup.begin(standing.cluster_id)? {
            let _ = timeout(WAIT, is_done).await;
        }
        let metrics = &self.metrics.server;
        let is_set =
            |refusal: &Refusal| metrics.backup_refused.with_label_values(&[refusal.word()]).get() == 1;
        let refusal = Refusal::ALL.into_iter().find(is_set);
        let state = backup.state.lock();
        Ok(json!({
            "to": backup.address,
            "key_file": backup.key_file,
            "credentials_file": backup.credentials_file,
            "connection": backup.connection,
            "listing": state.last.as_ref().map(|(listing, _)| listing),
            "listing_seconds": state.running.map(|began| began.elapsed().as_secs()),
            "leads": standing.leader == standing.member_id,
            "verified_seconds": self.verified_seconds(),
            "refusal": refusal.map(|refusal| json!({"fact": refusal.fact(), "remedy": refusal.remedy()})),
            "is_elsewhere": metrics.backup_elsewhere.get() == 1,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lineage_proves_that_a_history_is_the_own_one() {
        let [history, twin] = [1, 2].map(|began_ms| History { began_ms, cluster_id: 7 });
        let [descent, other] = [history, twin].map(Descent::of_first);
        for (cluster_id, lineage, expected) in [
            (7, Some(Lineage::Member(descent)), Some(true)),
            (7, Some(Lineage::Member(other)), None),
            (7, None, None),
            (7, Some(Lineage::Foreign(descent)), Some(false)),
            (8, None, Some(false)),
            (8, Some(Lineage::Restored(descent)), None),
        ] {
            assert_eq!(is_own(history, descent, cluster_id, lineage), expected, "{lineage:?}");
        }
    }
}
