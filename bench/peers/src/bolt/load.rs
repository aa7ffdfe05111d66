//! Workloads: rows derived from their number, and their measurements.

use std::ops::Range;
use std::time::Instant;

use super::engines::Engine;
use crate::Outcome;
use crate::figures::nanos_each;
use crate::keys::{VALUE_LEN, mix, path, value};

const BATCH: u64 = 10_000;
const SINGLES: u64 = 200;
const GETS: u64 = 200_000;
const SCANS: u64 = 500;
const SCAN_ROWS: u64 = 1_000;

#[derive(Clone, Copy, PartialEq)]
pub enum Keys {
    /// Ascending keys of 17 bytes, as in etcd's database.
    Counters,
    /// Random keys of 32 bytes.
    Hashes,
    /// Keys of Kubernetes objects, in random order.
    Paths,
}

impl Keys {
    /// The name of the workload in the Go program.
    pub fn name(self) -> &'static str {
        match self {
            Keys::Counters => "counters",
            Keys::Hashes => "hashes",
            Keys::Paths => "paths",
        }
    }
}

#[derive(Clone, Copy)]
pub struct Load {
    pub keys: Keys,
    pub rows: u64,
}

impl Load {
    pub fn ascends(&self) -> bool {
        self.keys == Keys::Counters
    }

    /// Fill level of split pages, for engines with such a setting.
    pub fn fill_percent(&self) -> f64 {
        if self.ascends() { 0.9 } else { 0.5 }
    }

    fn key(&self, i: u64) -> Vec<u8> {
        match self.keys {
            Keys::Counters => [&i.to_be_bytes()[..], b"_", &[0; 8]].concat(),
            Keys::Hashes => (0..4).flat_map(|part| mix(4 * i + part).to_be_bytes()).collect(),
            Keys::Paths => path(i),
        }
    }

    /// Thousands of rows put per second.
    pub fn put(&self, engine: &mut dyn Engine) -> Outcome<f64> {
        // The puts of paths are not reported, and fewer commits shorten the run.
        let batch = if self.keys == Keys::Paths { self.rows / 2 } else { BATCH };
        let start = Instant::now();
        for first in (0..self.rows).step_by(batch as usize) {
            let mut rows: Vec<_> = (first..self.rows.min(first + batch)).map(|i| (self.key(i), i)).collect();
            // A B-tree takes the rows of one commit fastest in their order.
            rows.sort_unstable();
            engine.put(&mut rows.into_iter().map(|(key, i)| (key, value(i))))?;
        }
        Ok(self.rows as f64 / start.elapsed().as_secs_f64() / 1000.0)
    }

    /// CPU time of a put in microseconds, if the rows of a commit are not sorted.
    pub fn put_unsorted(&self, engine: &mut dyn Engine) -> Outcome<f64> {
        nanos_each(self.rows * 1000, || self.put_numbers(engine, 0..self.rows, BATCH))
    }

    /// CPU time in microseconds and duration in milliseconds of a commit with one further row.
    pub fn put_singly(&self, engine: &mut dyn Engine) -> Outcome<[f64; 2]> {
        let start = Instant::now();
        let cpu = nanos_each(SINGLES * 1000, || self.put_numbers(engine, self.rows..self.rows + SINGLES, 1))?;
        Ok([cpu, start.elapsed().as_secs_f64() * 1000.0 / SINGLES as f64])
    }

    fn put_numbers(&self, engine: &mut dyn Engine, numbers: Range<u64>, batch: u64) -> Outcome<()> {
        for first in numbers.clone().step_by(batch as usize) {
            engine.put(&mut (first..numbers.end.min(first + batch)).map(|i| (self.key(i), value(i))))?;
        }
        Ok(())
    }

    /// CPU time of a lookup in nanoseconds. A first pass maps the pages or fills the cache.
    pub fn get(&self, engine: &dyn Engine) -> Outcome<f64> {
        let keys: Vec<Vec<u8>> = (0..GETS).map(|n| self.key(mix(n) % self.rows)).collect();
        engine.get(&keys)?;
        nanos_each(GETS, || match engine.get(&keys)? == GETS * VALUE_LEN as u64 {
            true => Ok(()),
            false => Err("a row was not found".into()),
        })
    }

    /// CPU time of a scan of counters in microseconds, also after a first pass.
    pub fn scan(&self, engine: &dyn Engine) -> Outcome<f64> {
        let from: Vec<Vec<u8>> = (0..SCANS).map(|n| self.key(mix(n) % (self.rows - SCAN_ROWS))).collect();
        let expected = SCANS * SCAN_ROWS * (VALUE_LEN + self.key(0).len()) as u64;
        engine.scan(&from, SCAN_ROWS as usize)?;
        nanos_each(SCANS * 1000, || match engine.scan(&from, SCAN_ROWS as usize)? == expected {
            true => Ok(()),
            false => Err("rows are missing".into()),
        })
    }

    /// Thousands of rows deleted per second, for the oldest fifth.
    pub fn delete(&self, engine: &mut dyn Engine) -> Outcome<f64> {
        let dead = self.rows / 5;
        let start = Instant::now();
        for first in (0..dead).step_by(BATCH as usize) {
            engine.delete(&mut (first..dead.min(first + BATCH)).map(|i| self.key(i)))?;
        }
        Ok(dead as f64 / start.elapsed().as_secs_f64() / 1000.0)
    }
}
