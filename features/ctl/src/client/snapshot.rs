//! The `snapshot save` command: copies the database of one member to a file.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Subcommand;
use ring::digest::{Context, SHA256};
use serde_json::Value;
use stanchion_client::grpc::Method;
use stanchion_client::proto::{SnapshotRequest, SnapshotResponse, StatusRequest};
use stanchion_member::condition::{self, Condition, Damage, Disk};

use crate::client::arguments::bad_arguments;
use crate::client::global::{Global, Session};
use crate::client::log::{self, Level};
use crate::client::remote::Refusal;
use crate::client::settings::format_time;
use crate::failure::{Failure, exit_code};
use crate::output::{complain, go_text, size};
use crate::progress::Progress;
use crate::signals;

/// Size of the SHA-256 checksum at the end of a snapshot.
const CHECKSUM_BYTES: usize = 32;

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Copy the database of one member to a file
    #[command(after_help = "Example: snapshot save backup.db")]
    Save {
        /// File to create or replace
        #[arg(value_name = "FILE")]
        words: Vec<OsString>,
    },
}

impl Snapshot {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let Snapshot::Save { words } = self;
        let [path] = words.as_slice() else {
            return Err(bad_arguments("snapshot save expects one argument <filename>"));
        };
        let session = global.open().await?;
        let interrupted = |reason: String| Failure::new(exit_code::INTERRUPTED, reason);
        let saving = signals::unless_ended(save(&session, Path::new(path)));
        let saved = if global.has_command_timeout() {
            let limited = tokio::time::timeout(session.limits.timeout, saving).await;
            limited.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
        } else {
            saving.await
        };
        let version = saved.map_err(interrupted)?;
        session.printer.say(&[b"Snapshot saved at ", path.as_bytes()].concat())?;
        // Servers before 3.6 do not report their version.
        if version.is_empty() { Ok(()) } else { session.printer.say(&format!("Server version {version}")) }
    }
}

/// Temporary file. Dropping it deletes the file unless `keep` has renamed it.
struct Part {
    path: PathBuf,
    file: File,
    is_kept: bool,
}

impl Part {
    fn create(target: &Path) -> Result<Part, String> {
        let mut path = target.as_os_str().to_owned();
        path.push(".part");
        let path = PathBuf::from(path);
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
        let file = file.map_err(|error| {
            let path = path.display();
            format!("could not open {path} (open {path}: {})", go_text(&error))
        })?;
        Ok(Part { path, file, is_kept: false })
    }

