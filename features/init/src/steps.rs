//! The output of the commands: what they have written, and the commands to run next.

use std::path::{Path, PathBuf};

use stanchion_text::shell_word as quoted;

use crate::cluster::{ADMIN, DAYS, DEPLOY};
use crate::member::Member;
use crate::settings::{Backup, installed};

fn path(dir: &Path, file: &str) -> String {
    quoted(&dir.join(file).to_string_lossy())
}

/// Returns a later command for this directory. Without `--dir`, it would change another cluster.
pub(crate) fn later(dir: &Path, words: &str) -> String {
    if dir == Path::new(crate::DIR) {
        return format!("stanchion init {words}");
    }
    format!("stanchion init {words} --dir {}", quoted(&dir.to_string_lossy()))
}

/// `members` is not empty.
pub(crate) fn created(dir: &Path, members: &[Member], backup: Option<&Backup>) -> String {
    let (admin, first) = (dir.join(ADMIN), &members[0]);
    let folders: Vec<String> = members.iter().map(|member| path(dir, &member.name)).collect();
    let mount = backup.filter(|backup| backup.credentials.is_none());
    let mut text = format!(
        "Wrote {} for the machines, and {} for you.\n\
         Keep a copy of {} in a safe place: it has all keys.\n{}\n\
         Install the package stanchion on each machine{}. Then run:\n  \
         {}\n  . {}\n  stanchion ctl doctor\n",
        folders.join(", "),
        path(dir, ADMIN),
        quoted(&dir.to_string_lossy()),
        size_warning(members),
        mount.map(|backup| format!(", and mount {} there", backup.to)).unwrap_or_default(),
        path(dir, DEPLOY),
        path(&admin, "env"),
    );
    text += &match backup {
        Some(backup) => format!("  {}\n", verification(first, backup)),
        None => format!("The cluster has no backup. To add one: {}\n", later(dir, "backup URL")),
    };
    text + &format!(
        "\nThe console is at {}/console/, for root with the password in {}.\n\
         Your browser needs {} as an authority, and {} (empty password).\n\
         Renew the certificates within {DAYS} days: {}\n",
        first.client_url(),
        path(&admin, "root-password"),
        path(&admin, "ca.pem"),
        path(&admin, "browser.p12"),
        later(dir, "renew"),
    )
}

/// Returns the command that tests the backup on the machine of a member.
fn verification(member: &Member, backup: &Backup) -> String {
    // ssh passes its arguments to a second shell.
    let mut flags = format!("--from {} --key-file {}", quoted(&quoted(&backup.to)), installed("backup.keys"));
    if backup.credentials.is_some() {
        flags += &format!(" --credentials-file {}", installed("backup.credentials"));
    }
    format!("ssh -t {} sudo stanchion util backup verify {flags} --restore", member.host)
}

fn size_warning(members: &[Member]) -> String {
    match members.len() {
        1 | 2 => "The cluster stops if one machine fails. Three members survive that.\n".to_owned(),
        count if count % 2 == 0 => format!("{count} members survive no more failures than {}.\n", count - 1),
        _ => String::new(),
    }
}

pub(crate) fn client(folder: &Path, name: &str) -> String {
    format!(
        "Wrote {} with ca.pem, client.pem and client-key.pem. A program with these files is the user {name}.\n\
         Unless this user exists, create it and give it a prefix:\n  \
         stanchion ctl user add {name} --no-password\n  \
         stanchion ctl role add {name}\n  \
         stanchion ctl role grant-permission {name} readwrite /{name}/ --prefix\n  \
         stanchion ctl user grant-role {name} {name}\n",
        quoted(&folder.to_string_lossy())
    )
}

pub(crate) fn member(dir: &Path, member: &Member, members: &[Member]) -> String {
    format!(
        "Wrote {}, and added {} to the list of each member. Update your copy of {}.\n{}\
         Prepare {} like the other machines. Then run:\n  {}\n  . {}\n",
        path(dir, &member.name),
        member.name,
        quoted(&dir.to_string_lossy()),
        size_warning(members),
        member.host,
        path(dir, DEPLOY),
        path(&dir.join(ADMIN), "env"),
    )
}

/// `members` is not empty.
pub(crate) fn backup(dir: &Path, members: &[Member], backup: &Backup) -> String {
    let hosts: Vec<&str> = members.iter().map(|member| member.host.as_str()).collect();
    let mount = backup.credentials.is_none().then(|| format!("Mount {} on each machine. ", backup.to));
    format!(
        "Wrote {}. Keep a copy in a safe place: without it, the backup cannot be read.\n\
         {}These commands install it, restart one member after the other, and verify the backup:\n  \
         {}\n  for host in {}; do ssh -t $host sudo systemctl restart stanchion || break; done\n  {}\n",
        path(&dir.join(ADMIN), "backup.keys"),
        mount.unwrap_or_default(),
        path(dir, DEPLOY),
        hosts.join(" "),
        verification(&members[0], backup),
    )
}

pub(crate) fn renewed(dir: &Path, programs: &[PathBuf], members: &[Member], balancers: &[String]) -> String {
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    let mut text = format!(
        "Renewed the certificates for {DAYS} days. The members are {}.\n\
         They load the new files without a restart:\n  {}{}\n\
         Import {} into your browser again.\n",
        names.join(", "),
        path(dir, DEPLOY),
        if balancers.is_empty() { "" } else { " --replace server.pem" },
        path(&dir.join(ADMIN), "browser.p12"),
    );
    for folder in programs {
        text += &format!("Give {} to its program again.\n", quoted(&folder.to_string_lossy()));
    }
    text
}
