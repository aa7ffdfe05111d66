//! Compares the range index of stanchion-watch with the interval tree `iset`: insert, lookup and remove of ranges of byte
//! strings.
//!
//! `interavl` and `store-interval-tree` are no fair peers: their lookups skip ranges that end too early, but not those that
//! begin too late.

use std::hint::black_box;
use std::sync::Arc;

use iset::IntervalMap;
use stanchion_watch::{KeyRange, RangeIndex};

use crate::figures::{Contender, Row, compare, nanos_each};
use crate::keys::shuffled;
use crate::{Outcome, Settings};

const ROUNDS: usize = 5;
/// Number of lookups and removes per round.
const OPERATIONS: usize = 100_000;
/// Names of the rows, and number of ranges.
const SIZES: [([&str; 3], u64); 2] = [
    (["1,000 ranges: insert, ns", "1,000 ranges: lookup, ns", "1,000 ranges: remove, ns"], 1_000),
    (
        ["1,000,000 ranges: insert, ns", "1,000,000 ranges: lookup, ns", "1,000,000 ranges: remove, ns"],
        1_000_000,
    ),
];

/// A range of keys. Both structures refer to these bytes, and copy none.
struct Span {
    /// Number of its first key.
    first: u64,
    range: Arc<KeyRange>,
}

/// A set of ranges with a number each.
trait Tree<'a>: Default {
    fn add(&mut self, range: &'a Arc<KeyRange>, value: u32) -> bool;
    /// Number of ranges that contain `key`.
    fn stab(&self, key: &'a [u8]) -> usize;
    fn take(&mut self, range: &'a KeyRange, value: u32) -> bool;
}

impl Tree<'_> for RangeIndex {
    fn add(&mut self, range: &Arc<KeyRange>, value: u32) -> bool {
        self.insert(range, value)
    }

    fn stab(&self, key: &[u8]) -> usize {
        let mut found = 0;
        self.for_each_match(key, |_| found += 1);
        found
    }

    fn take(&mut self, range: &KeyRange, value: u32) -> bool {
        self.remove(range, value)
    }
}

impl<'a> Tree<'a> for IntervalMap<&'a [u8], u32> {
    fn add(&mut self, range: &'a Arc<KeyRange>, value: u32) -> bool {
        self.insert(range.begin()..range.end().expect("it is bounded"), value).is_none()
    }

    fn stab(&self, key: &'a [u8]) -> usize {
        self.values_overlap(key).count()
    }

    fn take(&mut self, range: &'a KeyRange, _: u32) -> bool {
        self.remove(range.begin()..range.end().expect("it is bounded")).is_some()
    }
}

/// Ranges over one to ten of `count` keys, in random order and with different starts.
fn spans(count: u64) -> Vec<Span> {
    let key = |n: u64| format!("/registry/pods/{n:010}").into_bytes();
    let range = |n: u64| KeyRange::new(&key(n), &key(n + 1 + n % 10)).expect("the end is above the begin");
    shuffled(count, 1).into_iter().map(|first| Span { first, range: Arc::new(range(first)) }).collect()
}

/// Number of ranges that contain this key: its own, and those that begin before it and are long enough. The mean is 5.5.
fn matches(key: u64) -> usize {
    (0..10).filter(|back| key.checked_sub(*back).is_some_and(|first| first % 10 >= *back)).count()
}

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let mut rows = Vec::new();
    for (names, count) in SIZES {
        let spans = spans(settings.size(count));
        let order = shuffled(spans.len() as u64, 2);
        let picked: Vec<&Span> = order.iter().take(OPERATIONS).map(|&at| &spans[at as usize]).collect();
        let contenders: Vec<Contender<'_, 3>> = vec![
            ("RangeIndex", Box::new(|| round::<RangeIndex>(&spans, &picked))),
            ("iset", Box::new(|| round::<IntervalMap<_, _>>(&spans, &picked))),
        ];
        rows.extend(compare(names, settings.rounds(ROUNDS), contenders)?);
    }
    Ok(rows)
}

/// CPU time of an insert, a lookup and a remove in nanoseconds. A small set is filled repeatedly.
fn round<'a, T: Tree<'a>>(spans: &'a [Span], picked: &[&'a Span]) -> Outcome<[f64; 3]> {
    let repeats = (OPERATIONS / picked.len()) as u64;
    let expected = picked.iter().map(|span| matches(span.first)).sum::<usize>();
    let check = |is_right: bool| if is_right { Ok(()) } else { Err("a result is wrong".into()) };
    let (all, some) = (spans.len() as u64 * repeats, picked.len() as u64 * repeats);
    let [mut insert, mut stab, mut remove] = [0.0; 3];
    for _ in 0..repeats {
        let mut tree = T::default();
        insert +=
            nanos_each(all, || check(spans.iter().all(|span| tree.add(&span.range, span.first as u32))))?;
        let found = picked.iter().map(|span| black_box(tree.stab(span.range.begin())));
        stab += nanos_each(some, || check(found.sum::<usize>() == expected))?;
        remove +=
            nanos_each(some, || check(picked.iter().all(|span| tree.take(&span.range, span.first as u32))))?;
    }
    Ok([insert, stab, remove])
}
