//! `snapshot restore`: creates the data directory of a new member from a snapshot.
//!
//! The directory has a temporary name until all of its content is synced to disk.

pub(super) mod archived;
mod cluster;
mod image;
mod later_rows;
mod records;
mod rows;
mod salvage;
#[cfg(test)]
mod tests;
mod tree;

use std::ffi::OsString;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use serde_json::Value;
use stanchion_disk::{Disk, OpenOptions};
use stanchion_mvcc::schema::Table;
use stanchion_mvcc::{DamageHandler, Store, StoreOptions, StoreSettings};
use stanchion_replica::boot::{BootError, Layout, NewCluster, move_log, restore_member};
use stanchion_replica::membership::bootstrap_member_id;
use stanchion_snap::DIR_MODE;
use stanchion_wal::{Options, Prepare};

use super::draft::Draft;
use super::file::{check_is_store, open_for_reading, stat};
use super::{Context, error, log};
use crate::failure::{Failure, exit_code};
use crate::output::go_text;
use crate::progress::Ticker;
use archived::{Archived, Founding};
use image::Check;
use records::Records;
use salvage::Salvage;

#[derive(Debug, Args)]
pub(super) struct Restore {
    /// The snapshot file.
    file: Vec<OsString>,
    #[command(flatten)]
    member: NewMember,
    /// Accept a file with a missing or wrong checksum, such as the database of a stopped member.
    #[arg(long)]
    skip_hash_check: bool,
    /// With --skip-hash-check, also accept a damaged database: keep all readable keys, and list the lost revisions.
    #[arg(long, requires = "skip_hash_check")]
    accept_damage: bool,
    /// With --accept-damage, also keep the keys, users and roles that only free pages have. Damage may have hidden them, but deleted ones return too.
    #[arg(long, requires = "accept_damage")]
    include_free_pages: bool,
    /// No effect; accepted for compatibility with scripts.
    #[arg(long, default_value_t = 10_737_418_240, hide_default_value = true, value_name = "BYTES")]
    #[arg(value_parser = stanchion_observe::size::parse)]
    initial_memory_map_size: u64,
    /// Skip this number of revisions, so that clients that know revisions after the snapshot detect the
    /// restore.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISIONS")]
    bump_revision: u64,
    /// Mark all revisions before the skipped ones as compacted; required with --bump-revision.
    #[arg(long)]
    mark_compacted: bool,
}

/// Flags for the member to create.
#[derive(Debug, Args)]
struct NewMember {
    /// Directory to create; it must be empty or missing. Default: the member's name with the suffix `.etcd`.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: OsString,
    /// Separate directory for the write-ahead log.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    wal_dir: OsString,
    /// Name of the member.
    #[arg(long, default_value = "default")]
    name: String,
    /// All members of the new cluster: name=URL,name=URL.
    #[arg(long, default_value = "default=http://localhost:2380", value_name = "MEMBERS")]
    initial_cluster: String,
    /// Token of the new cluster, the same for all its members.
    #[arg(long, default_value = "etcd-cluster", value_name = "TOKEN")]
    initial_cluster_token: String,
    /// Peer URLs under which the other members reach this one.
    #[arg(long, default_value = "http://localhost:2380", value_name = "URLS")]
    initial_advertise_peer_urls: String,
    /// Use a random token, so that no earlier cluster has the same ids. Only for a cluster of one member.
    #[arg(long, conflicts_with = "initial_cluster_token")]
    random_token: bool,
    /// Succeed without a change if the directory has a member's database. For commands that run before each start.
    #[arg(long)]
    keep_existing: bool,
}

impl NewMember {
    fn data_dir(&self) -> PathBuf {
        match self.data_dir.is_empty() {
            true => PathBuf::from(format!("{}.etcd", self.name)),
            false => PathBuf::from(&self.data_dir),
        }
    }

    /// Returns whether `--keep-existing` applies, and logs that. The source of the restore may be gone by then.
    fn is_kept(&self, disk: &dyn Disk) -> bool {
        let db = Layout::new(&self.data_dir(), None).db;
        // `check_places` reports a directory that cannot be read.
        let is_kept = self.keep_existing && disk.exists(&db).unwrap_or(false);
        if is_kept {
            log::info(
                "restored nothing, because the member exists",
                &[("path", db.display().to_string().into())],
            );
        }
        is_kept
    }
}

