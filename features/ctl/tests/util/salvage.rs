//! Tests of `snapshot restore --accept-damage` and `snapshot diff`.

use stanchion_bolt::{Db, Options, RawFile};
use stanchion_mvcc::{DamageHandler, KeyValueRef, RecordEditor, StoreSettings};

use super::*;

const KEYS: usize = 300;
const PAGE: usize = 4096;

fn value(n: usize) -> String {
    format!("value-{n:03}{}", "x".repeat(200))
}

/// Creates `db`. The key `n` has the revision `n + 2`. The last two writes change key 0 and delete key 1.
fn with_keys() -> Place {
    let place = Place::new();
    let (store, _) = Store::open(Arc::new(RealDisk), &place.path("db"), &StoreOptions::default()).unwrap();
    for (key, value) in (0..KEYS).map(|n| (n, value(n))).chain([(0, "changed".to_owned())]) {
        let mut txn = store.write();
        txn.put(Put::new(format!("{key:03}").as_bytes(), value.as_bytes())).unwrap();
        let _ = txn.end();
    }
    let mut txn = store.write();
    txn.delete_range(KeyRange::single(b"001"), false).unwrap();
    schema::put_lease(&mut txn, schema::LeaseRecord { id: 7, ttl: 60, remaining_ttl: 0 });
    let _ = txn.end();
    store.commit().unwrap();
    place
}

fn offset(bytes: &[u8], text: &str) -> usize {
    bytes.windows(text.len()).position(|window| window == text.as_bytes()).unwrap()
}

/// Zeroes a page and restores the file. Returns the log, and the keys from 2 on that are lost.
fn salvage(place: &Place, page: usize) -> (String, Vec<usize>) {
    let mut bytes = place.read("db");
    bytes[page * PAGE..][..PAGE].fill(0);
    fs::write(place.path("db"), &bytes).unwrap();
    let done = place.run("snapshot restore db --skip-hash-check --accept-damage --data-dir data");
    assert_eq!(done.code, Some(0), "{done:?}");
    assert_eq!(place.read("db"), bytes);

    let db = place.path("data/member/snap/db");
    let (store, recovered) = Store::open(Arc::new(RealDisk), &db, &StoreOptions::default()).unwrap();
    assert!(store.read().verify(&mut || true).unwrap());
    assert_eq!((recovered.revision, recovered.compact_revision), (304, 304));
    assert_eq!(schema::leases(&store.read()).unwrap().len(), 1);
    let get = |n: usize| {
        let row = store.get(format!("{n:03}").as_bytes(), 0).unwrap()?;
        Some(String::from_utf8(KeyValueRef::decode(&row).unwrap().value.to_vec()).unwrap())
    };
    assert_eq!((get(0).as_deref(), get(1)), (Some("changed"), None));
    assert!((2..KEYS).all(|n| get(n).is_none_or(|found| found == value(n))));
    (done.err, (2..KEYS).filter(|n| get(*n).is_none()).collect())
}

#[test]
fn a_zeroed_leaf_costs_only_its_keys_and_their_revisions_are_listed() {
    let place = with_keys();
    let (log, lost) = salvage(&place, offset(&place.read("db"), "value-150") / PAGE);
    assert!(lost.contains(&150) && lost.len() < 20, "{lost:?}");
    let range = format!("\"from-revision\": {}, \"to-revision\": {}", lost[0] + 2, lost[lost.len() - 1] + 2);
    assert!(log.contains(&range), "{range} is not in {log}");
}

#[test]
fn a_zeroed_branch_costs_no_key() {
    let place = with_keys();
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::read_only()).unwrap();
    let root = db.begin_read().unwrap().bucket("key").unwrap().unwrap().root_page();
    drop(db);
    assert_eq!(salvage(&place, root as usize).1, [0; 0]);
}

#[test]
fn a_zeroed_root_page_names_the_way_to_the_commit_before() {
    lose_root_page(0);
}

#[test]
fn an_empty_leaf_at_the_root_names_the_way_to_the_commit_before() {
    lose_root_page(10);
}

