//! Tells `--version` the commit that the program is built from. Debug builds have none, because each commit would
//! rebuild them.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let mut version = format!("stanchion-{}", std::env::var("CARGO_PKG_VERSION").unwrap_or_default());
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        // This log gets a line with each commit and each change of the branch.
        if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]) {
            println!("cargo::rerun-if-changed={log}");
        }
        if let Some(commit) = git(&["rev-parse", "--short=12", "HEAD"]) {
            version = format!("{version}-{commit}");
        }
    }
    println!("cargo::rustc-env=STANCHION_VERSION={version}");
}

/// Returns what git prints, or nothing outside of a repository.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