/// Where the database of the new member comes from.
#[derive(Debug)]
enum Source {
    /// A snapshot file.
    Snapshot { file: PathBuf, check_hash: bool },
    /// The readable contents of a damaged file.
    Damaged { file: PathBuf, salvage: Box<Salvage> },
    /// A continuous backup.
    Archive(Box<Archived>),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Snapshot { file, .. } | Source::Damaged { file, .. } => file.display().fmt(f),
            Source::Archive(archived) => archived.fmt(f),
        }
    }
}

/// Validated parameters of a restore.
#[derive(Debug)]
struct Plan {
    source: Source,
    data_dir: PathBuf,
    /// `None` for the default location in the data directory.
    wal_dir: Option<PathBuf>,
    cluster: NewCluster,
    skip_revisions: Option<i64>,
    /// The file of `--accept-damage`.
    damaged: Option<PathBuf>,
}

pub(super) fn run(context: &Context, restore: &Restore) -> Result<(), Failure> {
    let bad = |reason: &str| Failure::new(exit_code::BAD_ARGUMENTS, reason);
    let [file] = &restore.file[..] else {
        return Err(bad("snapshot restore requires exactly one argument"));
    };
    if (restore.bump_revision > 0) != restore.mark_compacted {
        return Err(bad("--mark-compacted required if --revision-bump > 0"));
    }
    if restore.member.is_kept(&*context.disk) {
        return Ok(());
    }
    let source = Source::Snapshot { file: file.into(), check_hash: !restore.skip_hash_check };
    let mut plan = plan(&restore.member, source, restore.bump_revision)?;
    check_places(&*context.disk, &plan)?;
    let layout = Layout::new(&plan.data_dir, plan.wal_dir.as_deref());
    let fields: [(&str, Value); 5] = [
        ("path", file.display().to_string().into()),
        ("wal-dir", layout.wal.display().to_string().into()),
        ("data-dir", plan.data_dir.display().to_string().into()),
        ("snap-dir", layout.snap.display().to_string().into()),
        ("initial-memory-map-size", restore.initial_memory_map_size.into()),
    ];
    log::info("restoring snapshot", &fields);
    stat(&*context.disk, Path::new(file)).map_err(|_| missing(Path::new(file)))?;
    let padded = if restore.accept_damage { pad(context, Path::new(file), &plan.data_dir)? } else { None };
    if restore.accept_damage {
        plan.damaged = Some(file.into());
        plan.source = damaged_source(
            context,
            Path::new(file),
            padded.as_ref().map_or(file.into(), |draft| draft.path("db")),
            restore.include_free_pages,
        )?;
    } else {
        check_is_store(context, Path::new(file))?;
    }
    if restore.skip_hash_check
        && !restore.accept_damage
        && let Some(cause) = damage_of_rows(context, Path::new(file))
    {
        // The new member would compute new checksums, and serve the damage.
        return Err(error(format_args!(
            "{}: {cause}; use another copy or a backup, or add --accept-damage to keep what is readable, even if it is wrong",
            Path::new(file).display()
        )));
    }
    make(&context.disk, &plan, Options::default().prepare(Prepare::OnDemand))?;
    log::info("restored snapshot", &fields);
    Ok(())
}

/// Copies a database or snapshot to `to`, without a check. The caller must sync the file.
pub(super) fn copy_database(disk: &Arc<dyn Disk>, file: &Path, to: &Path) -> Result<(), Failure> {
    image::copy(disk, file, to, false)?.finish()
}

/// Writes the readable contents of a damaged database to `to`, without checksums, as `--accept-damage` does. The directory must
/// exist. Returns whether they have all rows and their history.
pub(super) fn write_readable(context: &Context, file: &Path, to: &Path) -> Result<bool, Failure> {
    let (disk, failed) =
        (&context.disk, |cause: &dyn fmt::Display| error(format_args!("{}: {cause}", file.display())));
    let padded = pad(context, file, to.parent().unwrap_or(to))?;
    let readable = padded.as_ref().map_or(file.into(), |draft| draft.path("db"));
    let source = damaged_source(context, file, readable.clone(), false)?;
    match &source {
        Source::Damaged { salvage, .. } => salvage.write(disk, to).map_err(|cause| failed(&cause))?,
        _ => copy_database(disk, &readable, to)?,
    }
    records::drop_unreadable(disk, to)
        .and_then(|_| records::log_lost_leases(disk, to))
        .map_err(|cause| failed(&cause))?;
    Ok(!matches!(source, Source::Damaged { .. }))
}

