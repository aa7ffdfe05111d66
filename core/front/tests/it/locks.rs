//! A seeded test of the Lock service, with removals of waiters that arrive at any time.

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use tokio::task::{JoinHandle, yield_now};

use super::*;

#[tokio::test]
async fn no_late_removal_takes_the_lock_from_its_holder() {
    let (mut grants, mut late_removals) = (0, 0);
    for seed in 0..20 {
        let (server, mut random) = (start().await, Xoshiro256PlusPlus::seed_from_u64(seed));
        let mut below = |limit: usize| random.next_u32() as usize % limit.max(1);
        let state = || server.fake.0.lock().unwrap();
        state().delayed_removals = Some(Vec::new());
        // A client may have given up some calls, although the member does not know that yet.
        let (mut calls, mut holder) = (Vec::<(bool, JoinHandle<Option<bytes::Bytes>>)>::new(), None);
        for _ in 0..200 {
            match below(8) {
                0..3 => {
                    let (mut client, before) =
                        (lk::lock_client::LockClient::new(server.channel.clone()), state().proposed.len());
                    let request = lk::LockRequest { name: "l".into(), lease: 1 + below(3) as i64 };
                    calls.push((
                        below(2) == 0,
                        tokio::spawn(async move { Some(client.lock(request).await.ok()?.into_inner().key) }),
                    ));
                    while state().proposed.len() == before {
                        yield_now().await;
                    }
                }
                3..5 if !calls.is_empty() => calls.swap_remove(below(calls.len())).1.abort(),
                5 => {
                    let mut state = state();
                    let delayed = state.delayed_removals.as_mut().unwrap();
                    if let Some(removal) =
                        (!delayed.is_empty()).then(|| delayed.swap_remove(below(delayed.len())))
                    {
                        late_removals += usize::from(holder.as_ref() == Some(&removal.compare[0].key));
                        state.txn(removal);
                    }
                }
                6 => holder.take().into_iter().for_each(|key| drop(state().delete(&key))),
                _ => {}
            }
            // Each call has ended, or waits with a watcher for an existing key.
            let is_settled = |state: &fake::State| {
                let mut watchers = state.watchers.iter().filter(|(.., deliveries)| !deliveries.is_closed());
                watchers.clone().count() == calls.iter().filter(|(_, call)| !call.is_finished()).count()
                    && watchers.all(|(_, key, _)| state.keys.contains_key(key))
            };
            while !is_settled(&state()) {
                yield_now().await;
            }
            for (is_given_up, call) in Vec::from_iter(calls.extract_if(.., |(_, call)| call.is_finished())) {
                if let Some(key) = call.await.unwrap().filter(|_| !is_given_up) {
                    assert_eq!(*holder.get_or_insert(key.clone()), key, "seed {seed}: two holders");
                    grants += 1;
                }
            }
            assert!(
                holder.iter().all(|key| state().keys.contains_key(key)),
                "seed {seed}: the holder's key is gone"
            );
        }
    }
    assert!(grants > 100 && late_removals > 20, "{grants} grants, {late_removals} late removals");
}
