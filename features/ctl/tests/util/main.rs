//! Tests of the program `etcdutl` on files that the storage crates create.

mod bbolt;
mod damage;
mod directory;
mod salvage;
mod snapshot;
mod wal;

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use stanchion_disk::RealDisk;
use stanchion_mvcc::{Applied, KeyRange, Put, Store, StoreOptions, schema};

/// Temporary directory of one test. Paths in command lines are relative to it.
struct Place {
    dir: tempfile::TempDir,
}

/// Exit code and output of a command.
#[derive(Debug, PartialEq, Eq)]
struct Done {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Place {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    /// Creates a directory with `snap.db`, a snapshot as a server sends it. It has keys `a` and `b` with two
    /// revisions of `a`; `c` is deleted.
    fn with_snapshot() -> Self {
        let place = Self::new();
        let source = place.path("source");
        let (store, _) = Store::open(Arc::new(RealDisk), &source, &StoreOptions::default()).unwrap();
        for key in ["a", "b", "c", "a"] {
            let mut txn = store.write();
            txn.put(Put::new(key.as_bytes(), b"value")).unwrap();
            let _ = txn.end();
        }
        let mut txn = store.write();
        txn.delete_range(KeyRange::single(b"c"), false).unwrap();
        txn.set_applied(Applied { index: 9, term: 2 });
        schema::put_storage_version(&mut txn, Some("3.7.0"));
        let _ = txn.end();
        store.commit().unwrap();
        let mut bytes = Vec::new();
        store.read().write_file_to(&mut bytes).unwrap();
        bytes.extend_from_slice(ring::digest::digest(&ring::digest::SHA256, &bytes).as_ref());
        drop(store);
        fs::remove_file(source).unwrap();
        fs::write(place.path("snap.db"), bytes).unwrap();
        place
    }

    /// Adds `data`, the data directory of a stopped member.
    fn with_directory() -> Self {
        let place = Self::with_snapshot();
        place.succeed("snapshot restore snap.db --data-dir data");
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    /// Returns the names of all files in the directory.
    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.dir.path()).unwrap();
        let mut names: Vec<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    fn run(&self, line: &str) -> Done {
        self.run_words(line.split_whitespace())
    }

    fn run_words(&self, words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Done {
        let output = Command::new(env!("CARGO_BIN_EXE_etcdutl"))
            .args(words)
            .current_dir(self.dir.path())
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Done { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }

    /// Runs a command that must succeed, and returns its standard output.
    fn succeed(&self, line: &str) -> String {
        let done = self.run(line);
        assert_eq!(done.code, Some(0), "{line}: {done:?}");
        done.out
    }

    /// Runs a command that must fail with this exit code and text. Apart from log lines, it must print
    /// nothing else.
    fn fail(&self, line: &str, code: i32, reason: &str) {
        let done = self.run(line);
        let error = done.err.find("Error: ").map_or("", |at| &done.err[at + "Error: ".len()..]);
        assert_eq!((done.code, done.out.as_str()), (Some(code), ""), "{line}: {done:?}");
        assert!(error.contains(reason), "{line}: {}", done.err);
    }
}

/// Opens a store and returns its number of live keys, revision and compact revision.
fn recovered(db: &Path) -> (u64, i64, i64) {
    let options = StoreOptions { read_only: true, ..StoreOptions::default() };
    let (_, recovered) = Store::open(Arc::new(RealDisk), db, &options).unwrap();
    (recovered.keys, recovered.revision, recovered.compact_revision)
}
