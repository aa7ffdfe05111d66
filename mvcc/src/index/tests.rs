//! Property tests: compares the index with a list of all changes.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

/// All changes of each key, oldest first.
type Model = BTreeMap<Vec<u8>, Vec<Change>>;

/// Computes the metadata of a key at `main` by replaying its changes.
fn model_meta(changes: &[Change], main: i64) -> Option<KeyMeta> {
    let mut life: Option<KeyMeta> = None;
    for change in changes.iter().filter(|change| change.main <= main) {
        life = (!change.tombstone).then(|| KeyMeta {
            create_revision: life.map_or(change.main, |life| life.create_revision),
            revision: change.revision(),
            version: life.map_or(1, |life| life.version + 1),
        });
    }
    life
}

/// Computes which changes of a key a compaction at `main` keeps, directly from the rule for generations.
fn model_kept(changes: &[Change], main: i64) -> Vec<Change> {
    let mut generations: Vec<Vec<Change>> = vec![Vec::new()];
    for change in changes {
        generations.last_mut().expect("one generation").push(*change);
        if change.tombstone {
            generations.push(Vec::new());
        }
    }
    let last = generations.len() - 1;
    let chosen = generations
        .iter()
        .position(|generation| generation.last().is_some_and(|change| change.main >= main))
        .unwrap_or(last);
    let generation = &generations[chosen];
    let from = generation.iter().rposition(|change| change.main <= main).unwrap_or(0);
    generation[from..].iter().chain(generations[chosen + 1..].iter().flatten()).copied().collect()
}

fn all_at(index: &KeyIndex, range: KeyRange<'_>, main: i64, descending: bool) -> Vec<(Vec<u8>, KeyMeta)> {
    let mut out = Vec::new();
    index.walk_meta(range, main, descending, |key, meta| {
        out.push((key.to_vec(), meta));
        ControlFlow::Continue(())
    });
    out
}

fn compact(index: &mut KeyIndex, main: i64) -> Vec<Revision> {
    let (mut kept, mut cursor) = (Vec::new(), Some(Vec::new()));
    while let Some(at) = cursor {
        cursor = index.compact_some(&at, main, |revision| kept.push(revision));
    }
    kept.sort_unstable();
    kept
}

/// Checks that the index and the model agree on all reads at `main`.
fn agree(index: &KeyIndex, model: &Model, range: KeyRange<'_>, main: i64) {
    let expected: Vec<_> = model
        .iter()
        .filter(|(key, _)| range.contains(key))
        .filter_map(|(key, changes)| Some((key.clone(), model_meta(changes, main)?)))
        .collect();
    assert_eq!(all_at(index, range, main, false), expected, "{range:?} at {main}");
    let mut backwards = all_at(index, range, main, true);
    backwards.reverse();
    assert_eq!(backwards, expected, "{range:?} at {main}, from above");
    assert_eq!(index.count_at(range, main), expected.len() as u64, "count of {range:?} at {main}");
    for (key, meta) in &expected {
        assert_eq!(index.get(key, main), Some(meta.revision));
    }
    let absent =
        (0..300).map(key_name).chain([vec![], b"1".to_vec(), b"12-long-".to_vec(), b"12-long-33".to_vec()]);
    for key in absent.filter(|key| range.contains(key)) {
        let revision =
            model.get(&key).and_then(|changes| model_meta(changes, main)).map(|meta| meta.revision);
        let found = index.get(&key, main);
        assert_eq!(found, revision, "{} at {main}", key.escape_ascii());
        // The approximate lookup may fail, but must not return an outdated row of this key.
        let rows = model.get(&key).map_or(&[][..], |changes| changes);
        let guessed = index.guess(&key, main).filter(|at| rows.iter().any(|change| change.revision() == *at));
        assert!(guessed.is_none() || guessed == found, "{} at {main}: {guessed:?}", key.escape_ascii());
    }
}

