//! The checksums of all rows in memory, in the order of their revisions.
//!
//! The table stores one revision for each block of checksums. A row is valid if its block contains its checksum, which covers
//! its revision too. A damaged row thus passes with a probability of 2^-25, and the table takes 4.13 bytes per row.

use std::sync::Arc;

use crate::Revision;
use crate::index::stored::{Invalid, put_number, take_number};

/// Number of checksums in a block.
const BLOCK: usize = 128;
/// Number of checksums in a chunk. Each commit copies the last one.
const CHUNK: usize = 64 * BLOCK;

/// Consecutive blocks. Invariant: there is at least one, and all are full except the last.
#[derive(Clone, Debug, Default)]
struct Chunk {
    /// Revision of the first row of each block.
    firsts: Vec<Revision>,
    sums: Vec<u32>,
}

impl Chunk {
    #[inline]
    fn push(&mut self, revision: Revision, sum: u32) {
        if self.sums.len().is_multiple_of(BLOCK) {
            self.firsts.push(revision);
        }
        self.sums.push(sum);
        if self.sums.len() == CHUNK {
            self.firsts.shrink_to_fit();
            self.sums.shrink_to_fit();
        }
    }
}

/// Checksums for [`RowSums::append`]. No snapshot shares them, so adding one takes no atomic operation.
#[derive(Debug, Default)]
pub(crate) struct NewSums(Vec<Chunk>);

impl NewSums {
    #[inline]
    pub(crate) fn push(&mut self, revision: Revision, sum: u32) {
        match self.0.last_mut().filter(|chunk| chunk.sums.len() < CHUNK) {
            Some(chunk) => chunk.push(revision, sum),
            None => self.0.push(Chunk { firsts: vec![revision], sums: vec![sum] }),
        }
    }
}

/// The checksums of rows. A clone shares the chunks, and is an immutable snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowSums {
    /// Chunks with their first revisions.
    chunks: Vec<(Revision, Arc<Chunk>)>,
}

/// The place of a checksum in the table.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Place {
    chunk: usize,
    at: usize,
}

/// The possible checksums of a row.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Candidates<'a> {
    sums: &'a [u32],
    probable: Option<&'a u32>,
}

impl Candidates<'_> {
    /// Loads the probable checksum, so that this wait for memory overlaps with others.
    #[inline]
    pub(crate) fn touch(&self) {
        std::hint::black_box(self.probable.copied());
    }

    #[inline]
    pub(crate) fn contain(&self, sum: u32) -> bool {
        self.probable == Some(&sum) || self.sums.contains(&sum)
    }
}

impl RowSums {
    /// Adds the checksum of a row that is newer than all others.
    pub(crate) fn push(&mut self, revision: Revision, sum: u32) {
        if self.chunks.last().is_none_or(|(_, chunk)| chunk.sums.len() == CHUNK) {
            self.chunks.push((revision, Arc::default()));
        }
        Arc::make_mut(&mut self.chunks.last_mut().expect("a chunk was pushed").1).push(revision, sum);
    }

    /// Adds the checksums of rows that are newer than all others.
    pub(crate) fn append(&mut self, newer: NewSums) {
        self.chunks.extend(newer.0.into_iter().map(|chunk| (chunk.firsts[0], Arc::new(chunk))));
    }

    /// The sum of all checksums, modulo 2^32.
    pub(crate) fn total(&self) -> u32 {
        self.chunks.iter().flat_map(|(_, chunk)| &chunk.sums).fold(0, |total, sum| total.wrapping_add(*sum))
    }

    /// Removes the newest checksum.
    pub(crate) fn pop(&mut self) {
        let Some((_, chunk)) = self.chunks.last_mut() else { return };
        let chunk = Arc::make_mut(chunk);
        chunk.sums.pop();
        chunk.firsts.truncate(chunk.sums.len().div_ceil(BLOCK));
        if chunk.sums.is_empty() {
            self.chunks.pop();
        }
    }

