//! Stores with checksums. After any damage, each operation fails or gives the result of the sound file. Without damage, none
//! fails.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_disk::{Disk as _, OpenOptions, SimDisk};
use stanchion_mvcc::schema::{self, Applied, LeaseRecord};
use stanchion_mvcc::{
    CheckpointExtent, CheckpointSizes, CompactionStep, DamageHandler, Error, KeyRange, Put, RangeOptions,
    RecordEditor, Recovered, Store, StoreOptions, StoreSettings,
};

const DB: &str = "db";
const CHECKPOINT: &str = "checkpoint";
const PAGE: usize = 4096;
const KEYS: u64 = 60;

fn options(reports: &Arc<AtomicUsize>) -> StoreSettings {
    let reports = reports.clone();
    StoreSettings::from(StoreOptions {
        restore_threads: 1,
        checkpoint: Some(CHECKPOINT.into()),
        ..StoreOptions::default()
    })
    .with_checkpoint_sizes(CheckpointSizes::SMALL)
    .with_checksums(DamageHandler::new(move |_| _ = reports.fetch_add(1, Ordering::Relaxed)))
}

fn open_with(disk: &SimDisk, options: &StoreSettings) -> Result<(Store, Recovered), Error> {
    Store::open_with(Arc::new(disk.clone()), Path::new(DB), options)
}

fn open(disk: &SimDisk) -> Result<Store, Error> {
    open_with(disk, &options(&Arc::default())).map(|(store, _)| store)
}

fn overwrite(disk: &SimDisk, name: &str, at: usize, bytes: &[u8]) {
    disk.open(name.as_ref(), OpenOptions::write()).unwrap().write_all_at(bytes, at as u64).unwrap();
}

/// Changes one byte of each copy of `text` in the database.
fn damage(disk: &SimDisk, text: &[u8]) {
    let file = disk.read(DB.as_ref()).unwrap();
    (0..file.len()).filter(|at| file[*at..].starts_with(text)).for_each(|at| overwrite(disk, DB, at, b"9"));
}

fn put(store: &Store, key: &str, value: &str) {
    let mut txn = store.write();
    txn.put(Put::new(key.as_bytes(), value.as_bytes())).unwrap();
    drop(txn.end());
}

/// Writes revisions with one to three changes, and some leases.
fn write(store: &Store, random: &mut Xoshiro256PlusPlus, revisions: u64) {
    for _ in 0..revisions {
        let (mut txn, first) = (store.write(), random.next_u64() % KEYS);
        for number in first..=first + random.next_u64() % 3 {
            let key = format!("k{number}");
            match random.next_u64() % 8 {
                0 => _ = txn.delete_range(KeyRange::single(key.as_bytes()), false).unwrap(),
                1 => schema::put_lease(&mut txn, LeaseRecord { id: number as i64, ttl: 9, remaining_ttl: 0 }),
                2 => schema::delete_lease(&mut txn, number as i64),
                size => _ = txn.put(Put::new(key.as_bytes(), &vec![b'v'; 20 * size as usize])).unwrap(),
            }
        }
        drop(txn.end());
    }
}

/// The result of each kind of read as text; `None` for damage.
fn results(store: &Store) -> Vec<Option<String>> {
    let (view, compacted) = (store.read(), store.compact_revision().max(1));
    let range = |revision| {
        let found = view.range(KeyRange::ALL, &RangeOptions { revision, ..RangeOptions::default() })?;
        Ok(format!("{} {}", found.count, crc32c::crc32c(found.rows.framed())))
    };
    let history = |mut next: i64| {
        let mut sum = 0;
        while next <= view.revision() {
            let piece = view.history(KeyRange::ALL, next, 1000)?;
            sum = piece.events.iter().fold(sum, |sum, event| crc32c::crc32c_append(sum, &event.kv));
            next = piece.next;
        }
        Ok(sum.to_string())
    };
    let mut all: Vec<Result<String, Error>> = vec![range(0), range(compacted), history(compacted + 1)];
    all.push(history(view.revision()));
    all.push(view.hash_kv(0).map(|hash| format!("{hash:?}")));
    all.push(schema::leases(&view).map(|leases| format!("{leases:?}")));
    all.extend(
        (0..KEYS).step_by(7).map(|n| store.get(format!("k{n}").as_bytes(), 0).map(|row| format!("{row:?}"))),
    );
    all.into_iter()
        .map(|result| result.inspect_err(|error| assert!(error.is_damage(), "{error}")).ok())
        .collect()
}

