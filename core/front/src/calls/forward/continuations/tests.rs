//! A seeded model of a relayed stream, with real hubs at the member and at its substitutes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use stanchion_api::etcdserverpb::ResponseHeader;
use stanchion_api::mvccpb;
use stanchion_member::{WatcherCreated, WatcherRefused};
use stanchion_watch::{
    Event, EventKind, History, HistoryError, Hub, KeyRange, Options, ResponseKind, StreamId,
};

use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

fn event(revision: i64) -> Event {
    let key = KEYS[(revision * revision % 11 % 3) as usize].into();
    Event { revision, kind: EventKind::Put, created: true, key, encoded: "e".into() }
}

struct Log;

impl History for Log {
    fn compact_revision(&self) -> i64 {
        0
    }

    fn scan(
        &self,
        from: i64,
        to: i64,
        wanted: &dyn Fn(&[u8]) -> bool,
        visit: &mut dyn FnMut(Event) -> ControlFlow<()>,
    ) -> Result<(), HistoryError> {
        let _ = (from..=to).map(event).filter(|it| wanted(&it.key)).try_for_each(visit);
        Ok(())
    }
}

/// A member with one stream, which is soon full.
struct Member(Hub, StreamId);

impl Member {
    fn at(revision: i64) -> Member {
        let mut hub = Hub::new(revision, 3);
        let stream = hub.open();
        Member(hub, stream)
    }

    fn apply(&mut self, committed: i64) {
        let next = self.0.current() + 1;
        if next <= committed {
            self.0.publish(next, [event(next)].into());
        }
        if let Some(job) = self.0.begin_catch_up() {
            self.0.finish_catch_up(job.run(&Log));
        }
    }

    fn watch(&mut self, id: i64, key: &[u8], start_revision: i64) {
        let options = Options { start_revision, progress_notify: true, ..Options::default() };
        self.0.create(self.1, id, KeyRange::new(key, &[]).unwrap(), options).unwrap();
    }

    fn respond(&mut self) -> Option<WatchResponse> {
        let stanchion_watch::Response { watch_id, revision, kind } = self.0.poll(self.1)?;
        let header = Some(ResponseHeader { revision, ..Default::default() });
        let mut response = WatchResponse { header, watch_id, ..Default::default() };
        let convert = |it: &Event| mvccpb::Event {
            kv: Some(mvccpb::KeyValue { mod_revision: it.revision, ..Default::default() }),
            ..Default::default()
        };
        match kind {
            ResponseKind::Created => response.created = true,
            ResponseKind::Canceled | ResponseKind::Compacted { .. } => response.canceled = true,
            ResponseKind::Events { events, .. } => response.events = events.iter().map(convert).collect(),
            ResponseKind::Progress => {}
        }
        Some(response)
    }
}

fn revisions(events: &[mvccpb::Event]) -> impl Iterator<Item = i64> {
    events.iter().map(|it| it.kv.as_ref().unwrap().mod_revision)
}

impl WatchControl for Member {
    fn create(&mut self, _: NewWatcher) -> Result<WatcherCreated, WatcherRefused> {
        unreachable!("a relay creates no watcher at its own member")
    }
    fn cancel(&mut self, id: i64) -> bool {
        self.0.cancel(self.1, id)
    }
    fn progress_tick(&mut self) {
        self.0.progress_tick(self.1);
    }
    fn request_progress_all(&mut self) {
        self.0.request_progress(self.1);
    }
    fn continuation(&self, id: i64) -> Option<NewWatcher> {
        let (range, Options { start_revision, .. }) = self.0.continuation(self.1, id)?;
        Some(NewWatcher { key: range.begin().to_vec().into(), start_revision, ..Default::default() })
    }
    fn supply(&mut self, id: i64, revision: i64, events: &[mvccpb::Event]) -> bool {
        self.0.supply(self.1, id, revision, revisions(events).map(event).collect())
    }
    fn supply_progress(&mut self, revision: i64) -> bool {
        self.0.supply_progress(self.1, revision)
    }
}

