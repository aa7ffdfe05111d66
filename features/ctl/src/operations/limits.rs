//! Limits of transactions that write many key-value pairs.

use stanchion_client::{Error, Reason};

/// Maximum number of pairs. By default, servers allow 128 operations per transaction and 1.5 MiB per request.
pub(super) const PAIRS_MAX: usize = 128;
pub(super) const BYTES_MAX: usize = 1 << 20;
/// Upper bound of the encoding overhead of a pair.
const PAIR_OVERHEAD_BYTES: usize = 64;

/// Returns the size of a pair in a transaction that contains its key three times: in a condition, a put and a read.
pub(super) fn pair_bytes(key: &[u8], value: &[u8]) -> usize {
    3 * key.len() + value.len() + PAIR_OVERHEAD_BYTES
}

/// Tells whether a transaction exceeds a limit of the server or the client.
pub(super) fn is_too_large(error: &Error) -> bool {
    matches!(
        error.reason(),
        Some(Reason::MessageTooLarge | Reason::TooManyOperations | Reason::RequestTooLarge)
    )
}
