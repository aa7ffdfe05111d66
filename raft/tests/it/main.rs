//! Integration tests of the public interface, with one module per topic.

mod async_storage;
mod behaviour;
mod cluster;
mod elections;
mod exploration;
mod hostile;
mod membership;
mod reads;
mod replication;
mod scenario;
mod schedules;
#[path = "../../../libs/disk/tests/it/seeds.rs"]
mod seeds;
mod wire;

/// Configuration for `n` cases of a property test with a fixed seed. `STANCHION_SOAK=<seed>` selects another seed and
/// a hundred times as many cases.
fn cases(n: u32) -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, RngSeed};
    let soak = std::env::var("STANCHION_SOAK").ok().map(|s| s.parse().expect("STANCHION_SOAK is a seed"));
    let (seed, cases) = soak.map_or((1, n), |seed: u64| (seed, n * 100));
    Config { rng_seed: RngSeed::Fixed(seed), cases, failure_persistence: None, ..Config::default() }
}