/// A step of a random history. The `usize` selects a key.
#[derive(Clone, Debug)]
enum Step {
    Change { key: usize, same_transaction: bool, tombstone: bool },
    Compact { back: i64 },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        30 => (0usize..300, prop::bool::weighted(0.3), prop::bool::weighted(0.35))
            .prop_map(|(key, same_transaction, tombstone)| Step::Change { key, same_transaction, tombstone }),
        1 => (0i64..40).prop_map(|back| Step::Compact { back }),
    ];
    proptest::collection::vec(step, 1..600)
}

fn key_name(key: usize) -> Vec<u8> {
    // A few keys receive long histories; the others are distributed over several leaves.
    let key = if key < 100 { key % 3 } else { key } * 7 % 300;
    // Some keys differ in their first bytes, others only after a long common prefix.
    if key % 2 == 0 { format!("{key:03}") } else { format!("{:02}-long-{}", key / 10, key % 10) }.into_bytes()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn every_revision_agrees_with_the_list_of_changes(steps in steps(), low in 0usize..300, high in 0usize..300) {
        let (mut index, mut full, mut compacted) = (KeyIndex::default(), Model::new(), -1i64);
        let (mut main, mut sub) = (1i64, 0u32);
        let mut image = (KeyIndex::default(), 1i64, -1i64);
        for step in steps {
            match step {
                Step::Change { key, same_transaction, tombstone } => {
                    let key = key_name(key);
                    let live = full.get(&key).and_then(|changes| changes.last()).is_some_and(|last| !last.tombstone);
                    (main, sub) = if same_transaction && main > 1 { (main, sub + 1) } else { (main + 1, 0) };
                    let change = Change { main, sub, tombstone: tombstone && live };
                    index.apply(&key, change);
                    full.entry(key).or_default().push(change);
                    if main % 16 == 0 {
                        image = (index.clone(), main - 1, compacted);
                    }
                }
                Step::Compact { back } => {
                    let at = main - back;
                    if at <= compacted {
                        continue;
                    }
                    compacted = at;
                    let kept = compact(&mut index, at);
                    let expected: BTreeSet<Revision> = full
                        .values()
                        .flat_map(|changes| model_kept(changes, at))
                        .filter(|change| change.main <= at)
                        .map(Change::revision)
                        .collect();
                    prop_assert_eq!(kept, expected.into_iter().collect::<Vec<_>>());
                }
            }
        }
        index.root.check();
        let (low, high) = (key_name(low), key_name(high));
        for at in compacted.max(1)..=main {
            for range in [
                KeyRange::ALL,
                KeyRange::single(&low),
                KeyRange { start: &low, end: RangeEnd::Before(&high) },
                KeyRange { start: &low, end: RangeEnd::Unbounded },
            ] {
                agree(&index, &full, range, at);
            }
        }
        // A snapshot must not contain later changes and compactions.
        let (image, at, image_compacted) = image;
        if at > image_compacted {
            agree(&image, &full, KeyRange::ALL, at);
        }
        let at = (main / 2).max(compacted);
        index.revert(full.keys().map(Vec::as_slice), at);
        index.root.check();
        full.values_mut().for_each(|changes| changes.retain(|change| change.main <= at));
        agree(&index, &full, KeyRange::ALL, main);
    }
}

fn changes(list: &[(i64, bool)]) -> Vec<Change> {
    list.iter().map(|&(main, tombstone)| Change { main, sub: 0, tombstone }).collect()
}

#[test]
fn compactions_of_a_known_history() {
    let all = changes(&[(2, false), (3, false), (4, true), (5, false), (6, true)]);
    for (at, left) in [(3, &all[1..]), (4, &all[2..]), (5, &all[3..]), (6, &all[4..]), (7, &all[5..])] {
        let mut index = KeyIndex::default();
        all.iter().for_each(|change| index.apply(b"k", *change));
        compact(&mut index, at);
        let got = index.root.get(b"k").map(|history| history.slot.changes()).unwrap_or_default();
        assert_eq!(got, left, "compacted at {at}");
    }
}

#[test]
fn a_tombstone_does_not_count_for_the_hash() {
    let mut index = KeyIndex::default();
    for change in changes(&[(2, false), (3, true), (4, false)]) {
        index.apply(b"k", change);
    }
    for (at, expected) in [(2, vec![2]), (3, vec![]), (4, vec![4])] {
        let mut kept = Vec::new();
        index.hash_keep(at, |revision| kept.push(revision.main));
        assert_eq!(kept, expected, "at {at}");
    }
}

