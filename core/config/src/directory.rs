//! Checks place, owner and permissions of the data directories before anything is written.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::Access;
use rustix::io::Errno;

use super::validate::has_log;
use super::{Config, InvalidConfig, Notice};

/// Rejects directories that this process cannot use, and warns if other users can read the data.
pub(super) fn check(c: &Config, notices: &mut Vec<Notice>) -> Result<(), InvalidConfig> {
    let member = c.data_dir.join("member");
    let inner = [member.join("snap"), member.join("wal")];
    let roots = [Some(c.data_dir.as_path()), c.dedicated_wal_dir.then_some(c.wal_dir.as_path())];
    for root in roots.into_iter().flatten() {
        usable(root, root)?;
        warn_if_open(root, notices);
    }
    if c.dedicated_wal_dir {
        creatable(&c.wal_dir)?;
    }
    for dir in std::iter::once(&member).chain(&inner) {
        usable(dir, &c.data_dir)?;
    }
    if !has_log(&c.wal_dir) {
        warn_if_near_member(&c.data_dir, notices);
        // Earlier releases keep this file next to `member/`. A script may have removed that, and continued after a failed restore.
        if c.data_dir.join("log-end").exists() && !c.join_existing && !c.auto_join {
            notices.push(Notice::warn(format!(
                "an empty member begins in {}, which has had data; to keep that data, stop it, remove member/ and restore a \
                 snapshot",
                c.data_dir.display()
            )));
        }
    }
    Ok(())
}

/// Warns if the directory of a new member is inside that of an existing one, or directly above it.
fn warn_if_near_member(dir: &Path, notices: &mut Vec<Notice>) {
    let Ok(dir) = std::path::absolute(dir) else { return };
    let above = dir.ancestors().skip(1).take(2).map(Path::to_path_buf);
    let below = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    if let Some(found) = above.chain(below).find(|other| has_log(&other.join("member/wal"))) {
        notices.push(Notice::warn(format!(
            "an empty member begins in {}; to continue with the existing one, set --data-dir={}",
            dir.display(),
            found.display()
        )));
    }
}

/// Checks that a missing directory can be created. A standby, or a member that joins again, creates its log long after the start.
fn creatable(dir: &Path) -> Result<(), InvalidConfig> {
    let Some(above) = dir.ancestors().find(|path| path.exists()) else { return Ok(()) };
    rustix::fs::access(above, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| {
        InvalidConfig::fatal(format!(
            "cannot create the directory {} in {}: {}; mount its disk, or create it for this user",
            dir.display(),
            above.display(),
            io::Error::from(error)
        ))
    })
}

/// Checks one directory. The advice in the error names `root`, because subdirectories usually have the same
/// wrong owner.
fn usable(dir: &Path, root: &Path) -> Result<(), InvalidConfig> {
    let refused =
        |text: String| InvalidConfig::fatal(format!("cannot use the directory {}: {text}", dir.display()));
    let found = match dir.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let dangling = |path: &Path| path.read_link().ok().filter(|_| !path.exists());
            let Some(target) = dir.components().as_path().ancestors().find_map(dangling) else {
                return Ok(());
            };
            let target = target.display();
            return Err(refused(format!(
                "a link leads to {target}, which does not exist; mount or create it"
            )));
        }
        found => found,
    };
    if found.as_ref().is_ok_and(|found| !found.is_dir()) {
        return Err(refused("it is a file; choose another one, or move the file away".to_owned()));
    }
    match rustix::fs::access(dir, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK) {
        Ok(()) => Ok(()),
        Err(Errno::ACCESS | Errno::PERM) => {
            let user = rustix::process::geteuid().as_raw();
            let root = root.display();
            Err(refused(match found {
                Ok(found) if found.uid() == user => {
                    format!("its permissions keep its owner out; run: chmod -R u+rwX {root}")
                }
                Ok(found) => format!(
                    "it belongs to user {}, this process runs as user {user}; run it as user {}, or hand the directory \
                     over: chown -R {user} {root}",
                    found.uid(),
                    found.uid()
                ),
                Err(error) => format!(
                    "{error}; a directory above it keeps user {user} out: run as its owner, or allow access (chmod +x)"
                ),
            }))
        }
        Err(Errno::ROFS) => {
            Err(refused("its file system is mounted read-only; mount it for writing".to_owned()))
        }
        Err(error) => Err(refused(io::Error::from(error).to_string())),
    }
}

fn warn_if_open(dir: &Path, notices: &mut Vec<Notice>) {
    let Ok(found) = dir.metadata() else { return };
    let mode = found.mode() & 0o777;
    if mode & 0o077 != 0 {
        notices.push(Notice::warn("check file permission").with(
            "error",
            format!(
                "directory {dir:?} exist, but the permission is \"{mode:04o}\". The recommended permission is \"0700\" to \
                 prevent possible unprivileged access to the data (chmod 700 {})",
                dir.display()
            ),
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::testing::{create_log, warnings};
    use crate::{Command, load};

    fn start(dir: &Path) -> Result<Vec<Notice>, InvalidConfig> {
        match load(&[format!("--data-dir={}", dir.display())], &[])? {
            Command::Serve { notices, .. } => Ok(notices),
            Command::Print(text) => panic!("{text}"),
        }
    }

    #[test]
    fn a_link_to_a_disk_that_is_not_mounted_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("volume", dir.path().join("link")).unwrap();
        for path in ["link", "link/", "link/below"] {
            let refusal = start(&dir.path().join(path)).unwrap_err();
            assert!(refusal.message.contains("a link leads to volume"), "{refusal}");
        }
        fs::create_dir(dir.path().join("volume")).unwrap();
        start(&dir.path().join("link/below")).unwrap();
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        creatable(&dir.path().join("ssd/wal")).unwrap();
        fs::write(dir.path().join("ssd"), "").unwrap();
        let refusal = creatable(&dir.path().join("ssd/wal")).unwrap_err();
        assert!(refusal.message.contains("mount its disk"), "{refusal}");
    }

    #[test]
    fn a_directory_that_others_can_read_causes_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let warned = |mode| {
            fs::set_permissions(dir.path(), Permissions::from_mode(mode)).unwrap();
            let notices = start(dir.path()).unwrap();
            notices.into_iter().find(|notice| notice.message == "check file permission").map(|notice| {
                assert!(notice.warning);
                notice.fields[0].1.clone()
            })
        };
        assert_eq!(warned(0o700), None);
        let text = warned(0o755).unwrap();
        assert!(text.contains("\"0755\"") && text.contains("chmod 700"), "{text}");
        assert!(warned(0o710).is_some());
    }

    #[test]
    fn a_new_member_inside_or_above_an_existing_one_causes_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("default");
        create_log(&data);
        let remedy = format!("set --data-dir={}", data.display());
        let is_warned = |path: &Path| warnings(&start(path).unwrap()).contains(&remedy);
        for wrong in [dir.path().to_path_buf(), data.join("member"), data.join("member/wal")] {
            assert!(is_warned(&wrong), "{wrong:?}");
        }
        assert!(!is_warned(&data));
        assert!(!is_warned(&dir.path().join("production")));
    }

    #[test]
    fn a_file_in_its_place_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        fs::write(&path, "").unwrap();
        let refusal = start(&path).unwrap_err();
        assert!(refusal.message.contains("it is a file"), "{refusal}");
    }
}