/// Zeroes the root page from this offset on, and follows the advice.
fn lose_root_page(from: usize) {
    let place = with_keys();
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::default()).unwrap();
    let mut tx = db.begin_write().unwrap();
    tx.bucket_mut("meta").unwrap().put("last", "commit").unwrap();
    tx.commit().unwrap();
    drop(db);
    let (_, meta) = RawFile::open(&RealDisk, place.path("db"), false).unwrap().newest_meta().unwrap();
    let mut bytes = place.read("db");
    bytes[meta.root as usize * PAGE..][from..PAGE].fill(0);
    fs::write(place.path("db"), &bytes).unwrap();
    let restore = |file| {
        place.run(&format!("snapshot restore {file} --skip-hash-check --accept-damage --data-dir data"))
    };
    let (refused, remedy) = (restore("db"), "bbolt surgery revert-meta-page db --output previous.db");
    assert!(refused.err.contains(remedy), "{refused:?}");
    assert_eq!((place.run(remedy).code, restore("previous.db").code), (Some(0), Some(0)));
    assert_eq!(place.run("snapshot diff previous.db data/member/snap/db").code, Some(0));
}

#[test]
fn the_keys_survive_the_loss_of_both_root_pages() {
    let place = with_keys();
    let (file, mut bytes) = (RawFile::open(&RealDisk, place.path("db"), false).unwrap(), place.read("db"));
    for number in [0, 1] {
        bytes[file.meta(number).unwrap().root as usize * PAGE..][..PAGE].fill(0);
    }
    fs::write(place.path("rootless"), &bytes).unwrap();
    let done = place.run("snapshot restore rootless --skip-hash-check --accept-damage --data-dir data");
    assert!(done.code == Some(0) && done.err.contains("access control is off"), "{done:?}");
    let opened =
        Store::open(Arc::new(RealDisk), &place.path("data/member/snap/db"), &StoreOptions::default());
    let (store, _) = opened.unwrap();
    let lost: Vec<_> =
        (0..KEYS).filter(|n| store.get(format!("{n:03}").as_bytes(), 0).unwrap().is_none()).collect();
    assert_eq!(lost, [1], "only the deleted key");
}

#[test]
fn the_differences_of_two_databases_are_listed() {
    let place = with_keys();
    let mut bytes = place.read("db");
    fs::write(place.path("other"), &bytes).unwrap();
    assert_eq!(place.succeed("snapshot diff db other").lines().count(), 2);

    let at = offset(&bytes, "value-150");
    bytes[at] = b'V';
    fs::write(place.path("other"), &bytes).unwrap();
    let mut editor = RecordEditor::open(Arc::new(RealDisk), &place.path("other"), None).unwrap();
    schema::put_role(&mut editor, &schema::RoleRecord { name: "app".into(), permissions: Vec::new() });
    schema::delete_lease(&mut editor, 7);
    editor.commit().unwrap();
    let done = place.run("snapshot diff db other");
    let items: Vec<&str> = done.out.lines().skip(2).step_by(3).collect();
    assert_eq!((done.code, items), (Some(1), vec!["key \"150\"", "lease \"7\"", "role \"app\""]), "{done:?}");
    assert!(done.out.contains("  other: missing") && !done.out.contains("value-150"), "{}", done.out);
}

#[test]
fn records_that_would_prevent_the_start_are_dropped_and_named() {
    use schema::{Table, WriteRecords as _};
    let place = with_keys();
    let mut editor = RecordEditor::open(Arc::new(RealDisk), &place.path("db"), None).unwrap();
    for name in [&b"app"[..], b"\xe1pp"] {
        schema::put_role(&mut editor, &schema::RoleRecord { name: name.into(), permissions: Vec::new() });
    }
    for table in [Table::Lease, Table::AuthUsers, Table::AuthRoles] {
        editor.put_record(table, b"unusable", vec![0xff].into());
    }
    editor.commit().unwrap();
    let done = place.run("snapshot restore db --skip-hash-check --accept-damage --data-dir data");
    assert_eq!((done.code, done.err.matches("a record is lost").count()), (Some(0), 4), "{done:?}");
    let restored = RecordEditor::open(Arc::new(RealDisk), &place.path("data/member/snap/db"), None).unwrap();
    assert_eq!((schema::leases(&restored).unwrap().len(), schema::roles(&restored).unwrap().len()), (1, 1));
    assert_eq!(schema::users(&restored).unwrap(), []);
}

