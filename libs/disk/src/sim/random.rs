//! Random number generator of the simulated disk: xoshiro256++, seeded by SplitMix64.
//!
//! Its output must never change, because tests refer to seeds. A test compares it with `rand_xoshiro`.

#[derive(Clone, Debug)]
pub(super) struct Random([u64; 4]);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        let mut state = seed;
        Self(std::array::from_fn(|_| {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let z = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            z ^ (z >> 31)
        }))
    }

    pub(super) fn next(&mut self) -> u64 {
        let s = &mut self.0;
        let next = s[0].wrapping_add(s[3]).rotate_left(23).wrapping_add(s[0]);
        let shifted = s[1] << 17;
        s[2] ^= s[0];
        s[3] ^= s[1];
        s[1] ^= s[2];
        s[0] ^= s[3];
        s[2] ^= shifted;
        s[3] = s[3].rotate_left(45);
        next
    }

    /// Returns a number in `0..n`, or 0 for `n == 0`.
    pub(super) fn below(&mut self, n: u64) -> u64 {
        // The bias of a 64-bit modulus is irrelevant for the choice of faults.
        if n == 0 { 0 } else { self.next() % n }
    }

    /// Returns true with probability `p`.
    pub(super) fn chance(&mut self, p: f64) -> bool {
        p > 0.0 && ((self.next() >> 11) as f64 / (1_u64 << 53) as f64) < p
    }
}

#[cfg(test)]
mod tests {
    use rand_xoshiro::Xoshiro256PlusPlus;
    use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

    use super::Random;

    #[test]
    fn the_stream_is_that_of_rand_xoshiro() {
        for seed in [0, 1, 4711, u64::MAX] {
            let (mut ours, mut theirs) = (Random::new(seed), Xoshiro256PlusPlus::seed_from_u64(seed));
            assert!((0..1000).all(|_| ours.next() == theirs.next_u64()), "seed {seed}");
        }
    }
}
