//! `import-v2`: writes the keys of etcd's v2 API from the data directory of a member to a running cluster.

pub(super) mod log;
mod snapshot;
mod tree;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use http::Method;
use prost::Message;
use prost::bytes::Bytes;
use stanchion_bolt::{Db, Options};
use stanchion_disk::{Disk, RealDisk};
use stanchion_mvcc::schema::Table;
use stanchion_tls::{Connector, Settings};
use stanchion_wal::{ENTRY_NORMAL, Replay, SnapshotMark, valid_snapshots};

use self::tree::{Content, Id, Tree};
use self::writer::{Counts, Writer};
use super::file::database_of;
use super::{Context, error};
use crate::failure::Failure;
use crate::output::complain;
use crate::progress::Progress;
use crate::v2_target::Target;

#[derive(Debug, Args)]
pub(super) struct ImportV2 {
    /// The data directory of etcd 2.3 to 3.5. It stays unchanged.
    #[arg(value_name = "DATA-DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: PathBuf,
    /// Directory of the write-ahead log, if it is outside the data directory.
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: Option<PathBuf>,
    /// Client URLs of members that run with `--enable-v2`.
    #[arg(
        long,
        value_name = "URL",
        value_delimiter = ',',
        env = "ETCDCTL_ENDPOINTS",
        hide_env_values = true,
        default_value = "http://127.0.0.1:2379"
    )]
    endpoints: Vec<String>,
    /// User for members with access control: NAME:PASSWORD.
    #[arg(long, value_name = "USER", env = "ETCDCTL_USER", hide_env_values = true)]
    user: Option<String>,
    /// File with the CA certificates that verify the members.
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CACERT", hide_env_values = true)]
    cacert: Option<PathBuf>,
    /// File with the client certificate.
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT", hide_env_values = true, requires = "key")]
    cert: Option<PathBuf>,
    /// File with the private key of the client certificate.
    #[arg(long, value_name = "FILE", env = "ETCDCTL_KEY", hide_env_values = true, requires = "cert")]
    key: Option<PathBuf>,
    /// Replace existing nodes that differ.
    #[arg(long)]
    overwrite: bool,
    /// Import although the cluster's index is lower than the old one.
    #[arg(long)]
    ignore_index: bool,
    /// Import although the old cluster had access control. Its users and roles are not imported.
    #[arg(long)]
    ignore_users: bool,
}

