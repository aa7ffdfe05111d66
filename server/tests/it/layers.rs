//! Tests that crates depend only on lower layers, as the table in `docs/architecture.md` states them. The same holds
//! for the parts of `front` and `ctl`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

const ARCHITECTURE: &str = include_str!("../../../docs/architecture.md");

/// Returns the layer of each crate. Crates with `–` are above all others.
fn layers() -> BTreeMap<String, u32> {
    let table = ARCHITECTURE.lines().skip_while(|line| !line.starts_with("| layer | crate |")).skip(2);
    let mut layers = BTreeMap::new();
    for row in table.take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        for name in cells[2].split(", ") {
            layers.insert(
                format!("stanchion-{}", name.trim_matches('`')),
                cells[1].parse().unwrap_or(u32::MAX),
            );
        }
    }
    layers
}

/// Orders the folders of the root. A crate may use its own folder and earlier ones.
fn rank(folder: &str) -> u32 {
    match folder {
        "libs" => 0,
        "raft" | "wal" | "snap" | "bolt" | "mvcc" | "lease" | "watch" | "raftlog" | "store" | "client" => 1,
        "core" => 2,
        "features" => 3,
        "server" => 4,
        "bench" | "fuzz" | "tests" | "examples" => 5,
        other => panic!("{other} has no place among the folders"),
    }
}

#[test]
fn no_dependency_points_upwards() {
    let arguments = ["metadata", "--format-version=1", "--no-deps", "--offline"];
    let output = Command::new(env!("CARGO")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let (root, layers) = (metadata["workspace_root"].as_str().unwrap(), layers());
    let place = |name: &Value, path: &Value| {
        let (name, path) = (name.as_str().unwrap(), path.as_str().unwrap());
        let layer = layers.get(name).unwrap_or_else(|| panic!("{name} is not in the table of layers"));
        (*layer, rank(path.strip_prefix(root).unwrap().split('/').nth(1).unwrap()))
    };
    let mut checked = 0;
    for package in metadata["packages"].as_array().unwrap() {
        let (layer, folder) = place(&package["name"], &package["manifest_path"]);
        let is_own = |dependency: &&Value| dependency["path"].is_string() && dependency["kind"] != "dev";
        for dependency in package["dependencies"].as_array().unwrap().iter().filter(is_own) {
            let (used_layer, used_folder) = place(&dependency["name"], &dependency["path"]);
            assert!(
                used_layer < layer && used_folder <= folder,
                "{} (layer {layer}) uses {} (layer {used_layer}), but may use only lower layers and folders; move the shared \
                 code down, or see docs/architecture.md",
                package["name"],
                dependency["name"]
            );
            checked += 1;
        }
    }
    assert!(checked > layers.len(), "only {checked} dependencies were found");
}

/// Returns the Rust files at or below `path`.
fn sources(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| sources(&entry.unwrap().path())).collect(),
        Err(_) => path.extension().filter(|it| *it == "rs").map(|_| path.to_owned()).into_iter().collect(),
    }
}

/// Returns the first segment of each path from the root of the crate. Comments and tests do not count.
fn roots_in(code: &str) -> Vec<String> {
    let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let name = |path: &str| path.trim().chars().take_while(|it| it.is_alphanumeric() || *it == '_').collect();
    let paths = code.split("crate::").skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap().split(',').collect(),
        None => vec![rest],
    });
    paths.map(name).collect()
}

/// Checks that a part of the crate in `folder` uses only parts of later rows. Modules without a row are below all rows.
fn parts_use_only_lower_ones(folder: &str, rows: &[&[&str]]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder).join("src");
    let row = |part: &str| rows.iter().position(|row| row.contains(&part));
    let mut checked = 0;
    for file in sources(&root) {
        let part = file
            .strip_prefix(&root)
            .unwrap()
            .iter()
            .next()
            .unwrap()
            .to_str()
            .unwrap()
            .trim_end_matches(".rs");
        for used in roots_in(&fs::read_to_string(&file).unwrap()) {
            if let Some(used_row) = row(&used).filter(|_| used != part && part != "lib") {
                let is_lower = row(part).is_some_and(|own| own < used_row);
                assert!(
                    is_lower,
                    "{} uses `{used}`, which is not below it; move the shared code down",
                    file.display()
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 0, "no use between the parts of {folder} was found");
}

#[test]
fn no_part_of_front_uses_a_higher_one() {
    let rows: [&[&str]; 9] = [
        &["serve", "waiting"],
        &["http"],
        &["methods"],
        &["gateway"],
        &["grpc"],
        &["services"],
        &["calls"],
        &["flows"],
        &["connection"],
    ];
    parts_use_only_lower_ones("core/front", &rows);
}

#[test]
fn the_parts_of_ctl_form_no_circle() {
    parts_use_only_lower_ones(
        "features/ctl",
        &[&["manual", "reference"], &["client", "util"], &["operations"]],
    );
}
