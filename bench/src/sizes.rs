//! Measures one member with databases of different sizes (`sizes`). The result is a table for the manual.
//!
//! The program writes each database directly with `stanchion-mvcc`, which takes seconds per gigabyte. A server then
//! starts with it, after the files were removed from the system's page cache.

use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Parser;
use hdrhistogram::Histogram;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DefragmentRequest, DefragmentResponse, DeleteRangeRequest,
    DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, SnapshotRequest,
};
use stanchion_client::prefix_end;
use stanchion_disk::RealDisk;
use stanchion_mvcc::{CheckpointExtent, Put, Store, StoreOptions};
use tokio::task::LocalSet;

use crate::compare::servers::{Cluster, Kind};
use crate::connection::{Connection, Method};
use crate::engine::runtime;
use crate::error::Failure;
use crate::page_cache::forget_directory;
use crate::proc::Process;

/// Length of each key in bytes.
const KEY_LEN: usize = 30;
/// Starts of the keys. Hexadecimal digits follow.
const KEPT: &str = "/registry/pod/";
const DELETED: &str = "/registry/job/";
/// Rows per commit while a database is written.
const COMMIT_ROWS: u64 = 20_000;
/// The rows of every eighth commit are deleted before the compaction. Their pages become free.
const DELETED_COMMITS: u64 = 8;
/// Concurrent clients, and the number of their connections.
const CLIENTS: usize = 100;
const CONNECTIONS: usize = 10;
/// Highest measured latency in microseconds; longer ones count as this.
const MICROS_MAX: u64 = 60_000_000;
/// Interval at which the memory is read until it no longer changes.
const MEMORY_LOOK: Duration = Duration::from_secs(2);
/// Change of the memory in bytes that counts as none.
const MEMORY_STABLE: u64 = 1 << 20;

/// Measures one member with databases of different sizes, and prints a table.
///
/// The disk needs space for twice the largest size: the new member has a copy.
#[derive(Parser, Clone, Debug)]
#[command(name = "sizes", version)]
struct Args {
    /// Program of the server
    #[arg(long)]
    server: PathBuf,
    /// Sizes of the database in GB
    #[arg(long, value_delimiter = ',', default_value = "1,10,50")]
    sizes: Vec<f64>,
    /// Length of the values in bytes
    #[arg(long, default_value_t = 1024)]
    value: usize,
    /// Duration of the puts and of the gets in seconds
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Directory for the databases; each is removed after its measurement
    #[arg(long, default_value = "target/sizes")]
    dir: PathBuf,
    /// Leave out the transfer to a new member
    #[arg(long)]
    no_transfer: bool,
}

/// One row of the table.
#[derive(Debug, Default)]
struct Row {
    size: f64,
    keys: u64,
    start: Duration,
    memory: u64,
    puts: Rate,
    gets: Rate,
    compaction: Duration,
    defragmentation: Duration,
    snapshot: Duration,
    transfer: Option<Duration>,
}

/// Result of a load.
#[derive(Debug, Default)]
struct Rate {
    per_second: f64,
    p99: Duration,
}

/// Runs `sizes` with the arguments of the process.
pub fn main(
    args: impl IntoIterator<Item = OsString>,
    out: &mut impl Write,
    log: &mut impl Write,
) -> ExitCode {
    let args = Args::try_parse_from(args).unwrap_or_else(|error| error.exit());
    match table(&args, out) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // If the output is closed, an error cannot be reported.
            let _ = writeln!(log, "sizes: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn table(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    let print = |out: &mut dyn Write, line: String| {
        writeln!(out, "{line}").map_err(|error| Failure::local("the output", &error))
    };
    print(
        out,
        "| database | keys | start | memory | per key | puts per second, p99 | gets per second, p99 | compaction | \
         defragmentation | snapshot | transfer |\n|---|---|---|---|---|---|---|---|---|---|---|"
            .to_owned(),
    )?;
    for &size in &args.sizes {
        let directory = args.dir.join(format!("{size}"));
        let measured = measure(args, size, &directory);
        let removed = fs::remove_dir_all(&directory);
        let row = measured?;
        removed.map_err(|error| Failure::local(directory.display().to_string(), &error))?;
        print(out, row.markdown())?;
    }
    Ok(())
}

impl Row {
    fn markdown(&self) -> String {
        let seconds = |time: Duration| format!("{:.2} s", time.as_secs_f64());
        let rate = |rate: &Rate| format!("{:.0}, {:.1} ms", rate.per_second, rate.p99.as_secs_f64() * 1000.0);
        format!(
            "| {} GB | {} | {} | {} MB | {} B | {} | {} | {} | {} | {} | {} |",
            self.size,
            self.keys,
            seconds(self.start),
            self.memory / 1_000_000,
            self.memory / self.keys.max(1),
            rate(&self.puts),
            rate(&self.gets),
            seconds(self.compaction),
            seconds(self.defragmentation),
            seconds(self.snapshot),
            self.transfer.map_or_else(|| "–".to_owned(), seconds),
        )
    }
}