/// The key and the next revision of each watcher, as its client knows them.
#[derive(Default)]
struct Client(BTreeMap<i64, (&'static str, i64)>);

impl Client {
    /// Checks that each response has exactly the missing events up to its header.
    fn read(&mut self, member: &mut Member, limit: usize, seed: u64) {
        for response in
            std::iter::from_fn(|| member.respond()).take(limit).filter(|it| !it.created && !it.canceled)
        {
            let reached = response.header.unwrap().revision;
            for (_, (key, next)) in
                self.0.iter_mut().filter(|(id, _)| [**id, NO_WATCHER].contains(&response.watch_id))
            {
                let missing = (*next..=reached).filter(|it| event(*it).key == *key);
                assert!(reached >= *next - 1 && missing.eq(revisions(&response.events)), "seed {seed}");
                *next = reached + 1;
            }
        }
    }
}

/// A stream at a substitute, with the messages on their way.
struct Link {
    substitute: Member,
    rules: Continuations,
    requests: VecDeque<RequestUnion>,
    responses: VecDeque<WatchResponse>,
}

impl Link {
    fn open(member: &Member, revision: i64) -> Link {
        let mut rules = Continuations::default();
        let requests =
            member.0.watch_ids(member.1).into_iter().filter_map(|id| rules.add(member, id)).collect();
        Link { substitute: Member::at(revision), rules, requests, responses: VecDeque::new() }
    }

    fn step(&mut self, step: i64, member: &mut Member, committed: i64) {
        match step {
            0 => match self.requests.pop_front() {
                Some(RequestUnion::CreateRequest(it)) => {
                    self.substitute.watch(it.watch_id, &it.key, it.start_revision)
                }
                Some(RequestUnion::CancelRequest(it)) => _ = self.substitute.cancel(it.watch_id),
                _ => self.substitute.request_progress_all(),
            },
            1 => self.substitute.progress_tick(),
            2..4 => self.substitute.apply(committed),
            4..7 => self.responses.extend(self.substitute.respond()),
            _ => _ = self.responses.pop_front_if(|it| self.rules.take(member, it) == Taken::Done),
        }
    }
}

#[test]
fn each_watcher_gets_each_event_once_and_in_order() {
    for seed in 0..300 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut below = |limit: i64| i64::from(random.next_u32()) % limit;
        let (mut member, mut client, mut link) = (Member::at(1), Client::default(), None::<Link>);
        let (mut committed, mut is_stalled) = (1, false);
        for _ in 0..1000 {
            match below(200) {
                0 => is_stalled = !is_stalled,
                1 => link = None,
                2..4 => link = Some(Link::open(&member, committed - below(committed) / 2)),
                // The member installs a snapshot.
                4 if !is_stalled => member.0.restore(committed),
                5..9 => {
                    let (id, key) = (1 + below(3), KEYS[below(3) as usize]);
                    let start = 1 + below(committed + 2);
                    member.cancel(id);
                    client.read(&mut member, usize::MAX, seed);
                    member.watch(id, key.as_bytes(), start);
                    client.0.insert(id, (key, start));
                    if let Some(Link { rules, requests, .. }) = &mut link {
                        requests.extend([rules.remove(id), rules.add(&member, id)].into_iter().flatten());
                    }
                }
                9..12 => member.request_progress_all(),
                12..24 => committed += 1,
                24..40 if !is_stalled => member.apply(committed),
                40..70 => client.read(&mut member, 1, seed),
                step => link.iter_mut().for_each(|it| it.step(step % 10, &mut member, committed)),
            }
        }
        // Either source alone brings all watchers up to date.
        let mut link = Link::open(&member, committed);
        for step in 0..500 {
            if is_stalled {
                link.step(step % 10, &mut member, committed)
            } else {
                member.apply(committed)
            }
            client.read(&mut member, usize::MAX, seed);
        }
        for (key, next) in client.0.into_values() {
            assert!((next..=committed).all(|it| event(it).key != key), "seed {seed}");
        }
    }
}
