//! The `du` command: prints the number and size of keys by prefix.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use serde_json::json;
use stanchion_client::{Client, Error};

use super::lines::text_or_base64;
use super::pages::Pages;
use super::print::{is_terminal, print, readable};
use super::refused;
use crate::failure::{Failure, exit_code};
use crate::output::size;
use crate::progress::Progress;

/// Shows which prefixes hold the most data
///
/// The command reads all keys and values of PREFIX from the cluster, in pages of about 1 MiB and at one
/// revision. This costs as much as an export. With `--keys-only`, the server does not send values, and their
/// sizes are not counted.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  stanchion ctl du /registry/ --depth 2")]
pub(crate) struct Du {
    /// Only keys that begin with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Number of levels below PREFIX to list
    #[arg(long, default_value_t = 1)]
    depth: usize,
    /// Separator between levels
    #[arg(long, default_value = "/")]
    delimiter: OsString,
    /// Do not read values. This is faster, but counts only the sizes of keys
    #[arg(long)]
    keys_only: bool,
}

pub(crate) async fn run(du: Du, client: &Client, is_json: bool) -> Result<(), Failure> {
    if du.delimiter.is_empty() {
        return Err(Failure::new(exit_code::BAD_ARGUMENTS, "--delimiter must not be empty"));
    }
    let mut progress = Progress::new();
    let tree = Tree::new(du.prefix.as_bytes(), du.delimiter.as_bytes(), du.depth);
    let measured = measure(client, tree, du.keys_only, |keys| progress.show(|| format!("{keys} keys"))).await;
    drop(progress);
    let usage = measured.map_err(refused)?;
    if is_json {
        return print(format!("{}\n", usage.json()));
    }
    print(if is_terminal() { usage.table() } else { usage.columns() })
}

/// Number and size of the keys below a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sum {
    pub(super) prefix: Vec<u8>,
    pub(super) keys: u64,
    key_bytes: u64,
    value_bytes: u64,
}

impl Sum {
    pub(super) fn bytes(&self) -> u64 {
        self.key_bytes + self.value_bytes
    }
}

/// Sums by prefix, sorted by size in descending order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Usage {
    revision: i64,
    /// Whether values were read.
    has_values: bool,
    total: Sum,
    pub(super) prefixes: Vec<Sum>,
}

/// Reads and counts the keys below a prefix. `report` receives the number of keys after each page.
pub(super) async fn measure(
    client: &Client,
    mut tree: Tree,
    keys_only: bool,
    mut report: impl FnMut(u64),
) -> Result<Usage, Error> {
    let mut pages = Pages::new(client, &tree.open[0].prefix, 0);
    if keys_only {
        pages = pages.keys_only();
    }
    while let Some(page) = pages.next().await? {
        for pair in &page.pairs {
            tree.add(&pair.key, pair.value.len() as u64);
        }
        report(tree.open[0].keys);
    }
    Ok(tree.end(pages.revision(), !keys_only))
}

/// Counts keys by prefix. Keys must arrive in ascending order, so only the prefixes of the last key need
/// intermediate sums.
pub(super) struct Tree {
    delimiter: Vec<u8>,
    depth: usize,
    /// Intermediate sums: the prefix of the whole tree, and each longer prefix of the last key.
    open: Vec<Sum>,
    closed: Vec<Sum>,
}

impl Tree {
    pub(super) fn new(prefix: &[u8], delimiter: &[u8], depth: usize) -> Tree {
        let root = Sum { prefix: prefix.to_vec(), ..Sum::default() };
        Tree { delimiter: delimiter.to_vec(), depth, open: vec![root], closed: Vec::new() }
    }

    fn add(&mut self, key: &[u8], value_bytes: u64) {
        let common = self.open.iter().take_while(|sum| key.starts_with(&sum.prefix)).count();
        self.closed.extend(self.open.drain(common.max(1)..));
        while self.open.len() <= self.depth {
            let Some(end) = self.next_level(key) else { break };
            self.open.push(Sum { prefix: key[..end].to_vec(), ..Sum::default() });
        }
        for sum in &mut self.open {
            sum.keys += 1;
            sum.key_bytes += key.len() as u64;
            sum.value_bytes += value_bytes;
        }
    }

    /// Returns the end of the next level of `key` after the open prefixes. Leading delimiters belong to the
    /// level: `/a/b` begins with the level `/a/`.
    fn next_level(&self, key: &[u8]) -> Option<usize> {
        let mut place = self.open.last().map_or(0, |sum| sum.prefix.len());
        while key[place..].starts_with(&self.delimiter) {
            place += self.delimiter.len();
        }
        let length = key[place..].windows(self.delimiter.len()).position(|part| part == self.delimiter)?;
        Some(place + length + self.delimiter.len())
    }

    fn end(mut self, revision: i64, has_values: bool) -> Usage {
        self.closed.extend(self.open.drain(1..));
        self.closed.sort_by(|a, b| (Reverse(a.bytes()), &a.prefix).cmp(&(Reverse(b.bytes()), &b.prefix)));
        Usage { revision, has_values, total: self.open.remove(0), prefixes: self.closed }
    }
}

