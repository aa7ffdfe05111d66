//! Large values in leaves of their own.

use std::collections::BTreeMap;
use std::sync::Arc;

use stanchion_bolt::{Db, Options};
use stanchion_disk::SimDisk;

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn an_isolated_value_stays_in_place_until_it_changes() {
    const LARGE: usize = 5000;
    let options =
        Options { page_size: 1024, initial_map_size: 16 << 20, sync_freelist: true, ..Options::default() };
    let db = Db::open(Arc::new(SimDisk::new(1)), "db", options).unwrap();
    // The value of each key, and its address in the map after its commit.
    let mut model = BTreeMap::new();
    for round in 0..600_u32 {
        let mut tx = db.begin_write().unwrap();
        let mut bucket = tx.create_bucket_if_not_exists("b").unwrap();
        bucket.isolate_large_values();
        for change in 0..=round % 5 {
            let [key, kind, ..] = (5 * round + change).pow(2).wrapping_mul(0x9e37_79b9).to_be_bytes();
            let key = [key % 128];
            // The bucket grows, and then becomes nearly empty.
            if let Some(&len) = [10, 300, LARGE].get(usize::from(kind % if round < 300 { 4 } else { 200 })) {
                bucket.put(key, vec![kind; len]).unwrap();
                model.insert(key, (vec![kind; len], None));
            } else {
                bucket.delete(key).unwrap();
                model.remove(&key);
            }
        }
        tx.commit().unwrap();
        let tx = db.begin_read().unwrap();
        let bucket = tx.bucket("b").unwrap().unwrap();
        assert!(tx.check().is_empty() && bucket.iter().count() == model.len(), "round {round}");
        for (key, (value, address)) in &mut model {
            let found = bucket.get(key).unwrap().unwrap();
            assert!(found == value, "round {round}");
            assert!(
                found.len() < LARGE || *address.get_or_insert(found.as_ptr()) == found.as_ptr(),
                "round {round}"
            );
        }
    }
}
