//! Buffer with a gRPC message and its prefix. The message may have any number of parts, which are not copied.

use std::io::IoSlice;

use bytes::{Buf, Bytes};

use crate::calls::codec::PREFIX_LEN;
use stanchion_member::Encoded;

/// Returns the prefix of an uncompressed message of `len` bytes.
pub(crate) fn prefix(len: usize) -> [u8; PREFIX_LEN] {
    let mut prefix = [0; PREFIX_LEN];
    // The length field has 32 bits.
    let len = u32::try_from(len).unwrap_or(u32::MAX);
    prefix[1..].copy_from_slice(&len.to_be_bytes());
    prefix
}

/// The unsent part of a message with its prefix.
pub(crate) struct Prefixed {
    prefix: [u8; PREFIX_LEN],
    /// Number of prefix bytes already sent.
    sent: usize,
    /// Current part. Empty only if no part follows.
    part: Bytes,
    /// The following parts in reverse order.
    later: Vec<Bytes>,
    /// Total size of `later` in bytes.
    later_len: usize,
}

impl Prefixed {
    pub(crate) fn message<M>(message: Encoded<M>) -> Prefixed {
        let prefix = prefix(message.encoded_len());
        let (part, mut later) = message.into_parts();
        later.reverse();
        let later_len = later.iter().map(Bytes::len).sum();
        let mut prefixed = Prefixed { prefix, sent: 0, part, later, later_len };
        prefixed.skip_empty();
        prefixed
    }

    /// Creates a buffer for a message that is compressed.
    pub(crate) fn compressed(message: Encoded<()>) -> Prefixed {
        let mut prefixed = Prefixed::message(message);
        prefixed.prefix[0] = 1;
        prefixed
    }

    /// Creates a buffer for bytes that need no prefix.
    pub(crate) fn bare(bytes: Bytes) -> Prefixed {
        Prefixed { prefix: [0; PREFIX_LEN], sent: PREFIX_LEN, part: bytes, later: Vec::new(), later_len: 0 }
    }

    /// Splits off the prefix and the next `len` bytes. Returns `None` unless more than these remain.
    pub(crate) fn split_front(&mut self, len: usize) -> Option<Prefixed> {
        if self.part.len() + self.later_len <= len {
            return None;
        }
        let (mut later, mut left) = (Vec::new(), len);
        while left > 0 {
            let part = self.part.split_to(left.min(self.part.len()));
            left -= part.len();
            later.push(part);
            self.skip_empty();
        }
        later.reverse();
        let sent = std::mem::replace(&mut self.sent, PREFIX_LEN);
        let mut front = Prefixed { prefix: self.prefix, sent, part: Bytes::new(), later, later_len: len };
        front.skip_empty();
        Some(front)
    }

    fn skip_empty(&mut self) {
        while self.part.is_empty()
            && let Some(next) = self.later.pop()
        {
            self.later_len -= next.len();
            self.part = next;
        }
    }
}

impl Buf for Prefixed {
    fn remaining(&self) -> usize {
        PREFIX_LEN - self.sent + self.part.len() + self.later_len
    }

    fn chunk(&self) -> &[u8] {
        if self.sent < PREFIX_LEN { &self.prefix[self.sent..] } else { &self.part }
    }

    fn advance(&mut self, mut count: usize) {
        let of_prefix = count.min(PREFIX_LEN - self.sent);
        self.sent += of_prefix;
        count -= of_prefix;
        while count > self.part.len() && !self.later.is_empty() {
            count -= self.part.len();
            self.part.clear();
            self.skip_empty();
        }
        self.part.advance(count);
        self.skip_empty();
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let first = [&self.prefix[self.sent..], &self.part[..]];
        let parts = first.into_iter().chain(self.later.iter().rev().map(|part| &part[..]));
        let mut filled = 0;
        for (slice, part) in slices.iter_mut().zip(parts.filter(|part| !part.is_empty())) {
            *slice = IoSlice::new(part);
            filled += 1;
        }
        filled
    }
}

#[cfg(test)]
mod tests {
    use stanchion_api::etcdserverpb::WatchResponse;

    use super::*;

    #[test]
    fn all_parts_are_sent_in_order_in_steps_of_any_size() {
        let parts = ["ab", "", "c", "defg", ""].map(|part| Bytes::from_static(part.as_bytes()));
        let whole = b"\0\0\0\0\x07abcdefg";
        for step in 1..=whole.len() {
            let [first, rest @ ..] = parts.clone();
            let message = Encoded::<WatchResponse>::from_parts(first, rest.to_vec());
            assert_eq!(message.encoded_len(), 7);
            let mut left = Prefixed::message(message);
            for sent in (0..whole.len()).step_by(step) {
                assert_eq!(left.remaining(), whole.len() - sent);
                assert!(whole[sent..].starts_with(left.chunk()) && !left.chunk().is_empty());
                let mut slices = [IoSlice::new(&[]); 8];
                let filled = left.chunks_vectored(&mut slices);
                let all: Vec<u8> = slices[..filled].iter().flat_map(|slice| slice.to_vec()).collect();
                assert_eq!(all, whole[sent..]);
                left.advance(step.min(left.remaining()));
            }
            assert_eq!(left.remaining(), 0);
        }
    }
}
