//! Remedies for a data directory on which a member cannot start.

use std::path::Path;

use stanchion_node::runtime::StartError;

/// Adds a remedy to an error that prevents the start on this data directory.
pub fn refused_start(error: StartError, data_dir: &Path) -> anyhow::Error {
    let error = anyhow::Error::from(error);
    let chain: Vec<String> = error.chain().map(ToString::to_string).collect();
    let is = |kind| {
        let io = |cause: &(dyn std::error::Error + 'static)| cause.downcast_ref().map(std::io::Error::kind);
        error.chain().any(|cause| io(cause) == Some(kind))
    };
    let denied = is(std::io::ErrorKind::PermissionDenied);
    let advice = if chain.iter().any(|text| text.contains("locked")) {
        "; another process uses this data directory: stop it, or choose another --data-dir"
    } else if chain
        .iter()
        .any(|text| text.starts_with("storage version") || text.starts_with("invalid downgrade"))
    {
        "; a newer etcd has written it: start that one, and run `etcdctl downgrade enable 3.7` first"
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
