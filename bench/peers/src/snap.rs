//! Compares stanchion-snap with etcd's package `snap`. Both sync the file and its directory.

use std::sync::Arc;

use stanchion_disk::RealDisk;
use stanchion_snap::Snapshotter;

use crate::figures::{Contender, Row, compare, once};
use crate::go::Go;
use crate::{Outcome, Settings};

const ROUNDS: usize = 15;
/// Number of small snapshots per round.
const SAVES: u64 = 20;

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let (go, large) = (Go::build(settings)?, settings.size(32 << 20));
    let contenders: Vec<Contender<'_, 3>> =
        vec![("snap", Box::new(|| round(settings, large))), ("etcd", Box::new(|| go.run("snap", large)))];
    compare(["save 1 KiB, ms", "save 32 MiB, ms", "load 32 MiB, ms"], settings.rounds(ROUNDS), contenders)
}

fn round(settings: &Settings, large: u64) -> Outcome<[f64; 3]> {
    let place = settings.place()?;
    let (snapshots, _) = Snapshotter::open(Arc::new(RealDisk), place.path())?;
    let data: Vec<u8> = (0..large).map(|i| i as u8).collect();
    let save = |index, data: &[u8]| Ok(snapshots.save(1, index, data).map(drop)?);
    let [small] = once(|| (1..=SAVES).try_for_each(|index| save(index, &data[..1024])))?;
    let [large] = once(|| save(SAVES + 1, &data))?;
    let [load] = once(|| match snapshots.load_newest()?.0 {
        Some(snapshot) if snapshot.data.len() == data.len() => Ok(()),
        _ => Err("another snapshot was loaded".into()),
    })?;
    Ok([small / SAVES as f64, large, load])
}