#[test]
fn a_long_history_keeps_versions_and_lives() {
    let (mut index, mut model) = (KeyIndex::default(), Model::new());
    for main in 2..5000 {
        let change = Change { main, sub: 0, tombstone: main % 700 == 0 };
        index.apply(b"hot", change);
        model.entry(b"hot".to_vec()).or_default().push(change);
    }
    for main in [1, 2, 33, 34, 699, 700, 701, 2500, 4900, 4901, 4999] {
        assert_eq!(index.meta(b"hot", main), model_meta(&model[&b"hot"[..]], main), "at {main}");
    }
    compact(&mut index, 3000);
    for main in [3000, 3499, 3500, 3501, 4999] {
        assert_eq!(index.meta(b"hot", main), model_meta(&model[&b"hot"[..]], main), "at {main}, compacted");
    }
}

#[test]
fn keys_in_ascending_order_and_built_trees_are_sound() {
    let (mut grown, mut left, mut right) =
        (KeyIndex::default(), IndexBuilder::default(), IndexBuilder::default());
    for i in 0..20_000i64 {
        let key = format!("/key/{i:08}");
        let change = Change { main: i + 2, sub: 0, tombstone: false };
        grown.apply(key.as_bytes(), change);
        let half = if i < 9_000 { &mut left } else { &mut right };
        half.push(key.as_bytes(), change.main, 1, &[change]);
    }
    left.append(right);
    let built = left.finish(20_001);
    assert_eq!(grown.root.check(), 3);
    assert_eq!(built.root.check(), 3);
    assert_eq!(all_at(&grown, KeyRange::ALL, 20_001, false), all_at(&built, KeyRange::ALL, 20_001, false));
    for index in [&grown, &built] {
        let missed =
            |i: &i64| index.guess(format!("/key/{i:08}").as_bytes(), 20_001) != Some(Revision::new(i + 2, 0));
        assert_eq!((0..20_000).filter(missed).count(), 0, "a guess finds nearly all keys, and here all");
    }
    let middle = KeyRange { start: b"/key/00005000", end: RangeEnd::Before(b"/key/00015000") };
    assert_eq!((grown.count_live(middle), built.count_live(middle)), (10_000, 10_000));
}

#[test]
fn an_emptied_index_is_empty() {
    let mut index = KeyIndex::default();
    for i in 0..1000i64 {
        index.apply(&i.to_be_bytes(), Change { main: 2 * i + 2, sub: 0, tombstone: false });
        index.apply(&i.to_be_bytes(), Change { main: 2 * i + 3, sub: 0, tombstone: true });
    }
    assert_eq!(index.len(), 1000);
    assert_eq!(compact(&mut index, 5000), []);
    assert_eq!((index.len(), index.root.check(), index.count_live(KeyRange::ALL)), (0, 1, 0));
}

#[test]
fn a_walk_skips_deleted_keys_also_while_later_ones_are_deleted() {
    const JOBS: i64 = 20_000;
    let (mut grown, mut built) = (KeyIndex::default(), IndexBuilder::default());
    let life = |job: i64| changes(&[(2, false), (3 + job, true)]);
    for job in 0..JOBS {
        grown.apply(&job.to_be_bytes(), life(job)[0]);
        built.push(&job.to_be_bytes(), 2, 1, &life(job));
    }
    (0..JOBS).for_each(|job| grown.apply(&job.to_be_bytes(), life(job)[1]));
    for index in [grown, built.finish(JOBS + 2)] {
        index.root.check();
        for (left, descending) in [(0, false), (1, false), (1, true), (5000, false), (5000, true)] {
            let (main, mut visited) = (JOBS + 2 - left, 0);
            index.walk_slots(KeyRange::ALL, Some(main), descending, |_, _| {
                visited += 1;
                ControlFlow::Continue(())
            });
            assert!(visited < left + keys::USUAL_LEN as i64, "{visited} keys visited for {left}");
            assert_eq!(all_at(&index, KeyRange::ALL, main, descending).len() as i64, left);
        }
    }
}