#[test]
fn a_sound_store_reports_no_damage() {
    crate::seeds::each_seed(4, |seed| {
        let (mut random, reports) = (Xoshiro256PlusPlus::seed_from_u64(seed), Arc::default());
        let mut disk = SimDisk::new(seed);
        for _ in 0..12 {
            let (store, _) = open_with(&disk, &options(&reports)).unwrap();
            assert!(store.is_verified(), "seed {seed}");
            for _ in 0..20 {
                match random.next_u64() % 8 {
                    0 => _ = store.compact(store.revision() - (random.next_u64() % 40) as i64),
                    1 | 2 => (0..4).for_each(|_| _ = store.compaction_step(30).unwrap()),
                    3 => store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap(),
                    4 => _ = store.shrink_step(8).unwrap(),
                    5 => _ = store.commit().unwrap(),
                    _ => write(&store, &mut random, 40),
                }
                assert!(results(&store).iter().all(Option::is_some), "seed {seed}");
                assert!(store.read().verify(&mut || true).unwrap());
            }
            store.verify_checkpoint(&mut || true);
            assert_eq!(store.checkpoint_damage(), None);
            disk = disk.after_power_cut(random.next_u64());
        }
        assert_eq!(reports.load(Ordering::Relaxed), 0, "seed {seed}");
    });
}

/// Returns a closed store with a compaction and rows after its checkpoint, and its file some commits earlier.
fn sample(random: &mut Xoshiro256PlusPlus) -> (SimDisk, Vec<u8>) {
    let disk = SimDisk::new(1);
    let store = open(&disk).unwrap();
    write(&store, random, 200);
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    let earlier = disk.read(DB.as_ref()).unwrap();
    store.compact(120).unwrap();
    while store.compaction_step(50).unwrap() != CompactionStep::Idle {}
    for _ in 0..4 {
        write(&store, random, 15);
        store.commit().unwrap();
    }
    (disk, earlier)
}

/// Damages copies of a store, and panics at a wrong result. Returns the number of noticed damages.
fn damage_copies(seed: u64) -> usize {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
    let (sample, earlier) = sample(&mut random);
    let (file, sound) =
        (sample.read(DB.as_ref()).unwrap(), results(&open(&sample.fork(1).unwrap()).unwrap()));
    let pages = open(&sample.fork(1).unwrap()).unwrap().size() as usize / PAGE;
    let mut noticed = 0;
    for case in 0..1200 {
        let (disk, reports) = (sample.fork(1).unwrap(), Arc::default());
        let mut below = |n: usize| random.next_u64() as usize % n;
        if case % 3 == 1 {
            disk.remove_file(CHECKPOINT.as_ref()).unwrap();
        }
        let running = (case % 3 == 0).then(|| open_with(&disk, &options(&reports)));
        // A damaged meta page gives the previous commit, as after a power cut.
        let at = (2 + below(pages - 2)) * PAGE;
        match below(6) {
            0 => overwrite(&disk, DB, at, &[0; PAGE]),
            1 => overwrite(&disk, DB, at, &file[below(pages) * PAGE..][..PAGE]),
            2 => overwrite(&disk, DB, at, earlier.get(at..at + PAGE).unwrap_or(&[0; PAGE])),
            3 => disk.flip_bit(DB.as_ref(), (at + below(200)) as u64, below(8) as u32).unwrap(),
            _ => disk.flip_bit(DB.as_ref(), (at + below(PAGE)) as u64, below(8) as u32).unwrap(),
        }
        let store = match running.unwrap_or_else(|| open_with(&disk, &options(&reports))) {
            Ok((store, _)) => store,
            Err(error) => {
                assert!(error.is_damage(), "seed {seed}, case {case}: {error}");
                noticed += 1;
                continue;
            }
        };
        let found = results(&store);
        for (found, sound) in found.iter().zip(&sound) {
            assert!(found.is_none() || found == sound, "seed {seed}, case {case}: {found:?}, not {sound:?}");
        }
        assert!(found == sound || reports.load(Ordering::Relaxed) > 0, "seed {seed}, case {case}");
        let mut copy = Vec::new();
        if store.read().write_file_to(&mut copy).is_err() {
            assert!((copy.len() as u64) < store.size(), "seed {seed}, case {case}: the copy is complete");
            noticed += 1;
            continue;
        }
        let other = SimDisk::new(1);
        other.open(DB.as_ref(), OpenOptions::create()).unwrap().write_all_at(&copy, 0).unwrap();
        let copied = open(&other).unwrap_or_else(|error| panic!("seed {seed}, case {case}: {error}"));
        assert!(copied.is_verified() && results(&copied) == sound, "seed {seed}, case {case}");
    }
    noticed
}

