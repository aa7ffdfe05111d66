//! Compares stanchion-mvcc with etcd's package `mvcc`.
//!
//! Each key is put twice, with one transaction per put and a durable commit per 10,000. Readers decode each row. Neither store
//! has checksums or a checkpoint of its index, and neither pauses a compaction.

use std::hint::black_box;
use std::sync::Arc;

use stanchion_disk::RealDisk;
use stanchion_mvcc::{KeyRange, KeyValueRef, Put, RangeEnd, RangeOptions, Store, StoreOptions};

use crate::figures::{Contender, Row, compare, nanos_each, once};
use crate::go::Go;
use crate::keys::{VALUE_LEN, mix, page_start, path, value};
use crate::{Outcome, Settings};

const ROUNDS: usize = 5;
const KEYS: u64 = 250_000;
const BATCH: usize = 10_000;
const GETS: u64 = 100_000;
const PAGES: u64 = 100;
const PAGE_ROWS: usize = 1_000;

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let (go, keys) = (Go::build(settings)?, settings.size(KEYS));
    let contenders: Vec<Contender<'_, 5>> =
        vec![("mvcc", Box::new(|| round(settings, keys))), ("etcd", Box::new(|| go.run("mvcc", keys)))];
    let names = [
        "1,000 puts per second",
        "get, ns",
        "page of 1,000 keys, µs",
        "open, ms",
        "compaction of half the rows, ms",
    ];
    compare(names, settings.rounds(ROUNDS), contenders)
}

/// Decodes a row and reads both ends of its value.
fn see(row: &[u8]) -> Outcome<()> {
    let value = KeyValueRef::decode(row)?.value;
    black_box(value.first().zip(value.last()).map(|(a, b)| a ^ b));
    if value.len() == VALUE_LEN { Ok(()) } else { Err("a value is wrong".into()) }
}

fn round(settings: &Settings, count: u64) -> Outcome<[f64; 5]> {
    let place = settings.place()?;
    let options = StoreOptions { initial_map_size: 10 << 30, ..StoreOptions::default() };
    let open = || Store::open(Arc::new(RealDisk), &place.path().join("db"), &options).map(|(store, _)| store);
    let (store, keys) = (open()?, (0..count).map(path).collect::<Vec<_>>());
    let [puts] = once(|| {
        for i in 0..2 * count {
            let mut txn = store.write();
            txn.put(Put::new(&keys[(i % count) as usize], &value(i)))?;
            black_box(txn.end());
            if (i + 1).is_multiple_of(BATCH as u64) {
                store.commit()?;
            }
        }
        Ok(store.commit().map(drop)?)
    })?;

    let get = |n| see(&store.get(&keys[(mix(n) % count) as usize], 0)?.ok_or("a key is missing")?);
    (0..GETS).try_for_each(get)?;
    let get = nanos_each(GETS, || (0..GETS).try_for_each(get))?;
    // A read transaction does not use the cache of repeated lists.
    let page = |n| {
        let range = KeyRange { start: &page_start(n), end: RangeEnd::Unbounded };
        let rows =
            store.read().range(range, &RangeOptions { limit: PAGE_ROWS, ..RangeOptions::default() })?.rows;
        if rows.len() == PAGE_ROWS { rows.iter().try_for_each(see) } else { Err("rows are missing".into()) }
    };
    let page = nanos_each(PAGES * 1000, || (0..PAGES).try_for_each(page))?;

    drop(store);
    let mut reopened = None;
    let [opening] = once(|| Ok(open().map(|store| reopened = Some(store))?))?;
    let store = reopened.ok_or("the store is open")?;
    let [compaction] = once(|| {
        store.compact(store.revision())?;
        store.commit()?;
        while store.is_compacting() {
            store.compaction_step(BATCH)?;
            store.commit()?;
        }
        Ok(())
    })?;
    Ok([2.0 * count as f64 / puts, get, page, opening, compaction])
}
