//! Choice of keys and values for requests.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_client::prefix_end;

/// Exponent of the Zipf distribution. YCSB has the same.
const ZIPF_EXPONENT: f64 = 0.99;

/// Order of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Order {
    /// Ascending, shared by all clients.
    Sequential,
    /// Uniformly random.
    Random,
    /// Zipf-distributed: the n-th most frequent key has a probability proportional to 1 / n^0.99.
    Zipf,
}

/// Separate random generator for each stream under one seed.
pub(crate) fn seeded(seed: u64, stream: u64) -> Xoshiro256PlusPlus {
    Xoshiro256PlusPlus::seed_from_u64(seed ^ stream.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Random number in the range from 0 to 1, excluding 1.
pub(crate) fn unit(random: &mut Xoshiro256PlusPlus) -> f64 {
    // The 53 bits of a double's fraction.
    (random.next_u64() >> 11) as f64 / (1u64 << 53) as f64
}

/// Random number below `end`, which must be above 0.
pub(crate) fn below(random: &mut Xoshiro256PlusPlus, end: u64) -> u64 {
    assert!(end > 0, "there is no number below 0");
    // High half of the product. It needs no division and has a bias of at most end / 2^64.
    ((u128::from(random.next_u64()) * u128::from(end)) >> 64) as u64
}

/// Keys of a run: `prefix` and a number with twelve digits.
pub(crate) struct Keys {
    prefix: String,
    count: u64,
    order: Order,
    /// Next number in the sequential order.
    next: AtomicU64,
    zipf: Option<Zipf>,
}

impl Keys {
    pub(crate) fn new(prefix: &str, count: u64, order: Order) -> Keys {
        assert!(count > 0, "no keys to choose from");
        let zipf = (order == Order::Zipf).then(|| Zipf::new(count, ZIPF_EXPONENT));
        Keys { prefix: prefix.to_owned(), count, order, next: AtomicU64::new(0), zipf }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Chooses the number of the next key.
    pub(crate) fn choose(&self, random: &mut Xoshiro256PlusPlus) -> u64 {
        match &self.zipf {
            // Frequent keys are spread over the range. Neighbours would share pages and be cheaper.
            Some(zipf) => scattered(zipf.draw(random), self.count),
            None if self.order == Order::Sequential => self.next.fetch_add(1, Ordering::Relaxed) % self.count,
            None => below(random, self.count),
        }
    }

    /// Key with the number `place`.
    pub(crate) fn at(&self, place: u64) -> Bytes {
        Bytes::from(format!("{}{place:012}", self.prefix))
    }

    /// End of the range of all keys with the prefix.
    pub(crate) fn end(&self) -> Bytes {
        prefix_end(self.prefix.as_bytes())
    }
}

/// Maps `rank` to a number below `count`. Neighbouring ranks get distant numbers, and no two ranks the same.
fn scattered(rank: u64, count: u64) -> u64 {
    // A prime above any realistic count, so that both have no common factor.
    const PRIME: u128 = 2_305_843_009_213_693_951;
    (u128::from(rank) * PRIME % u128::from(count)) as u64
}

/// Zipf distribution of ranks below `count`, by rejection-inversion sampling (Hörmann and Derflinger 1996).
/// It needs no table.
struct Zipf {
    count: f64,
    exponent: f64,
    integral_first: f64,
    integral_last: f64,
}

impl Zipf {
    fn new(count: u64, exponent: f64) -> Zipf {
        let mut zipf = Zipf { count: count as f64, exponent, integral_first: 0.0, integral_last: 0.0 };
        zipf.integral_first = zipf.integral(1.5) - 1.0;
        zipf.integral_last = zipf.integral(zipf.count + 0.5);
        zipf
    }

    fn integral(&self, x: f64) -> f64 {
        (x.powf(1.0 - self.exponent) - 1.0) / (1.0 - self.exponent)
    }

    fn integral_inverse(&self, y: f64) -> f64 {
        (1.0 + y * (1.0 - self.exponent)).max(0.0).powf(1.0 / (1.0 - self.exponent))
    }

    fn draw(&self, random: &mut Xoshiro256PlusPlus) -> u64 {
        loop {
            let y = self.integral_last + unit(random) * (self.integral_first - self.integral_last);
            let rank = self.integral_inverse(y).round().clamp(1.0, self.count);
            if y >= self.integral(rank + 0.5) - rank.powf(-self.exponent) {
                return rank as u64 - 1;
            }
        }
    }
}

/// Incompressible values: slices of one random block, which cost nothing to create.
pub(crate) struct Values {
    block: Bytes,
    sizes: RangeInclusive<usize>,
}

impl Values {
    /// Number of different values.
    const DIFFERENT: usize = 4096;

    pub(crate) fn new(size: usize, seed: u64) -> Values {
        let mut block = vec![0; size + Values::DIFFERENT];
        seeded(seed, u64::MAX).fill_bytes(&mut block);
        Values { block: Bytes::from(block), sizes: size..=size }
    }

    /// Spreads the sizes evenly from `smallest` on.
    pub(crate) fn down_to(self, smallest: usize) -> Values {
        let largest = *self.sizes.end();
        Values { sizes: smallest.min(largest)..=largest, ..self }
    }

    pub(crate) fn sizes(&self) -> &RangeInclusive<usize> {
        &self.sizes
    }

    pub(crate) fn draw(&self, random: &mut Xoshiro256PlusPlus) -> Bytes {
        let from = below(random, Values::DIFFERENT as u64) as usize;
        let spread = self.sizes.end() - self.sizes.start();
        self.block.slice(from..from + self.sizes.start() + spread * from / (Values::DIFFERENT - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequential_keys_are_shared_out_once_a_round() {
        let keys = Keys::new("p/", 3, Order::Sequential);
        let mut random = seeded(1, 0);
        let chosen: Vec<u64> = (0..5).map(|_| keys.choose(&mut random)).collect();
        assert_eq!(chosen, [0, 1, 2, 0, 1]);
        assert_eq!(keys.at(7), "p/000000000007");
    }

    #[test]
    fn random_keys_are_all_as_likely() {
        let keys = Keys::new("p/", 10, Order::Random);
        let mut random = seeded(2, 0);
        let mut seen = [0; 10];
        (0..100_000).for_each(|_| seen[keys.choose(&mut random) as usize] += 1);
        assert!(seen.iter().all(|count| (9_500..10_500).contains(count)), "{seen:?}");
    }

    #[test]
    fn zipf_ranks_have_the_probabilities_of_the_formula() {
        let count = 1000;
        let zipf = Zipf::new(count, ZIPF_EXPONENT);
        let mut random = seeded(3, 0);
        let mut seen = vec![0u32; count as usize];
        let draws = 1_000_000;
        (0..draws).for_each(|_| seen[zipf.draw(&mut random) as usize] += 1);
        let weight = |rank: u64| ((rank + 1) as f64).powf(-ZIPF_EXPONENT);
        let total: f64 = (0..count).map(weight).sum();
        for rank in [0, 1, 2, 9, 99] {
            let expected = weight(rank) / total * f64::from(draws);
            let found = f64::from(seen[rank as usize]);
            // Five standard deviations.
            assert!(
                (found - expected).abs() < 5.0 * expected.sqrt(),
                "rank {rank}: {found}, expected {expected}"
            );
        }
    }

    #[test]
    fn scattering_keeps_places_apart() {
        for count in [1, 2, 10, 1000, 65_536] {
            let mut places: Vec<u64> = (0..count).map(|rank| scattered(rank, count)).collect();
            places.sort_unstable();
            assert!(places.iter().copied().eq(0..count), "{count}");
        }
    }

    #[test]
    fn values_have_the_size_and_differ() {
        let values = Values::new(64, 1);
        let mut random = seeded(4, 0);
        let (one, other) = (values.draw(&mut random), values.draw(&mut random));
        assert_eq!((one.len(), other.len()), (64, 64));
        assert_ne!(one, other);
    }
}