#[test]
fn damage_never_gives_a_wrong_result() {
    crate::seeds::each_seed(1, |seed| {
        let noticed = damage_copies(seed);
        assert!(noticed > 300, "{noticed}");
    });
}

#[cfg(feature = "mutants")]
#[test]
fn damage_gives_a_wrong_result_without_any_one_check() {
    use stanchion_mvcc::mutant::{Mutant, set};
    for mutant in
        [Mutant::ScanNotChecked, Mutant::RecordsNotChecked, Mutant::NewRowsNotChecked, Mutant::CopyNotChecked]
    {
        set(Some(mutant));
        let is_caught = (1..=3).any(|seed| std::panic::catch_unwind(|| damage_copies(seed)).is_err());
        set(None);
        assert!(is_caught, "{mutant:?}");
    }
}

/// Changes the TTL of a lease in a stopped store from 65 to 57 seconds. Returns the TTL after the next start.
fn damaged_ttl() -> Result<i64, Error> {
    let disk = SimDisk::new(1);
    let store = open(&disk).unwrap();
    let mut txn = store.write();
    schema::put_lease(&mut txn, LeaseRecord { id: 1, ttl: 65, remaining_ttl: 60 });
    drop(txn.end());
    store.commit().unwrap();
    drop(store);
    // The TTL, the tag of the next field, and its value.
    damage(&disk, &[65, 0x18, 60]);
    Ok(schema::leases(&open(&disk)?.read())?[0].ttl)
}

#[test]
fn a_record_that_has_changed_before_the_start_is_refused() {
    let error = damaged_ttl().unwrap_err();
    assert!(error.is_damage() && error.to_string().contains("the checksum of its records"), "{error}");
}

#[cfg(feature = "mutants")]
#[test]
fn only_the_commit_checksum_shows_that_a_record_has_changed_before_the_start() {
    use stanchion_mvcc::mutant::{Mutant, set};
    set(Some(Mutant::SealNotChecked));
    let ttl = damaged_ttl();
    set(None);
    assert_eq!(ttl.unwrap(), 57);
}

#[test]
fn a_commit_corrects_a_damaged_term_and_its_checksum() {
    let disk = SimDisk::new(1);
    let flip_term = || {
        let file = disk.read(DB.as_ref()).unwrap();
        for at in (0..file.len()).filter(|at| file[*at..].starts_with(b"term")) {
            disk.flip_bit(DB.as_ref(), at as u64 + 11, 0).unwrap();
        }
    };
    let store = open(&disk).unwrap();
    store.set_applied(Applied { index: 1, term: 2 });
    store.commit().unwrap();
    flip_term();
    store.set_applied(Applied { index: 2, term: 3 });
    store.commit().unwrap();
    drop(store);
    assert_eq!(open(&disk).unwrap().applied(), Applied { index: 2, term: 3 });
    flip_term();
    assert!(open(&disk).unwrap_err().is_damage());
}

