//! Tests of the `bbolt` commands and of command-line parsing.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;

use stanchion_bolt::{Db, Error, Options};
use stanchion_disk::RealDisk;

use crate::Place;

#[test]
fn a_database_is_described_like_bbolt_does() {
    let place = Place::with_snapshot();
    let buckets = "alarm auth authRoles authUsers cluster key lease members members_removed meta";
    assert_eq!(place.succeed("bbolt buckets snap.db").lines().collect::<Vec<_>>().join(" "), buckets);
    assert_eq!(place.succeed("bbolt info snap.db"), "Page Size: 4096\n");
    assert_eq!(place.succeed("bbolt get snap.db meta storageVersion"), "3.7.0\n");
    assert_eq!(place.succeed("bbolt get snap.db meta term --format hex"), "0000000000000002\n");
    assert_eq!(
        place.succeed("bbolt keys snap.db key").lines().next(),
        Some("00000000000000025f0000000000000000")
    );
    let inspected: serde_json::Value = serde_json::from_str(&place.succeed("bbolt inspect snap.db")).unwrap();
    assert_eq!(inspected["buckets"][5], serde_json::json!({"name": "key", "keyN": 5}));
    let stats = place.succeed("bbolt stats snap.db key");
    assert!(
        stats.starts_with("Aggregate statistics for 1 buckets\n") && stats.contains("pairs: 5\n"),
        "{stats}"
    );
    let pages = place.succeed("bbolt pages snap.db");
    assert_eq!(pages.lines().nth(2), Some("0        meta       0            "));
    assert!(place.succeed("bbolt page snap.db 1").contains("Page Type:  meta\n"));
    assert!(place.succeed("bbolt dump snap.db 0").starts_with("0000000 0000 0000 0000 0000 0400"));
    place.fail("bbolt get snap.db meta none", 1, "key not found for key: \"none\"");
    place.fail("bbolt keys snap.db none", 1, "bucket not found");
    place.fail("bbolt keys snap.db", 1, "requires at least 2 arg(s), only received 1");
    place.fail("bbolt check none", 1, "source database file \"none\" doesn't exist");
}

#[test]
fn a_compacted_copy_has_the_same_content() {
    let place = Place::with_snapshot();
    let said = place.succeed("bbolt compact snap.db -o small.db");
    assert!(said.starts_with(&format!(
        "{} -> {} bytes (gain=",
        place.read("snap.db").len(),
        place.read("small.db").len()
    )));
    assert_eq!(place.succeed("bbolt inspect small.db"), place.succeed("bbolt inspect snap.db"));
    assert_eq!(place.succeed("hashkv small.db"), place.succeed("hashkv snap.db"));
    place.fail("bbolt compact snap.db -o small.db", 1, "output file \"small.db\" already exists");
    assert_eq!(place.names(), ["small.db", "snap.db"]);
}

#[test]
fn surgery_changes_a_copy() {
    let place = Place::with_snapshot();
    let before = place.read("snap.db");
    let page = |line: &str| place.succeed(line);
    page("bbolt surgery meta update snap.db --meta-page 0 --fields root:7 --output root.db");
    assert_eq!(page("bbolt surgery meta validate root.db").lines().count(), 2);
    assert!(page("bbolt page root.db 0").contains("Root:       <pgid=7>\n"));
    page("bbolt surgery freelist abandon snap.db --output none.db");
    page("bbolt surgery freelist rebuild none.db --output new.db");
    place.fail("bbolt surgery freelist rebuild new.db --output x.db", 1, "already has freelist");
    assert_eq!(page("bbolt check new.db"), "OK\n");
    page("bbolt surgery revert-meta-page new.db --output old.db");
    assert_eq!(page("hashkv old.db"), page("hashkv snap.db"));
    place.fail(
        "bbolt surgery clear-page snap.db --pageId 1 --output x.db",
        1,
        "must be at least 2, but got 1",
    );
    place.fail("bbolt surgery clear-page snap.db --pageId 3", 1, "required flag(s) \"output\" not set");
    assert_eq!(place.read("snap.db"), before);
    assert_eq!(place.names(), ["new.db", "none.db", "old.db", "root.db", "snap.db"]);
}

#[test]
fn every_command_has_an_example() {
    let place = Place::new();
    let mut groups = vec![String::new()];
    while let Some(group) = groups.pop() {
        let help = place.succeed(&format!("{group} --help"));
        let commands =
            help.split("Commands:\n").nth(1).unwrap().lines().take_while(|line| line.starts_with("  "));
        // Further lines of a description are indented more.
        let names = commands.filter(|line| !line.starts_with("   "));
        let names = names.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help");
        for name in names {
            let command = format!("{group} {name}");
            let help = place.succeed(&format!("{command} --help"));
            assert!(help.lines().all(|line| line.len() <= 80 || line.starts_with("Usage: ")), "{help}");
            if help.contains("Commands:\n") {
                groups.push(command);
            } else {
                assert!(
                    help.contains(&format!("Example:\n  etcdutl{command}")) || name == "completion",
                    "{help}"
                );
            }
        }
    }
}

#[test]
fn shells_get_a_script() {
    let place = Place::new();
    for shell in ["bash", "zsh", "fish", "powershell"] {
        assert!(place.succeed(&format!("completion {shell}")).contains("hashkv"), "{shell}");
    }
    place.fail("completion tcsh", 1, "invalid argument \"tcsh\"");
    assert_eq!(place.succeed("version"), "etcdutl version: 3.7.5\nAPI version: 3.7\n");
}

#[test]
fn names_of_files_buckets_and_keys_are_bytes() {
    let place = Place::new();
    let name = OsStr::from_bytes(b"caf\xe9");
    let db = Db::open(Arc::new(RealDisk), place.dir.path().join(name), Options::default()).unwrap();
    db.update::<_, Error>(|tx| tx.create_bucket(b"caf\xe9")?.put(b"caf\xe9", "value")).unwrap();
    drop(db);
    let words = |text: &'static str| text.split(' ').map(OsStr::new);
    let succeed = |words: Vec<&OsStr>, out: &str| {
        let done = place.run_words(words);
        assert_eq!((done.code, done.out.as_str()), (Some(0), out), "{done:?}");
    };
    succeed(words("bbolt get").chain([name; 3]).collect(), "value\n");
    succeed(words("bbolt keys --format hex").chain([name; 2]).collect(), "636166e9\n");
    succeed(words("bbolt check").chain([name]).collect(), "OK\n");
}
