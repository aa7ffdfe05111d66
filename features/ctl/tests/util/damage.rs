//! Tests with damaged, truncated, foreign and newer files. Commands must report the reason and change no
//! file.

use std::fs;
use std::sync::Arc;

use stanchion_bolt::{Db, Error, Options};
use stanchion_disk::RealDisk;

use crate::Place;

/// All commands that read the file `bad`.
const COMMANDS: [&str; 8] = [
    "snapshot status bad",
    "snapshot restore bad --data-dir new --skip-hash-check",
    "hashkv bad",
    "bbolt check bad",
    "bbolt stats bad",
    "bbolt compact bad -o new",
    "bbolt keys bad key",
    "bbolt surgery freelist rebuild bad --output new",
];

/// Runs all commands on a file with these bytes. Failing commands must report the reason. No command may
/// change the file or leave another one.
fn refused(bytes: &[u8], reason: &str) {
    let place = Place::new();
    fs::write(place.path("bad"), bytes).unwrap();
    for line in COMMANDS {
        place.fail(line, 1, reason);
        assert_eq!(place.read("bad"), bytes, "{line}");
        assert_eq!(place.names(), ["bad"], "{line}");
    }
}

#[test]
fn other_files_than_databases_are_refused() {
    refused(b"", "is not a bolt file");
    refused(&b"hello world\n".repeat(3000), "is not a bolt file");
    refused(&[0; 40_000], "is not a bolt file");
}

#[test]
fn a_file_that_was_cut_off_is_refused() {
    let whole = Place::with_snapshot().read("snap.db");
    refused(&whole[..whole.len() / 2], "bytes; use another copy or snapshot");
}

#[test]
fn a_newer_format_is_refused() {
    let mut bytes = Place::with_snapshot().read("snap.db");
    for meta in [0, 4096] {
        bytes[meta + 20] = 3;
    }
    refused(&bytes, "has format version 3, expected 2");
}

#[test]
fn a_database_of_another_program_is_refused() {
    let place = Place::new();
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::default()).unwrap();
    db.update::<_, Error>(|tx| tx.create_bucket("orders")?.put("1", "x")).unwrap();
    drop(db);
    let before = place.read("db");
    place.fail("hashkv db", 1, "not one of etcd");
    place.fail("snapshot restore db --data-dir new --skip-hash-check", 1, "not one of etcd");
    assert_eq!(place.read("db"), before);
    assert_eq!(place.succeed("bbolt keys db orders"), "1\n");
}

#[test]
fn any_damaged_byte_gives_an_answer() {
    let place = Place::with_snapshot();
    let whole = place.read("snap.db");
    // Covers the headers of pages and elements, which contain lengths and page numbers.
    for at in (2 * 4096..whole.len() - 32)
        .step_by(4096)
        .flat_map(|page| [8, 10, 12, 15, 20, 24, 28].map(|i| page + i))
    {
        let mut bytes = whole.clone();
        bytes[at] ^= 0xff;
        fs::write(place.path("bad"), &bytes).unwrap();
        for line in ["snapshot status bad", "bbolt check bad", "bbolt page bad --all", "hashkv bad"] {
            let done = place.run(line);
            assert!(matches!(done.code, Some(0 | 1)), "byte {at}, {line}: {done:?}");
            assert!(!done.err.contains("panicked"), "byte {at}, {line}: {done:?}");
        }
        place.fail("snapshot restore bad --data-dir new", 1, "");
        assert_eq!((place.read("bad"), place.names()), (bytes, vec!["bad".to_owned(), "snap.db".to_owned()]));
    }
}