#[test]
fn only_the_damaged_key_is_refused_and_named() {
    let disk = SimDisk::new(1);
    let store = open(&disk).unwrap();
    ["a", "balance", "balances"]
        .iter()
        .zip(["1", "1000", "2"])
        .for_each(|(key, value)| put(&store, key, value));
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    drop(store);
    damage(&disk, b"1000");

    let store = open(&disk).unwrap();
    let expected =
        "key \"balance\": the database is damaged at the row of revision 3.0: its checksum is wrong";
    let errors = [
        store.get(b"balance", 0).unwrap_err(),
        store.range(KeyRange::ALL, &RangeOptions::default()).unwrap_err(),
        store.write().get(b"balance").unwrap_err(),
        store.read().verify(&mut || true).unwrap_err(),
    ];
    assert_eq!(errors.map(|error| error.to_string()), [expected; 4]);
    assert!(store.get(b"balances", 0).unwrap().is_some());
}

#[test]
fn a_changed_name_of_an_empty_bucket_is_found_and_not_copied() {
    let disk = SimDisk::new(1);
    let store = open(&disk).unwrap();
    put(&store, "a", "1");
    store.commit().unwrap();
    damage(&disk, b"removed");

    let expected = "the bucket members_removed is missing";
    assert!(store.read().verify(&mut || true).unwrap_err().to_string().contains(expected));
    assert!(store.read().write_file_to(&mut Vec::new()).unwrap_err().to_string().contains(expected));
}

/// Compacts at the current revision, and returns the number of removed rows.
fn compact_all(store: &Store) -> Result<u64, Error> {
    store.compact(store.revision())?;
    loop {
        match store.compaction_step(1)? {
            CompactionStep::Finished(progress) => return Ok(progress.rows_removed),
            step => assert_ne!(step, CompactionStep::Idle),
        }
    }
}

#[test]
fn a_compaction_keeps_a_damaged_row_until_it_is_obsolete() {
    // The checkpoint is missing, older than the row, or newer.
    for (rows_before, checkpoint_after) in [(0, 9), (1, 0), (0, 0), (1, 1)] {
        let (disk, reports) = (SimDisk::new(1), Arc::default());
        let (store, _) = open_with(&disk, &options(&reports)).unwrap();
        let rows = [("a", "1"), ("balance", "worth 1000"), ("a", "2"), ("a", "3")];
        for (at, (key, value)) in rows[1 - rows_before..].iter().enumerate() {
            put(&store, key, value);
            if at == checkpoint_after {
                store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
            }
        }
        store.commit().unwrap();
        damage(&disk, b"worth 1000");

        assert_eq!(compact_all(&store).unwrap(), rows_before as u64 + 1);
        assert!(reports.load(Ordering::Relaxed) > 0 && store.compaction_hashes().is_empty());
        assert!(store.get(b"balance", 0).unwrap_err().is_damage());
        assert!(store.get(b"a", 0).unwrap().is_some());

        put(&store, "balance", "7");
        assert_eq!(compact_all(&store).unwrap(), 1);
        assert_eq!(store.range(KeyRange::ALL, &RangeOptions::default()).unwrap().0.count, 2);
        // After a removed row, the former checksum of the damaged one is unknown, so the sum over the file stays wrong.
        assert_eq!(store.read().verify(&mut || true).is_ok(), rows_before == 0);
        drop(store);
        if rows_before == 0 || checkpoint_after == 1 {
            assert!(open(&disk).unwrap().get(b"balance", 0).unwrap().is_some());
        }
    }
}

#[test]
fn a_compaction_stops_at_a_live_row_that_a_damaged_revision_makes_seem_obsolete() {
    let disk = SimDisk::new(1);
    let store = open(&disk).unwrap();
    ["a", "b", "c"].iter().for_each(|key| put(&store, key, "1"));
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    let (file, key) = (disk.read(DB.as_ref()).unwrap(), b"\0\0\0\0\0\0\0\x03_\0\0\0\0\0\0\0\0");
    let places = (0..file.len()).filter(|at| file[*at..].starts_with(key));
    places.for_each(|at| overwrite(&disk, DB, at + key.len() - 1, &[1]));
    let stopped = compact_all(&store);
    assert!(matches!(stopped, Err(Error::MissingRow { revision }) if revision.main == 3), "{stopped:?}");
}

