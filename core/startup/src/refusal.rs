//! Remedies for a data directory on which a member cannot start.

use std::path::Path;

use stanchion_bolt as bolt;
use stanchion_mvcc as mvcc;
use stanchion_node::runtime::StartError;
use stanchion_replica::boot::BootError;
use stanchion_replica::repair::RepairError;
use stanchion_wal as wal;

/// Adds a remedy to an error that prevents the start on this data directory.
pub fn refused_start(error: StartError, data_dir: &Path) -> anyhow::Error {
    let (is_log_locked, is_newer) =
        (matches!(log_error(&error), Some(wal::Error::Locked { .. })), is_newer(&error));
    let error = anyhow::Error::from(error);
    let is_database_locked =
        error.chain().any(|cause| matches!(cause.downcast_ref(), Some(bolt::Error::Locked { .. })));
    let is = |kind| {
        let io = |cause: &(dyn std::error::Error + 'static)| cause.downcast_ref().map(std::io::Error::kind);
        error.chain().any(|cause| io(cause) == Some(kind))
    };
    let denied = is(std::io::ErrorKind::PermissionDenied);
    let advice = if is_log_locked || is_database_locked {
        "; another process uses this data directory: stop it, or choose another --data-dir"
    } else if is_newer {
        "; a newer etcd has written it: start that one, and run `stanchion ctl downgrade enable 3.7` first"
    } else if is(std::io::ErrorKind::StorageFull) {
        "; the disk is full: free some space, but keep the files of this directory"
    } else if denied && !data_dir.exists() {
        let parent = data_dir.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        return anyhow::anyhow!(
            "cannot create {}: no write permission in {}",
            data_dir.display(),
            parent.display()
        );
    } else if denied {
        "; the directory belongs to another user: run as that one, or hand it over (chown -R)"
    } else {
        ""
    };
    error.context(format!("the member cannot start on {}{advice}", data_dir.display()))
}

fn boot_error(error: &StartError) -> Option<&BootError> {
    match error {
        StartError::Boot(error) | StartError::Repair(RepairError::Boot(error)) => Some(error),
        _ => None,
    }
}

fn log_error(error: &StartError) -> Option<&wal::Error> {
    match (error, boot_error(error)) {
        (StartError::Wal(error), _) | (_, Some(BootError::Wal(error))) => Some(error),
        _ => None,
    }
}

/// Whether a newer release has written the directory.
fn is_newer(error: &StartError) -> bool {
    match (error, boot_error(error)) {
        (StartError::Store(error), _) | (_, Some(BootError::Store(error))) => {
            matches!(error, mvcc::Error::StorageVersion { .. })
        }
        _ => matches!(error, StartError::NewerCluster { .. }),
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::path::PathBuf;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_remedy_depends_on_the_type_of_the_error() {
        let path = || PathBuf::from("/srv/unlocked");
        let locked = bolt::Error::Locked { path: path(), waited: Duration::ZERO };
        let newer = mvcc::Error::StorageVersion { path: path(), found: "3.9.0".into(), supported: "3.7" };
        let io = |kind: ErrorKind| BootError::Io { path: path(), source: kind.into() };
        for (error, remedy) in [
            (io(ErrorKind::PermissionDenied), "the directory belongs to another user"),
            (io(ErrorKind::StorageFull), "the disk is full"),
            (BootError::Wal(wal::Error::Locked { path: path() }), "another process uses"),
            (
                BootError::Store(mvcc::FileError::Bolt { path: path(), source: locked }.into()),
                "another process uses",
            ),
            (BootError::Store(newer), "a newer etcd has written it"),
        ] {
            let text = refused_start(RepairError::Boot(error).into(), Path::new("/")).to_string();
            assert!(text.contains(remedy), "{text}");
        }
        let text = refused_start(io(ErrorKind::InvalidData).into(), Path::new("/")).to_string();
        assert_eq!(text, "the member cannot start on /");
    }
}
