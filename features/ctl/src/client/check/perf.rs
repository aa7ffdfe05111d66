//! `check perf`: writes at a constant rate for 60 s.

use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use crate::client::check::load::{self, Load};
use crate::client::check::{PerfArgs, clean_up, require_free, size_of};
use crate::client::global::Global;
use crate::failure::{Failure, exit_code};

/// Writes per second and number of clients for the sizes s, m, l and xl.
const LOADS: [(u32, usize); 4] = [(150, 50), (1000, 200), (8000, 500), (15_000, 1000)];
const DURATION: Duration = Duration::from_secs(60);

pub(super) async fn run(arguments: &PerfArgs, global: &Global) -> Result<(), Failure> {
    let (rate, clients) = LOADS[size_of(&arguments.load)?];
    let session = global.open().await?;
    require_free(&session, arguments.prefix.as_bytes(), "'").await?;
    let load = Load {
        prefix: arguments.prefix.as_bytes().to_vec(),
        key_bytes: 256,
        value_bytes: 1024,
        clients,
        writes: u64::MAX,
        duration: DURATION,
        rate: Some(rate),
    };
    let seen = load::run(&session, load).await?;
    clean_up(&session, arguments.prefix.as_bytes(), arguments.after).await?;

    let mut lines = Vec::new();
    if !seen.errors.is_empty() {
        lines.push("FAIL: too many errors".to_owned());
        lines.extend(seen.errors.iter().map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}")));
    }
    let mut is_good = seen.errors.is_empty();
    let mut judge = |passes: bool, pass: String, failure: String| {
        is_good &= passes;
        lines.push(if passes { pass } else { failure });
    };
    let throughput = seen.rate() as u64 + 1;
    judge(
        seen.rate() / f64::from(rate) > 0.9,
        format!("PASS: Throughput is {throughput} writes/s"),
        format!("FAIL: Throughput too low: {throughput} writes/s"),
    );
    let slowest = seen.slowest();
    judge(
        slowest <= 0.5,
        format!("PASS: Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    );
    let deviation = seen.deviation();
    judge(
        deviation <= 0.1,
        format!("PASS: Stddev is {deviation:.6}s"),
        format!("Stddev too high: {deviation:.6}s"),
    );
    lines.push(if is_good { "PASS" } else { "FAIL" }.to_owned());
    session.printer.say(&lines.join("\n"))?;
    if is_good { Ok(()) } else { Err(Failure::verbatim(exit_code::ERROR, "")) }
}