#[test]
fn a_file_of_another_program_gets_a_commit_checksum_only_after_its_verification() {
    let (disk, _) = sample(&mut Xoshiro256PlusPlus::seed_from_u64(1));
    let mut editor = RecordEditor::open(Arc::new(disk.clone()), DB.as_ref(), None).unwrap();
    schema::put_storage_version(&mut editor, Some("3.6.0"));
    editor.commit().unwrap();
    for is_marked in [false, false, true] {
        let store = open(&disk).unwrap();
        assert!(!store.is_verified());
        put(&store, "k", "v");
        store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap();
        if is_marked {
            store.mark_verified().unwrap();
        }
    }
    let (store, recovered) = open_with(&disk, &options(&Arc::default())).unwrap();
    assert!(store.is_verified() && store.read().verify(&mut || true).unwrap());
    assert_eq!(recovered.unused_checkpoint, None);
}

#[test]
fn only_sound_rows_of_the_same_history_correct_a_copy() {
    let corrected = |theirs: &[&str], has_checksums: bool, is_own_damaged: bool, main: i64| {
        let (disk, other) = (SimDisk::new(1), SimDisk::new(2));
        let (own, copy) = (open(&disk).unwrap(), open(&other).unwrap());
        for value in theirs {
            // The last row stays in the write buffer.
            own.commit().unwrap();
            put(&own, "k", "right");
            put(&copy, "k", value);
        }
        put(&copy, "k", "later");
        copy.commit().unwrap();
        drop(copy);
        if !has_checksums {
            RecordEditor::open(Arc::new(other.clone()), DB.as_ref(), None).unwrap().commit().unwrap();
        }
        if is_own_damaged {
            damage(&disk, b"right");
        }
        let first = own.read().find_difference(Arc::new(other.clone()), DB.as_ref(), main, &[]).unwrap();
        let expected = (2..).zip(theirs).skip(is_own_damaged.into()).find(|(_, value)| **value != "right");
        assert_eq!(first.map(|row| row.main), expected.map(|(revision, _)| revision));
        let rows = own.read().correct_copy(Arc::new(other.clone()), DB.as_ref(), main).unwrap();
        let copy = open(&other).unwrap();
        assert_eq!(
            (copy.is_verified(), copy.revision()),
            (has_checksums && rows.is_empty(), own.revision() + 1)
        );
        let hash = |store: &Store| store.hash_kv(own.revision()).ok();
        (rows.iter().map(|row| row.main).collect::<Vec<_>>(), hash(&own) == hash(&copy))
    };
    let two = ["wrong", "right", "wrong"];
    assert_eq!(corrected(&two, false, false, 99), (vec![2, 4], true));
    assert_eq!(corrected(&["right"; 3], false, false, 99), (vec![], true));
    assert_eq!(corrected(&two, false, false, 3), (vec![2], false));
    assert_eq!(corrected(&two, false, true, 99), (vec![4], false));
    assert_eq!(corrected(&two, true, false, 99), (vec![2, 4], true));
    assert_eq!(corrected(&["right"; 3], true, false, 99), (vec![], true));
    assert_eq!(corrected(&["wrong", "longer"], false, false, 99), (vec![], false));
    assert_eq!(corrected(&["wrong"; 17], false, false, 99), (vec![], false));
}

#[test]
fn only_a_later_compaction_explains_a_row_that_a_copy_lacks() {
    let (disk, other) = (SimDisk::new(1), SimDisk::new(2));
    let own = open(&disk).unwrap();
    put(&own, "k", "first");
    let missing = |unchanged: &[KeyRange<'_>]| {
        own.read()
            .find_difference(Arc::new(other.clone()), DB.as_ref(), 2, unchanged)
            .unwrap()
            .map(|row| row.main)
    };
    drop(open(&other).unwrap());
    assert_eq!(missing(&[]), Some(2));

    let copy = open(&other).unwrap();
    put(&copy, "k", "first");
    put(&copy, "k", "second");
    compact_all(&copy).unwrap();
    copy.commit().unwrap();
    drop(copy);
    assert_eq!([missing(&[]), missing(&[KeyRange::single(b"k")])], [None, Some(2)]);
}