/// Copies a database that has lost its end to `db` in a draft, with zeroed pages in place of the lost ones.
fn pad(context: &Context, file: &Path, data_dir: &Path) -> Result<Option<Draft>, Failure> {
    let (disk, failed) = (&context.disk, |cause| error(go_text(&cause)));
    let options = stanchion_bolt::Options {
        lock_timeout: context.lock_timeout,
        ..stanchion_bolt::Options::read_only()
    };
    let Err(stanchion_bolt::Error::TooShort { expected, .. }) =
        stanchion_bolt::Db::open(disk.clone(), file, options)
    else {
        return Ok(None);
    };
    let draft = Draft::begin(disk, &data_dir.join("padded"))?;
    copy_database(disk, file, &draft.path("db"))?;
    disk.open(&draft.path("db"), OpenOptions::write())
        .and_then(|copy| copy.set_len(expected))
        .map_err(failed)?;
    Ok(Some(draft))
}

/// Reads a database that may be damaged, and warns about its contents. `file` is `original` or its padded copy.
fn damaged_source(
    context: &Context,
    original: &Path,
    file: PathBuf,
    includes_free_pages: bool,
) -> Result<Source, Failure> {
    if !has_root_page(context, original, &file)? {
        log::warn(
            "the list of buckets is damaged: deleted keys may return; without the other buckets, leases, users and roles are lost, \
             and access control is off",
            &[("remedy", "check the keys, and create the users again before clients connect".into())],
        );
    }
    let damage = damage_of_rows(context, &file);
    if let Some(cause) = &damage {
        let remedy = "leases and permissions may be wrong too: check `auth status`, `user get` and `role get` before clients connect";
        log::warn(
            "values may be wrong or missing, and the file does not tell which",
            &[("cause", cause.to_string().into()), ("remedy", remedy.into())],
        );
    }
    let _progress = Ticker::show("checking all pages", 0, || 0);
    let read = Salvage::read(
        &context.disk,
        &file,
        open_for_reading(context, &file)?,
        damage.is_some(),
        includes_free_pages,
    );
    Ok(match read.map_err(|cause| error(format_args!("{}: {cause}", file.display())))? {
        Some(salvage) => Source::Damaged { file, salvage: Box::new(salvage) },
        None => Source::Snapshot { file, check_hash: false },
    })
}

/// Compares a database with its own checksums. The restore reports other errors if they concern it.
fn damage_of_rows(context: &Context, path: &Path) -> Option<stanchion_mvcc::Error> {
    let _progress = Ticker::show("checking all rows", 0, || 0);
    let options = StoreOptions { read_only: true, ..StoreOptions::default() };
    let settings = StoreSettings::from(options).with_checksums(DamageHandler::new(|_| {}));
    Store::open_with(context.disk.clone(), path, &settings).err().filter(stanchion_mvcc::Error::is_damage)
}

/// Whether the list of buckets is readable. The error names the way to the list of the commit before, if only that one is.
fn has_root_page(context: &Context, original: &Path, path: &Path) -> Result<bool, Failure> {
    let _lock = open_for_reading(context, path)?;
    let has_buckets = |is_newest: bool| {
        let file = stanchion_bolt::RawFile::open(&*context.disk, path, false).ok()?;
        let (newest, _) = file.newest_meta().ok()?;
        let root = file.meta(if is_newest { newest } else { 1 - newest }).ok()?.root;
        Records::read(&file, Ok(file.page(root).ok()?)).bucket(Table::Key).map(drop)
    };
    if has_buckets(true).is_some() {
        return Ok(true);
    }
    if has_buckets(false).is_none() {
        return Ok(false);
    }
    Err(error(format_args!(
        "{0} has lost its root page; each commit has its own root page, so run `stanchion util bbolt surgery revert-meta-page \
         {0} --output previous.db`, and restore that file. It lacks only the last commit",
        original.display()
    )))
}

