//! Record of recently created and deleted keys. It converts the current number of keys in a range to the number at a
//! recent revision.

use std::collections::VecDeque;
use std::sync::Arc;

use super::KeyRange;

/// Number of changes in a full block.
const BLOCK_LEN: usize = 256;
/// Maximum number of blocks. With [`BLOCK_LEN`], this limits the cost of a count at a past revision.
const BLOCKS_MAX: usize = 64;
/// Maximum total size of the recorded keys in bytes (4 MiB).
const BYTES_MAX: usize = 4 << 20;

/// A bounded list of keys that were created or deleted, with the revisions.
///
/// Invariant: `blocks` contains every creation and deletion after the main revision `complete_after`, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Recent {
    complete_after: i64,
    bytes: usize,
    blocks: VecDeque<Arc<Block>>,
}

#[derive(Clone, Debug, Default)]
struct Block {
    keys: Vec<u8>,
    items: Vec<Item>,
}

#[derive(Clone, Copy, Debug)]
struct Item {
    main: i64,
    /// End of the key in the block's `keys`. It starts at the end of the previous key.
    end: u32,
    born: bool,
}

impl Recent {
    /// Creates an empty record for a store at revision `main`.
    pub(super) fn after(main: i64) -> Self {
        Self { complete_after: main, ..Self::default() }
    }

    pub(super) fn push(&mut self, key: &[u8], main: i64, born: bool) {
        if self.blocks.back().is_none_or(|block| block.items.len() == BLOCK_LEN) {
            self.blocks.push_back(Arc::default());
        }
        self.bytes += key.len();
        let block = Arc::make_mut(self.blocks.back_mut().expect("a block was pushed"));
        block.keys.extend_from_slice(key);
        block.items.push(Item { main, end: block.keys.len() as u32, born });
        while self.blocks.len() > 1 && (self.blocks.len() > BLOCKS_MAX || self.bytes > BYTES_MAX) {
            let dropped = self.blocks.pop_front().expect("there are several blocks");
            self.bytes -= dropped.keys.len();
            self.complete_after = dropped.items.last().map_or(self.complete_after, |item| item.main);
        }
    }

    /// Whether the record has all changes after the main revision `main`.
    pub(super) fn covers(&self, main: i64) -> bool {
        main >= self.complete_after
    }

    /// Number of keys created minus keys deleted in `range` after the main revision `main`. Returns `None` if the
    /// record does not cover that revision.
    pub(super) fn grown_since(&self, range: KeyRange<'_>, main: i64) -> Option<i64> {
        if !self.covers(main) {
            return None;
        }
        let mut grown = 0;
        for block in self.blocks.iter().rev() {
            if block.items.last().is_some_and(|item| item.main <= main) {
                break;
            }
            let mut start = 0;
            for item in &block.items {
                let key = &block.keys[start..item.end as usize];
                start = item.end as usize;
                if item.main > main && range.contains(key) {
                    grown += if item.born { 1 } else { -1 };
                }
            }
        }
        Some(grown)
    }
}