#[test]
fn a_database_without_its_last_page_is_salvaged() {
    let place = with_keys();
    // The last page then has no key.
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::default()).unwrap();
    let mut tx = db.begin_write().unwrap();
    tx.create_bucket("filler").unwrap().put("large", vec![1; 20 * PAGE]).unwrap();
    tx.commit().unwrap();
    drop(db);
    let bytes = place.read("db");
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() / PAGE * PAGE;
    fs::write(place.path("db"), &bytes[..end]).unwrap();
    assert!(place.run("snapshot restore db --skip-hash-check --data-dir data").err.contains("incomplete"));
    let done = place.run("snapshot restore db --skip-hash-check --accept-damage --data-dir data");
    assert_eq!((done.code, fs::read_dir(place.path("data")).unwrap().count()), (Some(0), 1), "{done:?}");
    let opened =
        Store::open(Arc::new(RealDisk), &place.path("data/member/snap/db"), &StoreOptions::default());
    assert_eq!(opened.unwrap().0.key_count(), KEYS as u64 - 1);
}

#[test]
fn entries_that_only_the_log_has_are_listed() {
    let place = with_keys();
    assert_eq!(place.run("snapshot restore db --skip-hash-check --data-dir old").code, Some(0));
    fs::copy(place.path("db"), place.path("old/member/snap/db")).unwrap();
    let done =
        place.run("snapshot restore old/member/snap/db --skip-hash-check --accept-damage --data-dir data");
    assert!(done.err.contains(r#""from-index": 1, "to-index": 1"#), "{done:?}");
}

/// Adds a key with the revision 304 to a database of [`with_keys`].
fn add_late_key(place: &Place) {
    let (store, _) = Store::open(Arc::new(RealDisk), &place.path("db"), &StoreOptions::default()).unwrap();
    let mut txn = store.write();
    txn.put(Put { lease: Some(7), ..Put::new(b"late", b"THE-END") }).unwrap();
    txn.set_applied(stanchion_mvcc::Applied { index: 9, term: 1 });
    let _ = txn.end();
    store.commit().unwrap();
}

#[test]
fn a_row_that_clients_cannot_decode_is_dropped_and_listed() {
    let place = with_keys();
    add_late_key(&place);
    let mut bytes = place.read("db");
    let lease = offset(&bytes, "THE-END") + 7;
    bytes[lease..][..2].fill(0);
    fs::write(place.path("db"), &bytes).unwrap();
    let done = place.run("snapshot restore db --skip-hash-check --accept-damage --data-dir data");
    assert!(done.code == Some(0) && done.err.contains("writes may be lost"), "{done:?}");
    assert!(!place.read("data/member/snap/db").windows(7).any(|text| text == b"THE-END"));
}

#[test]
fn keys_after_the_common_revision_are_listed() {
    let place = with_keys();
    fs::copy(place.path("db"), place.path("older")).unwrap();
    add_late_key(&place);
    let listed = place.succeed("snapshot diff older db");
    assert!(listed.ends_with("only db has later changes:\n  key \"late\"\n"), "{listed}");
}

#[test]
fn records_count_as_differences_only_if_no_later_entry_explains_them() {
    let place = with_keys();
    let diff = |entries: u64, edit: &dyn Fn(&mut RecordEditor)| {
        fs::copy(place.path("db"), place.path("other")).unwrap();
        let mut editor = RecordEditor::open(Arc::new(RealDisk), &place.path("other"), None).unwrap();
        let applied = schema::applied(&editor).unwrap();
        editor.set_applied(Applied { index: applied.index + entries, term: 2 });
        edit(&mut editor);
        editor.commit().unwrap();
        place.run("snapshot diff db other")
    };
    let grant = |it: &mut RecordEditor| {
        schema::put_lease(it, schema::LeaseRecord { id: 9, ttl: 60, remaining_ttl: 0 })
    };
    let later = diff(1, &grant);
    assert!(
        later.code == Some(0) && later.out.ends_with("only other has later changes:\n  lease \"9\"\n"),
        "{later:?}"
    );
    assert_eq!(diff(0, &grant).code, Some(1));

    let add_role = |it: &mut RecordEditor| {
        schema::put_role(it, &schema::RoleRecord { name: "app".into(), permissions: Vec::new() })
    };
    assert_eq!(diff(1, &add_role).code, Some(1), "the auth revision is the same");
    let later = diff(1, &|it| {
        add_role(it);
        schema::put_auth_revision(it, 5);
    });
    assert_eq!(later.code, Some(0), "{later:?}");
}

/// Adds a compaction, versions and the user root to a database of [`with_keys`], which gets checksums.
fn with_all_records(compacted: i64) -> Place {
    let place = with_keys();
    let settings = StoreSettings::default().with_checksums(DamageHandler::new(|_| {}));
    let (store, _) = Store::open_with(Arc::new(RealDisk), &place.path("db"), &settings).unwrap();
    let mut txn = store.write();
    schema::put_storage_version(&mut txn, Some("3.7.0"));
    schema::put_cluster_version(&mut txn, "3.7.0");
    schema::put_auth_enabled(&mut txn, true);
    schema::put_auth_revision(&mut txn, 3);
    schema::put_user(
        &mut txn,
        &schema::UserRecord { name: "root".into(), roles: vec!["root".into()], ..Default::default() },
    );
    for id in 8..300 {
        schema::put_lease(&mut txn, schema::LeaseRecord { id, ttl: 60, remaining_ttl: 0 });
    }
    txn.compact(compacted).unwrap();
    let _ = txn.end();
    store.mark_verified().unwrap();
    place
}

/// Restores a database, which must keep all keys. Returns the log and the new store.
fn restored(bytes: &[u8]) -> (String, Store) {
    let place = Place::new();
    fs::write(place.path("db"), bytes).unwrap();
    let done = place.run("snapshot restore db --skip-hash-check --accept-damage --data-dir data");
    assert_eq!(done.code, Some(0), "{done:?}");
    let (store, _) =
        Store::open(Arc::new(RealDisk), &place.path("data/member/snap/db"), &StoreOptions::default())
            .unwrap();
    assert!((2..KEYS).all(|n| store.get(format!("{n:03}").as_bytes(), 0).unwrap().is_some()), "{done:?}");
    (done.err, store)
}

/// Flips bits in the byte at `offset` from each copy of `text`.
fn flipped(bytes: &[u8], text: &str, offset: usize, bits: u8) -> Vec<u8> {
    let mut damaged = bytes.to_vec();
    (0..bytes.len())
        .filter(|at| bytes[*at..].starts_with(text.as_bytes()))
        .for_each(|at| damaged[at + offset] ^= bits);
    assert_ne!(damaged, bytes, "{text}");
    damaged
}

#[test]
fn a_flipped_bit_in_a_name_a_version_or_a_compaction_costs_no_data() {
    let bytes = with_all_records(5).read("db");
    let names = [("authUsers", 8, 1), ("meta", 3, 2), ("key", 2, 1), ("cluster", 0, 16)];
    let versions = [("storageVersion", 14, 4), ("storageVersion", 16, 8), ("clusterVersion", 14, 4)];
    let compactions = [("scheduledCompactRev", 19, 128), ("scheduledCompactRev", 27, 1)];
    for (text, offset, bits) in [&names[..], &versions, &compactions].concat() {
        let (log, store) = restored(&flipped(&bytes, text, offset, bits));
        let view = store.read();
        assert!(
            schema::auth_enabled(&view).unwrap() && schema::leases(&view).unwrap().len() == 293,
            "{text}: {log}"
        );
        assert!(schema::cluster_version(&view).unwrap().is_none_or(|it| it == "3.7.0"), "{text}: {log}");
    }
}

#[test]
fn a_zeroed_sector_costs_only_its_leases() {
    let place = with_all_records(5);
    let mut bytes = place.read("db");
    let lease = bytes.windows(10).position(|it| it == [0, 0, 0, 0, 0, 0, 0, 9, 8, 9]).unwrap();
    bytes[lease / PAGE * PAGE + 512..][..512].fill(0);
    let (log, store) = restored(&bytes);
    assert!(log.contains("records are lost"), "{log}");
    assert_eq!(schema::leases(&store.read()).unwrap().len(), 293 - 512 / 16);
}

#[test]
fn the_loss_of_the_last_administrator_turns_access_control_off_with_a_warning() {
    let (log, store) = restored(&flipped(&with_all_records(5).read("db"), "root\n", 0, 1));
    assert!(!schema::auth_enabled(&store.read()).unwrap() && log.contains("access control is off"), "{log}");
}

/// Restores the database with each of its pages as the root of the rows.
fn with_each_root(place: &Place) -> impl Iterator<Item = (String, Store)> {
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::read_only()).unwrap();
    let root = db.begin_read().unwrap().bucket("key").unwrap().unwrap().root_page();
    let (sound, pointer) = (place.read("db"), [&b"key"[..], &root.to_le_bytes()].concat());
    let copies: Vec<usize> = (0..sound.len()).filter(|at| sound[*at..].starts_with(&pointer)).collect();
    (0..db.stats().pages).map(move |page| {
        let mut bytes = sound.clone();
        copies.iter().for_each(|at| bytes[at + 3..][..8].copy_from_slice(&page.to_le_bytes()));
        restored(&bytes)
    })
}

#[test]
fn a_pointer_to_an_outdated_or_wrong_page_costs_no_key() {
    let place = with_all_records(5);
    add_late_key(&place);
    // Without checksums, the root of the commit before looks like a sound tree next to an unfinished commit.
    let without_late = with_each_root(&place).filter(|(_, store)| store.get(b"late", 0).unwrap().is_none());
    let logs: Vec<String> = without_late.map(|(log, _)| log).collect();
    assert!(matches!(&logs[..], [log] if log.contains(r#""first-key": "late""#)), "{logs:?}");

    let settings = StoreSettings::default().with_checksums(DamageHandler::new(|_| {}));
    Store::open_with(Arc::new(RealDisk), &place.path("db"), &settings).unwrap().0.mark_verified().unwrap();
    for (log, store) in with_each_root(&place) {
        let exists = |key: &str| store.get(key.as_bytes(), 0).unwrap().is_some();
        assert!(exists("late") && !exists("001"), "{log}");
    }
}

#[test]
fn a_wrong_root_in_both_commits_costs_no_compacted_key() {
    for (log, store) in with_each_root(&with_all_records(303)) {
        assert!(store.get(b"001", 0).unwrap().is_none(), "{log}");
    }
}

#[test]
fn compacted_keys_that_a_valid_tree_hides_are_listed_and_can_be_taken() {
    hide_first_leaf(&with_all_records(303));
}

#[test]
fn hidden_keys_are_found_in_a_file_without_checksums() {
    let place = with_keys();
    let (store, _) = Store::open(Arc::new(RealDisk), &place.path("db"), &StoreOptions::default()).unwrap();
    store.compact(303).unwrap();
    store.commit().unwrap();
    drop(store);
    hide_first_leaf(&place);
}

fn hide_first_leaf(place: &Place) {
    let file = RawFile::open(&RealDisk, place.path("db"), true).unwrap();
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::read_only()).unwrap();
    let mut root = file.page(db.begin_read().unwrap().bucket("key").unwrap().unwrap().root_page()).unwrap();
    root.remove_elements(0, 1, file.page_size()).unwrap();
    file.write_page(&root).unwrap();
    let done = place.run("snapshot restore db --skip-hash-check --accept-damage --data-dir data");
    assert!(
        done.err.contains(r#""from-revision": 4,"#) && done.err.contains(r#""first-key": "002""#),
        "{done:?}"
    );
    let done = place
        .run("snapshot restore db --skip-hash-check --accept-damage --include-free-pages --data-dir all");
    assert!(done.err.contains(r#""key": "002""#), "{done:?}");
    let opened = Store::open(Arc::new(RealDisk), &place.path("all/member/snap/db"), &StoreOptions::default());
    let (store, _) = opened.unwrap();
    let lost: Vec<_> =
        (0..KEYS).filter(|n| store.get(format!("{n:03}").as_bytes(), 0).unwrap().is_none()).collect();
    assert_eq!(lost, [1], "only the deleted key");
}

#[test]
fn a_pointer_that_skips_a_branch_costs_no_compacted_key() {
    let place = with_all_records(303);
    let settings = StoreSettings::default().with_checksums(DamageHandler::new(|_| {}));
    let (store, _) = Store::open_with(Arc::new(RealDisk), &place.path("db"), &settings).unwrap();
    let mut txn = store.write();
    (0..1000).for_each(|n| _ = txn.put(Put::new(format!("more{n}").as_bytes(), &[1; 1000])).unwrap());
    let _ = txn.end();
    store.compact(304).unwrap();
    store.commit().unwrap();
    store.mark_verified().unwrap();
    drop(store);
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::read_only()).unwrap();
    let first_child = |page: u64| page as usize * PAGE + 24;
    let to_branch = first_child(db.begin_read().unwrap().bucket("key").unwrap().unwrap().root_page());
    let mut bytes = place.read("db");
    let to_leaf = first_child(u64::from_le_bytes(*bytes[to_branch..].first_chunk().unwrap()));
    bytes.copy_within(to_leaf..to_leaf + 8, to_branch);
    let (log, _) = restored(&bytes);
    assert!(log.contains("a leaf has the place of a branch"), "{log}");
}

#[test]
fn a_flipped_revision_of_a_deletion_is_listed_and_does_not_become_the_stores() {
    let deletion = "\0\0\0\0\0\0\x01\x2f_\0\0\0\0\0\0\0\0t";
    let (log, store) = restored(&flipped(&with_all_records(5).read("db"), deletion, 1, 1));
    assert!(store.read().revision() <= 304 && log.contains("the newest writes may be lost"), "{log}");
}

#[test]
fn the_missing_lease_of_a_key_is_taken_from_a_free_page_or_named() {
    let place = with_all_records(5);
    add_late_key(&place);
    assert!(!restored(&place.read("db")).0.contains("lost its lease"));
    let mut editor = RecordEditor::open(Arc::new(RealDisk), &place.path("db"), None).unwrap();
    schema::delete_lease(&mut editor, 7);
    editor.commit().unwrap();
    assert_eq!(schema::leases(&restored(&place.read("db")).1.read()).unwrap()[0].id, 7);
    let (log, _) = restored(&flipped(&place.read("db"), "\0\0\x07\x08\x07", 0, 1));
    assert!(log.contains("lost its lease") && log.contains(r#""key": "late""#), "{log}");
}

/// The offset of the root page of a bucket.
fn root_of(place: &Place, bucket: &str) -> usize {
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::read_only()).unwrap();
    db.begin_read().unwrap().bucket(bucket).unwrap().unwrap().root_page() as usize * PAGE
}

#[test]
fn an_unfinished_commit_is_not_taken() {
    let place = with_all_records(5);
    let before = place.read("db");
    add_late_key(&place);
    let crashed = [&before[..2 * PAGE], &place.read("db")[2 * PAGE..]].concat();
    for bytes in [flipped(&crashed, "value-150", 0, 1), crashed] {
        let (log, store) = restored(&bytes);
        assert!(store.get(b"late", 0).unwrap().is_none(), "{log}");
    }
}

#[test]
fn a_free_page_of_another_history_replaces_no_row() {
    let mut bytes = flipped(&with_all_records(5).read("db"), "value-150", 0, 1);
    let leaf = &bytes[offset(&bytes, "value-200") / PAGE * PAGE..][..PAGE];
    // It gives the revision of key 200 to key 100.
    let mut foreign = flipped(leaf, "\n\x03200", 2, b'2' ^ b'1');
    foreign[..8].copy_from_slice(&((bytes.len() / PAGE) as u64).to_le_bytes());
    bytes.extend(foreign);
    let row = restored(&bytes).1.get(b"100", 0).unwrap().unwrap();
    assert_eq!(KeyValueRef::decode(&row).unwrap().value, value(100).as_bytes());
}

#[test]
fn a_damaged_header_of_a_leaf_costs_no_key() {
    let sound = with_all_records(5).read("db");
    let leaf = offset(&sound, "value-150") / PAGE * PAGE;
    for (at, bits) in [(0, 1), (8, 2), (8, 3), (10, sound[leaf + 10] ^ 1), (11, 1), (12, 1), (15, 1)] {
        let mut bytes = sound.clone();
        bytes[leaf + at] ^= bits;
        restored(&bytes);
    }
}

#[test]
fn a_zeroed_branch_costs_no_lease_and_users_return_on_request() {
    let place = with_all_records(5);
    let mut editor = RecordEditor::open(Arc::new(RealDisk), &place.path("db"), None).unwrap();
    for n in 0..200 {
        let user = schema::UserRecord {
            name: format!("user{n}").into(),
            password: "$2a$hash".into(),
            ..Default::default()
        };
        schema::put_user(&mut editor, &user);
        schema::put_role(
            &mut editor,
            &schema::RoleRecord { name: format!("role{n}").into(), permissions: Vec::new() },
        );
    }
    editor.commit().unwrap();
    let mut bytes = place.read("db");
    ["lease", "authUsers"].iter().for_each(|bucket| bytes[root_of(&place, bucket)..][..PAGE].fill(0));
    let (log, store) = restored(&bytes);
    assert_eq!(
        (schema::leases(&store.read()).unwrap().len(), schema::users(&store.read()).unwrap().len()),
        (293, 0)
    );
    assert!(log.contains("user199"), "{log}");
    fs::write(place.path("db"), bytes).unwrap();
    place.run("snapshot restore db --skip-hash-check --accept-damage --include-free-pages --data-dir all");
    let all = RecordEditor::open(Arc::new(RealDisk), &place.path("all/member/snap/db"), None).unwrap();
    assert_eq!(schema::users(&all).unwrap().len(), 200);
}

#[test]
fn the_writes_that_a_restore_has_dropped_do_not_return() {
    let place = with_keys();
    let db = Db::open(Arc::new(RealDisk), place.path("db"), Options::default()).unwrap();
    for size in [50 * PAGE, 0] {
        let mut tx = db.begin_write().unwrap();
        tx.bucket_mut("meta").unwrap().put("filler", vec![0xee; size]).unwrap();
        tx.commit().unwrap();
    }
    drop(db);
    let mut snapshot = place.read("db");
    add_late_key(&place);
    let later = place.read("db");
    let free = snapshot.chunks(PAGE).position(|page| page == [0xee; PAGE]).unwrap() + 25;
    let leaf = &later[offset(&later, "THE-END") / PAGE * PAGE..][8..PAGE];
    snapshot[free * PAGE..][..PAGE].copy_from_slice(&[&(free as u64).to_le_bytes(), leaf].concat());
    assert!(restored(&snapshot).0.contains(r#""first-key": "late""#));

    fs::write(place.path("db"), snapshot).unwrap();
    assert_eq!(place.run("snapshot restore db --skip-hash-check --data-dir data").code, Some(0));
    let (log, _) = restored(&place.read("data/member/snap/db"));
    assert!(!log.contains("free pages"), "{log}");
}

#[test]
fn a_value_with_another_page_in_it_is_dropped_and_listed() {
    let place = with_keys();
    let (store, _) = Store::open(Arc::new(RealDisk), &place.path("db"), &StoreOptions::default()).unwrap();
    let mut txn = store.write();
    txn.put(Put::new(b"large", &[0xee; 3 * PAGE])).unwrap();
    let _ = txn.end();
    store.commit().unwrap();
    drop(store);
    let mut bytes = place.read("db");
    let (inner, leaf) = (
        bytes.chunks(PAGE).position(|page| page == [0xee; PAGE]).unwrap(),
        offset(&bytes, "value-150") / PAGE,
    );
    bytes.copy_within(leaf * PAGE..(leaf + 1) * PAGE, inner * PAGE);
    bytes[inner * PAGE..][..8].copy_from_slice(&(inner as u64).to_le_bytes());
    let (log, store) = restored(&bytes);
    assert!(store.get(b"large", 0).unwrap().is_none() && log.contains("writes may be lost"), "{log}");
}
