//! Texts of the settings files: `stanchion.conf` for the service of the packages, and `env` for the administrator's shell.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use stanchion_text::shell_word;

use crate::folder::read;
use crate::member::Member;

/// The target of the continuous backup.
pub(crate) struct Backup {
    pub(crate) to: String,
    /// Content of the file with the credentials for a bucket.
    pub(crate) credentials: Option<String>,
}

impl Backup {
    pub(crate) fn new(to: &str, credentials_file: Option<&Path>) -> Result<Backup> {
        ensure!(
            to.starts_with('/') == credentials_file.is_none(),
            "a bucket needs --backup-credentials-file, and a directory has none; see docs/production.md"
        );
        Ok(Backup { to: to.to_owned(), credentials: credentials_file.map(read).transpose()? })
    }

    /// Returns the lines for the end of a settings file.
    pub(crate) fn settings(&self) -> String {
        let mut text =
            format!("\nETCD_BACKUP_TO={}\nETCD_BACKUP_KEY_FILE={}\n", self.to, installed("backup.keys"));
        if self.credentials.is_some() {
            text += &format!("ETCD_BACKUP_CREDENTIALS_FILE={}\n", installed("backup.credentials"));
        }
        text
    }
}

/// Checks the value of `--backup-to`. systemd and the script `install` must read the same value from the settings.
pub(crate) fn backup_target(text: &str) -> Result<String, String> {
    let is_bucket = |scheme: &&str| text.strip_prefix(scheme).is_some_and(|bucket| !bucket.is_empty());
    if !text.starts_with('/') && !["s3://", "gs://", "az://"].iter().any(is_bucket) {
        return Err(
            "expected an absolute path on the members' machines, or s3://, gs:// or az:// with a bucket"
                .to_owned(),
        );
    }
    if text.contains(|letter: char| letter.is_control() || "\"'\\".contains(letter)) || text.trim() != text {
        return Err(
            "quotes, backslashes, control characters and a blank at the end are not allowed".to_owned()
        );
    }
    if ["/usr", "/boot", "/etc"].iter().any(|folder| Path::new(text).starts_with(folder)) {
        return Err(
            "the service cannot write below /usr, /boot and /etc; choose another directory".to_owned()
        );
    }
    Ok(text.to_owned())
}

/// Returns the path that the script `install` gives a file of a member's folder.
pub(crate) fn installed(file: &str) -> String {
    format!("/etc/stanchion/{file}")
}

/// The setting of a member that is added later. Without it, a list of only such members would found an empty cluster.
pub(crate) const JOINS: &str =
    "# This member joins a cluster, and never founds one.\nETCD_INITIAL_CLUSTER_STATE=existing\n\n";

/// Returns the settings that differ between the members.
pub(crate) fn own(member: &Member) -> String {
    let (clients, peers) = member.listen_urls();
    format!(
        "# Settings of the service stanchion, from `stanchion init`. After a change: systemctl restart stanchion\n\
         # Each flag of the server is a variable: --data-dir is ETCD_DATA_DIR. `stanchion --help` lists all.\n\n\
         ETCD_NAME={}\n\
         ETCD_LISTEN_CLIENT_URLS={clients}\n\
         ETCD_ADVERTISE_CLIENT_URLS={}\n\
         ETCD_LISTEN_PEER_URLS={peers}\n\
         ETCD_INITIAL_ADVERTISE_PEER_URLS={}\n\n",
        member.name,
        member.client_url(),
        member.peer_url()
    )
}

/// Returns the settings that all members share.
pub(crate) fn common(backup: Option<&Backup>) -> String {
    include_str!("common.conf").to_owned() + &backup.map(Backup::settings).unwrap_or_default()
}

/// Tells whether the text of a settings file names a backup.
pub(crate) fn has_backup(text: &str) -> bool {
    text.lines().any(|line| line.trim_start().starts_with("ETCD_BACKUP_TO="))
}

/// Returns the shell commands with which `ctl` reaches the cluster as `root`.
pub(crate) fn variables(admin: &Path, members: &[Member]) -> Result<String> {
    let admin = std::path::absolute(admin)?;
    let admin =
        admin.to_str().with_context(|| format!("{} is not UTF-8; choose another --dir", admin.display()))?;
    let endpoints: Vec<String> = members.iter().map(Member::client_url).collect();
    let variables = [
        ("ENDPOINTS", endpoints.join(",")),
        ("CACERT", format!("{admin}/ca.pem")),
        ("CERT", format!("{admin}/root.pem")),
        ("KEY", format!("{admin}/root-key.pem")),
    ];
    Ok(variables.map(|(name, value)| format!("export ETCDCTL_{name}={}\n", shell_word(&value))).concat())
}
