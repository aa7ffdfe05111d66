//! Seeds for random tests that `./soak` continues for a longer time.

#![expect(clippy::print_stdout, reason = "`./soak` shows the number of seeds")]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// Runs `test` with `usual` different seeds on all processors.
///
/// `STANCHION_FIRST_SEED` sets the first seed instead of 0, and `STANCHION_SECONDS` a duration instead of the number.
pub(crate) fn each_seed(usual: u64, test: impl Fn(u64) + Sync) {
    let number = |name: &str| {
        std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|e| panic!("{name}={text}: {e}")))
    };
    let first = number("STANCHION_FIRST_SEED").unwrap_or(0);
    let until = number("STANCHION_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let (next, done) = (AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Relaxed);
                    if !until.map_or(number < usual, |until| Instant::now() < until) {
                        break;
                    }
                    test(first.wrapping_add(number));
                    done.fetch_add(1, Relaxed);
                }
            });
        }
    });
    println!("seeds: {} from {first} on", done.into_inner());
}