#[test]
fn a_checkpoint_of_the_other_format_is_rebuilt() {
    let disk = SimDisk::new(1);
    let second = options(&Arc::default());
    let first = StoreSettings::from(second.options.clone()).with_checkpoint_sizes(second.checkpoint_sizes);
    let mut expected = ["there is none"].into_iter().chain(std::iter::repeat("it has another format"));
    for (count, (options, magic)) in
        (0..).zip([(&first, b"stanidx1"), (&second, b"stanidx2"), (&first, b"stanidx1")])
    {
        let (store, recovered) = open_with(&disk, options).unwrap();
        assert_eq!((recovered.keys, recovered.unused_checkpoint.as_deref()), (count, expected.next()));
        put(&store, &format!("k{count}"), "v");
        store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap();
        assert!(disk.read(CHECKPOINT.as_ref()).unwrap().starts_with(magic));
    }
}

#[test]
fn a_damaged_checkpoint_is_found_and_replaced_while_the_store_runs() {
    let (disk, _) = sample(&mut Xoshiro256PlusPlus::seed_from_u64(1));
    let store = open(&disk).unwrap();
    store.finish_opening(&mut || true).unwrap();
    for share in [0, 1, 5, 9] {
        let len = disk.metadata(CHECKPOINT.as_ref()).unwrap().len;
        disk.flip_bit(CHECKPOINT.as_ref(), len * share / 10, 0).unwrap();
        store.verify_checkpoint(&mut || true);
        assert!(store.is_checkpoint_due());
        store.checkpoint(CheckpointExtent::Usual, &mut || true).unwrap();
        store.verify_checkpoint(&mut || true);
        assert_eq!(store.checkpoint_damage(), None);
    }
}

#[test]
fn a_part_that_the_rows_cannot_replace_is_an_error() {
    let disk = SimDisk::new(1);
    let store = open(&disk).unwrap();
    (0..100).for_each(|number| put(&store, &format!("k{number:02}"), &format!("value{number:02}")));
    store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap();
    drop(store);
    damage(&disk, b"value50");
    overwrite(&disk, CHECKPOINT, 40, &[0xff]);

    let store = open(&disk).unwrap();
    let written = store.write().put(Put::new(b"k01", b"")).unwrap_err();
    let errors = [
        written,
        store.get(b"k00", 0).unwrap_err(),
        store.range(KeyRange::ALL, &RangeOptions::default()).unwrap_err(),
        store.finish_opening(&mut || true).unwrap_err(),
        store.checkpoint(CheckpointExtent::Whole, &mut || true).unwrap_err(),
    ];
    for error in errors {
        assert!(error.is_damage() && error.to_string().contains("cannot replace a part"), "{error}");
    }
}

/// A store with 2,000 keys after as many free pages, and the root page of its rows.
fn with_branches(disk: &SimDisk) -> (Store, usize) {
    let store = open(disk).unwrap();
    put(&store, "0", &"x".repeat(2000 * PAGE));
    store.commit().unwrap();
    (0..2000).for_each(|key| put(&store, &key.to_string(), &"v".repeat(500)));
    store.compact(3).unwrap();
    while store.compaction_step(1000).unwrap() != CompactionStep::Idle {}
    let db =
        stanchion_bolt::Db::open(Arc::new(disk.fork(0).unwrap()), DB, stanchion_bolt::Options::read_only())
            .unwrap();
    let root = db.begin_read().unwrap().bucket("key").unwrap().unwrap().root_page();
    (store, root as usize)
}

/// The pointer to the first child of a branch.
fn first_child(disk: &SimDisk, page: usize) -> [u8; 8] {
    *disk.read(DB.as_ref()).unwrap()[page * PAGE + 24..].first_chunk().unwrap()
}

#[test]
fn commits_go_on_after_a_shrink_step_has_met_a_damaged_page() {
    let disk = SimDisk::new(1);
    let (store, root) = with_branches(&disk);
    overwrite(&disk, DB, u64::from_le_bytes(first_child(&disk, root)) as usize * PAGE, &[0; PAGE]);
    assert!((0..100).find_map(|_| store.shrink_step(64).err()).unwrap().is_damage());
    put(&store, "later", "v");
    store.commit().unwrap();
    assert!(store.get(b"later", 0).unwrap().is_some());
}

