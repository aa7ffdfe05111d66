//! Writes the typed setters of the flags, and tells `--version` the commit that the program is built from.

#[path = "src/flags.rs"]
#[allow(dead_code, reason = "only the table is needed")]
mod flags;
#[path = "build/setters.rs"]
mod setters;

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let out = std::env::var_os("OUT_DIR").expect("cargo sets it");
    for (file, code) in [("setters.rs", setters::methods()), ("words.rs", setters::enums())] {
        std::fs::write(Path::new(&out).join(file), code).expect("cargo has created the directory");
    }
    // Debug builds name no commit, because each commit would rebuild them.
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

/// Returns the output of git, or nothing outside of a repository.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