fn plan(member: &NewMember, source: Source, bump_revision: u64) -> Result<Plan, Failure> {
    let mut cluster = cluster::founders(
        &member.name,
        &member.initial_cluster,
        &member.initial_cluster_token,
        &member.initial_advertise_peer_urls,
    )?;
    if member.random_token {
        if cluster.members.len() > 1 {
            return Err(error(
                "--random-token would give each member another cluster; use --initial-cluster-token",
            ));
        }
        cluster.token = format!("{:x}", RandomState::new().hash_one(&member.name));
    }
    let data_dir = member.data_dir();
    let skip_revisions = i64::try_from(bump_revision)
        .map_err(|_| error(format_args!("--bump-revision {bump_revision} is too large")))?;
    let usual_wal = Layout::new(&data_dir, None).wal;
    let wal_dir = Some(PathBuf::from(&member.wal_dir));
    Ok(Plan {
        source,
        wal_dir: wal_dir.filter(|dir| !dir.as_os_str().is_empty() && *dir != usual_wal),
        data_dir,
        cluster,
        skip_revisions: (skip_revisions > 0).then_some(skip_revisions),
        damaged: None,
    })
}

fn missing(path: &Path) -> Failure {
    error(format_args!("open {}: no such file or directory", path.display()))
}

/// Returns the absolute path without symbolic links. Its last components may not exist yet.
fn resolved(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components() {
        match component {
            Component::ParentDir => _ = resolved.pop(),
            _ => resolved.push(component),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

/// Rejects target directories that are not empty, or of which one would replace the other.
fn check_places(disk: &dyn Disk, plan: &Plan) -> Result<(), Failure> {
    let io = |path: &Path, cause| error(format_args!("stat {}: {}", path.display(), go_text(&cause)));
    let dir = &plan.data_dir;
    for path in std::iter::once(dir).chain(&plan.wal_dir).flat_map(|path| path.ancestors()) {
        if let (Ok(target), false) = (path.components().as_path().read_link(), path.exists()) {
            let (path, target) = (path.display(), target.display());
            return Err(error(format_args!(
                "\"{path}\" leads to {target}, which does not exist; mount or create it"
            )));
        }
    }
    if let Some(wal) = &plan.wal_dir
        && resolved(&Layout::new(dir, None).snap).starts_with(resolved(wal))
    {
        return Err(error(format_args!(
            "wal-dir \"{}\" would also contain the database; choose a directory for the log alone",
            wal.display()
        )));
    }
    if disk.exists(dir).map_err(|cause| io(dir, cause))? {
        // An interrupted restore may have left its temporary directory, and a former member its files next to `member/`.
        let is_left = |name: &String| name.ends_with(".part") || Layout::new(dir, None).is_remnant(name);
        // The directory may be a volume, and the log's volume may be mounted or linked in it.
        let is_volume = |name: &String| {
            let has_log = |wal: &PathBuf| resolved(wal).starts_with(resolved(&dir.join(name)));
            name == "lost+found" || name != "member" && plan.wal_dir.as_ref().is_some_and(has_log)
        };
        let is_empty =
            disk.list(dir).is_ok_and(|names| names.iter().all(|name| is_left(name) || is_volume(name)));
        if !is_empty {
            return Err(error(format_args!(
                "data-dir \"{}\" not empty or could not be read; choose a new directory",
                dir.display()
            )));
        }
    }
    match &plan.wal_dir {
        Some(wal) if stanchion_wal::exists(disk, wal).map_err(error)? => {
            Err(error(format_args!("wal-dir \"{}\" exists; choose a new directory", wal.display())))
        }
        _ => Ok(()),
    }
}

/// The draft of a log outside the data directory.
struct OuterLog<'a> {
    dir: &'a Path,
    /// Whether `dir` exists. It then stays and contains the draft, because it may be a link or a mount point.
    is_there: bool,
    draft: Draft,
}

impl<'a> OuterLog<'a> {
    fn begin(disk: &Arc<dyn Disk>, dir: &'a Path) -> Result<Self, Failure> {
        let is_there = disk.exists(dir).map_err(|cause| error(go_text(&cause)))?;
        let draft = Draft::begin(disk, &if is_there { dir.join("restore") } else { dir.to_owned() })?;
        Ok(Self { dir, is_there, draft })
    }

    fn publish(&self, disk: &dyn Disk) -> Result<(), Failure> {
        if !self.is_there {
            return self.draft.publish("wal", self.dir);
        }
        move_log(disk, &self.draft.path("wal"), self.dir)
            .map_err(|cause| error(format_args!("rename to {}: {}", self.dir.display(), go_text(&cause))))
    }

    fn withdraw(&self, disk: &dyn Disk) -> std::io::Result<()> {
        let draft = self.draft.path("wal");
        if self.is_there { move_log(disk, self.dir, &draft) } else { disk.rename(self.dir, &draft) }
    }
}

/// Creates the member. If the process is interrupted, the data directory is either unchanged (missing or
/// empty) or complete.
fn make(disk: &Arc<dyn Disk>, plan: &Plan, wal_options: Options) -> Result<(), Failure> {
    // Keep an existing directory, because it may be a mount point.
    let is_there = disk.exists(&plan.data_dir).map_err(|cause| error(go_text(&cause)))?;
    let target = if is_there { plan.data_dir.join("member") } else { plan.data_dir.clone() };
    let draft = Draft::begin(disk, &target)?;
    // Use the layout of the final data directory.
    let data_dir = draft.path("data");
    let drafted = if is_there { data_dir.join("member") } else { data_dir.clone() };
    // A log inside of the target appears together with it. Another log needs a draft of its own.
    let inner = plan.wal_dir.as_ref().and_then(|wal| {
        let wal = resolved(wal);
        wal.strip_prefix(resolved(&target)).ok().map(|place| drafted.join(place))
    });
    let outer = plan.wal_dir.as_ref().filter(|_| inner.is_none());
    let outer = outer.map(|wal| OuterLog::begin(disk, wal)).transpose()?;
    if let Some(parent) = inner.as_ref().and_then(|wal| wal.parent()) {
        disk.create_dir_all(parent, DIR_MODE).map_err(|cause| error(go_text(&cause)))?;
    }
    let wal = inner.or_else(|| outer.as_ref().map(|log| log.draft.path("wal")));
    let layout = Layout::new(&data_dir, wal.as_deref());

    let (check, cluster, skip_revisions) = match &plan.source {
        Source::Snapshot { file, check_hash } => {
            (image::copy(disk, file, &layout.db, *check_hash)?, plan.cluster.clone(), plan.skip_revisions)
        }
        Source::Damaged { salvage, .. } => {
            disk.create_dir_all(&layout.snap, DIR_MODE).map_err(|cause| error(go_text(&cause)))?;
            salvage
                .write(disk, &layout.db)
                .map_err(|cause| error(format_args!("{}: {cause}", plan.source)))?;
            (Check::none(), plan.cluster.clone(), plan.skip_revisions)
        }
        Source::Archive(archived) => {
            let Founding { fingerprint, skip_revisions } =
                archived.write(disk, &layout, plan.skip_revisions)?;
            let token = format!("{}-{fingerprint}", plan.cluster.token);
            (Check::none(), NewCluster { token, ..plan.cluster.clone() }, skip_revisions)
        }
    };
    if let Some(file) = &plan.damaged {
        records::drop_unreadable(disk, &layout.db)
            .map(|applied| salvage::log_later_entries(disk, file, applied))
            .and_then(|()| records::log_lost_leases(disk, &layout.db))
            .map_err(|cause| error(format_args!("{}: {cause}", plan.source)))?;
    }
    let erased = later_rows::erase(disk, &layout.db);
    let made = restore_member(disk.clone(), &layout, &cluster, skip_revisions, wal_options);
    // A wrong checksum is also the cause of any error above.
    check.finish()?;
    let identity = made.map_err(|cause: BootError| error(format_args!("{}: {cause}", plan.source)))?;
    if let Err(cause) = erased {
        log::warn("the pages of the database could not be checked", &[("cause", cause.to_string().into())]);
    }
    for (_, urls) in &cluster.members {
        log::info(
            "added member",
            &[
                ("cluster-id", format!("{:x}", identity.cluster_id).into()),
                ("local-member-id", format!("{:x}", identity.member_id).into()),
                ("added-peer-id", format!("{:x}", bootstrap_member_id(urls, &cluster.token)).into()),
                ("added-peer-peer-urls", urls.as_slice().into()),
                ("added-peer-is-learner", false.into()),
            ],
        );
    }
    if let Some(log) = &outer {
        log.publish(&**disk)?;
    }
    let published = draft.publish(if is_there { "data/member" } else { "data" }, &target);
    if let (Err(_), Some(log)) = (&published, &outer) {
        // Without this, the log would prevent the next restore. The first error is the one to report.
        let _ = log.withdraw(&**disk);
    }
    published
}
