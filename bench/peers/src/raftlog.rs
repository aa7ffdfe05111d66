//! Compares running nodes of stanchion-raftlog with those of openraft: three in this process, with clients at the leader.
//!
//! As in openraft's own benchmark, the clients are tasks on a thread of their own, and each waits for the result of its write.

#[path = "../../../raftlog/benches/support.rs"]
mod support;

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Builder;
use tokio::task::JoinSet;

use crate::figures::{Contender, Row, compare};
use crate::raft::openraft;
use crate::{Outcome, Settings};

const ROUNDS: usize = 15;
const ROUND_MILLIS: u64 = 100;
const CLIENTS: [usize; 4] = [1, 16, 256, 1024];
const IN_MEMORY: [&str; 4] = [
    "in memory, 1 client, µs",
    "in memory, 16 clients, writes per second",
    "in memory, 256 clients, writes per second",
    "in memory, 1,024 clients, writes per second",
];
const DURABLE: [&str; 4] = [
    "durable, 1 client, µs",
    "durable, 16 clients, writes per second",
    "durable, 256 clients, writes per second",
    "durable, 1,024 clients, writes per second",
];

pub fn measure(settings: &Settings) -> Outcome<Vec<Row>> {
    let (mut rows, length) = (Vec::new(), settings.length(ROUND_MILLIS));
    for (names, is_durable, command) in [(IN_MEMORY, false, &[][..]), (DURABLE, true, &[7; 128])] {
        let place = settings.place()?;
        let group = support::group(is_durable.then(|| place.path()));
        let ours = move || {
            let leader = group[0].clone();
            load(length, move || {
                let reply = leader.propose(command);
                async { reply.await.expect("the leader stays") }
            })
        };
        let mut contenders: Vec<Contender<'_, 4>> = vec![("raftlog", Box::new(ours))];
        let cores = std::thread::available_parallelism()?.get();
        for (workers, is_eager) in [(1, false), (1, true), (cores, false), (cores, true)] {
            let dir = is_durable.then(|| place.path().join(format!("openraft-{}", contenders.len())));
            let runtime = Builder::new_multi_thread().worker_threads(workers).enable_all().build()?;
            let leader = runtime.block_on(openraft::start(3, dir.as_deref(), is_eager))?;
            let theirs = move || {
                let (leader, _runs_the_nodes) = (leader.clone(), &runtime);
                load(length, move || {
                    let (leader, command) =
                        (leader.clone(), openraft::Command(Bytes::copy_from_slice(command)));
                    async move { drop(leader.client_write(command).await.expect("the leader stays")) }
                })
            };
            contenders.push(("openraft", Box::new(theirs)));
        }
        rows.extend(compare(names, settings.rounds(ROUNDS), contenders)?);
    }
    Ok(rows)
}

/// Returns the mean latency of one client in microseconds, and the rates of more clients.
fn load<F: Future<Output = ()> + Send>(
    length: Duration,
    write: impl Fn() -> F + Clone + Send + 'static,
) -> Outcome<[f64; 4]> {
    let runtime = Builder::new_current_thread().enable_time().build()?;
    (0..20).for_each(|_| runtime.block_on(write()));
    Ok(CLIENTS.map(|clients| {
        let (start, mut tasks) = (Instant::now(), JoinSet::new());
        for write in std::iter::repeat_n(write.clone(), clients) {
            let client = async move {
                let mut writes = 0.0;
                while writes == 0.0 || start.elapsed() < length {
                    write().await;
                    writes += 1.0;
                }
                writes
            };
            tasks.spawn_on(client, runtime.handle());
        }
        let rate = runtime.block_on(tasks.join_all()).iter().sum::<f64>() / start.elapsed().as_secs_f64();
        if clients == 1 { 1e6 / rate } else { rate }
    }))
}
