//! `migrate`: changes the storage version, from which etcd releases tell whether they can use a data
//! directory.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;
use prost::Message as _;
use stanchion_api::etcdserverpb::InternalRaftRequest;
use stanchion_mvcc::{RecordEditor, schema};
use stanchion_replica::version::Version;
use stanchion_wal::{ENTRY_NORMAL, Replay, SnapshotMark, valid_snapshots};

use super::file::{check_is_store, database_of, stat, store_error};
use super::{Context, error, log};
use crate::failure::{Failure, exit_code};
use crate::output::quoted;

#[derive(Debug, Args)]
pub(super) struct Migrate {
    /// The data directory.
    #[arg(long, required = true, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    data_dir: OsString,
    /// etcd release that will use the directory, 3.5 or later: X.Y.
    #[arg(long, required = true, value_name = "VERSION")]
    target_version: String,
    /// Set the version even if the log has entries that the release cannot read. The member may lose data.
    #[arg(long)]
    force: bool,
}

/// The oldest supported release. Its files do not contain a storage version.
const OLDEST: Version = Version { major: 3, minor: 5 };
/// The newest supported release.
const NEWEST: Version = Version { major: 3, minor: 7 };

pub(super) fn run(context: &Context, migrate: &Migrate) -> Result<(), Failure> {
    let target = target(&migrate.target_version)?;
    let path = database_of(&migrate.data_dir);
    stat(&*context.disk, &path)?;
    check_is_store(context, &path)?;
    let failed = |cause: stanchion_mvcc::Error| store_error(&path, &cause);
    let mut editor = RecordEditor::open(context.disk.clone(), &path, context.lock_timeout).map_err(failed)?;
    let current = match schema::storage_version(&editor).map_err(failed)? {
        Some(text) => {
            Version::parse(&text).ok_or_else(|| error(format_args!("storage version {text:?} is none")))?
        }
        None if schema::applied(&editor).map_err(failed)?.term == 0 => {
            return Err(error(
                "missing term information: the directory is of etcd 3.4 or older, or has no snapshot yet; start etcd 3.5 \
                 on it once",
            ));
        }
        None => OLDEST,
    };
    if current == target {
        log::info("storage version up-to-date", &[("storage-version", current.to_string().into())]);
        return Ok(());
    }
    let needed = needed_by_log(context, &Path::new(&migrate.data_dir).join("member/wal"))?;
    let forced = match check(current, target, needed) {
        Ok(()) => false,
        Err(reason) if migrate.force => {
            log::info("normal migrate failed, trying with force", &[("error", reason.into())]);
            true
        }
        Err(reason) => return Err(error(reason)),
    };
    let is_named = target >= Version::NAMED_STORAGE;
    schema::put_storage_version(&mut editor, is_named.then(|| target.full()).as_deref());
    editor.commit().map_err(failed)?;
    match (forced, is_named) {
        (false, _) => {
            for version in steps(current, target) {
                log::info("updated storage version", &[("new-storage-version", version.full().into())]);
            }
        }
        (true, true) => {
            log::warn("forcefully set storage version", &[("storage-version", target.to_string().into())]);
        }
        (true, false) => log::warn("forcefully cleared storage version", &[]),
    }
    Ok(())
}

/// Parses a version of the form `X.Y`.
fn target(text: &str) -> Result<Version, Failure> {
    let bad = |reason: String| Failure::new(exit_code::BAD_ARGUMENTS, reason);
    if text.matches('.').count() != 1 {
        return Err(bad(format!(
            "wrong target version format, expected \"X.Y\", got {}",
            quoted(text.as_bytes())
        )));
    }
    let version = Version::parse(text).ok_or_else(|| {
        let wrong = text.split('.').find(|part| part.parse::<u64>().is_err()).unwrap_or_default();
        let wrong = quoted(wrong.as_bytes());
        bad(format!("failed to parse target version: strconv.ParseInt: parsing {wrong}: invalid syntax"))
    })?;
    if version < OLDEST {
        return Err(bad(format!("target version \"{version}\" not supported. Minimal \"{OLDEST}\"")));
    }
    Ok(version)
}

