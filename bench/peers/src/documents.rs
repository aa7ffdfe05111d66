//! Inserts figures into the tables of the documentation.
//!
//! A cell is found by the name of its row and the library above it. All other cells, and the order of rows and
//! columns, belong to the document.

use std::path::Path;

use crate::Outcome;
use crate::figures::{Row, Spread};

/// Crates with a comparison table in their README.
const COMPARED: [&str; 9] = ["raft", "raftlog", "wal", "snap", "bolt", "mvcc", "store", "lease", "watch"];

/// Writes the results of one part into the READMEs.
pub fn write(part: &str, rows: &[Row]) -> Outcome<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut found = vec![false; rows.len()];
    for name in COMPARED.iter().filter(|name| **name == part || part == "cost") {
        let readme = root.join(name).join("README.md");
        change(&readme, |text| fill(text, "## Comparison", rows, &mut found))?;
    }
    match rows.iter().zip(&found).find(|(_, found)| !**found) {
        Some((row, _)) => {
            Err(format!("no table for {part} has the row `{}`: add it, or rename it", row.name).into())
        }
        None => Ok(()),
    }
}

fn change(path: &Path, with: impl FnOnce(&str) -> String) -> Outcome<()> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(std::fs::write(path, with(&text))?)
}

/// Applies `change` to each line of the section that begins with `heading`.
fn in_section(text: &str, heading: &str, mut change: impl FnMut(&str) -> String) -> String {
    let mut inside = false;
    let mut result = String::with_capacity(text.len());
    for line in text.lines() {
        if line.starts_with('#') {
            inside = line.starts_with(heading);
        }
        if inside {
            result += &change(line)
        } else {
            result += line
        }
        result.push('\n');
    }
    result
}

/// Replaces the cells of the measured rows in one section, and marks the rows that it has found.
fn fill(text: &str, heading: &str, rows: &[Row], found: &mut [bool]) -> String {
    let mut columns: Vec<String> = Vec::new();
    in_section(text, heading, |line| {
        let Some(inner) = line.strip_prefix('|').and_then(|line| line.strip_suffix('|')) else {
            columns.clear();
            return line.to_owned();
        };
        let mut cells: Vec<String> = inner.split('|').map(|cell| cell.trim().to_owned()).collect();
        if columns.is_empty() {
            columns = cells.iter().map(|cell| library(cell).to_owned()).collect();
            return line.to_owned();
        }
        let Some(at) = rows.iter().position(|row| row.name == cells[0]) else { return line.to_owned() };
        found[at] = true;
        for (cell, column) in cells.iter_mut().zip(&columns).skip(1) {
            if let Some((_, result)) = rows[at].results.iter().find(|(name, _)| name == column) {
                *cell = result.as_ref().map_or("–".to_owned(), Spread::long);
            }
        }
        format!("| {} |", cells.join(" | "))
    })
}

/// Name of the library in a column's header: without version, backticks and our prefix.
fn library(header: &str) -> &str {
    let name = header.trim_start_matches('`').split([' ', '`']).next().unwrap_or_default();
    name.strip_prefix("stanchion-").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_measured_cells_of_the_section_change() {
        let text = "\
# stanchion-raft

| put, µs | other |

## Comparison

| | stanchion-raft | raft-rs 0.7 | LMDB (heed 0.22) |
|---|---|---|---|
| form | machine | machine | – |
| put, µs | 1 | 2 | 3 |

## End

| | raft |
|---|---|
| put, µs | 1 |
";
        let spread = |median| Some(Spread { lowest: 1.0, median, highest: 2000.5 });
        let results = vec![("raft", spread(1.5)), ("LMDB", None)];
        let rows = [Row { name: "put, µs", results }, Row { name: "get, µs", results: Vec::new() }];
        let mut found = [false; 2];
        let filled = fill(text, "## Comparison", &rows, &mut found);
        let expected = text.replace("| put, µs | 1 | 2 | 3 |", "| put, µs | 1.50 (1–2,000) | 2 | – |");
        assert_eq!(filled, expected);
        assert_eq!(found, [true, false]);
    }
}
