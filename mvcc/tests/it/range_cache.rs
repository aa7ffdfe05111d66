//! Cached ranges: they equal the reads of a transaction, and the cache has a bounded size.

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use stanchion_mvcc::{KeyRange, Put, RangeOptions, RangeSize, SortOrder, Store};

use crate::rules::{compact_to_the_end, from_key, put};
use crate::seeds::each_seed;
use crate::world::World;

fn key(number: u64) -> String {
    format!("k{number:05}")
}

/// Writes the keys with these numbers in one revision.
fn fill(store: &Store, numbers: impl IntoIterator<Item = u64>, value: &[u8]) {
    let mut txn = store.write();
    for number in numbers {
        txn.put(Put::new(key(number).as_bytes(), value)).expect("a put");
    }
    let _ = txn.end();
}

fn page(limit: usize) -> RangeOptions {
    RangeOptions { limit, ..RangeOptions::default() }
}

fn assert_same_as_uncached(store: &Store, range: KeyRange<'_>, options: &RangeOptions) {
    match (store.range(range, options), store.read().range(range, options)) {
        (Ok((found, revision)), Ok(expected)) => {
            assert_eq!(
                (found.count, found.more, revision),
                (expected.count, expected.more, store.revision())
            );
            assert!(found.rows.iter().eq(expected.rows.iter()), "{range:?} {options:?}");
            assert!(found.rows.into_framed() == expected.rows.framed(), "{range:?} {options:?}");
        }
        (found, expected) => assert_eq!(format!("{:?}", found.err()), format!("{:?}", expected.err())),
    }
}

#[test]
fn overlapping_ranges_between_random_changes_equal_uncached_reads() {
    const KEYS: u64 = 600;
    each_seed(24, |seed| {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut below = |end: u64| random.next_u64() % end;
        let world = World::new();
        let store = world.store();
        fill(store, (0..KEYS).filter(|_| below(4) > 0), b"first");
        for step in 0..600 {
            let (first, len) = (below(KEYS), 1 << below(10));
            let (start, end) = (key(first), key(first + len));
            let range = KeyRange::from_request(start.as_bytes(), end.as_bytes());
            match below(24) {
                0..6 => _ = put(store, &start, &step.to_string().repeat(below(100) as usize)),
                6 => fill(store, first..first + len, b"many"),
                7 if len < 200 => {
                    let mut txn = store.write();
                    txn.delete_range(range, false).expect("a delete");
                    let _ = txn.end();
                }
                8 => _ = store.commit().expect("a commit"),
                9 if step % 4 == 0 => compact_to_the_end(store, put(store, &start, "compacted")),
                10 if step % 4 == 0 => store.trim_range_cache(),
                _ => {
                    let options = RangeOptions {
                        revision: if below(3) == 0 {
                            (store.revision() + 1 - below(30) as i64).max(0)
                        } else {
                            0
                        },
                        sort_order: if below(10) == 0 { SortOrder::Descend } else { SortOrder::Ascend },
                        keys_only: below(10) == 0,
                        ..page([0, 63, 64, 100, 250][below(5) as usize])
                    };
                    let ranges = [range, from_key(start.as_bytes()), KeyRange::ALL];
                    assert_same_as_uncached(store, ranges[below(3) as usize], &options);
                }
            }
        }
    });
}

#[test]
fn equal_results_share_their_memory_and_outlive_changes() {
    let world = World::new();
    let store = world.store();
    fill(store, 0..100, b"old");
    let read = || store.range(KeyRange::ALL, &page(0)).expect("a read").0.rows.into_framed();
    let (first, second) = (read(), read());
    assert_eq!(first.as_ptr(), second.as_ptr());
    let copy = first.to_vec();
    put(store, &key(50), "new");
    assert_ne!(read(), copy);
    assert_eq!(first, copy);
}

#[test]
fn a_result_stays_while_it_is_read_and_gives_the_size_of_similar_ones() {
    let world = World::new();
    let store = world.store();
    fill(store, 0..1000, b"value");
    let estimate = |first, limit| store.estimate_cached_range(from_key(key(first).as_bytes()), &page(limit));
    assert_eq!(estimate(0, 100), None);
    let read = || store.range(KeyRange::ALL, &page(100)).expect("a read").0.rows.framed().len() as u64;
    let size = Some(RangeSize { pairs: 100, bytes: read() });
    assert_eq!([estimate(0, 100), estimate(50, 100)], [size, size]);
    assert_eq!([estimate(51, 100), estimate(0, 0)], [None, None], "most rows are not cached");
    store.trim_range_cache();
    read();
    store.trim_range_cache();
    assert_eq!(estimate(0, 100), size);
    store.trim_range_cache();
    assert_eq!(estimate(0, 100), None);
}

#[test]
fn a_full_cache_keeps_its_results_until_they_are_unused() {
    const PAGE: u64 = 64;
    let world = World::new();
    let store = world.store();
    // Each page has 1 MiB of values.
    fill(store, 0..20 * PAGE, &[7; 16 << 10]);
    let is_cached_by_a_read = |number: &u64| {
        let start = key(number * PAGE);
        let (range, options) = (from_key(start.as_bytes()), page(PAGE as usize));
        assert_same_as_uncached(store, range, &options);
        store.estimate_cached_range(range, &options).is_some()
    };
    for _ in 0..2 {
        let cached: Vec<u64> = (0..20).filter(is_cached_by_a_read).collect();
        assert!(
            (8..16).contains(&cached.len()) && cached.iter().copied().eq(0..cached.len() as u64),
            "{cached:?}"
        );
    }
    store.trim_range_cache();
    store.trim_range_cache();
    assert!(is_cached_by_a_read(&19));
}
