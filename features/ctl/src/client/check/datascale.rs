//! `check datascale`: measures the memory that a number of keys takes on a server.

use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use stanchion_checks::metrics::Metrics;

use crate::client::check::load::{self, Load};
use crate::client::check::{DatascaleArgs, clean_up, require_free, size_of};
use crate::client::global::Global;
use crate::failure::{Failure, exit_code};

/// Number of keys and clients for the sizes s, m, l and xl.
const LOADS: [(u64, usize); 4] = [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1000)];
/// Size of a key-value pair in bytes. Key and value each have half of it.
const PAIR_BYTES: usize = 1024;
/// Metric with the resident memory of a server, in bytes.
const MEMORY_METRIC: &str = "process_resident_memory_bytes";
/// Time limit for reading the metrics. The server may be slow directly after the load.
const METRICS_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn run(arguments: &DatascaleArgs, global: &Global) -> Result<(), Failure> {
    let (writes, clients) = LOADS[size_of(&arguments.load)?];
    let session = global.open().await?;
    require_free(&session, arguments.prefix.as_bytes(), "").await?;
    let endpoint = session.endpoints.first().map(String::as_str).unwrap_or_default();
    let server = session.at(endpoint)?;
    let measured = async |when: &str| {
        let metrics = Metrics::fetch(&server, endpoint, METRICS_TIMEOUT).await;
        let memory = metrics.and_then(|metrics| {
            metrics.value(MEMORY_METRIC).ok_or_else(|| format!("{endpoint} has no metric {MEMORY_METRIC}"))
        });
        memory.map_err(|error| {
            let reason = format!("FAIL: Could not read {MEMORY_METRIC} {when} the put operations.");
            Failure::verbatim(exit_code::ERROR, format!("{reason}\n{error}\n"))
        })
    };
    let before = measured("before").await?;
    session.printer.say(&format!(
        "Start data scale check for work load [{writes} key-value pairs, {PAIR_BYTES} bytes per key-value, {clients} concurrent clients]."
    ))?;
    let load = Load {
        prefix: arguments.prefix.as_bytes().to_vec(),
        key_bytes: PAIR_BYTES / 2,
        value_bytes: PAIR_BYTES / 2,
        clients,
        writes,
        duration: Duration::MAX,
        rate: None,
    };
    let seen = load::run(&session, load).await?;
    let after = measured("after").await;
    clean_up(&session, arguments.prefix.as_bytes(), arguments.after).await?;
    if !seen.errors.is_empty() {
        let errors = seen.errors.iter().map(|(error, count)| format!("\nFAIL: ERROR({error}) -> {count}"));
        session.printer.say(&format!("FAIL: too many errors{}", errors.collect::<String>()))?;
        return Err(Failure::verbatim(exit_code::ERROR, ""));
    }
    let used = (after? - before) / f64::from(1 << 20);
    session.printer.say(&format!("PASS: Approximate system memory used : {used:.2} MB."))
}
