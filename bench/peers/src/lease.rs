//! Compares stanchion-lease with tokio's `DelayQueue` and etcd's package `lease`. None of them stores its leases.
//!
//! Leases have random IDs and equal TTLs, and are renewed in the order of their grants, as periodic clients do. They are
//! revoked in random order.

use std::future::poll_fn;
use std::time::Duration;

use hashbrown::HashMap;
use stanchion_lease::{Config, Lessor, ROUND_MS};
use tokio::time::Instant;
use tokio_util::time::DelayQueue;

use crate::figures::{Contender, Row, compare, nanos_each};
use crate::go::Go;
use crate::keys::{mix, shuffled};
use crate::{Outcome, Settings};

const ROUNDS: usize = 7;
const LEASES: u64 = 200_000;
const TTL_SECONDS: u64 = 60;
/// The clock advances by a millisecond after this many operations.
const PER_MS: u64 = 10;
const MISSING: &str = "the lease does not exist";

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let (go, count) = (Go::build(settings)?, settings.size(LEASES));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let contenders: Vec<Contender<'_, 4>> = vec![
        ("lease", Box::new(|| ours(count))),
        ("DelayQueue", Box::new(|| delay_queue(&runtime, count))),
        ("etcd", Box::new(|| go.run("lease", count))),
    ];
    compare(["grant, ns", "renew, ns", "revoke, ns", "expire, ns"], settings.rounds(ROUNDS), contenders)
}

/// Calls `operation` with the time in milliseconds and the ID of each lease. Returns the CPU time of a call in nanoseconds.
fn each(count: u64, phase: u64, mut operation: impl FnMut(u64, i64) -> Outcome<()>) -> Outcome<f64> {
    let order = shuffled(count, phase / 3).into_iter().zip((phase - 1) * count..);
    nanos_each(count, || {
        order.into_iter().try_for_each(|(n, step)| operation(step / PER_MS, (mix(n) >> 1) as i64))
    })
}

fn ours(count: u64) -> Outcome<[f64; 4]> {
    let mut lessor = Lessor::new(Config::default());
    lessor.set_expiry_rate(usize::MAX);
    lessor.promote(0, 0);
    let grant = each(count, 1, |now, id| Ok(lessor.grant(now, id, TTL_SECONDS as i64).map(drop)?))?;
    let renew = each(count, 2, |now, id| Ok(lessor.renew(now, id).map(drop)?))?;
    let revoke = each(count, 3, |_, id| Ok(lessor.revoke(id).map(drop)?))?;

    each(count, 1, |now, id| Ok(lessor.grant(now, id, TTL_SECONDS as i64).map(drop)?))?;
    each(count, 2, |now, id| Ok(lessor.renew(now, id).map(drop)?))?;
    let expire = nanos_each(count, || {
        let mut now = TTL_SECONDS * 1000;
        while !lessor.is_empty() {
            now += ROUND_MS;
            lessor.handle_tick(now);
            while let Some(expired) = lessor.take_expired() {
                expired.into_iter().try_for_each(|id| lessor.revoke(id).map(drop))?;
            }
        }
        Ok(())
    })?;
    Ok([grant, renew, revoke, expire])
}

/// The queue chooses its own keys, so a hash table finds them by the ID.
fn delay_queue(runtime: &tokio::runtime::Runtime, count: u64) -> Outcome<[f64; 4]> {
    let _context = runtime.enter();
    let (mut queue, mut keys) = (DelayQueue::new(), HashMap::new());
    let fill = |queue: &mut DelayQueue<i64>, keys: &mut HashMap<_, _>, ttl: Duration| -> Outcome<_> {
        let start = Instant::now() + ttl;
        let deadline = |now| start + Duration::from_millis(now);
        let grant = each(count, 1, |now, id| match keys.insert(id, queue.insert_at(id, deadline(now))) {
            None => Ok(()),
            Some(_) => Err("the lease exists".into()),
        })?;
        let renew = each(count, 2, |now, id| {
            Ok(keys.get(&id).map(|key| queue.reset_at(key, deadline(now))).ok_or(MISSING)?)
        })?;
        Ok((grant, renew))
    };
    let (grant, renew) = fill(&mut queue, &mut keys, Duration::from_secs(TTL_SECONDS))?;
    let revoke =
        each(count, 3, |_, id| Ok(keys.remove(&id).map(|key| drop(queue.remove(&key))).ok_or(MISSING)?))?;

    // The queue reads the real clock, so these leases are short.
    let ttl = Duration::from_secs(1);
    fill(&mut queue, &mut keys, ttl)?;
    std::thread::sleep(ttl + Duration::from_millis(2 * count / PER_MS));
    let drain = async {
        while let Some(expired) = poll_fn(|context| queue.poll_expired(context)).await {
            keys.remove(expired.get_ref()).ok_or(MISSING)?;
        }
        Ok(())
    };
    let expire = nanos_each(count, || runtime.block_on(tokio::task::unconstrained(drain)))?;
    Ok([grant, renew, revoke, expire])
}