    /// The block for a revision: its place, its first revision and its checksums.
    #[inline]
    fn block(&self, revision: Revision) -> Option<(Place, Revision, &[u32])> {
        // A comparison of two numbers needs no branch, which a random search would mispredict.
        let number = |revision: Revision| (i128::from(revision.main) << 64).wrapping_add(revision.sub.into());
        let wanted = number(revision);
        let chunk = self.chunks.partition_point(|(first, _)| number(*first) <= wanted).checked_sub(1)?;
        let Chunk { firsts, sums } = &*self.chunks[chunk].1;
        let block = firsts.partition_point(|first| number(*first) <= wanted).checked_sub(1)?;
        let at = block * BLOCK;
        Some((Place { chunk, at }, firsts[block], &sums[at..sums.len().min(at + BLOCK)]))
    }

    /// The checksums among which that of the row at `revision` is.
    #[inline]
    pub(crate) fn candidates(&self, revision: Revision) -> Candidates<'_> {
        let Some((_, first, sums)) = self.block(revision) else { return Candidates::default() };
        // Most revisions that are not compacted have one row, or fill whole blocks.
        let distance = if revision.main == first.main {
            revision.sub.abs_diff(first.sub)
        } else {
            revision.main.abs_diff(first.main)
        };
        Candidates { sums, probable: sums.get(distance as usize).or(sums.first()) }
    }

    /// Whether `sum` is the checksum of the row at `revision`.
    #[inline]
    pub(crate) fn contains(&self, revision: Revision, sum: u32) -> bool {
        self.candidates(revision).contain(sum)
    }

    /// The possible places of a row. There are several if rows of a block have equal checksums.
    pub(crate) fn places(&self, revision: Revision, sum: u32) -> impl Iterator<Item = Place> {
        self.block(revision).into_iter().flat_map(move |(start, _, sums)| {
            (start.at..)
                .zip(sums)
                .filter(move |(_, other)| **other == sum)
                .map(move |(at, _)| Place { at, ..start })
        })
    }

    /// The next place with its checksum.
    #[inline]
    pub(crate) fn after(&self, place: Place) -> Option<(Place, u32)> {
        let next = match place.at + 1 {
            at if at < self.chunks[place.chunk].1.sums.len() => Place { at, ..place },
            _ => Place { chunk: place.chunk + 1, at: 0 },
        };
        Some((next, self.chunks.get(next.chunk)?.1.sums[next.at]))
    }

    /// The oldest checksum with its place.
    pub(crate) fn first(&self) -> Option<(Place, u32)> {
        Some((Place::default(), *self.chunks.first()?.1.sums.first()?))
    }

    /// The checksum before a place.
    pub(crate) fn before(&self, place: Place) -> Option<u32> {
        match place.at.checked_sub(1) {
            Some(at) => Some(self.chunks[place.chunk].1.sums[at]),
            None => self.chunks[place.chunk.checked_sub(1)?].1.sums.last().copied(),
        }
    }

    /// The newest checksum.
    pub(crate) fn last(&self) -> Option<u32> {
        self.chunks.last()?.1.sums.last().copied()
    }

    /// The first revision of the last block that begins at or below the main revision `main`.
    pub(crate) fn boundary(&self, main: i64) -> Revision {
        self.block(Revision::new(main, i64::MAX)).map_or(Revision::default(), |(_, first, _)| first)
    }

    /// Replaces the checksums below a [`boundary`](Self::boundary) by `lower`.
    pub(crate) fn replace_below(&mut self, boundary: Revision, lower: RowSums) {
        let Some((Place { chunk, at }, ..)) = self.block(boundary) else { return };
        let Chunk { firsts, sums } = &*self.chunks[chunk].1;
        let rest = Chunk { firsts: firsts[at / BLOCK..].to_vec(), sums: sums[at..].to_vec() };
        self.chunks.splice(..=chunk, lower.chunks.into_iter().chain([(boundary, Arc::new(rest))]));
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_number(out, self.chunks.len() as u64);
        for (_, chunk) in &self.chunks {
            put_sums(out, &chunk.sums);
            for first in &chunk.firsts {
                put_number(out, first.main.cast_unsigned());
                put_number(out, first.sub.cast_unsigned());
            }
        }
    }

    pub(crate) fn take(from: &mut &[u8]) -> Result<Self, Invalid> {
        let mut chunks = Vec::new();
        for _ in 0..take_number(from)? {
            let sums = take_sums(from)?;
            if !(1..=CHUNK).contains(&sums.len()) {
                return Err(Invalid("a chunk of checksums has an invalid length"));
            }
            let mut firsts = Vec::with_capacity(sums.len().div_ceil(BLOCK));
            for _ in sums.chunks(BLOCK) {
                firsts
                    .push(Revision::new(take_number(from)?.cast_signed(), take_number(from)?.cast_signed()));
            }
            chunks.push((firsts[0], Arc::new(Chunk { firsts, sums })));
        }
        Ok(Self { chunks })
    }
}

