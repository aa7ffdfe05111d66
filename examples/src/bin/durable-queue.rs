//! A job queue in one file. Each job is done at least once, also if a worker or the machine crashes.
//!
//!     cargo run -p stanchion-examples --bin durable-queue -- DIR [JOB...]
//!
//! Each run adds its jobs, and two workers then do all jobs of the queue. A worker claims a job for a limited time. If it does not
//! finish the job, the claim expires and another worker gets the job.

use std::path::PathBuf;
use std::task::Poll;
use std::time::Duration;

use anyhow::Context;
use stanchion_store::{Entry, Keys, Result, Store, Transaction};

fn push(store: &Store, job: impl AsRef<[u8]>) -> Result<()> {
    store.update(|txn| txn.put(format!("job/{:020}", txn.revision()), job))
}

/// Claims the oldest job that has no claim. It is pending while all jobs are claimed, and returns `None` for an empty queue.
fn claim(txn: &mut Transaction, ttl: Duration) -> Result<Poll<Option<Entry>>> {
    let claims = txn.count(Keys::prefix("claim/"))?;
    for job in txn.range(Keys::prefix("job/"), claims + 1)? {
        if txn.get(format!("claim/{}", job.revision))?.is_none() {
            txn.put_with_ttl(format!("claim/{}", job.revision), "", ttl)?;
            return Ok(Poll::Ready(Some(job)));
        }
    }
    Ok(if claims > 0 { Poll::Pending } else { Poll::Ready(None) })
}

/// Does jobs until the queue is empty.
fn work(store: &Store, ttl: Duration, mut run: impl FnMut(&[u8])) -> Result<()> {
    while let Some(job) = store.update_when(|txn| claim(txn, ttl))? {
        run(&job.value);
        store.update(|txn| {
            txn.delete(&job.key)?;
            txn.delete(format!("claim/{}", job.revision))
        })?;
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let dir: PathBuf = std::env::args_os().nth(1).context("usage: durable-queue DIR [JOB...]")?.into();
    std::fs::create_dir_all(&dir)?;
    let store = Store::open(dir.join("jobs.db"))?;
    for job in std::env::args_os().skip(2) {
        push(&store, job.as_encoded_bytes())?;
    }
    let worker = || work(&store, Duration::from_secs(30), |job| println!("{} is done", job.escape_ascii()));
    std::thread::scope(|scope| {
        let second = scope.spawn(worker);
        Ok(worker().and(second.join().expect("a worker does not panic"))?)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::UNIX_EPOCH;

    use stanchion_store::Options;
    use stanchion_store::disk::SimDisk;

    use super::*;

    const TTL: Duration = Duration::from_secs(30);

    fn open(disk: &SimDisk, now: Duration) -> Result<Store> {
        let options = Options::default().disk(Arc::new(disk.clone())).clock(move || UNIX_EPOCH + now);
        Store::open_with("jobs.db", options.without_thread())
    }

    #[test]
    fn a_claim_holds_until_it_expires() {
        let disk = SimDisk::new(1);
        let store = open(&disk, Duration::ZERO).unwrap();
        let claimed =
            |store: &Store| store.update(|txn| claim(txn, TTL)).unwrap().map(|job| job.unwrap().value);
        push(&store, "a").and_then(|_| push(&store, "b")).unwrap();
        assert_eq!(
            [claimed(&store), claimed(&store), claimed(&store)],
            [Poll::Ready("a".into()), Poll::Ready("b".into()), Poll::Pending]
        );
        assert_eq!(claimed(&open(&disk.after_power_cut(1), TTL / 2).unwrap()), Poll::Pending);
        assert_eq!(claimed(&open(&disk.after_power_cut(1), TTL).unwrap()), Poll::Ready("a".into()));
    }

    #[test]
    fn a_power_cut_at_any_write_loses_no_job_and_repeats_at_most_one() {
        for cut in 1.. {
            let disk = SimDisk::new(cut);
            disk.crash_at(cut);
            let (mut pushed, mut done) = (0, Vec::new());
            let finished = open(&disk, Duration::ZERO).and_then(|store| {
                ["a", "b", "c"].iter().try_for_each(|job| push(&store, job).map(|_| pushed += 1))?;
                work(&store, TTL, |job| done.extend_from_slice(job))
            });
            work(&open(&disk.after_power_cut(cut), TTL).unwrap(), TTL, |job| done.extend_from_slice(job))
                .unwrap();
            let runs = done.len();
            done.dedup();
            assert!(b"abc".starts_with(&done) && done.len() >= pushed && runs <= done.len() + 1, "cut {cut}");
            if finished.is_ok() {
                return;
            }
        }
    }
}
