//! Writes the entries of many small segments again as few large ones. The small ones are deleted later.

use std::collections::VecDeque;
use std::mem;

use super::segments::SEGMENT_BYTES;
use crate::format::{Batch, encode};
use crate::name::Segment;
use crate::objects::Objects;
use crate::replay::Error;

/// Number of segments that one step reads.
const READ: usize = 32;
/// Size of entries from which a segment is not worth a merge, in bytes.
const LARGE_BYTES: usize = 256 << 10;

/// A merge of segments without gaps.
#[derive(Debug)]
pub(super) struct Merge {
    left: VecDeque<Segment>,
    /// Name and content of the next merged segment so far.
    merged: Option<Segment>,
    batches: Vec<Batch>,
    bytes: usize,
    is_begun: bool,
}

impl Merge {
    pub(super) fn new(segments: Vec<Segment>) -> Merge {
        Merge { left: segments.into(), merged: None, batches: Vec::new(), bytes: 0, is_begun: false }
    }

    /// Reads some segments, and writes one if it is full or the last one. Returns whether work is left.
    pub(super) fn step(&mut self, objects: &Objects) -> Result<bool, Error> {
        // The first segment shows whether the others are small.
        let is_first = !mem::replace(&mut self.is_begun, true);
        let count = if is_first { 1 } else { READ }.min(self.left.len());
        let next: Vec<Segment> = self.left.range(..count).copied().collect();
        objects.segments(next, |segment, batches| {
            self.add(segment, batches?);
            let is_full = self.bytes >= SEGMENT_BYTES;
            Ok::<_, Error>(if is_full {
                std::ops::ControlFlow::Break(())
            } else {
                std::ops::ControlFlow::Continue(())
            })
        })?;
        if is_first && self.bytes >= LARGE_BYTES {
            return Ok(false);
        }
        if let Some(merged) = self.merged.take_if(|_| self.left.is_empty() || self.bytes >= SEGMENT_BYTES) {
            objects.write(merged, &encode(&mem::take(&mut self.batches)))?;
            self.bytes = 0;
        }
        Ok(!self.left.is_empty())
    }

    fn add(&mut self, segment: Segment, batches: Vec<Batch>) {
        self.left.pop_front();
        // Segments of two leaders can overlap.
        let end = self.batches.last().map_or(0, Batch::last);
        for mut batch in batches.into_iter().filter(|batch| batch.last() > end) {
            batch.entries.retain(|entry| entry.index > end);
            self.bytes += batch.bytes();
            self.batches.push(batch);
        }
        self.merged.get_or_insert(segment).last = segment.last;
    }
}