pub(super) fn run(context: &mut Context, import: &ImportV2) -> Result<(), Failure> {
    let wal = import.wal_dir.clone().unwrap_or_else(|| import.data_dir.join("member/wal"));
    let tree = read(&context.disk, &import.data_dir, &wal, complain).map_err(error)?;
    let Some(keys) = keys_of(&tree) else {
        return Err(error(format_args!(
            "{} has no keys of the v2 API. If Stanchion or etcd 3.6 has run on it, use a copy from before: they drop these keys",
            import.data_dir.display()
        )));
    };
    let has_users = tree.find("/2/enabled").map(|id| &tree.node(id).content);
    if !import.ignore_users && has_users == Some(&Content::File(b"true".into())) {
        return Err(error(
            "the old cluster had access control, and its users and roles are not imported. Create them in the new cluster \
             first: 'user add', 'role add'. Then add --ignore-users",
        ));
    }
    let settings = Settings {
        cert_file: import.cert.clone().unwrap_or_default(),
        key_file: import.key.clone().unwrap_or_default(),
        trusted_ca_file: import.cacert.clone().unwrap_or_default(),
        ..Settings::default()
    };
    let tls = Connector::new(settings).map_err(error)?;
    let target = Target::new(&import.endpoints, tls, import.user.as_deref()).map_err(error)?;
    let mut writer = Writer {
        target: Arc::new(target),
        overwrites: import.overwrite,
        counts: Counts::default(),
        progress: Progress::new(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(error)?;
    runtime.block_on(check_index(&writer.target, tree.index, import.ignore_index)).map_err(error)?;
    let done = runtime.block_on(writer.write(&tree, keys));
    let Writer { counts, .. } = writer;
    if let Err(reason) = done {
        return Err(error(format_args!(
            "{reason}\nBefore that: {counts}. Solve the problem and run the same command again: it continues"
        )));
    }
    context.out.line(format_args!("{counts}"));
    match counts.left {
        0 => Ok(()),
        left => Err(error(format_args!("the cluster lacks {left} of the nodes; see the lines above"))),
    }
}

/// Old clients wait for an index above the last one that they have seen, and sort names by index.
async fn check_index(target: &Target, old: u64, is_ignored: bool) -> Result<(), String> {
    let new = target.call(Method::GET, "/", "quorum=true").await?.index;
    if new >= old || is_ignored {
        return Ok(());
    }
    Err(format!(
        "the cluster's index is {new}, and that of the old one was {old}: clients that continue at an old index would miss \
         changes. Raise it before the import: 'snapshot save', then 'snapshot restore --bump-revision={old} \
         --mark-compacted' for each member. Or add --ignore-index if all clients start anew"
    ))
}

/// `raftpb.Snapshot` without its metadata.
#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
}

/// Reads the newest snapshot and applies the log after it. Nothing is locked or changed. If a member still uses the
/// directory, the result is its state at one moment.
fn read(disk: &Arc<dyn Disk>, data_dir: &Path, wal: &Path, warn: impl Fn(&str)) -> Result<Tree, String> {
    if disk.metadata(wal).is_err() {
        return Err(format!("{} is missing: is this a data directory of etcd?", wal.display()));
    }
    let text = |cause: stanchion_wal::Error| cause.to_string();
    let marks = valid_snapshots(disk.clone(), wal).map_err(text)?;
    let mut start = (SnapshotMark::new(0, 0), Tree::new());
    for mark in marks.into_iter().rev().filter(|mark| mark.index > 0) {
        let path = data_dir.join(format!("member/snap/{:016x}-{:016x}.snap", mark.term, mark.index));
        match store_in(&**disk, &path) {
            Ok(tree) => {
                start = (mark, tree);
                break;
            }
            // Older snapshots serve as well, as long as the log begins before them.
            Err(reason) => warn(&format!("{}: {reason}; trying an older snapshot", path.display())),
        }
    }
    let (mark, mut tree) = start;
    let replay = Replay::open(disk.clone(), wal, mark.index, mark.term).map_err(text)?;
    // Entries after the last known commit count too: the member may have acknowledged them.
    let (recovery, entries) = replay.read_all().map_err(text)?;
    if let Some(torn) = recovery.end.torn {
        let offset = recovery.end.position.offset;
        warn(&format!(
            "{}: the log is torn at offset {offset}: {torn}; later writes are missing. If other members have more \
             entries, import from one of them",
            wal.join(recovery.end.position.segment.to_string()).display()
        ));
    }
    for entry in entries {
        apply(&mut tree, entry.kind, &entry.data).map_err(|cause| {
            format!("{}: entry {} cannot be decoded: {cause}", wal.display(), entry.index)
        })?;
    }
    Ok(tree)
}

/// Returns the directory with the keys of the clients, unless it is empty.
fn keys_of(tree: &Tree) -> Option<Id> {
    tree.find("/1")
        .filter(|id| matches!(&tree.node(*id).content, Content::Directory(keys) if !keys.is_empty()))
}

/// Tells whether a data directory has keys in etcd's v2 store. Nothing is changed.
///
/// # Errors
/// The reason why the snapshots or the log cannot be read.
pub fn has_v2_keys(data_dir: &Path, wal: &Path) -> Result<bool, String> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    // Databases have a storage version since etcd 3.6, which has no such keys. This saves a second reading of the log.
    if has_storage_version(&disk, &database_of(data_dir.as_os_str())).unwrap_or(false) {
        return Ok(false);
    }
    Ok(keys_of(&read(&disk, data_dir, wal, |_| ())?).is_some())
}

fn has_storage_version(disk: &Arc<dyn Disk>, path: &Path) -> Result<bool, stanchion_bolt::Error> {
    let options = Options { lock_timeout: Some(Duration::ZERO), ..Options::read_only() };
    let db = Db::open(disk.clone(), path, options)?;
    let tx = db.begin_read()?;
    let Some(meta) = tx.bucket(Table::Meta.name())? else { return Ok(false) };
    Ok(meta.get(b"storageVersion")?.is_some())
}

fn apply(tree: &mut Tree, kind: u8, data: &Bytes) -> Result<(), prost::DecodeError> {
    match kind {
        // A new leader begins with an empty entry.
        ENTRY_NORMAL if data.is_empty() => Ok(()),
        ENTRY_NORMAL => log::apply(tree, data),
        _ => log::apply_member_change(tree, data),
    }
}

/// Returns the index of a v2 store: the one in the JSON text of a snapshot, raised by log entries, which are given as
/// kind and data.
///
/// # Errors
/// The first text or entry that cannot be decoded. Arbitrary bytes never cause a panic.
pub fn v2_index(snapshot: &[u8], entries: &[(u8, Bytes)]) -> Result<u64, String> {
    let mut tree = snapshot::parse(snapshot)?;
    for (kind, data) in entries {
        apply(&mut tree, *kind, data).map_err(|cause| cause.to_string())?;
    }
    Ok(tree.index)
}

fn store_in(disk: &dyn Disk, path: &Path) -> Result<Tree, String> {
    let file = disk.read(path).map_err(|cause| cause.to_string())?;
    let snapshot = stanchion_snap::decode(file.into()).map_err(|damage| damage.to_string())?;
    let envelope = Envelope::decode(snapshot.data).map_err(|cause| cause.to_string())?;
    snapshot::parse(&envelope.data)
}