/// Encodes a list of checksums.
pub(crate) fn put_sums(out: &mut Vec<u8>, sums: &[u32]) {
    put_number(out, size_of_val(sums) as u64);
    out.extend(sums.iter().flat_map(|sum| sum.to_le_bytes()));
}

pub(crate) fn take_sums(from: &mut &[u8]) -> Result<Vec<u32>, Invalid> {
    let (sums, _) = crate::index::stored::take_bytes(from)?.as_chunks();
    Ok(sums.iter().copied().map(u32::from_le_bytes).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(mains: impl IntoIterator<Item = i64>) -> RowSums {
        let mut table = RowSums::default();
        mains.into_iter().for_each(|main| table.push(Revision::new(main, 0), main as u32));
        table
    }

    /// All checksums, read in sequence from the row of `first` on.
    fn sequence(table: &RowSums, first: i64) -> Vec<i64> {
        let start =
            table.places(Revision::new(first, 0), first as u32).next().map(|place| (place, first as u32));
        std::iter::successors(start, |(place, _)| table.after(*place)).map(|(_, sum)| sum.into()).collect()
    }

    #[test]
    fn a_compaction_replaces_whole_blocks_and_leaves_snapshots() {
        let last = 2 * CHUNK as i64 + 50;
        for compacted in [1, 2, 129, 130, 9000, last] {
            let before = table(2..=last);
            let (mut after, boundary) = (before.clone(), before.boundary(compacted));
            let is_kept = |main: &i64| main % 2 == 0 || *main >= boundary.main;
            after.replace_below(boundary, table((2..boundary.main).filter(is_kept)));
            after.push(Revision::new(last + 1, 0), 1);
            after.pop();

            let mut bytes = Vec::new();
            after.encode(&mut bytes);
            let after = RowSums::take(&mut &bytes[..]).unwrap();
            assert_eq!(sequence(&after, 2), (2..=last).filter(is_kept).collect::<Vec<_>>());
            assert!(
                (2..=last).all(|main| after.contains(Revision::new(main, 0), main as u32) == is_kept(&main))
            );
            assert_eq!(sequence(&before, 2).len() as i64, last - 1);
            assert!(compacted - boundary.main < BLOCK as i64);
        }
    }

    #[test]
    fn a_row_takes_little_more_than_four_bytes() {
        let rows = 10 * CHUNK;
        let size = |(_, chunk): &(Revision, Arc<Chunk>)| {
            size_of::<Chunk>() + chunk.sums.capacity() * 4 + chunk.firsts.capacity() * size_of::<Revision>()
        };
        let bytes: usize = table(0..rows as i64).chunks.iter().map(size).sum();
        assert!(bytes * 100 / rows <= 413, "{bytes}");
    }
}