impl Usage {
    fn json(&self) -> serde_json::Value {
        let object = |sum: &Sum| {
            let mut object = json!({"keys": sum.keys, "key_bytes": sum.key_bytes});
            if self.has_values {
                object["value_bytes"] = json!(sum.value_bytes);
            }
            object
        };
        let prefix = |sum: &Sum| {
            let mut object = object(sum);
            match text_or_base64(&sum.prefix) {
                (Some(text), _) => object["prefix"] = json!(text),
                (None, base64) => object["prefix_base64"] = json!(base64),
            }
            object
        };
        let prefixes: Vec<_> = self.prefixes.iter().map(prefix).collect();
        json!({"revision": self.revision, "total": object(&self.total), "prefixes": prefixes})
    }

    /// Formats a table for users, with aligned columns and rounded sizes.
    fn table(&self) -> String {
        let head = format!("{:>10} {:>10} {:>10}  PREFIX\n", "SIZE", "VALUES", "KEYS");
        let line = |[bytes, values, keys, name]: [String; 4]| {
            format!("{bytes:>10} {values:>10} {keys:>10}  {name}\n")
        };
        head + &self.rows(size).map(line).collect::<String>()
    }

    /// Formats tab-separated columns for programs: total bytes, bytes of values, number of keys, prefix.
    fn columns(&self) -> String {
        self.rows(|bytes| bytes.to_string()).map(|row| row.join("\t") + "\n").collect()
    }

    fn rows(&self, size: impl Fn(u64) -> String) -> impl Iterator<Item = [String; 4]> {
        let prefixes = self.prefixes.iter().map(|sum| (sum, readable(&sum.prefix)));
        prefixes.chain([(&self.total, "total".to_owned())]).map(move |(sum, name)| {
            let values = if self.has_values { size(sum.value_bytes) } else { "-".to_owned() };
            [size(sum.bytes()), values, sum.keys.to_string(), name]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(prefix: &str, depth: usize, keys: &[&str]) -> Vec<(String, u64)> {
        let mut tree = Tree::new(prefix.as_bytes(), b"/", depth);
        keys.iter().for_each(|key| tree.add(key.as_bytes(), 10));
        let usage = tree.end(7, true);
        assert_eq!(usage.total.keys, keys.len() as u64);
        usage
            .prefixes
            .iter()
            .map(|sum| (String::from_utf8_lossy(&sum.prefix).into_owned(), sum.keys))
            .collect()
    }

    #[test]
    fn each_level_counts_the_keys_below_it() {
        let keys = ["/r/a", "/r/pods/x/1", "/r/pods/x/2", "/r/pods/y/1", "/r/svc/z", "/s/1", "top"];
        let all = |levels: &[(&str, u64)]| -> Vec<(String, u64)> {
            levels.iter().map(|(prefix, keys)| ((*prefix).to_owned(), *keys)).collect()
        };
        assert_eq!(usage("", 0, &keys), []);
        assert_eq!(usage("", 1, &keys), all(&[("/r/", 5), ("/s/", 1)]));
        assert_eq!(usage("", 2, &keys), all(&[("/r/", 5), ("/r/pods/", 3), ("/r/svc/", 1), ("/s/", 1)]));
        let below = all(&[("/r/pods/", 3), ("/r/svc/", 1)]);
        assert_eq!(usage("/r/", 1, &keys[..5]), below);
        assert_eq!(usage("/r", 1, &keys[..5]), below, "a prefix without its delimiter means the same");
    }

    #[test]
    fn people_see_rounded_sizes_and_programs_exact_ones() {
        let usage = |has_values| {
            let mut tree = Tree::new(b"", b"/", 1);
            tree.add(b"a/b", 12_345);
            tree.end(7, has_values)
        };
        assert_eq!(
            usage(true).table(),
            "      SIZE     VALUES       KEYS  PREFIX\n     12 kB      12 kB          1  a/\n     12 kB      12 kB          1  total\n"
        );
        assert_eq!(usage(true).columns(), "12348\t12345\t1\ta/\n12348\t12345\t1\ttotal\n");
        assert!(
            usage(false).columns().starts_with("12348\t-\t1\ta/\n"),
            "values that were not read are not 0"
        );
        assert!(usage(false).json()["total"].get("value_bytes").is_none());
    }

    #[test]
    fn json_has_exact_numbers() {
        let mut tree = Tree::new(b"", b"::", 1);
        tree.add(b"a::b", 1);
        tree.add(b"\xff::b", 10_000);
        assert_eq!(
            tree.end(7, true).json(),
            json!({
                "revision": 7,
                "total": {"keys": 2, "key_bytes": 8, "value_bytes": 10_001},
                "prefixes": [
                    {"prefix_base64": "/zo6", "keys": 1, "key_bytes": 4, "value_bytes": 10_000},
                    {"prefix": "a::", "keys": 1, "key_bytes": 4, "value_bytes": 1},
                ]
            })
        );
    }
}
