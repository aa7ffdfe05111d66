//! Compares stanchion-bolt with LMDB (heed), libmdbx, redb, fjall and bbolt on the same rows.
//!
//! Module `load` has the three workloads. bbolt runs in the Go program, which makes the same rows.

mod engines;
mod load;

use std::path::Path;

pub use engines::bytes_in;
use engines::{Bolt, Engine, Fjall, Heed, Mdbx, Redb};
use heed::EnvFlags;
use libmdbx::{NoWriteMap, WriteMap};
use load::{Keys, Load};

use crate::figures::{Contender, Row, compare, once};
use crate::go::Go;
use crate::{Outcome, Settings};

const ROUNDS: usize = 5;
const ROWS: u64 = 500_000;
/// Each commit with unordered keys writes much of a B-tree again.
const HASHED_ROWS: u64 = 100_000;

type Open = fn(&Path, &Load) -> Outcome<Box<dyn Engine>>;

/// A writable map is faster for some rows and slower for others, so the engines that have one run with and without it.
const ENGINES: [(&str, Open); 8] = [
    ("bolt", |dir, load| Ok(Box::new(Bolt::open(dir, load.fill_percent())?))),
    ("LMDB", |dir, load| Ok(Box::new(Heed::open(dir, load.ascends(), EnvFlags::NO_MEM_INIT)?))),
    ("LMDB", |dir, load| Ok(Box::new(Heed::open(dir, load.ascends(), EnvFlags::WRITE_MAP)?))),
    ("libmdbx", |dir, load| Ok(Box::new(Mdbx::<NoWriteMap>::open(dir, load.ascends())?))),
    ("libmdbx", |dir, load| Ok(Box::new(Mdbx::<WriteMap>::open(dir, load.ascends())?))),
    ("redb", |dir, _| Ok(Box::new(Redb::open(dir)?))),
    ("fjall", |dir, _| Ok(Box::new(Fjall::open(dir, false)?))),
    ("fjall", |dir, load| Ok(Box::new(Fjall::open(dir, load.ascends())?))),
];

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let go = Go::build(settings)?;
    let load = |keys, rows| Load { keys, rows: settings.size(rows) };
    let names = [
        "1,000 rows put per second",
        "1,000 rows deleted per second",
        "lookup, ns",
        "scan of 1,000 rows, µs",
        "open for writing, ms",
        "files, MiB",
    ];
    let mut rows = all(settings, Some(&go), names, load(Keys::Counters, ROWS), counters)?;
    let names = ["hashes: 1,000 rows put per second", "hashes: lookup, ns"];
    rows.extend(all(settings, Some(&go), names, load(Keys::Hashes, HASHED_ROWS), |dir, open, load| {
        let mut engine = open(dir, load)?;
        Ok([load.put(&mut *engine)?, load.get(&*engine)?])
    })?);
    let names =
        ["hashes: unsorted put, CPU µs", "hashes: single commit, CPU µs", "hashes: single commit, ms"];
    rows.extend(all(settings, None, names, load(Keys::Hashes, HASHED_ROWS), |dir, open, load| {
        let mut engine = open(dir, load)?;
        let (unsorted, [cpu, duration]) = (load.put_unsorted(&mut *engine)?, load.put_singly(&mut *engine)?);
        Ok([unsorted, cpu, duration])
    })?);
    rows.extend(all(
        settings,
        Some(&go),
        ["paths: lookup, ns"],
        load(Keys::Paths, ROWS),
        |dir, open, load| {
            let mut engine = open(dir, load)?;
            load.put(&mut *engine)?;
            Ok([load.get(&*engine)?])
        },
    )?);
    Ok(rows)
}

/// Runs the rounds of one workload for all engines, each in a new directory. bbolt runs only with `go`.
fn all<const N: usize>(
    settings: &Settings,
    go: Option<&Go<'_>>,
    names: [&'static str; N],
    load: Load,
    round: fn(&Path, Open, &Load) -> Outcome<[f64; N]>,
) -> Outcome<Vec<Row>> {
    let mut contenders: Vec<Contender<'_, N>> = Vec::new();
    for (name, open) in ENGINES {
        contenders.push((name, Box::new(move || round(settings.place()?.path(), open, &load))));
    }
    for suffix in ["", "-no-freelist-sync"] {
        let workload = format!("{}{suffix}", load.keys.name());
        contenders.push((
            "bbolt",
            Box::new(move || go.map_or(Ok([f64::NAN; N]), |go| go.run(&workload, load.rows))),
        ));
    }
    compare(names, settings.rounds(ROUNDS), contenders)
}

fn counters(dir: &Path, open: Open, load: &Load) -> Outcome<[f64; 6]> {
    let mut engine = open(dir, load)?;
    let put = load.put(&mut *engine)?;
    let (get, scan) = (load.get(&*engine)?, load.scan(&*engine)?);
    let mib = bytes_in(dir)? as f64 / f64::from(1 << 20);
    let delete = load.delete(&mut *engine)?;
    drop(engine);
    let mut reopened = None;
    let [opening] = once(|| open(dir, load).map(|engine| reopened = Some(engine)))?;
    Ok([put, delete, get, scan, opening, mib])
}