    /// Syncs the file to disk, renames it to its final name and syncs the directory.
    fn keep(mut self, target: &Path) -> Result<(), String> {
        stanchion_system::file::sync_all(&self.file)
            .map_err(|error| format!("could not fsync snapshot: {error}"))?;
        std::fs::rename(&self.path, target).map_err(|error| {
            let (from, to) = (self.path.display(), target.display());
            format!("could not rename {from} to {to} (rename {from} {to}: {})", go_text(&error))
        })?;
        self.is_kept = true;
        let folder =
            target.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let synced = File::open(folder).and_then(|folder| stanchion_system::file::sync_all(&folder));
        synced.map_err(|error| format!("could not fsync {}: {error}", folder.display()))
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if !self.is_kept {
            // Ignored: the original failure is already reported, and the file has no further use.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// Logs a line unless standard error is a terminal, which shows the progress instead.
fn info(logger: &str, caller: &str, message: &str, fields: &[(&str, Value)]) {
    if !io::stderr().is_terminal() {
        log::line(Level::Info, logger, caller, message, fields);
    }
}

/// The condition of the member at `endpoint`; `None` if it does not tell.
async fn condition_at(session: &Session, endpoint: &str) -> Option<Condition> {
    let status = session.client.at(endpoint).ok()?.call(&StatusRequest {}).await.ok()?;
    Some(condition::of_status(&status))
}

/// Returns the endpoint that first answers as a voter with a leader and without damage.
async fn sound_endpoint(session: &Session) -> Option<&String> {
    let attempts = session.endpoints.iter().map(|endpoint| {
        Box::pin(async move {
            let is_sound = |it: Condition| it.damage.is_none() && !it.is_learner && !it.lacks_leader;
            condition_at(session, endpoint).await.is_some_and(is_sound).then_some(endpoint).ok_or(())
        })
    });
    Some(futures_util::future::select_ok(attempts).await.ok()?.0)
}

/// Warns if the member's database lacks writes or differs from that of others.
fn warn_if_unreliable(condition: &Condition) {
    if let Some(damage) = condition.damage.filter(|it| it.affects_all_keys() || *it == Damage::Disputed) {
        complain(&format!(
            "the member is {}, so its snapshot may have wrong or old data; run `stanchion ctl doctor`",
            damage.name()
        ));
    }
    if condition.disk == Disk::Unwritable {
        complain(
            "the member's disk is full, so the snapshot lacks its last writes; a copy of its data directory has them",
        );
    }
}

/// Saves the snapshot and returns the server's version.
async fn save(session: &Session, target: &Path) -> Result<String, String> {
    let start = Instant::now();
    let mut part = Part::create(target)?;
    info(
        "",
        "snapshot/v3_snapshot.go:83",
        "created temporary db file",
        &[("path", Value::from(part.path.display().to_string()))],
    );
    let explained = |error| Refusal::new(error).to_string();
    let mut stream = session.client.stream(Method::Snapshot, &SnapshotRequest {}).await.map_err(explained)?;
    let mut condition = condition_at(session, stream.endpoint()).await;
    if condition.as_ref().is_some_and(Condition::refuses_keys)
        && let Some(endpoint) = sound_endpoint(session).await
    {
        let client = session.client.at(endpoint).map_err(explained)?;
        stream = client.stream(Method::Snapshot, &SnapshotRequest {}).await.map_err(explained)?;
        condition = condition_at(session, endpoint).await;
    }
    if session.endpoints.len() > 1 {
        complain(&format!("the snapshot is taken from {}", stream.endpoint()));
    }
    condition.inspect(warn_if_unreliable);
    let endpoint = Value::from(stream.endpoint());
    info("client", "v3@v3.7.5/maintenance.go:236", "opened snapshot stream; downloading", &[]);
    info("", "snapshot/v3_snapshot.go:96", "fetching snapshot", &[("endpoint", endpoint.clone())]);

    let mut progress = Progress::new();
    let mut content = Content::default();
    let mut version = String::new();
    while let Some(piece) = stream.next::<SnapshotResponse>().await.map_err(explained)? {
        part.file.write_all(&piece.blob).map_err(|error| format!("could not write snapshot: {error}"))?;
        content.add(&piece.blob);
        let left = piece.remaining_bytes;
        progress.show(|| format!("{} received, {} left", size(content.bytes), size(left)));
        version = piece.version;
    }
    drop(progress);
    info("client", "v3@v3.7.5/maintenance.go:302", "completed snapshot read; closing", &[]);
    content.check()?;
    let bytes = content.bytes;
    part.keep(target)?;
    let fields = [
        ("endpoint", endpoint),
        ("size", Value::from(size(bytes))),
        ("took", Value::from(format_time(start.elapsed()))),
        ("etcd-version", Value::from(version.clone())),
    ];
    info("", "snapshot/v3_snapshot.go:111", "fetched snapshot", &fields);
    info("", "snapshot/v3_snapshot.go:121", "saved", &[("path", Value::from(target.display().to_string()))]);
    Ok(version)
}

/// Verifies the received data against the checksum at its end.
struct Content {
    digest: Context,
    /// The last received bytes, which may be the checksum.
    tail: Vec<u8>,
    bytes: u64,
}

impl Default for Content {
    fn default() -> Content {
        Content { digest: Context::new(&SHA256), tail: Vec::new(), bytes: 0 }
    }
}

impl Content {
    fn add(&mut self, piece: &[u8]) {
        self.bytes += piece.len() as u64;
        self.tail.extend_from_slice(piece);
        let data = self.tail.len().saturating_sub(CHECKSUM_BYTES);
        self.digest.update(&self.tail[..data]);
        self.tail.drain(..data);
    }

    fn check(&self) -> Result<(), String> {
        // The database size is a multiple of 512 bytes.
        if self.bytes % 512 != CHECKSUM_BYTES as u64 {
            return Err(format!("sha256 checksum not found [bytes: {}]", self.bytes));
        }
        if self.digest.clone().finish().as_ref() != self.tail {
            return Err("the snapshot was damaged on its way: its sha256 checksum differs".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ring::digest::{SHA256, digest};

    use super::Content;

    #[test]
    fn a_snapshot_is_compared_with_its_checksum() {
        let data = vec![7; 1024];
        let sum = digest(&SHA256, &data);
        let check = |pieces: &[&[u8]]| {
            let mut content = Content::default();
            pieces.iter().for_each(|piece| content.add(piece));
            content.check()
        };
        assert_eq!(check(&[&data, sum.as_ref()]), Ok(()));
        assert_eq!(check(&[&data[..1000], &data[1000..], &sum.as_ref()[..5], &sum.as_ref()[5..]]), Ok(()));
        assert!(check(&[&data]).unwrap_err().contains("not found [bytes: 1024]"));
        assert!(check(&[&data, &[0; 32]]).unwrap_err().contains("differs"));
    }
}
