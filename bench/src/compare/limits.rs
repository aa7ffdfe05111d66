//! Limits of the machine: file syncs, rates of the disk and memory copies, measured in the same run as the servers.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise};
use serde::{Deserialize, Serialize};

use crate::error::Failure;
use crate::keys::{Values, below, seeded};
use crate::page_cache::forget_file;
use crate::sync_file::SyncFile;

/// More than the size of any cache.
const COPY_BYTES: usize = 256 << 20;

/// Measured limits of the machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Limits {
    /// Median of a 4 KiB write with `fdatasync` in the servers' directory, in microseconds.
    pub(crate) sync_p50_us: f64,
    /// 99th percentile of the same, in microseconds.
    pub(crate) sync_p99_us: f64,
    /// Bytes per second that one thread copies in memory.
    pub(crate) copy_bytes_per_second: f64,
}

impl Limits {
    /// Measures for about two seconds.
    pub(crate) fn measure(directory: &Path) -> Result<Limits, Failure> {
        let [sync_p50_us, sync_p99_us] = sync_quantiles_us(directory, Duration::from_secs(1), [0.5, 0.99])?;
        Ok(Limits { sync_p50_us, sync_p99_us, copy_bytes_per_second: copy_bytes_per_second() })
    }
}

/// Size of the file for [`DiskRates`] in bytes, and of one write.
const FILE_BYTES: u64 = 1_000_000_000;
const WRITE_BYTES: usize = 1_000_000;
/// Number of threads that read pages at the same time, and the number of reads of each.
const READERS: u64 = 64;
const READS: u64 = 400;
const PAGE_BYTES: u64 = 4096;

/// Rates of a disk, for scenarios with much data.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct DiskRates {
    /// Time to write and sync 1 GB, in seconds.
    pub(crate) gigabyte_seconds: f64,
    /// Random pages that 64 threads read per second.
    pub(crate) pages_per_second: f64,
}

impl DiskRates {
    /// Measures with a temporary file of 1 GB.
    pub(crate) fn measure(directory: &Path) -> Result<DiskRates, Failure> {
        let measure = || {
            let mut file = tempfile::tempfile_in(directory)?;
            let block = Values::new(WRITE_BYTES, 0).draw(&mut seeded(0, 0));
            let begun = Instant::now();
            (0..FILE_BYTES).step_by(WRITE_BYTES).try_for_each(|_| file.write_all(&block))?;
            file.sync_all()?;
            let gigabyte_seconds = begun.elapsed().as_secs_f64();
            Ok(DiskRates { gigabyte_seconds, pages_per_second: pages_per_second(&file)? })
        };
        measure().map_err(|error| Failure::local(format!("a file in {}", directory.display()), &error))
    }
}

fn pages_per_second(file: &File) -> io::Result<f64> {
    forget_file(file)?;
    fadvise(file, 0, None, Advice::Random)?;
    let read = |reader| {
        let (mut random, mut page) = (seeded(0, reader), [0; PAGE_BYTES as usize]);
        let mut offset = || below(&mut random, FILE_BYTES / PAGE_BYTES) * PAGE_BYTES;
        (0..READS).try_for_each(|_| file.read_exact_at(&mut page, offset()))
    };
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..READERS).map(|reader| scope.spawn(move || read(reader))).collect();
        readers.into_iter().try_for_each(|reader| reader.join().expect("a reader does not panic"))
    })?;
    Ok((READERS * READS) as f64 / begun.elapsed().as_secs_f64())
}

/// Quantiles of 4 KiB writes with `fdatasync`, in microseconds.
pub(crate) fn sync_quantiles_us<const N: usize>(
    directory: &Path,
    duration: Duration,
    quantiles: [f64; N],
) -> Result<[f64; N], Failure> {
    let syncs = syncs(directory, duration)
        .map_err(|error| Failure::local(format!("syncing in {}", directory.display()), &error))?;
    Ok(quantiles.map(|q| syncs[((syncs.len() - 1) as f64 * q) as usize].as_secs_f64() * 1e6))
}

/// Sorted durations of 4 KiB writes with `fdatasync`.
fn syncs(directory: &Path, duration: Duration) -> io::Result<Vec<Duration>> {
    let file = SyncFile::create(directory)?;
    let mut taken = Vec::new();
    let begun = Instant::now();
    while begun.elapsed() < duration || taken.is_empty() {
        let start = Instant::now();
        file.write_and_sync()?;
        taken.push(start.elapsed());
    }
    taken.sort_unstable();
    Ok(taken)
}

/// Best of five measurements, because other processes may disturb some of them.
fn copy_bytes_per_second() -> f64 {
    let from = vec![1u8; COPY_BYTES];
    let mut to = vec![0u8; COPY_BYTES];
    let best = (0..5).map(|_| {
        let start = Instant::now();
        std::hint::black_box(&mut to).copy_from_slice(std::hint::black_box(&from));
        start.elapsed()
    });
    COPY_BYTES as f64 / best.min().expect("five").as_secs_f64()
}