/// Returns the versions between `current` and `target`, one minor release at a time.
fn steps(current: Version, target: Version) -> Vec<Version> {
    let minor = |minor| Version { minor, ..target };
    if current < target {
        (current.minor + 1..=target.minor).map(minor).collect()
    } else {
        (target.minor..current.minor).rev().map(minor).collect()
    }
}

/// Checks whether the storage version can change to `target`. Errors have etcd's text.
fn check(current: Version, target: Version, needed: Option<Version>) -> Result<(), String> {
    if current.major != target.major {
        return Err(
            "cannot create migration plan: changing major storage version is not supported".to_owned()
        );
    }
    if target > NEWEST {
        let first = Version { minor: NEWEST.minor + 1, ..NEWEST }.full();
        return Err(format!("cannot create migration plan: version {first:?} is not supported"));
    }
    match needed {
        Some(needed) if target < current && target < needed => Err(format!(
            "cannot downgrade storage, WAL contains newer entries, as the target version ({}) is lower than the version \
             ({}) detected from WAL logs",
            target.full(),
            needed.full()
        )),
        _ => Ok(()),
    }
}

/// Returns the release that the log entries after the newest snapshot require, if it is newer than `OLDEST`.
/// Up to 3.7, only one kind of entry has such a requirement: the one with which etcd's tests name a release.
fn needed_by_log(context: &Context, wal: &Path) -> Result<Option<Version>, Failure> {
    let failed = |cause: stanchion_wal::Error| error(format_args!("failed to read wal: {cause}"));
    let marks = valid_snapshots(context.disk.clone(), wal).map_err(failed)?;
    let SnapshotMark { index, term, .. } =
        marks.into_iter().max_by_key(|mark| mark.index).unwrap_or_default();
    let mut needed = None;
    for entry in Replay::open(context.disk.clone(), wal, index, term).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.kind != ENTRY_NORMAL {
            continue;
        }
        // Ignored: membership requests of the v2 API, which etcd 3.5 wrote, require no particular release.
        let Ok(request) = InternalRaftRequest::decode(entry.data) else { continue };
        if let Some(test) = request.downgrade_version_test {
            needed = needed.max(Version::parse(&test.ver).or(Some(Version::NAMED_STORAGE)));
        }
    }
    Ok(needed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v(text: &str) -> Version {
        Version::parse(text).unwrap()
    }

    #[test]
    fn targets_are_minor_releases_from_3_5_on() {
        assert_eq!(target("3.6").unwrap(), v("3.6"));
        for (text, reason) in [
            ("3", "wrong target version format, expected \"X.Y\", got \"3\""),
            ("3.6.1", "wrong target version format, expected \"X.Y\", got \"3.6.1\""),
            ("3.4", "target version \"3.4\" not supported. Minimal \"3.5\""),
        ] {
            let refused = target(text).unwrap_err();
            assert_eq!((refused.exit_code(), refused.to_string()), (128, format!("Error: {reason}\n")));
        }
    }

    #[test]
    fn versions_change_one_minor_at_a_time_and_entries_hold_them_back() {
        assert_eq!(steps(v("3.5"), v("3.7")), [v("3.6"), v("3.7")]);
        assert_eq!(steps(v("3.7"), v("3.5")), [v("3.6"), v("3.5")]);
        assert_eq!(check(v("3.7"), v("3.5"), None), Ok(()));
        assert_eq!(check(v("3.5"), v("3.6"), Some(v("3.7"))), Ok(()));
        assert!(
            check(v("3.7"), v("3.5"), Some(v("3.6"))).unwrap_err().contains("WAL contains newer entries")
        );
        assert!(check(v("3.7"), v("3.9"), None).unwrap_err().ends_with("version \"3.8.0\" is not supported"));
        assert!(check(v("3.7"), v("4.0"), None).unwrap_err().contains("major storage version"));
    }
}
