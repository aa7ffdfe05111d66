//! Fuzzes the input of `ctl import`: the output of `get -w json`, its single pairs, and exports. The decoded keys and values
//! are never much larger than the input.

use stanchion_ctl::import_size;

pub(crate) fn run(bytes: &[u8]) {
    if let Ok(size) = import_size(bytes) {
        // Two bytes of UTF-16 become at most three of UTF-8.
        assert!(2 * size <= 3 * bytes.len(), "{size} bytes from {}", bytes.len());
    }
}
