//! Fuzzes the decoding of requests in `util wal dump`. The first byte selects the kind of the entry, and its data follows.
//! The text is one line without control characters.

use bytes::Bytes;
use stanchion_ctl::util::request_text;

pub(crate) fn run(bytes: &[u8]) {
    let Some((kind, data)) = bytes.split_first() else { return };
    let text = request_text(kind % 3, Bytes::copy_from_slice(data));
    assert!(!text.contains(char::is_control), "{text:?}");
}
