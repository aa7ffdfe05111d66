//! Deterministic random number generator with an explicit seed.

/// SplitMix64 (Steele, Lea, Flood 2014). Every seed is suitable.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    /// Combines the seed with the node ID, so that nodes with equal seeds draw different timeouts.
    pub(crate) fn new(seed: u64, id: u64) -> Self {
        // The factor below is the generator's step. With a seed of nearly equal bits, neighbouring IDs would thus draw one
        // sequence from different places, and two nodes that meet in it would split every vote.
        let seed = if (16..=48).contains(&seed.count_ones()) { seed } else { Self(seed).next() };
        Self(seed ^ id.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a uniform number in `0..n` by multiplication. The bias is below n / 2^64.
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(n)) >> 64) as u64
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn nodes_with_one_seed_share_no_sequence() {
        for seed in (0..100).chain([1 << 63, u64::MAX, 1_798_317_021_432]) {
            let draws = |id| {
                let mut rng = Rng::new(seed, id);
                (0..100).map(move |_| rng.next())
            };
            assert_eq!((1..=7).flat_map(draws).collect::<BTreeSet<_>>().len(), 700);
        }
    }
}
