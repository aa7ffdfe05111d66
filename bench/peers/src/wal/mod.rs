//! Compares stanchion-wal with raft-engine and okaywal: same records, same disk.

mod append;
mod open;
mod read;

use std::path::Path;
use std::sync::Arc;

use okaywal::{Configuration, LogManager, LogVoid, WriteAheadLog};
use raft_engine::{Config, Engine, LogBatch, ReadableSize};
use stanchion_disk::RealDisk;
use stanchion_wal::{Options, Wal};

use crate::figures::Row;
use crate::{Outcome, Settings};

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let mut rows = append::measure(settings)?;
    rows.extend(read::measure(settings)?);
    rows.extend(open::measure(settings)?);
    Ok(rows)
}

fn create_ours(dir: &Path, options: Options) -> Outcome<Wal> {
    Ok(Wal::create(Arc::new(RealDisk), dir.join("wal"), b"", options)?)
}

/// Settings of raft-engine. Random data is not compressed.
fn engine_config(dir: &Path) -> Config {
    let dir = dir.join("raft-engine").to_string_lossy().into_owned();
    Config { dir, batch_compression_threshold: ReadableSize(0), ..Config::default() }
}

/// Opens raft-engine with files of this size, or with its default.
fn raft_engine(dir: &Path, file_size: Option<u64>) -> Outcome<Engine> {
    let config = engine_config(dir);
    let target_file_size = file_size.map_or(config.target_file_size, ReadableSize);
    Ok(Engine::open(Config { target_file_size, ..config })?)
}

/// Opens okaywal with segments of this size. Its default of 1 MB would replace segments many times per second.
fn okaywal(dir: &Path, segment_size: u32, manager: impl LogManager) -> Outcome<WriteAheadLog> {
    let config = Configuration::default_for(dir.join("okaywal"))
        .preallocate_bytes(segment_size)
        .checkpoint_after_bytes(u64::from(segment_size) / 4 * 3);
    Ok(config.open(manager)?)
}

/// Random bytes.
fn noise(len: usize) -> Vec<u8> {
    let mut x = 0x9E37_79B9_7F4A_7C15_u64;
    let mut next = || {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        x as u8
    };
    (0..len).map(|_| next()).collect()
}