fn measure(args: &Args, size: f64, directory: &Path) -> Result<Row, Failure> {
    let kind = Kind { name: "server".to_owned(), binary: args.server.clone() };
    let mut cluster = Cluster::start(&kind, 1, directory, None, None)?;
    cluster.end();
    let data = directory.join("m0");
    let keys = fill(&data, (size * 1e9) as u64, args.value)
        .map_err(|error| Failure::Local { what: data.display().to_string(), reason: error.to_string() })?;
    forget_directory(&data)?;

    let mut row = Row { size, keys, ..Row::default() };
    row.start = cluster.restart()?;
    row.memory = settled_memory(cluster.pids()[0])?;
    let runtime = runtime()?;
    let address = cluster.addresses[0].clone();
    LocalSet::new().block_on(&runtime, async {
        let connections = connections(&address).await?;
        let duration = Duration::from_secs_f64(args.seconds);
        row.gets = load(&connections, duration, keys, None).await?;
        row.puts = load(&connections, duration, keys, Some(vec![b'w'; args.value].into())).await?;
        let connection = &connections[0];
        let mut revision = 0;
        // One request for all of them would block the writers for long.
        for digits in 0..=0xffu8 {
            let prefix = format!("{DELETED}{digits:02x}");
            let range_end = prefix_end(prefix.as_bytes());
            let request = DeleteRangeRequest { key: prefix.into(), range_end, ..Default::default() };
            let answer: DeleteRangeResponse = connection.unary(Method::DeleteRange, &request).await?;
            revision = answer.header.unwrap_or_default().revision;
        }
        let begun = Instant::now();
        let compaction = CompactionRequest { revision, physical: true };
        let _: CompactionResponse = connection.unary(Method::Compact, &compaction).await?;
        row.compaction = begun.elapsed();
        let begun = Instant::now();
        let _: DefragmentResponse = connection.unary(Method::Defragment, &DefragmentRequest {}).await?;
        row.defragmentation = begun.elapsed();
        let begun = Instant::now();
        let mut stream = connection.stream(Method::Snapshot).await?;
        stream.send(&SnapshotRequest {}, true)?;
        while stream.next_bytes().await?.is_some() {}
        row.snapshot = begun.elapsed();
        Ok::<_, Failure>(())
    })?;
    if !args.no_transfer {
        row.transfer = Some(cluster.grow()?);
    }
    cluster.end();
    Ok(row)
}

/// The key with this number. Neighbouring numbers have distant keys.
fn key(number: u64) -> [u8; KEY_LEN] {
    let mut key = [0; KEY_LEN];
    let (start, digits) = key.split_at_mut(KEPT.len());
    let is_deleted = (number / COMMIT_ROWS).is_multiple_of(DELETED_COMMITS);
    start.copy_from_slice(if is_deleted { DELETED } else { KEPT }.as_bytes());
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for (at, byte) in digits.iter_mut().enumerate() {
        *byte = b"0123456789abcdef"[(mixed >> (60 - 4 * at) & 15) as usize];
    }
    key
}

/// Writes keys to the database of a stopped member until it has `size` bytes. Returns their number.
fn fill(data: &Path, size: u64, value: usize) -> stanchion_mvcc::Result<u64> {
    let options = StoreOptions {
        sync: false,
        checkpoint: Some(data.join("member/index-checkpoint")),
        ..StoreOptions::default()
    };
    let (store, _) = Store::open(Arc::new(RealDisk), &data.join("member/snap/db"), &options)?;
    let value = vec![b'v'; value];
    let mut keys = 0;
    while store.size() < size {
        for number in keys..keys + COMMIT_ROWS {
            let mut txn = store.write();
            txn.put(Put::new(&key(number), &value))?;
            drop(txn.end());
        }
        keys += COMMIT_ROWS;
        store.commit()?;
    }
    // A running member does the same.
    store.checkpoint(CheckpointExtent::Usual, &mut || true)?;
    Ok(keys)
}

/// Anonymous memory of a process, after it no longer changes.
fn settled_memory(pid: u32) -> Result<u64, Failure> {
    let mut before = 0;
    loop {
        let now = Process::sample(pid)?.anonymous_bytes;
        if now.abs_diff(before) < MEMORY_STABLE {
            return Ok(now);
        }
        before = now;
        std::thread::sleep(MEMORY_LOOK);
    }
}

async fn connections(address: &crate::address::Address) -> Result<Vec<Connection>, Failure> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(Connection::open(address, None).await?);
    }
    Ok(connections)
}

/// Reads random keys, or writes them if there is a value. Each client sends its next request after a response.
async fn load(
    connections: &[Connection],
    duration: Duration,
    keys: u64,
    value: Option<Bytes>,
) -> Result<Rate, Failure> {
    let begun = Instant::now();
    let value = Rc::new(value);
    let clients = (0..CLIENTS).map(|client| {
        let (connection, value) = (connections[client % CONNECTIONS].clone(), value.clone());
        tokio::task::spawn_local(async move {
            let mut random = Xoshiro256PlusPlus::seed_from_u64(client as u64);
            let mut times = Vec::new();
            while begun.elapsed() < duration {
                let (key, sent) = (Bytes::copy_from_slice(&key(random.next_u64() % keys)), Instant::now());
                if let Some(value) = &*value {
                    let put = PutRequest { key, value: value.clone(), ..Default::default() };
                    connection.unary::<PutResponse>(Method::Put, &put).await?;
                } else {
                    let get = RangeRequest { key, ..Default::default() };
                    connection.unary::<RangeResponse>(Method::Range, &get).await?;
                }
                times.push(sent.elapsed());
            }
            Ok::<_, Failure>(times)
        })
    });
    let mut histogram = Histogram::<u64>::new_with_max(MICROS_MAX, 3).expect("the limits are valid");
    for client in clients.collect::<Vec<_>>() {
        for time in client.await.expect("a client does not panic")? {
            histogram.saturating_record(time.as_micros() as u64);
        }
    }
    Ok(Rate {
        per_second: histogram.len() as f64 / begun.elapsed().as_secs_f64(),
        p99: Duration::from_micros(histogram.value_at_quantile(0.99)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_distinct() {
        let keys: std::collections::HashSet<_> = (0..100_000).map(key).collect();
        assert_eq!(keys.len(), 100_000);
    }
}
