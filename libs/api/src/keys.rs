//! Key ranges in the encoding of `range_end`.

use bytes::Bytes;

/// Returns the `range_end` of all keys that begin with `prefix`. It is one zero byte if no key is larger than these.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let Some(last) = prefix.iter().rposition(|byte| *byte < 0xff) else { return Bytes::from_static(&[0]) };
    [&prefix[..last], &[prefix[last] + 1]].concat().into()
}
