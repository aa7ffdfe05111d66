//! Counts the crates that a library adds to a program, as its only dependency.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::figures::{Contender, Row, compare};
use crate::{Outcome, Settings};

/// Name in the tables, package, and the value in `[dependencies]`; ours are paths below the repository.
const LIBRARIES: [(&str, &str, &str); 20] = [
    ("raft", "stanchion-raft", "raft"),
    ("raft-rs", "raft", r#"{ version = "0.7", default-features = false, features = ["protobuf-codec"] }"#),
    ("openraft", "openraft", r#"{ version = "0.10", default-features = false, features = ["tokio-rt"] }"#),
    ("raftlog", "stanchion-raftlog", "raftlog"),
    ("wal", "stanchion-wal", "wal"),
    ("raft-engine", "raft-engine", r#"{ version = "0.4", default-features = false }"#),
    ("okaywal", "okaywal", r#""0.3""#),
    ("bolt", "stanchion-bolt", "bolt"),
    ("redb", "redb", r#""5.0""#),
    ("LMDB", "heed", r#"{ version = "0.23", default-features = false }"#),
    ("libmdbx", "libmdbx", r#""0.9""#),
    ("fjall", "fjall", r#"{ version = "3.1", default-features = false }"#),
    ("RangeIndex", "stanchion-watch", "watch"),
    ("iset", "iset", r#""0.3""#),
    ("lease", "stanchion-lease", "lease"),
    ("DelayQueue", "tokio-util", r#"{ version = "0.7", features = ["time"] }"#),
    ("snap", "stanchion-snap", "snap"),
    ("mvcc", "stanchion-mvcc", "mvcc"),
    ("store", "stanchion-store", "store"),
    ("surrealkv", "surrealkv", r#"{ version = "1.2", default-features = false }"#),
];

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let mut contenders: Vec<Contender<'_, 1>> = Vec::new();
    for (name, package, dependency) in LIBRARIES {
        contenders.push((name, Box::new(move || count(settings, package, dependency))));
    }
    compare(["crates"], 1, contenders)
}

fn count(settings: &Settings, package: &str, dependency: &str) -> Outcome<[f64; 1]> {
    let place = settings.place()?;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize()?;
    let dependency = if package.starts_with("stanchion-") {
        format!("{{ path = {:?} }}", root.join(dependency))
    } else {
        dependency.to_owned()
    };
    let manifest = format!(
        "[package]\nname = \"cost\"\nedition = \"2024\"\n\n[workspace]\n\n[dependencies]\n{package} = {dependency}\n"
    );
    fs::write(place.path().join("Cargo.toml"), manifest)?;
    fs::create_dir(place.path().join("src"))?;
    fs::write(place.path().join("src/main.rs"), "fn main() {}\n")?;

    let tree = cargo(place.path(), &["tree", "-e", "normal", "--prefix", "none", "--no-dedupe"])?;
    // The first line is the program. Equal crates may differ in a mark behind the version.
    let mut crates: Vec<_> =
        tree.lines().skip(1).map(|line| line.split(' ').take(2).collect::<Vec<_>>()).collect();
    crates.sort_unstable();
    crates.dedup();
    Ok([crates.len() as f64])
}

/// Runs cargo with the default settings of a new user, and returns its output.
fn cargo(place: &Path, arguments: &[&str]) -> Outcome<String> {
    let output =
        Command::new("cargo").args(arguments).current_dir(place).env("CARGO_TERM_COLOR", "never").output()?;
    if !output.status.success() {
        return Err(format!("cargo {}: {}", arguments[0], String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