#[test]
fn a_check_finds_a_wrong_root_of_the_rows_without_a_commit() {
    let disk = SimDisk::new(1);
    let (store, root) = with_branches(&disk);
    let (file, pointer) =
        (disk.read(DB.as_ref()).unwrap(), [&b"key"[..], &(root as u64).to_le_bytes()].concat());
    for at in (0..file.len()).filter(|at| file[*at..].starts_with(&pointer)) {
        overwrite(&disk, DB, at + 3, &first_child(&disk, root));
    }
    assert!(store.read().verify(&mut || true).unwrap_err().is_damage());
}

#[test]
fn no_compaction_explains_an_outdated_key_of_a_copy() {
    for (is_deleted, is_missed) in [(false, false), (false, true), (true, false), (true, true)] {
        let (disk, other) = (SimDisk::new(1), SimDisk::new(2));
        let (own, copy) = (open(&disk).unwrap(), open(&other).unwrap());
        for (store, key) in [(&own, "k"), (&copy, if is_missed { "other" } else { "k" })] {
            put(store, "k", "first");
            put(store, "other", "first");
            if is_deleted {
                crate::rules::delete(store, key);
            } else {
                put(store, key, "second");
            }
        }
        put(&copy, "other", "later");
        compact_all(&copy).unwrap();
        copy.commit().unwrap();
        drop(copy);
        let row = own.read().find_difference(Arc::new(other), DB.as_ref(), 4, &[]).unwrap();
        assert_eq!(row.map(|row| row.main), is_missed.then_some(2), "deleted: {is_deleted}");
    }
}

#[test]
fn damage_to_a_record_ends_when_that_is_replaced_or_deleted() {
    let lease = |id, ttl| LeaseRecord { id, ttl, remaining_ttl: 60 };
    for (changed, new) in [(1, None), (1, Some(70)), (2, None)] {
        let disk = SimDisk::new(1);
        let store = open(&disk).unwrap();
        let change = |id, ttl: Option<i64>| {
            let mut txn = store.write();
            match ttl {
                Some(ttl) => schema::put_lease(&mut txn, lease(id, ttl)),
                None => schema::delete_lease(&mut txn, id),
            }
            drop(txn.end());
            store.commit().unwrap();
        };
        change(1, Some(65));
        change(2, Some(66));
        damage(&disk, &[65, 0x18, 60]);
        change(changed, new);
        drop(store);
        let leases = open(&disk).map(|store| schema::leases(&store.read()).unwrap());
        let expected = new.map(|ttl| lease(1, ttl)).into_iter().chain([lease(2, 66)]).collect();
        assert_eq!(leases.ok(), (changed == 1).then_some(expected));
    }
}

#[test]
fn sound_rows_next_to_damaged_records_contradict_a_copy() {
    for (theirs, has_damaged_row, expected) in
        [("wrong", false, Some(2)), ("right", false, None), ("right", true, None)]
    {
        let disk = SimDisk::new(1);
        let (copy, _) =
            Store::open(Arc::new(disk.clone()), "copy".as_ref(), &StoreOptions::default()).unwrap();
        for (store, value) in [(open(&disk).unwrap(), "right"), (copy, theirs)] {
            put(&store, "k", value);
            let mut txn = store.write();
            schema::put_lease(
                &mut txn,
                LeaseRecord { id: i64::from_be_bytes(*b"a lease!"), ttl: 9, remaining_ttl: 0 },
            );
            drop(txn.end());
            store.commit().unwrap();
        }
        damage(&disk, b"a lease!");
        if has_damaged_row {
            damage(&disk, b"right");
        }
        assert!(open(&disk).is_err());
        let own = Store::open_rows(Arc::new(disk.clone()), DB.as_ref()).ok();
        assert_eq!(own.is_none(), has_damaged_row);
        let row = own.and_then(|(own, _)| {
            own.read().find_difference(Arc::new(disk), "copy".as_ref(), 2, &[]).unwrap()
        });
        assert_eq!(row.map(|row| row.main), expected);
    }
}
