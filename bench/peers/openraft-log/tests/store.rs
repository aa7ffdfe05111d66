//! Runs openraft's test suite for storages, and cuts the power at each change of the disk.

#![expect(clippy::result_large_err, reason = "openraft defines the error")]

mod machine;

use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;

use machine::Machine;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::testing::{StoreBuilder, Suite, blank_ent, log_id};
use openraft::{LogId, RaftLogReader, StorageError, Vote};
use openraft_log::LogStore;
use stanchion_wal::disk::{Disk, RealDisk, SimDisk};
use stanchion_wal::{Options, Prepare};
use tempfile::TempDir;

openraft::declare_raft_types!(pub Types: D = String, R = (), SnapshotData = Cursor<Vec<u8>>);

type Stored<T> = Result<T, StorageError<u64>>;

fn open(disk: impl Disk + 'static, dir: &Path) -> LogStore<Types> {
    let options = Options::default().segment_size(1024).prepare(Prepare::OnDemand);
    LogStore::open(Arc::new(disk), &dir.join("log"), options).unwrap()
}

struct OnRealDisk;

impl StoreBuilder<Types, LogStore<Types>, Machine, TempDir> for OnRealDisk {
    async fn build(&self) -> Stored<(TempDir, LogStore<Types>, Machine)> {
        let dir = tempfile::tempdir().unwrap();
        let store = open(RealDisk, dir.path());
        Ok((dir, store, Machine::default()))
    }
}

#[test]
fn the_suite_of_openraft_passes() -> Stored<()> {
    Suite::test_all(OnRealDisk)
}

/// The vote, the last purged entry and the remaining entries.
type Contents = (Option<Vote<u64>>, Option<LogId<u64>>, Vec<LogId<u64>>);

async fn contents(store: &mut LogStore<Types>) -> Stored<Contents> {
    let entries = store.try_get_log_entries(..).await?.iter().map(|entry| entry.log_id).collect();
    Ok((store.read_vote().await?, store.get_log_state().await?.last_purged_log_id, entries))
}

const CALLS: u64 = 40;

/// Makes one call of a follower. Its leader changes after every eight calls.
async fn call(store: &mut LogStore<Types>, number: u64) -> Stored<()> {
    let term = number / 8 + 1;
    let next = store.get_log_state().await?.last_log_id.map_or(0, |last| last.index + 1);
    match number % 8 {
        0 => store.save_vote(&Vote::new_committed(term, 1)).await,
        5 => store.truncate(log_id(term, 1, next - 1)).await,
        // Up to two entries stay.
        7 => store.purge(log_id(term, 1, next - 1 - term % 3)).await,
        _ => store.blocking_append([blank_ent::<Types>(term, 1, next)]).await,
    }
}

#[test]
fn a_power_cut_keeps_the_finished_calls() -> Stored<()> {
    let root = Path::new("/");
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let mut store = open(SimDisk::new(0), root);
        let mut history = vec![contents(&mut store).await?];
        for number in 0..CALLS {
            call(&mut store, number).await?;
            history.push(contents(&mut store).await?);
        }
        for change in 1.. {
            let disk = SimDisk::new(change);
            let mut store = open(disk.clone(), root);
            disk.crash_at(disk.changes() + change);
            let mut finished = 0;
            while finished < CALLS && call(&mut store, finished).await.is_ok() {
                finished += 1;
            }
            let found = contents(&mut open(disk.after_power_cut(change), root)).await?;
            let mut valid = history.iter().skip(finished as usize).take(2);
            assert!(valid.any(|contents| *contents == found), "change {change}, call {finished}: {found:?}");
            if finished == CALLS {
                assert!(change > CALLS && !disk.after_power_cut(0).exists(Path::new(FIRST_SEGMENT)).unwrap());
                break;
            }
        }
        Ok(())
    })
}

const FIRST_SEGMENT: &str = "/log/0000000000000000-0000000000000000.wal";
